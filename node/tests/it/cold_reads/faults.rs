//! The requests that reads send to the cold store, their limits, and stores that fail.

use super::{ColdNode, DAY_SAMPLES, DAYS, METRIC, SERIES, responses};
use crate::support::{Caller, DAY_MS, eventually, eventually_async, metric_at, now_ms, series};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

impl ColdNode {
    pub(super) fn date(&self, day: i64) -> String {
        model::time::format_time(self.first_ms + day * DAY_MS)[..10].to_owned()
    }

    /// The path of a query for the number of samples that match.
    pub(super) fn count(&self, matchers: &str) -> String {
        self.instant(&format!("sum(count_over_time({METRIC}{{{matchers}}}[3d]))"))
    }

    pub(super) async fn error(&self, path: &str, expected: StatusCode) -> String {
        let (status, body) = self.get(path).await;
        assert_eq!(status, expected, "{body}");
        body["error"].as_str().unwrap().to_owned()
    }
}

pub(super) fn value(body: &Value) -> i64 {
    body["data"]["result"][0]["value"][1].as_str().unwrap_or_else(|| panic!("{body}")).parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_fetches_only_its_blocks_and_only_once_and_reports_them() {
    let mut site = ColdNode::start(&["--cold.query-max-bytes=800KiB", "--query.max-concurrency=1"]).await;
    let group = "arn:aws:logs:us-east-1:000000000000:log-group:cold:*";
    let logging = json!({"destinations": [{"cloudWatchLogs": {"logGroupArn": group}, "filters": {"qspThreshold": 1}}]});
    site.node().succeed(Method::POST, "/workspaces/default/logging/query", logging.to_string()).await;
    site.cool("default").await;
    assert!(site.error(&site.count(""), StatusCode::UNPROCESSABLE_ENTITY).await.contains("more than --cold.query-max-bytes (819200)"));
    assert_eq!(site.take_reads(), (3, 0));

    // Three queries wait for the same blocks. The only query slot stays free, and writes go on.
    site.bucket.lock().is_hanging = true;
    let path = site.count("id=\"narwhal-5\"") + "&stats=true";
    let meanwhile = async {
        let are_waiting = || async { (site.bucket.lock().reads.iter().filter(|name| name.ends_with(".0")).count() >= 3).then_some(()) };
        eventually_async("the requests have arrived", are_waiting).await;
        let (caller, t) = (Caller::new(&site.up), now_ms());
        caller.store(0, vec![series(&[("__name__", "live")], &[(t, 7.0)])]).await;
        assert_eq!(caller.result(0, "live", t).await[0]["value"][1], "7");
        site.bucket.lock().is_hanging = false;
    };
    let (answers, ()) = tokio::join!(futures::future::join_all([&path; 3].map(|path| site.get(path))), meanwhile);
    assert!(answers.iter().all(|(_, body)| value(body) == DAYS * DAY_SAMPLES));
    // On a slow machine, the requests have stalled and were repeated.
    let mut names = std::collections::BTreeSet::new();
    site.bucket.lock().reads.retain(|name| names.insert(name.clone()));
    assert_eq!(site.take_reads(), (0, 3));
    let total = |field: &str| answers.iter().filter_map(|(_, body)| body["data"]["stats"]["cold"][field].as_u64()).sum::<u64>();
    assert!(total("requests") == 3 && total("bytes") <= 3 * 40_000, "{answers:?}");
    assert_eq!(metric_at(site.up.port, "flotilla_cold_read_requests_total{result=\"ok\"}"), Some(6));
    let log = site.up.data.join("node-1/query-logs/cold.jsonl");
    eventually("the requests are logged", || std::fs::read_to_string(&log).ok()?.contains("coldRequests").then_some(()));

    // The limit counts only what is not cached.
    assert_eq!(value(&site.get(&site.count("")).await.1), SERIES * DAYS * DAY_SAMPLES);
    assert_eq!(site.take_reads(), (0, 3));
    site.bucket.lock().is_hanging = true;
    let (_, cached) = site.get(&path).await;
    assert_eq!((value(&cached), &cached["data"]["stats"]["cold"]), (DAYS * DAY_SAMPLES, &Value::Null));
    site.bucket.lock().is_hanging = false;

    std::fs::write(site.cache().join("left-by-a-crash"), "").unwrap();
    site.up.kill(1..=1);
    eventually("the cache is emptied", || (!site.cache().join("left-by-a-crash").exists()).then_some(()));
    let again = site.node().succeed(Method::GET, &path, "").await;
    assert_eq!(value(&again.json()), DAYS * DAY_SAMPLES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_refuses_hangs_or_is_damaged_fails_the_reads_that_need_it_and_names_the_days() {
    let backups = tempfile::tempdir().unwrap();
    let site = ColdNode::start(&["--query.cache-min-time=0s", &format!("--backup.url=file://{}", backups.path().display())]).await;
    let (first, last) = (site.first_ms / 1000, (site.first_ms + DAYS * DAY_MS) / 1000);
    let range = format!("/api/v1/query_range?query=sum({METRIC})&start={first}&end={last}&step=3600");
    let expected = site.get(&format!("{range}&nocache=1")).await;
    let stream = responses(&site.url(""), &site.remote_reads(), || ()).await;
    site.cool("default").await;
    let (all, days) = (site.count(""), format!("cannot read {} to {} of shard", site.date(0), site.date(2)));

    site.bucket.lock().refused = Some((Method::GET, "_".to_owned()));
    let error = site.error(&all, StatusCode::SERVICE_UNAVAILABLE).await;
    assert!(error.starts_with(&days) && !error.contains("bucket"), "{error}");
    assert!(site.error(&range, StatusCode::SERVICE_UNAVAILABLE).await.contains("from the cold store"));
    for (path, body) in site.remote_reads() {
        let (status, text) = site.node().send_once(Method::POST, &path, body).await.with_text();
        assert!(status == 503 && text.contains(&days), "{status} {text}");
    }
    let (status, partial) = site.get(&format!("{all}&partial_response=true")).await;
    assert!(status == 200 && partial["warnings"].to_string().contains(&days), "{partial}");
    assert_eq!(site.get(&format!("/api/v1/label/id/values?start={first}")).await.1["data"].as_array().unwrap().len(), SERIES as usize + 1);
    site.bucket.lock().refused = None;
    eventually("the leader has read the objects again", || site.ctl("cold verify"));

    site.take_reads();
    site.bucket.lock().is_hanging = true;
    let error = site.error(&format!("{all}&timeout=8s"), StatusCode::SERVICE_UNAVAILABLE).await;
    assert!(error.starts_with(&days) && error.ends_with("did not answer in time"), "{error}");
    assert!(site.take_reads().0 <= 6, "a stalled request is repeated once");
    let cold_rule = format!("{{record: cold, expr: 'sum(count_over_time({METRIC}[9d]))'}}");
    let group = format!("name: g\ninterval: 1s\nrules: [{cold_rule}, {cold_rule}, {{record: recent, expr: vector(1)}}]");
    site.node().succeed(Method::POST, "/prometheus/config/v1/rules/n", group).await;
    let is_recorded = || async { site.get("/api/v1/query?query=recent").await.1["data"]["result"].get(0).map(drop) };
    eventually_async("a rule behind the cold ones is evaluated", is_recorded).await;
    site.node().succeed(Method::DELETE, "/prometheus/config/v1/rules/n", "").await;
    site.bucket.lock().is_hanging = false;

    let segment = site.bucket.names(&format!("{}_", site.date(1))).into_iter().find(|name| name.ends_with(".0")).unwrap();
    let flip = || site.bucket.lock().objects.get_mut(&segment).unwrap()[100_000] ^= 1;
    flip();
    let error = site.error(&all, StatusCode::SERVICE_UNAVAILABLE).await;
    assert!(error.starts_with(&format!("cannot read {} of shard", site.date(1))) && error.ends_with("missing or damaged"), "{error}");
    assert_eq!(site.get(&site.instant(METRIC)).await.1["data"]["result"].as_array().unwrap().len(), SERIES as usize);
    eventually("the status has the damage", || site.ctl_with_code("cold status", 1)?.to_string().contains("wrong checksum").then_some(()));
    assert_eq!(metric_at(site.up.port, "flotilla_damaged_reads_total").unwrap_or(0), 0);
    assert_eq!(site.ctl("backup create --wait"), None);
    assert!(site.ctl("backup status").unwrap().to_string().contains("cannot read the cold object"));

    flip();
    assert_eq!(site.get(&range).await, expected);
    assert!(responses(&site.url(""), &site.remote_reads(), || ()).await == stream);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_reports_a_new_leader_that_cannot_check_its_objects() {
    let mut site = ColdNode::start(&[]).await;
    site.cool("default").await;
    site.bucket.lock().is_hanging = true;
    site.up.kill(1..=1);
    let has_warning = || async { site.get("/cluster/status").await.1["data"]["warnings"].to_string().contains("still checking") };
    eventually_async("the status has the warning", || async { has_warning().await.then_some(()) }).await;
    site.bucket.lock().is_hanging = false;
    eventually_async("the warning ends", || async { (!has_warning().await).then_some(()) }).await;
}
