//! OTLP as collectors send it: targets that vanish, long and damaged attributes, compressed and large bodies.

use crate::support::{Caller, Shared, compress, now_ms, send};
use flate2::write::ZlibEncoder;
use reqwest::Method;
use serde_json::{Value, json};
use std::io::Write;

fn attributes(pairs: &[(&str, &str)]) -> Value {
    pairs.iter().map(|(key, value)| json!({"key": key, "value": {"stringValue": value}})).collect()
}

fn metric(name: &str, shape: &str, time_ms: i64, labels: &[(&str, &str)], mut point: Value) -> Value {
    (point["timeUnixNano"], point["attributes"]) = (json!(time_ms * 1_000_000), attributes(labels));
    json!({"name": name, shape: {"aggregationTemporality": 2, "dataPoints": [point]}})
}

fn request(resource: &[(&str, &str)], metrics: &[Value]) -> String {
    json!({"resourceMetrics": [{"resource": {"attributes": attributes(resource)}, "scopeMetrics": [{"metrics": metrics}]}]}).to_string()
}

/// Sends JSON until the answer is final, and returns the body of the success.
async fn export(caller: &Caller, node: usize, encoding: &str, body: impl Into<Vec<u8>>) -> Value {
    let request = caller.request(node, Method::POST, "/v1/metrics").header("content-type", "application/json");
    send(request.header("content-encoding", encoding).body(body.into())).await.expect(200).json()
}

async fn count(caller: &Caller, selector: &str, time_ms: i64) -> usize {
    caller.result(0, selector, time_ms).await.as_array().unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_without_a_recorded_value_ends_its_series_on_any_node() {
    let shared = Shared::cluster().await;
    let caller = &shared.caller;
    let t = now_ms();
    let buckets = json!({"count": 3, "bucketCounts": [1, 1, 1], "explicitBounds": [1, 5]});
    let mut full = buckets.clone();
    full["sum"] = json!(9);
    let (bare, bounded) = (json!({"flags": 1}), json!({"flags": 1, "bucketCounts": [0, 0], "explicitBounds": [1]}));
    let cases = [
        ("bounded", ("histogram", &full), ("histogram", &bounded)),
        ("bare", ("histogram", &full), ("histogram", &bare)),
        ("no_total", ("histogram", &buckets), ("histogram", &bare)),
        ("custom", ("histogram", &full), ("exponentialHistogram", &bare)),
        ("native", ("exponentialHistogram", &json!({"count": 1, "zeroCount": 1})), ("exponentialHistogram", &bare)),
        ("summary", ("summary", &json!({"count": 1, "quantileValues": [{"quantile": 0.42, "value": 1}]})), ("summary", &bare)),
    ];
    let live = |labels: &[(&str, &str)]| cases.map(|(name, (shape, point), _)| metric(name, shape, t - 10, labels, point.clone()));
    let stale = |labels: &[(&str, &str)]| cases.map(|(name, _, (shape, point))| metric(name, shape, t, labels, point.clone()));
    let pair = |replica| [("pod", "pair"), ("cluster", "eu"), ("__replica__", replica)];
    let (gone, brief) = ([("pod", "gone")], [("pod", "brief")]);
    let first = [live(&gone), live(&[("pod", "gone"), ("other", "stays")]), live(&pair("a"))].concat();
    assert_eq!(export(caller, 0, "identity", request(&[], &first)).await, json!({}));
    // The replica that is not elected ends nothing. A repeated request changes nothing.
    let second = request(&[], &[stale(&gone), live(&brief), stale(&brief), stale(&pair("b"))].concat());
    for node in [1, 2] {
        assert_eq!(export(caller, node, "identity", second.as_str()).await, json!({}));
    }
    for (selector, after) in [("{pod='gone', other=''}", 0), ("{pod='brief'}", 0), ("{other='stays'}", 23), ("{pod='pair'}", 23)] {
        assert_eq!((count(caller, selector, t - 1).await, count(caller, selector, t).await), (23, after), "{selector}");
    }
    assert_eq!(export(caller, 2, "identity", request(&[], &stale(&pair("a")))).await, json!({}));
    assert_eq!(count(caller, "{pod='pair'}", t).await, 0);
    let invented = "{__name__=~'no_total_sum|native_.*'}";
    assert_eq!(caller.get(1, "/api/v1/series", &[("match[]", invented)]).await.1["data"], json!([]));
}

#[tokio::test]
async fn long_damaged_compressed_and_large_requests_are_stored() {
    let shared = Shared::node().await;
    let caller = &shared.caller;
    let t = now_ms();
    let gauge = |via: &str| [metric("m", "gauge", t, &[("via", via)], json!({"asInt": 1}))];

    let resource = [("service.name", "jvm"), ("process.command_args", &"a".repeat(2593)), ("note", "HALF")];
    let answer = export(caller, 0, "identity", request(&resource, &gauge("jvm")).replace("HALF", r"ab\ud83d")).await;
    let warning = "the value of label \"process_command_args\" is too long, and is shortened from 2593 to 2048 bytes";
    assert_eq!(answer, json!({"partialSuccess": {"rejectedDataPoints": "0", "errorMessage": warning}}));
    assert_eq!(count(caller, r"target_info{job='jvm', note='ab\ufffd', process_command_args=~'a+[.]{3}[0-9a-f]{16}'}", t).await, 1);

    // The padding makes the body expand beyond the first estimate of its size.
    let padded = |via: &str, bytes: usize| request(&[], &gauge(via)) + &" ".repeat(bytes);
    let mut zlib = ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
    zlib.write_all(padded("deflate", 1 << 20).as_bytes()).unwrap();
    let snappy = compress(padded("snappy", 0).as_bytes());
    for (encoding, body) in [("deflate", zlib.finish().unwrap()), ("snappy", snappy), ("identity", padded("large", 17 << 20).into_bytes())]
    {
        assert_eq!(export(caller, 0, encoding, body).await, json!({}));
    }
    assert_eq!(count(caller, "m{via=~'deflate|snappy|large'}", t).await, 3);
}
