//! Rates of OTLP deltas, by default and in a workspace with `delta: counter`.

use crate::support::{Caller, Shared, Up, eventually_async, flotilla, now_ms, seconds, send, sum_of, wait_level};
use reqwest::Method;
use serde_json::{Value, json};

const INTERVAL_MS: i64 = 15_000;

/// Sets how a workspace treats deltas, and returns the response.
pub(crate) async fn set_delta(caller: &Caller, workspace: &str, delta: &str) -> Value {
    caller.succeed(Method::PUT, &format!("/workspaces/{workspace}/otlp"), format!("delta: {delta}")).await.json()
}

/// A point that covers the time from `start_ms` to `time_ms`.
fn point(start_ms: i64, time_ms: i64, mut fields: Value) -> Value {
    (fields["startTimeUnixNano"], fields["timeUnixNano"]) = (json!(start_ms * 1_000_000), json!(time_ms * 1_000_000));
    fields
}

/// Ten minutes of points up to `end_ms`. `start_of` is given the time of each.
fn points(end_ms: i64, start_of: impl Fn(i64) -> i64, fields: &Value) -> Vec<Value> {
    (-39..=0).map(|back| end_ms + back * INTERVAL_MS).map(|time_ms| point(start_of(time_ms), time_ms, fields.clone())).collect()
}

fn metric(name: &str, shape: &str, points: &[Value]) -> Value {
    json!({"name": name, shape: {"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": points}})
}

/// The counter `steady_total` and the histograms `native` and `classic`, each with 30 events in every interval.
pub(crate) fn steady(end_ms: i64) -> Vec<Value> {
    let of = |fields: Value| points(end_ms, |time_ms| time_ms - INTERVAL_MS, &fields);
    vec![
        metric("steady", "sum", &of(json!({"asInt": 30}))),
        metric("native", "exponentialHistogram", &of(json!({"count": 30, "sum": 45, "positive": {"bucketCounts": [30]}}))),
        metric("classic", "histogram", &of(json!({"count": 30, "sum": 45, "bucketCounts": [10, 20, 0], "explicitBounds": [1, 2]}))),
    ]
}

/// Returns the body of the success.
pub(crate) async fn export(caller: &Caller, workspace: &str, metrics: &[Value]) -> Value {
    let request = caller.request(0, Method::POST, &format!("/workspaces/{workspace}/api/v1/otlp/v1/metrics"));
    send(request.json(&json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}))).await.expect(200).json()
}

/// Returns the only value of an instant query, rounded to one decimal, and whether it has a warning.
async fn value(caller: &Caller, workspace: &str, query: &str, time_ms: i64) -> (f64, bool) {
    let path = format!("/workspaces/{workspace}/api/v1/query?query={}&time={}", base::client::escape(query), seconds(time_ms));
    let body = caller.succeed(Method::GET, &path, "").await.json();
    let value: f64 = body["data"]["result"][0]["value"][1].as_str().unwrap_or_else(|| panic!("{query}: {body}")).parse().unwrap();
    ((value * 10.0).round() / 10.0, !body["warnings"].is_null())
}

/// Checks the rates of [`steady`].
pub(crate) async fn assert_steady(caller: &Caller, workspace: &str, end_ms: i64) {
    for (query, expected) in [
        ("increase(steady_total[5m])", 600.0),
        ("sum_over_time(steady_total[5m])", 600.0),
        ("irate(steady_total[5m])", 2.0),
        ("histogram_count(increase(native[5m]))", 600.0),
        ("histogram_quantile(0.5, rate(classic_bucket[5m])) * 100", 125.0),
    ] {
        assert_eq!(value(caller, workspace, query, end_ms).await, (expected, false), "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn by_default_deltas_have_rates_whatever_their_starts_and_cumulative_series_are_unchanged() {
    let shared = Shared::cluster().await;
    let (caller, id, t) = (&Caller::new(&shared), shared.id.as_str(), now_ms());
    assert_eq!(caller.data(&shared.path("otlp")).await["delta"], "auto");
    let thirty = json!({"asInt": 30});
    let starts: [(&str, &dyn Fn(i64) -> i64); 4] = [
        ("overlapping", &|time_ms| time_ms - INTERVAL_MS - 2),
        ("unmoved", &|_| t - 3_600_000),
        ("absent", &|_| 0),
        ("equal", &|time_ms| time_ms),
    ];
    let mut metrics = steady(t);
    metrics.extend(starts.map(|(name, start_of)| metric(name, "sum", &points(t, start_of, &thirty))));
    metrics.push(metric("single", "sum", &[point(t - INTERVAL_MS, t, json!({"asInt": 5}))]));
    // With its start timestamp, the first value of this new counter would count as an increase.
    let mut cumulative = metric("cumulative", "sum", &[t - 30_000, t].map(|time_ms| point(t - 60_000, time_ms, thirty.clone())));
    cumulative["sum"]["aggregationTemporality"] = json!(2);
    metrics.push(cumulative);
    let totals: Vec<Value> = (1..=4).map(|n| point(t - 60_000, t - 60_000 + n * INTERVAL_MS, json!({"asInt": 30 * n}))).collect();
    let mut switched = metric("switched", "sum", &totals);
    switched["sum"]["aggregationTemporality"] = json!(2);
    let mut continued = metric("continued", "sum", &[point(t - 3_600_000, t, json!({"asInt": 7200}))]);
    continued["sum"]["aggregationTemporality"] = json!(2);
    metrics.extend([metric("continued", "sum", &points(t - 60_000, |time_ms| time_ms - INTERVAL_MS, &thirty)), continued]);
    metrics.extend([metric("switched", "sum", &points(t - 60_000, |time_ms| time_ms - INTERVAL_MS, &thirty)), switched]);
    for _ in 0..2 {
        assert_eq!(export(caller, id, &metrics).await, json!({}));
    }
    assert_steady(caller, id, t).await;
    for (name, _) in starts {
        assert_eq!(value(caller, id, &format!("rate({name}_total[5m])"), t).await, (2.0, false), "{name}");
    }
    assert_eq!(value(caller, id, "rate(switched_total[5m])", t).await, (2.0, false));
    assert_eq!(value(caller, id, "increase(continued_total[5m])", t).await, (473.7, false), "the total includes the deltas");
    assert_eq!(value(caller, id, "increase(single_total[5m])", t).await, (5.0, false));
    assert_eq!(value(caller, id, "increase(cumulative_total[5m])", t).await, (0.0, false));
    assert_eq!(caller.data(&shared.path("api/v1/features")).await["promql"]["use_start_timestamps"], false);

    // A step of a range query sees samples before its window, which an instant query does not read.
    for name in ["steady", "absent", "unmoved", "switched"] {
        let (query, start_ms) = (format!("increase({name}_total[100s])"), t - 700_000);
        let path = format!("api/v1/query_range?query={query}&start={}&end={}&step=37", seconds(start_ms), seconds(t));
        let steps = caller.data(&shared.path(&path)).await["result"][0]["values"].take();
        for step in steps.as_array().unwrap() {
            let instant = caller.data(&shared.path(&format!("api/v1/query?query={query}&time={}", step[0]))).await;
            assert_eq!(instant["result"][0]["value"], *step, "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deltas_have_rates_or_are_rejected_or_warned_of() {
    let shared = Shared::cluster().await;
    let (caller, id, t) = (&Caller::new(&shared), shared.id.as_str(), now_ms());
    assert_eq!(set_delta(caller, id, "counter").await["warnings"], Value::Null);

    let (five, thirty) = (json!({"asInt": 5}), json!({"asInt": 30}));
    let ending_at = |time_ms: i64, fields: Value| point(time_ms - INTERVAL_MS, time_ms, fields);
    let varying: Vec<Value> = (0..20).map(|i| ending_at(t - (19 - i) * INTERVAL_MS, json!({"asInt": i * 7 % 10}))).collect();
    let mut level = metric("level", "sum", &[point(0, t, five.clone())]);
    level["sum"]["isMonotonic"] = json!(false);
    let others = vec![
        metric("varying", "sum", &varying),
        metric("single", "sum", &[ending_at(t, five.clone())]),
        metric("sparse", "sum", &[ending_at(t - 120_000, five.clone()), ending_at(t, five)]),
        metric("overlapping", "sum", &points(t, |time_ms| time_ms - INTERVAL_MS - 2, &thirty)),
        metric("ended", "sum", &[point(0, t, json!({"flags": 1}))]),
        level,
    ];
    // The second request is a retry.
    for _ in 0..2 {
        assert_eq!(export(caller, id, &[steady(t), others.clone()].concat()).await, json!({}));
    }
    assert_steady(caller, id, t).await;
    for (query, expected) in [
        ("increase(varying_total[5m1ms]) - sum_over_time(varying_total[5m1ms])", (0.0, false)),
        ("increase(single_total[5m])", (5.0, false)),
        ("increase(sparse_total[5m])", (10.0, false)),
        ("increase(overlapping_total[5m])", (0.0, true)),
        ("level", (5.0, false)),
    ] {
        assert_eq!(value(caller, id, query, t).await, expected, "{query}");
    }
    let metadata = caller.data(&shared.path("api/v1/metadata")).await;
    let types = ["steady_total", "native", "classic", "level"].map(|name| metadata[name][0]["type"].as_str().unwrap_or(name));
    assert_eq!(types, ["counter", "histogram", "histogram", "unknown"]);

    for (shape, fields) in [("sum", thirty), ("histogram", json!({"count": 0})), ("exponentialHistogram", json!({"count": 0}))] {
        let unusable = [0, t, t + 1].map(|start_ms| point(start_ms, t, fields.clone()));
        let rejection = export(caller, id, &[metric("unusable", shape, &unusable)]).await["partialSuccess"].take();
        assert!(rejection["errorMessage"].as_str().unwrap().contains("`delta: counter`"), "{rejection}");
        assert_eq!(rejection["rejectedDataPoints"].to_string().trim_matches('"'), "3");
    }
    assert_eq!(caller.data(&shared.path("api/v1/series?match[]={__name__=~'unusable.*'}")).await, json!([]));

    let mut command = flotilla();
    command.args(["tool", "export", "--format=json-lines", "--output=-", "--start=1h", "--match=steady_total"]);
    let output = command.args(["--url", caller.url(), "--workspace", id]).output().unwrap();
    let warnings = String::from_utf8_lossy(&output.stderr).matches("start timestamps are not copied").count();
    assert!(output.status.success() && warnings == 1, "{output:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_setting_changes_cached_queries_and_rules_of_its_workspace_only() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--query.cache-min-time=0s", "--self-metrics.interval=0"]);
    let (caller, t) = (&Caller::new(&up), now_ms());
    wait_level(caller);
    let other = &caller.create_workspace().await;
    for workspace in ["default", other] {
        assert!(set_delta(caller, workspace, "store").await["warnings"][0].as_str().unwrap().contains("wrong results"));
        assert_eq!(export(caller, workspace, &steady(t)).await, json!({}));
    }
    let increase = format!("sum(increase(steady_total[5m] @ {}))", seconds(t));
    let group = format!("name: g\ninterval: 1s\nrules: [{{record: recorded, expr: '{increase}'}}]");
    caller.succeed(Method::POST, "/prometheus/config/v1/rules/n", group).await;
    let range =
        format!("api/v1/query_range?query=sum(increase(steady_total[5m]))&start={}&end={}&step=60", seconds(t - 60_000), seconds(t));
    let last = async |path: String| caller.data(&path).await["result"][0]["values"][1][1].as_str().unwrap().parse::<f64>().unwrap().round();

    for (delta, expected) in [("store", 0.0), ("counter", 600.0), ("store", 0.0), ("counter", 600.0)] {
        set_delta(caller, "default", delta).await;
        for _ in 0..2 {
            assert_eq!((last(format!("/{range}")).await, last(format!("/workspaces/{other}/{range}")).await), (expected, 0.0), "{delta}");
        }
        assert_eq!(last(format!("/{range}&workspaces=default&workspaces={other}")).await, 2.0 * expected);
        assert_eq!(caller.data("/api/v1/features").await["promql"]["use_start_timestamps"], delta == "counter");
        let is_recorded = || async { caller.result(0, &format!("round(recorded) == {expected}"), now_ms()).await.get(0).map(|_| ()) };
        eventually_async("the rule follows the setting", is_recorded).await;
    }
    assert!(sum_of(&caller.metrics(0).await, "flotilla_query_cache_slices_total", &["hit"]) > 0.0);
    assert_eq!(caller.data(&format!("/workspaces/{other}/api/v1/features")).await["promql"]["use_start_timestamps"], false);
}
