//! Imports and retention rules, as clients see them.

use crate::support::peers::program;
use crate::support::{
    Caller, DAY_MS, MINUTE_MS, PATIENCE, Shared, Up, Who, World, agreed_digest, caller_as, ctl_text, eventually_async, now_ms, seconds,
    series,
};
use exchange::chunk::Encoder;
use exchange::frame::write_series;
use model::FloatHistogram;
use model::histogram::Span;
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::fmt::Write as _;
use std::io::Write as _;
use std::process::Command;
use std::time::Duration;
use tokio::time::Instant;

const CHUNKS: &str = "/api/v1/import/chunks";
const LINES: &str = "/api/v1/import";

fn frames(labels: &[(&str, &str)], samples: impl IntoIterator<Item = (i64, f64)>) -> Vec<u8> {
    let (mut chunks, mut body) = (Encoder::default(), Vec::new());
    samples.into_iter().for_each(|(t, value)| chunks.push_float(t, value));
    write_series(&mut body, 0, labels.iter().copied(), &chunks.finish());
    body
}

/// Posts a body until some node gives a final answer, as the import tool does.
async fn post(caller: &Caller, path: &str, body: &[u8]) -> (StatusCode, Value) {
    let deadline = Instant::now() + PATIENCE;
    for url in caller.urls.iter().cycle() {
        let response = caller.client.post(format!("{url}{path}")).body(body.to_vec()).send().await;
        if let Some(response) = response.ok().filter(|response| response.status() != StatusCode::SERVICE_UNAVAILABLE) {
            let status = response.status();
            if let Ok(body) = response.bytes().await {
                return (status, serde_json::from_slice(&body).unwrap_or_default());
            }
        }
        assert!(Instant::now() < deadline, "no final answer from {path}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    unreachable!()
}

/// Imports frames and returns the numbers of stored, present and conflicting samples.
async fn import(caller: &Caller, body: &[u8]) -> [i64; 3] {
    let (status, answer) = post(caller, CHUNKS, body).await;
    assert_eq!((status, &answer["data"]["refused"]), (StatusCode::OK, &json!({})), "{answer}");
    ["stored", "present", "conflicting"].map(|count| answer["data"][count].as_i64().unwrap())
}

/// The value of a query with at most one result, once the node answers.
async fn value(caller: &Caller, node: usize, query: &str, time_ms: i64) -> Option<f64> {
    let time = seconds(time_ms);
    let ask = || async {
        let request = caller.client.get(format!("{}/api/v1/query", caller.urls[node])).query(&[("query", query), ("time", &time)]);
        request.send().await.ok().filter(|response| response.status() == StatusCode::OK)?.json::<Value>().await.ok()
    };
    eventually_async(query, ask).await["data"]["result"][0]["value"][1].as_str().map(|value| value.parse().unwrap())
}

async fn delete(caller: &Caller, selector: &str) {
    let path = format!("/api/v1/admin/tsdb/delete_series?match[]={}", base::client::escape(selector));
    assert_eq!(post(caller, &path, b"").await.0, StatusCode::NO_CONTENT);
}

async fn assert_digests_agree(caller: &Caller) {
    let (_, shards) = caller.get(0, "/cluster/shards", &[]).await;
    for shard in shards["data"].as_array().unwrap().iter().filter(|shard| shard["workspace"] == "default") {
        agreed_digest(caller, &shard["id"]).await;
    }
}

#[tokio::test]
async fn c1_every_sample_is_there_once_after_a_killed_leader_live_writes_a_delete_and_a_restart() {
    const SERIES: i64 = 30;
    const SAMPLES: i64 = 144;
    const DAYS: i64 = 6;
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::ready(3, &dir, &["--self-metrics.interval=0s", "--web.enable-admin-api=true"]);
    let (caller, end_ms) = (Caller::new(&up), now_ms() / 1000 * 1000);
    let body = |day: i64| -> Vec<u8> {
        let samples = || (0..SAMPLES).rev().map(|step| (end_ms - day * DAY_MS - step * 10 * MINUTE_MS, 1.0));
        (0..SERIES).flat_map(|n| frames(&[("__name__", "m"), ("n", &n.to_string())], samples())).collect()
    };
    // One live sample is in the import too, one has another value there, and one lies between imported ones.
    let live = [(end_ms - 20 * MINUTE_MS, 1.0), (end_ms - 10 * MINUTE_MS, 100.0), (end_ms - MINUTE_MS, 1000.0)];
    caller.store(0, vec![series(&[("__name__", "m"), ("n", "0")], &live)]).await;
    assert_eq!(import(&caller, &body(0)).await, [SERIES * SAMPLES - 2, 1, 1]);

    let (_, shards) = caller.get(0, "/cluster/shards", &[]).await;
    let led = shards["data"].as_array().unwrap().iter().find(|shard| shard["workspace"] == "default" && shard["leader"].is_u64());
    let leader = u16::try_from(led.unwrap()["leader"].as_u64().unwrap()).unwrap();
    let bodies: Vec<Vec<u8>> = (1..DAYS).map(body).collect();
    let mut imports: futures::stream::FuturesUnordered<_> = bodies.iter().map(|body| import(&caller, body)).collect();
    let mut is_killed = false;
    while let Some([stored, present, conflicting]) = futures::StreamExt::next(&mut imports).await {
        assert_eq!((stored + present, conflicting), (SERIES * SAMPLES, 0));
        if !std::mem::replace(&mut is_killed, true) {
            rustix::process::kill_process(up.node_pid(leader), rustix::process::Signal::KILL).unwrap();
        }
    }
    drop(imports);
    up.wait_back(leader..=leader);

    let caller = Caller::new(&up);
    delete(&caller, "m{n=\"7\"}").await;
    assert_eq!(value(&caller, 0, "count(count_over_time(m[7d]))", end_ms).await, Some((SERIES - 1) as f64));
    for body in &bodies {
        let [stored, present, conflicting] = import(&caller, body).await;
        assert!(stored <= SAMPLES && (stored + present, conflicting) == (SERIES * SAMPLES, 0), "{stored} {present} {conflicting}");
    }
    // Day 0 of the deleted series was not imported again.
    let count = (SERIES * SAMPLES * DAYS - SAMPLES + 1) as f64;
    for round in 0..2 {
        let caller = Caller::new(&up);
        for node in 0..3 {
            assert_eq!(value(&caller, node, "sum(count_over_time(m[7d]))", end_ms).await, Some(count), "round {round} node {node}");
            assert_eq!(value(&caller, node, "sum(sum_over_time(m[7d]))", end_ms).await, Some(count + 99.0 + 999.0));
        }
        assert_digests_agree(&caller).await;
        if round == 0 {
            up.kill(1..=3);
        }
    }
}

#[tokio::test]
async fn one_node_takes_every_age_and_kind_of_sample_and_names_what_is_wrong() {
    let shared = Shared::node().await;
    let caller = &shared.caller;
    let t = now_ms() / 1000 * 1000;
    let (_, status) = caller.get(0, &shared.path("api/v1/import/status"), &[]).await;
    assert_eq!(status["data"]["nowMs"].as_i64().unwrap() - status["data"]["oldestMs"].as_i64().unwrap(), 150 * DAY_MS);

    let ages = [151 * DAY_MS, 149 * DAY_MS, 200 * MINUTE_MS, 120 * MINUTE_MS, 0, -30 * MINUTE_MS];
    caller.store(0, vec![series(&[("__name__", "aged")], &[(t - 1000, 1.0)])]).await;
    let (_, answer) = post(caller, CHUNKS, &frames(&[("__name__", "aged")], ages.map(|age| (t - age, 1.0)))).await;
    let refused = json!({"greater_than_max_sample_age": 1, "too_far_in_future": 1});
    assert_eq!((&answer["data"]["stored"], &answer["data"]["refused"]), (&json!(4), &refused), "{answer}");
    assert_eq!(value(caller, 0, "count_over_time(aged[160d])", t).await, Some(5.0));
    let (_, usage) = caller.get(0, &shared.path("usage"), &[]).await;
    assert_eq!((&usage["data"]["ingested_samples"], &usage["data"]["stored_samples"]), (&json!(5), &json!(5)), "{usage}");

    let (mut chunks, mut body) = (Encoder::default(), Vec::new());
    for step in 1..=300 {
        let (count, positive_spans) = (f64::from(step), vec![Span { offset: 1, length: 1 }]);
        let histogram = FloatHistogram { count, sum: count, positive_spans, positive_buckets: vec![count], ..FloatHistogram::default() };
        chunks.push_histogram(t - 9 * DAY_MS + i64::from(step) * 1000, &histogram);
    }
    write_series(&mut body, 0, [("__name__", "latency")], &chunks.finish());
    assert_eq!((import(caller, &body).await, import(caller, &body).await), ([300, 0, 0], [0, 300, 0]));
    assert_eq!(value(caller, 0, "histogram_count(sum_over_time(latency[10d]))", t).await, Some(45_150.0));
    let (status, answer) = post(caller, CHUNKS, &body[..body.len() - 1]).await;
    assert_eq!((status, &answer["error"]), (StatusCode::BAD_REQUEST, &json!("frame at byte 0: the stream ends within the frame")));

    cached_days_follow_imports(caller, t).await;
    lines_are_streamed(caller, t).await;
}

async fn cached_days_follow_imports(caller: &Caller, t: i64) {
    let day_ms = (t / DAY_MS - 30) * DAY_MS;
    let (start, end) = (((day_ms - DAY_MS) / 1000).to_string(), ((day_ms + 2 * DAY_MS) / 1000).to_string());
    for (hour, points) in [(1, 1), (2, 2)] {
        import(caller, &frames(&[("__name__", "cached")], [(day_ms + hour * 60 * MINUTE_MS, 1.0)])).await;
        for _ in 0..3 {
            let (_, answer) =
                caller.get(0, "/api/v1/query_range", &[("query", "cached"), ("start", &start), ("end", &end), ("step", "600")]).await;
            assert_eq!(answer["data"]["result"][0]["values"].as_array().map(Vec::len), Some(points), "{answer}");
        }
    }
}

async fn lines_are_streamed(caller: &Caller, t: i64) {
    let line = |name: &str, t: i64| format!("{{\"metric\":{{\"__name__\":\"{name}\"}},\"values\":[1],\"timestamps\":[{t}]}}\n");
    // Blank lines make the body longer than any limit of a whole body.
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::none());
    for day in 0..20 {
        writeln!(gzip, "{}{}", line("streamed", t - day * DAY_MS), " ".repeat(1 << 20)).unwrap();
    }
    gzip.write_all(line("streamed", 1).as_bytes()).unwrap();
    let request = caller.client.post(format!("{}{LINES}?extra_label=source=vm", caller.urls[0])).header("content-encoding", "gzip");
    let response = request.timeout(PATIENCE).body(gzip.finish().unwrap()).send().await.unwrap();
    let count = |name: &str| response.headers()[format!("x-flotilla-samples-{name}")].to_str().unwrap();
    assert_eq!((response.status(), count("stored"), count("refused")), (StatusCode::NO_CONTENT, "20", "1"));
    assert_eq!(value(caller, 0, "count_over_time(streamed{source=\"vm\"}[30d])", t).await, Some(20.0));

    let (status, answer) = post(caller, LINES, format!("{}{{\"metric\":{{}}}}\n{}", line("before", t), line("after", t)).as_bytes()).await;
    assert_eq!((status, &answer["error"]), (StatusCode::BAD_REQUEST, &json!("line 2: the field \"values\" is missing")));
    assert_eq!((value(caller, 0, "before", t).await, value(caller, 0, "after", t).await), (Some(1.0), None));
    let (status, answer) = post(caller, LINES, line("seconds", t / 1000).as_bytes()).await;
    assert!(status == StatusCode::BAD_REQUEST && answer["error"].as_str().unwrap().ends_with("milliseconds, not seconds"), "{answer}");
    let (status, answer) = post(caller, LINES, (line("", t) + &line("after", t)).as_bytes()).await;
    let error = "1 samples refused, the others are stored: invalid metric name or labels, got {}";
    assert_eq!((status, &answer["error"], value(caller, 0, "after", t).await), (StatusCode::BAD_REQUEST, &json!(error), Some(1.0)));
}

#[tokio::test]
#[ignore = "slow"]
async fn c16_an_import_larger_than_the_head_goes_through_beside_new_live_series() {
    const SERIES: i64 = 1000;
    const DAYS: i64 = 12;
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--storage.memory=64MiB", "--self-metrics.interval=0s"]);
    let (caller, t) = (Caller::new(&up), now_ms());
    // The labels alone take more than the 30 MiB of the head.
    let (padding, mut most_bytes) = ("x".repeat(1500), 0.0);
    for day in 1..=DAYS {
        let one = |n| {
            let value = format!("{day}-{n}-{padding}");
            frames(&[("__name__", "churn"), ("a", &value), ("b", &format!("b{value}"))], [(t - day * DAY_MS, 1.0)])
        };
        let [stored, present, _] = import(&caller, &(0..SERIES).flat_map(one).collect::<Vec<u8>>()).await;
        assert_eq!(stored + present, SERIES);
        let live = vec![series(&[("__name__", "live"), ("day", &day.to_string())], &[(t, 1.0)])];
        assert_eq!(caller.write_once(0, "/api/v1/write", live).await.0, StatusCode::NO_CONTENT);
        let metrics = caller.metrics(0).await;
        let used = metrics.lines().find(|line| line.starts_with("flotilla_storage_memory_used_bytes") && line.contains("\"heads\""));
        most_bytes = used.map_or(0.0f64, |line| line.rsplit(' ').next().unwrap().parse().unwrap()).max(most_bytes);
    }
    assert!(0.0 < most_bytes && most_bytes < f64::from(15 << 20), "{most_bytes}");
    assert_eq!(value(&caller, 0, "count(count_over_time(churn[20d]))", t).await, Some((SERIES * DAYS) as f64));
}

#[tokio::test]
async fn a_label_policy_and_the_import_action_apply_to_both_formats() {
    let shared = Shared::node_with_auth().await;
    let world = World::shared(&shared);
    let required = json!({"StringEquals": {"aps:RequiredLabels": "{team=\"a\"}"}});
    let in_workspace = |who: &Who| Caller { urls: vec![shared.workspace_url()], ..caller_as(&shared, who) };
    let importer = in_workspace(&world.user_on_condition("importer", &["aps:ImportSamples"], required).await);
    let writer = in_workspace(&world.user("writer", &["aps:RemoteWrite"], json!("*")).await);
    let t = now_ms() - DAY_MS;
    let of = |team: &str| frames(&[("__name__", "m"), ("team", team)], [(t, 1.0)]);
    assert_eq!(post(&writer, CHUNKS, &of("a")).await.0, StatusCode::FORBIDDEN);
    let (status, answer) = post(&importer, CHUNKS, &[of("a"), of("b")].concat()).await;
    assert_eq!(status, StatusCode::FORBIDDEN);
    assert!(answer["error"].as_str().unwrap().contains("aps:ImportSamples for series {__name__=\"m\", team=\"b\"}"), "{answer}");
    assert_eq!(import(&importer, &of("a")).await, [1, 0, 0]);
    let line = json!({"metric": {"__name__": "m", "team": "a"}, "values": [1], "timestamps": [t]}).to_string();
    assert_eq!(post(&importer, LINES, line.as_bytes()).await.0, StatusCode::NO_CONTENT);
    assert_eq!(post(&importer, &format!("{LINES}?extra_label=team=b"), line.as_bytes()).await.0, StatusCode::FORBIDDEN);
}

fn retention(shared: &Shared, args: &[&str]) -> Result<String, String> {
    ctl_text(shared.caller.url(), &[&["retention", &shared.id], args].concat()).map(|text| text.trim().to_owned())
}

#[tokio::test]
async fn a_retention_rule_is_tried_set_carried_out_and_obeyed_by_imports() {
    let shared = Shared::node().await;
    let caller = &shared.caller;
    let t = now_ms();
    let of = |job: &str| frames(&[("__name__", "m"), ("job", job)], [20, 10, 1].map(|days| (t - days * DAY_MS, 1.0)));
    import(caller, &[of("debug"), of("api")].concat()).await;
    let keep = ["--keep", "7d", "{job=\"debug\"}"];
    let tried = retention(&shared, &[&keep[..], &["--dry-run"]].concat()).unwrap();
    assert!(tried.ends_with("T00:00:00.000Z of 1 series\n  {__name__=\"m\", job=\"debug\"}"), "{tried}");
    for (args, cause) in [
        (&["--keep", "150d", "m"][..], "rule 1: days must be at least 1 and less than the workspace's retention of 150d"),
        (&["--keep", "36h", "m"], "a whole number of days"),
        (&["--keep", "1d", "m", "--keep", "2d", "{job="], "rule 2: "),
        (&["--keep", "1d", "{job=~\".*\"}"], "rule 1: "),
        (&["--keep", "1d", "m", "--keep", "2d", "m"], "rule 2: rule 1 has the same selector"),
    ] {
        let error = retention(&shared, args).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    assert_eq!(retention(&shared, &[]).unwrap(), "no retention rules");

    assert_eq!(retention(&shared, &keep).unwrap(), "keep 7d {job=\"debug\"}: nothing deleted yet");
    let (_, answer) = post(caller, CHUNKS, &of("debug")).await;
    assert_eq!((&answer["data"]["present"], &answer["data"]["refused"]), (&json!(1), &json!({"retention_rule": 2})), "{answer}");
    let is_done = || async {
        caller.get(0, &shared.path("retention-rules"), &[]).await.1["data"]["rules"][0]["deletedBefore"].is_string().then_some(())
    };
    eventually_async("the rule is carried out", is_done).await;
    assert_eq!(retention(&shared, &["--clear"]).unwrap(), "no retention rules");
    for (job, samples) in [("debug", 1.0), ("api", 3.0)] {
        assert_eq!(value(caller, 0, &format!("count_over_time(m{{job=\"{job}\"}}[30d])"), t).await, Some(samples));
    }
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn vmctl_imports_the_blocks_of_promtool_twice_into_a_workspace() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &[]);
    let (caller, first_s) = (Caller::new(&up), now_ms() / 1000 - 40 * 86_400);
    let mut text = String::new();
    for n in 0..20 {
        (0..600)
            .for_each(|step| writeln!(text, "moved{{n=\"{n}\",path=\"é \\\"x\\\"\"}} {}.25 {}", step + n, first_s + step * 30).unwrap());
    }
    writeln!(text, "special +Inf {first_s}\n# EOF").unwrap();
    std::fs::write(dir.path().join("input"), text).unwrap();
    let run = |name: &str, args: &[&str]| {
        let output = Command::new(program(name)).current_dir(dir.path()).args(args).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    run("promtool", &["tsdb", "create-blocks-from", "openmetrics", "input", "blocks"]);
    for prefix in ["", "/workspaces/default"] {
        let address = format!("--vm-addr={}{prefix}", caller.urls[0]);
        run("vmctl", &["prometheus", "-s", "--disable-progress-bar", "--prom-snapshot=blocks", "--vm-batch-size=5000", &address]);
        let t = (first_s + 86_400) * 1000;
        assert_eq!(value(&caller, 0, "sum(count_over_time(moved{path='é \"x\"'}[2d]))", t).await, Some(12_000.0));
        assert_eq!(value(&caller, 0, "sum(sum_over_time(moved[2d]))", t).await, Some(20.0 * 179_700.0 + 600.0 * 190.0 + 3000.0));
        assert_eq!(value(&caller, 0, "last_over_time(special[2d])", t).await, Some(f64::INFINITY));
    }
    assert_eq!(caller.get(0, "/workspaces/default/usage", &[]).await.1["data"]["ingested_samples"], 12_001);
}
