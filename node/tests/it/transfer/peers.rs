//! Round trips with promtool, Prometheus and VictoriaMetrics.

use super::*;
use crate::support::{HOUR_MS, MINUTE_MS, Server, Shared, Single, compress, eventually_async, free_ports, http, now_ms};
use model::sample::stale_nan;
use prost::Message;
use proto::remote_read::histogram::{Count, ZeroCount};
use proto::remote_read::{BucketSpan, Histogram, Label, QueryResult, TimeSeries};
use std::fmt::Write;

pub(super) fn program(name: &str, tool: &Tool) -> Command {
    let mut command = Command::new(crate::support::peers::program(name));
    command.current_dir(&tool.dir).env_clear().stdin(Stdio::null());
    command
}

pub(super) fn promtool(tool: &Tool, args: &[&str]) -> String {
    let output = program("promtool", tool).arg("tsdb").args(args).output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn dump(tool: &Tool, directory: &str) -> String {
    // promtool 3.5 needs this directory.
    fs::create_dir_all(tool.path(directory).join("wal")).unwrap();
    promtool(tool, &["dump", directory])
}

/// A server that is killed at the end of the test.
pub(super) struct Peer {
    server: Server,
    pub(super) url: String,
}

impl Peer {
    pub(super) async fn start(command: &mut Command, address_flag: &str) -> Self {
        let address = format!("127.0.0.1:{}", free_ports(1));
        let peer = Self { server: Server::spawn(command.arg(format!("{address_flag}={address}"))), url: format!("http://{address}") };
        let is_ready = || async { http::client().get(format!("{}/-/ready", peer.url)).send().await.ok()?.error_for_status().ok() };
        eventually_async("the server is ready", is_ready).await;
        peer
    }

    /// Stops a Prometheus, which then writes its head chunks.
    pub(super) async fn quit(mut self) {
        self.post("/-/quit", Vec::new()).await;
        assert!(self.server.wait().unwrap().success());
    }

    pub(super) async fn post(&self, path: &str, body: Vec<u8>) -> String {
        let response = http::client().post(format!("{}{path}", self.url)).body(body).send().await.unwrap();
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert!(status.is_success(), "{path}: {status} {text}");
        text
    }
}

/// OpenMetrics over five hours around a midnight.
pub(super) fn open_metrics() -> String {
    let special = ["-0", "NaN", "+Inf", "-Inf", "5e-324", "0.1", "1.7976931348623157e308"];
    let mut text = String::new();
    for (number, series) in ["a_total{job=\"x\"}", "b{Upper=\"\\\"ü\\n\"}", "{\"c.d\",\"e f\"=\"g\"}", "special"].into_iter().enumerate() {
        for step in 0..600 {
            let time_ms = midnight(3) - 2 * HOUR_MS + step * 30_000 + step * step % 997;
            let value =
                if number == 3 { special[step as usize % 7].to_owned() } else { (step as f64 / 3.0).powi(number as i32).to_string() };
            writeln!(text, "{series} {value} {}.{:03}", time_ms / 1000, time_ms % 1000).unwrap();
        }
    }
    text + "# EOF\n"
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn blocks_and_text_survive_round_trips_with_promtool_and_victoriametrics() {
    let shared = Shared::node().await;
    let tool = Tool::of(&shared);
    fs::write(tool.path("in.om"), open_metrics()).unwrap();
    promtool(&tool, &["create-blocks-from", "openmetrics", "in.om", "in"]);
    assert_eq!(tool.import(&["in"]).expect(0, &["3 blocks"]).counts(), [2400, 0, 0]);
    assert_eq!(tool.import(&["in.om"]).expect(0, &[]).counts(), [0, 2400, 0]);

    tool.export(&["--output=out"]).expect(0, &["Exported 2,400 samples"]);
    tool.export(&["--output=out.om", "--format=openmetrics"]).expect(0, &[]);
    promtool(&tool, &["create-blocks-from", "openmetrics", "out.om", "out-om"]);
    let want = dump(&tool, "in");
    assert_eq!(want.lines().count(), 2400);
    for directory in ["out", "out-om"] {
        assert!(dump(&tool, directory) == want && read_blocks(&tool.path(directory)) == read_blocks(&tool.path("in")), "{directory}");
    }
    // This reads the postings.
    assert_eq!(promtool(&tool, &["dump", "--match={job=~'x|y'}", "out"]).lines().count(), 600);

    let flags = ["-storageDataPath=vm", "-loggerLevel=ERROR"];
    let victoria = Peer::start(program("victoria-metrics", &tool).args(flags), "-httpListenAddr").await;
    let t = midnight(2);
    let line = format!(
        "{{\"metric\":{{\"__name__\":\"v\"}},\"values\":[1.5,\"Infinity\",\"-Infinity\",null],\"timestamps\":{:?}}}",
        [t, t + 1, t + 2, t + 3]
    );
    fs::write(tool.path("v.jsonl"), line).unwrap();
    tool.import(&["v.jsonl"]).expect(0, &[]);
    let lines = tool.export(&["--output=-", "--format=json-lines", "--match={__name__=~'v|a_total'}"]).expect(0, &[]).stdout;
    victoria.post("/api/v1/import", lines.into_bytes()).await;
    let exported = || async {
        victoria.post("/internal/force_flush", Vec::new()).await;
        Some(victoria.post("/api/v1/export?match[]={__name__=~'.%2B'}", Vec::new()).await).filter(|text| text.lines().count() >= 2)
    };
    fs::write(tool.path("vm.jsonl"), eventually_async("VictoriaMetrics exports both series", exported).await).unwrap();
    // VictoriaMetrics skips `null` when it imports.
    assert_eq!(tool.import(&["vm.jsonl"]).expect(0, &[]).counts(), [0, 603, 0]);
}

/// A remote write request with floats and three kinds of native histogram, over 150 seconds.
pub(super) fn write_request(start_ms: i64) -> Vec<u8> {
    let steps = || (0..150u32).map(move |step| (start_ms + i64::from(step) * 1000, step));
    let series =
        |name: &str| TimeSeries { labels: vec![Label { name: "__name__".to_owned(), value: name.to_owned() }], ..TimeSeries::default() };
    let histograms = |name, make: &dyn Fn(u32) -> Histogram| TimeSeries {
        histograms: steps().map(|(timestamp, step)| Histogram { timestamp, ..make(step) }).collect(),
        ..series(name)
    };
    // It has a stale marker, is reset twice, and gains a bucket in between.
    let counter = |step: u32| {
        let (count, length) = (u64::from(step % 60) * 100_000, if step % 60 < 30 { 2 } else { 3 });
        Histogram {
            count: Some(Count::CountInt(count * u64::from(length) + 1)),
            zero_count: Some(ZeroCount::ZeroCountInt(1)),
            zero_threshold: Some(1e-128),
            sum: Some(if step == 100 { stale_nan() } else { f64::from(step) / 3.0 }),
            schema: 3,
            positive_spans: vec![BucketSpan { offset: -2, length }],
            positive_deltas: [count as i64, 0, 0][..length as usize].to_vec(),
            ..Histogram::default()
        }
    };
    let gauge = |step: u32| Histogram {
        count: Some(Count::CountFloat(f64::from(step % 7) + 0.75)),
        zero_count: Some(ZeroCount::ZeroCountFloat(0.25)),
        sum: Some(-0.1),
        negative_spans: vec![BucketSpan { offset: 5, length: 1 }, BucketSpan { offset: 2, length: 1 }],
        negative_counts: vec![f64::from(step % 7), 0.5],
        reset_hint: 3,
        ..Histogram::default()
    };
    let custom = |step: u32| Histogram {
        count: Some(Count::CountInt(u64::from(step) * 2)),
        sum: Some(f64::from(step)),
        schema: -53,
        custom_values: vec![0.0001, 0.25],
        positive_spans: vec![BucketSpan { offset: 1, length: 2 }],
        positive_deltas: vec![step.into(), 0],
        ..Histogram::default()
    };
    let sample =
        |(timestamp, step)| proto::remote_read::Sample { timestamp, value: Some(if step == 9 { stale_nan() } else { f64::from(step) }) };
    let floats = TimeSeries { samples: steps().map(sample).collect(), ..series("f") };
    let timeseries = vec![floats, histograms("counter", &counter), histograms("gauge", &gauge), histograms("custom", &custom)];
    // A `WriteRequest` has the same encoding.
    compress(&QueryResult { timeseries }.encode_to_vec())
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn snapshot_and_remote_read_of_prometheus_keep_native_histograms_and_deletions() {
    let nodes = [Single::start(&[]), Single::start(&["--storage.retention=5d"])];
    let [tool, by_url] = nodes.each_ref().map(|node| Tool::new(&node.url));
    fs::write(tool.path("in.om"), open_metrics()).unwrap();
    promtool(&tool, &["create-blocks-from", "openmetrics", "in.om", "data"]);
    fs::write(tool.path("prometheus.yml"), "").unwrap();
    let flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=error", "--enable-feature=native-histograms"];
    let mut command = program("prometheus", &tool);
    let prometheus =
        Peer::start(command.args(flags).args(["--web.enable-remote-write-receiver", "--web.enable-admin-api"]), "--web.listen-address")
            .await;
    prometheus.post("/api/v1/write", write_request(now_ms() - 5 * MINUTE_MS)).await;
    let (start, end) = (midnight(3) / 1000 - 600, midnight(3) / 1000 + 599);
    prometheus.post(&format!("/api/v1/admin/tsdb/delete_series?match[]=a_total&start={start}&end={end}"), Vec::new()).await;
    tool.import(&["data", "--dry-run"]).expect(0, &["a write-ahead log with 600 samples"]);

    let reply: Value = serde_json::from_str(&prometheus.post("/api/v1/admin/tsdb/snapshot", Vec::new()).await).unwrap();
    let snapshot = format!("data/snapshots/{}", reply["data"]["name"].as_str().unwrap());
    let run = tool.import(&["data/snapshots"]).expect(0, &[]);
    assert_eq!((run.counts(), run.summary()["deleted"].as_u64()), ([2960, 0, 0], Some(40)));
    assert_eq!(by_url.import(&[&prometheus.url]).expect(0, &[]).counts(), [2960, 0, 0]);
    assert_eq!(
        by_url.import(&[&format!("{}/api/v1/read", prometheus.url), "--match=f", "--match={__name__=~'f|b'}"]).counts(),
        [0, 750, 0]
    );

    tool.export(&["--output=out"]).expect(0, &[]);
    let want = read_blocks(&tool.path(&snapshot));
    for found in [read_blocks(&tool.path("out")), by_url.stored("{__name__=~'.+'}")] {
        assert_eq!(found.len(), want.len());
        found.iter().zip(&want).for_each(|(found, want)| assert_eq!(found, want));
    }
    let [found, want] = ["out", &snapshot].map(|directory| dump(&tool, directory));
    assert!(want.lines().filter(|line| line.contains("{count:")).count() > 400);
    assert_eq!(found.lines().count(), want.lines().count());
    found.lines().zip(want.lines()).for_each(|(found, want)| assert_eq!(found, want));
}
