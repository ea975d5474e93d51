//! Forwarding by remote write, as its receivers see it.

mod answers;
mod clusters;
mod peers;
mod recipes;
mod rejections;

use crate::support::{Caller, Single, compress, eventually_async, http, now_ms, remote_write, seconds, send};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use exchange::chunk::Samples;
use exchange::frame::{frames, read_request};
use model::histogram::CounterResetHint;
use model::sample::stale_nan;
use model::{FloatHistogram, MatchOp, Matcher};
use proto::remote_read::histogram::{Count, ZeroCount};
use proto::remote_read::{BucketSpan, Histogram, Label, QueryResult, Sample, TimeSeries};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::Deref;

const FORWARDING: &str = "/workspaces/default/forwarding";
const LOOPBACK: &str = "--egress.allow=127.0.0.0/8";
/// The flags of a sender that accepts a backlog as ordinary writes.
const SENDER: [&str; 3] = [LOOPBACK, "--limits.late-window=2d", "--self-metrics.interval=0"];
const V2: &str = "io.prometheus.write.v2.Request";

/// The labels, the timestamp and the exact value of each sample.
type Contents = BTreeSet<(String, i64, String)>;

/// A client of the workspace `default` of a cluster that forwards.
struct Sender(Caller);

impl Deref for Sender {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        &self.0
    }
}

impl Sender {
    async fn at(caller: Caller) -> Self {
        let is_raised = || async { (caller.data("/cluster/status").await["level"] == meta::LEVEL).then_some(()) };
        eventually_async("the feature level is raised", is_raised).await;
        Self(caller)
    }

    async fn single() -> (Single, Self) {
        let node = Single::start(&SENDER);
        let sender = Self::at(Caller::unpooled(&node.url)).await;
        (node, sender)
    }

    async fn set(&self, destinations: &[Value]) {
        self.succeed(Method::PUT, FORWARDING, json!({"remote_write": destinations}).to_string()).await;
    }

    /// Sets the destinations, and makes them start at `time_ms`.
    async fn set_from(&self, time_ms: i64, destinations: &[Value]) {
        self.set(destinations).await;
        for name in destinations.iter().map(|destination| destination["name"].as_str().unwrap()) {
            self.succeed(Method::POST, &format!("{FORWARDING}/destinations/{name}/seek?time={}", seconds(time_ms)), "").await;
        }
    }

    /// Waits until all shards report a status of a destination that satisfies `is_reached`, and returns it.
    async fn status(&self, name: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
        eventually_async(&format!("the expected status of {name}"), || async {
            let status = self.data(&format!("{FORWARDING}/status")).await;
            status["destinations"]
                .as_array()
                .unwrap()
                .iter()
                .find(|each| each["name"] == name && each["lagSeconds"].is_number() && is_reached(each))
                .cloned()
        })
        .await
    }

    async fn write_all(&self, timeseries: Vec<TimeSeries>) {
        // A `WriteRequest` has the same encoding, but its generated code drops the sign of -0.0.
        send(remote_write(self.request(0, Method::POST, "/api/v1/write"), &QueryResult { timeseries })).await.expect(204);
    }
}

/// Returns an entry of `remote_write` that sends promptly to the server at `url`. It also has the keys of `more`.
fn destination(name: &str, url: &str, mut more: Value) -> Value {
    more["name"] = name.into();
    more["url"] = format!("{url}/api/v1/write").into();
    more["queue_config"]["batch_send_deadline"] = "100ms".into();
    more
}

/// Returns `count` timestamps, of which the last is one step ago.
fn past(count: i64, step_ms: i64) -> Vec<i64> {
    let end_ms = now_ms();
    (-count..0).map(|step| end_ms + step * step_ms).collect()
}

fn named(name: &str) -> TimeSeries {
    TimeSeries { labels: vec![Label { name: "__name__".to_owned(), value: name.to_owned() }], ..TimeSeries::default() }
}

/// Returns `count` series of arbitrary bits, with the special values among them.
fn floats(prefix: &str, count: u64, times: &[i64]) -> Vec<TimeSeries> {
    let special = [-0.0, 0.0, stale_nan(), f64::from_bits(0x7ff4_dead_beef_0001), f64::NEG_INFINITY, 5e-324];
    let value = |n: u64| special.get(n as usize % 50).copied().unwrap_or(f64::from_bits(n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    let samples = |id: u64| times.iter().zip(id * 1001..).map(|(time, n)| Sample { timestamp: *time, value: Some(value(n)) }).collect();
    (0..count).map(|id| TimeSeries { samples: samples(id), ..named(&format!("{prefix}_{id}")) }).collect()
}

/// Returns three series of histograms: a counter with resets, a gauge with fractions, and one with custom buckets.
fn histograms(times: &[i64]) -> Vec<TimeSeries> {
    let counter = |n: u32| Histogram {
        count: Some(Count::CountInt(u64::from(n) * 2 + 1)),
        sum: Some(f64::from(n) / 3.0),
        schema: 3,
        positive_spans: vec![BucketSpan { offset: 1, length: 2 }],
        positive_deltas: vec![n.into(), 1],
        ..Histogram::default()
    };
    let gauge = |n: u32| Histogram {
        count: Some(Count::CountFloat(f64::from(n) + 0.75)),
        zero_count: Some(ZeroCount::ZeroCountFloat(0.25)),
        zero_threshold: Some(1e-128),
        sum: Some(-0.1),
        negative_spans: vec![BucketSpan { offset: -5, length: 1 }, BucketSpan { offset: 4, length: 1 }],
        negative_counts: vec![f64::from(n), 0.5],
        reset_hint: 3,
        ..Histogram::default()
    };
    let custom = |n| Histogram { schema: -53, custom_values: vec![0.0001, 0.25], ..counter(n) };
    let series = |name, make: &dyn Fn(u32) -> Histogram| TimeSeries {
        histograms: times.iter().zip((1..60).cycle()).map(|(time, n)| Histogram { timestamp: *time, ..make(n) }).collect(),
        ..named(name)
    };
    vec![series("counter", &counter), series("gauge", &gauge), series("custom", &custom)]
}

/// Reads all samples up to `end_ms` from Flotilla or Prometheus.
async fn contents(server: &Caller, end_ms: i64) -> Contents {
    let request = read_request(0, end_ms, &[Matcher::new("__name__", MatchOp::NotEqual, "").unwrap()]);
    let (reply, mut contents) = (server.succeed(Method::POST, "/api/v1/read", compress(&request)).await, Contents::new());
    for frame in frames(&reply.body) {
        for series in frame.unwrap().series() {
            let (series, mut samples) = (series.unwrap(), Samples::default());
            series.chunks.iter().for_each(|chunk| chunk.decode(&mut samples).unwrap());
            let floats = samples.floats.iter().map(|sample| (sample.timestamp_ms, format!("{:#x}", sample.value.to_bits())));
            let histograms = samples.histograms.iter().map(|(time, histogram)| {
                // The other hints depend on where chunks begin.
                let is_gauge = histogram.counter_reset_hint == CounterResetHint::Gauge;
                (*time, format!("{is_gauge} {:?}", FloatHistogram { counter_reset_hint: CounterResetHint::Unknown, ..histogram.clone() }))
            });
            let labels = format!("{:?}", series.labels);
            contents.extend(floats.chain(histograms).map(|(time, value)| (labels.clone(), time, value)));
        }
    }
    contents
}

/// Waits until `receiver` has as many samples up to `end_ms` as `source`. They must be the same, and are returned.
async fn await_copy(source: &Caller, receiver: &Caller, end_ms: i64) -> Contents {
    let both = || async { Some((contents(receiver, end_ms).await, contents(source, end_ms).await)).filter(|(a, b)| a.len() >= b.len()) };
    let (copy, original) = eventually_async("all samples arrive", both).await;
    assert_eq!((original.difference(&copy).next(), copy.difference(&original).next()), (None, None));
    copy
}

/// Answers all requests with `answer` until the test ends, and returns the URL.
async fn serve<F>(answer: impl Fn(HeaderMap, Bytes) -> F + Clone + Send + Sync + 'static) -> String
where
    F: Future<Output = Response> + Send + 'static,
{
    http::serve(axum::Router::new().fallback(answer)).await
}

/// Passes a remote write request on to the server at `url`.
async fn relay(url: &str, headers: HeaderMap, body: Bytes) -> Response {
    match http::client().post(format!("{url}/api/v1/write")).headers(headers).body(body).send().await {
        Ok(reply) => (reply.status(), reply.headers().clone(), reply.bytes().await.unwrap_or_default()).into_response(),
        Err(_) => StatusCode::BAD_GATEWAY.into_response(),
    }
}
