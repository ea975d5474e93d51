//! Reads of days that have moved to the cold store.

mod deltas;
mod faults;
mod objects;

use crate::support::bucket::Bucket;
use crate::support::{
    Caller, DAY_MS, Joined, Up, compress, contains, ctl_command, eventually, eventually_async, files, free_ports, get, has_labels,
    key_flag, metric_at, now_ms, scale, series,
};
use exchange::chunk::Encoder;
use exchange::frame::{read_request, write_series};
use model::{FloatHistogram, MatchOp, Matcher};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::path::PathBuf;
use tempfile::TempDir;

const DAYS: i64 = 3;
const DAY_SAMPLES: i64 = 480;
/// Series of floats. Those of one day fill several blocks.
const SERIES: i64 = 90;
const METRIC: &str = "quixotic_metric";

/// A node with three days of history in the workspace `default`, and its cold store.
struct ColdNode {
    up: Up,
    bucket: Bucket,
    flags: Vec<String>,
    first_ms: i64,
    dir: TempDir,
}

/// A path and, for a remote read, a body.
type Read = (String, Vec<u8>);

/// The responses to reads, each of which must succeed at once.
async fn responses(url: &str, reads: &[Read], mut before_each: impl FnMut()) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    for (path, body) in reads {
        before_each();
        let method = if body.is_empty() { Method::GET } else { Method::POST };
        all.push(Caller::unpooled(url).send_once(method, path, body).await.expect(200).body.to_vec());
    }
    all
}

fn assert_same(reads: &[Read], found: &[Vec<u8>], expected: &[Vec<u8>]) {
    for (((path, _), found), expected) in reads.iter().zip(found).zip(expected) {
        assert!(found == expected, "{path}: {:.500} instead of {:.500}", String::from_utf8_lossy(found), String::from_utf8_lossy(expected));
    }
}

impl ColdNode {
    async fn start(more: &[&str]) -> Self {
        let (dir, bucket) = (tempfile::tempdir().unwrap(), Bucket::start().await);
        let endpoint = format!("--cold.endpoint={}", bucket.url);
        let store = ["--cold.url=s3://bucket", &endpoint, "--cold.access-key=key", "--cold.secret-key=long-secret"];
        let common = ["--cold.after=off", "--cold.settle=1s", "--web.enable-admin-api", "--self-metrics.interval=0"];
        let flags = [&store[..], &common, more].concat();
        let up = Up::ready(1, &dir, &flags);
        let flags = flags.into_iter().map(str::to_owned).collect();
        let site = Self { up, bucket, flags, first_ms: (now_ms() / DAY_MS - DAYS - 2) * DAY_MS, dir };
        site.import("default", SERIES).await;
        site
    }

    fn node(&self) -> Caller {
        Caller::unpooled(&self.url(""))
    }

    fn url(&self, path: &str) -> String {
        format!("{}{path}", self.up.urls()[0])
    }

    /// Imports floats that do not compress, and one series that alternates between histograms and floats.
    async fn import(&self, workspace: &str, count: i64) {
        let mut body = Vec::new();
        for number in 0..=count {
            let mut chunks = Encoder::default();
            for step in 0..DAYS * DAY_SAMPLES {
                let t = self.first_ms + step * (DAY_MS / DAY_SAMPLES) + number;
                let bits = (0..2).fold(t.cast_unsigned(), |bits, _| (bits ^ (bits >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15));
                if number == count && step / 100 % 2 == 0 {
                    chunks.push_histogram(t, &FloatHistogram { count: 1.0, zero_count: 1.0, sum: step as f64, ..Default::default() });
                } else {
                    chunks.push_float(t, bits as f64 / 3e9);
                }
            }
            let (name, id) = (if number == count { "mixed" } else { METRIC }, format!("narwhal-{number}"));
            write_series(&mut body, 0, [("__name__", name), ("id", id.as_str())], &chunks.finish());
        }
        self.node().succeed(Method::POST, &format!("/workspaces/{workspace}/api/v1/import/chunks"), body).await;
    }

    /// Moves the history of a workspace to the cold store, and forgets the requests that this took.
    async fn cool(&self, workspace: &str) {
        let (node, path) = (self.node(), format!("/workspaces/{workspace}/configuration"));
        let configure = || async { node.send_once(Method::PATCH, &path, r#"{"coldAfterDays":1}"#).await.status.is_success().then_some(()) };
        eventually_async("the workspace has a cold tier", configure).await;
        let is_cold = |one: &Value| one["id"] == workspace && one["coldDays"] == DAYS;
        eventually("the days are cold", || self.ctl("cold status")?["workspaces"].as_array()?.iter().any(is_cold).then_some(()));
        // Until a checkpoint, which this forces, imported samples are still read from the head.
        node.succeed(Method::POST, &format!("/workspaces/{workspace}/api/v1/admin/tsdb/clean_tombstones"), "").await;
        self.take_reads();
    }

    fn ctl(&self, args: &str) -> Option<Value> {
        self.ctl_with_code(args, 0)
    }

    fn ctl_with_code(&self, args: &str, code: i32) -> Option<Value> {
        let out = ctl_command(&self.url(""), &["--json"]).args(args.split(' ')).output().unwrap();
        serde_json::from_slice(&out.stdout).ok().filter(|_| out.status.code() == Some(code))
    }

    /// The numbers of requests for directories and for segments since the last call.
    fn take_reads(&self) -> (usize, usize) {
        let reads = std::mem::take(&mut self.bucket.lock().reads);
        let count = |suffix: &str| reads.iter().filter(|name| name.ends_with(suffix)).count();
        (count(".directory"), count(".0"))
    }

    fn cache(&self) -> PathBuf {
        self.up.data.join("node-1/cold-cache")
    }

    /// The path of an instant query at the end of the history.
    fn instant(&self, query: &str) -> String {
        format!("/api/v1/query?query={}&time={}", base::client::escape(query), (self.first_ms + DAYS * DAY_MS - 1000) / 1000)
    }

    async fn get(&self, path: &str) -> (StatusCode, Value) {
        self.node().send_once(Method::GET, path, "").await.with_json()
    }

    fn remote_reads(&self) -> [Read; 2] {
        let matcher = Matcher::new("id", MatchOp::Regex, "narwhal-(.|.?0)").unwrap();
        let streamed = read_request(self.first_ms + DAY_MS / 2, i64::MAX, &[matcher]);
        // The last field names the response type.
        [&streamed[..], &streamed[..streamed.len() - 3]].map(|request| ("/api/v1/read".to_owned(), compress(request)))
    }

    /// Reads of every kind that look at the history, up to `end_ms`.
    fn reads(&self, end_ms: i64) -> Vec<Read> {
        let span = format!("start={}&end={}", self.first_ms / 1000, end_ms / 1000);
        let range = |query: &str| format!("/api/v1/query_range?query={}&{span}&step=3600", base::client::escape(query));
        let paths = [
            self.instant(METRIC),
            self.instant("mixed[3d]"),
            self.instant(&format!("max_over_time({METRIC}[60h]) - {METRIC} offset 1d")),
            format!("/api/v1/query?query=sum_over_time({METRIC}[9d])&time={}", end_ms / 1000),
            range(&format!("sum(rate({METRIC}[1h]))")),
            range("histogram_sum(mixed) or mixed") + "&nocache=1",
            format!("/api/v1/series?match[]={METRIC}&{span}"),
            format!("/api/v1/labels?{span}"),
            format!("/api/v1/label/id/values?start={}&end={}", self.first_ms / 1000, self.first_ms / 1000 + 7200),
        ];
        paths.into_iter().map(|path| (path, Vec::new())).chain(self.remote_reads()).collect()
    }

    /// Deletes all of one series, and the first hours of two others, of which one has samples left in the first two hours.
    async fn delete(&self, workspace: &str) {
        let first = self.first_ms / 1000;
        for (id, start, end) in [(1, 0, 9 * 86_400), (2, 0, 3600), (3, 0, 3600), (3, 3000, 7300)] {
            let (start, end) = (first + start, first + end);
            let query = format!("match[]=%7Bid=%22narwhal-{id}%22%7D&start={start}&end={end}");
            self.node().succeed(Method::POST, &format!("/workspaces/{workspace}/api/v1/admin/tsdb/delete_series?{query}"), "").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_route_returns_the_same_bytes_after_cooling_on_any_node_and_no_file_has_label_text() {
    let keys = tempfile::tempdir().unwrap();
    let site = ColdNode::start(&[&key_flag(&keys), "--cluster.scale-lead=2s"]).await;
    let url = site.url("");
    let second = &site.node().create_workspace().await;
    site.import(second, 2).await;
    let from_ms = scale(&url, 2);
    let live = (0..8).map(|id| series(&[("__name__", METRIC), ("id", &format!("narwhal-{id}"))], &[(from_ms + 1000, 1.0)])).collect();
    Caller::new(&site.up).store(0, live).await;
    // Two nodes keep a single replica, so the second reads by RPC.
    let flags: Vec<&str> = site.flags.iter().map(String::as_str).collect();
    let other = Joined::start_with(free_ports(2), "other", &site.dir, site.up.port + 1, &flags);
    eventually("the second node answers", || get(other.port, "/api/v1/labels").filter(|(status, _)| *status == 200));

    let mut reads = site.reads(from_ms + 2000);
    let both =
        format!("/workspaces/default%7C{second}{}", site.instant("count_over_time({id=~\"narwhal-[0-2]\",__name__!=\"mixed\"}[3d])"));
    reads.push((both, Vec::new()));
    let before = responses(&url, &reads, || ()).await;
    assert!(before.iter().all(|body| body.len() > 40));
    site.cool("default").await;
    site.cool(second).await;

    assert_same(&reads, &responses(&other.url, &reads, || ()).await, &before);
    assert_eq!(site.take_reads().0, 6);
    assert_same(&reads, &responses(&url, &reads, || ()).await, &before);
    assert_eq!(site.take_reads(), (0, 0));
    assert!(files(&site.cache()).len() >= 15 && !has_labels(&site.cache()));
    assert!(site.bucket.lock().objects.values().all(|bytes| !contains(bytes, "narwhal") && !contains(bytes, "quixoti")));

    // Each route finds its files damaged, and fetches the blocks again.
    let damage = || files(&site.cache()).iter().for_each(|path| std::fs::write(path, "damaged").unwrap());
    for url in [&url, &other.url] {
        assert_same(&reads, &responses(url, &reads, damage).await, &before);
    }
    assert!(site.take_reads().1 > 0);
    assert_eq!(metric_at(site.up.port, "flotilla_damaged_reads_total").unwrap_or(0), 0);

    let rules = format!("name: g\ninterval: 1s\nrules: [{{record: total, expr: 'sum(count_over_time({METRIC}[9d]))'}}]");
    damage();
    site.node().succeed(Method::POST, "/prometheus/config/v1/rules/cold", rules).await;
    let recorded =
        || async { site.get("/api/v1/query?query=total").await.1["data"]["result"][0]["value"][1].as_str()?.parse::<i64>().ok() };
    assert_eq!(eventually_async("the rule is evaluated", recorded).await, SERIES * DAYS * DAY_SAMPLES + 8);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_cache_stays_within_its_size_and_deletes_and_backups_see_cold_days() {
    let backups = tempfile::tempdir().unwrap();
    let site = ColdNode::start(&["--cold.cache=600KiB", &format!("--backup.url=file://{}", backups.path().display())]).await;
    let (url, reads) = (site.url(""), site.reads(site.first_ms + DAYS * DAY_MS));
    // The expected responses come from a workspace that stays local.
    let local = &site.node().create_workspace().await;
    site.import(local, SERIES).await;
    site.cool("default").await;
    site.delete("default").await;
    site.delete(local).await;
    let expected = responses(&format!("{url}/workspaces/{local}"), &reads, || ()).await;
    let values = String::from_utf8_lossy(&expected[8]);
    assert_eq!(["narwhal-1\"", "narwhal-2\"", "narwhal-3\""].map(|id| values.contains(id)), [false, true, false]);
    let assert_bounded = || {
        let bytes: u64 = files(&site.cache()).iter().filter_map(|path| Some(path.metadata().ok()?.len())).sum();
        assert!(bytes <= 600 << 10, "{bytes}");
    };
    assert_same(&reads, &responses(&url, &reads, assert_bounded).await, &expected);
    assert!(site.take_reads().1 > 2 * DAYS as usize, "blocks were evicted and fetched again");

    let cached = files(&site.cache());
    let back_up = || eventually("the backup is made", || site.ctl("backup create --workspace default --wait"));
    back_up();
    assert_eq!((site.take_reads(), files(&site.cache())), ((3, 3), cached));
    back_up();
    assert_eq!(site.take_reads(), (0, 0));
    let restored = site.ctl("backup restore --workspace default --as copy --wait").unwrap();
    let copy = format!("{url}/workspaces/{}", restored["workspaces"][0].as_str().unwrap());
    assert_same(&reads, &responses(&copy, &reads, || ()).await, &expected);

    site.node().succeed(Method::PATCH, "/workspaces/default/configuration", json!({"coldAfterDays": 0}).to_string()).await;
    site.node().succeed(Method::DELETE, copy.strip_prefix(&url).unwrap(), "").await;
    eventually("the cache drops objects that are not used", || std::fs::read_dir(site.cache()).unwrap().next().is_none().then_some(()));
}
