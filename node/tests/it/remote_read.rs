//! Remote read, `/federate` and the status routes.

mod limits;
mod prometheus;
mod shards;

use crate::support::{compress, remote_write, send};
use exchange::chunk::Samples;
use model::histogram::{FloatHistogram, Span, absolute_counts};
use model::sample::{NORMAL_NAN_BITS, stale_nan};
use prost::Message;
use proto::remote_read::histogram::{Count, ZeroCount};
use proto::remote_read::{
    BucketSpan, Histogram, Label, LabelMatcher, Query, QueryResult, ReadRequest, ReadResponse, Sample, TimeSeries, label_matcher,
};
use reqwest::{Client, Response, StatusCode};

const SAMPLES: i32 = 0;
const STREAMED: i32 = 1;

/// A series in a form that compares floats by their bits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    labels: Vec<(String, String)>,
    floats: Vec<(i64, u64)>,
    histograms: Vec<(i64, String)>,
}

impl Series {
    fn of(series: &TimeSeries) -> Self {
        Self {
            labels: series.labels.iter().map(|label| (label.name.clone(), label.value.clone())).collect(),
            floats: series.samples.iter().map(|sample| (sample.timestamp, sample.value.unwrap_or(0.0).to_bits())).collect(),
            histograms: series.histograms.iter().map(|h| (h.timestamp, exact(&to_model(h)))).collect(),
        }
    }
}

/// Prints a histogram exactly. Of the reset hint, it keeps whether it is a gauge: chunks do not store more for each sample.
fn exact(h: &FloatHistogram) -> String {
    if h.is_stale() {
        return "stale".to_owned();
    }
    let is_gauge = h.counter_reset_hint == model::histogram::CounterResetHint::Gauge;
    format!("{is_gauge} {:?}", FloatHistogram { counter_reset_hint: Default::default(), ..h.clone() })
}

fn to_model(h: &Histogram) -> FloatHistogram {
    let spans = |spans: &[BucketSpan]| spans.iter().map(|span| Span { offset: span.offset, length: span.length }).collect();
    FloatHistogram {
        counter_reset_hint: if h.reset_hint == 3 { model::histogram::CounterResetHint::Gauge } else { Default::default() },
        schema: h.schema,
        zero_threshold: h.zero_threshold.unwrap_or(0.0),
        zero_count: match h.zero_count {
            Some(ZeroCount::ZeroCountInt(count)) => count as f64,
            Some(ZeroCount::ZeroCountFloat(count)) => count,
            None => 0.0,
        },
        count: match h.count.unwrap() {
            Count::CountInt(count) => count as f64,
            Count::CountFloat(count) => count,
        },
        sum: h.sum.unwrap_or(0.0),
        positive_spans: spans(&h.positive_spans),
        negative_spans: spans(&h.negative_spans),
        positive_buckets: [absolute_counts(&h.positive_deltas), h.positive_counts.clone()].concat(),
        negative_buckets: [absolute_counts(&h.negative_deltas), h.negative_counts.clone()].concat(),
        custom_values: h.custom_values.clone().into(),
    }
}

fn floats(labels: &[(&str, &str)], samples: impl IntoIterator<Item = (i64, f64)>) -> TimeSeries {
    let mut labels: Vec<Label> =
        labels.iter().map(|(name, value)| Label { name: (*name).to_owned(), value: (*value).to_owned() }).collect();
    labels.sort_by(|a, b| a.name.cmp(&b.name));
    let samples = samples.into_iter().map(|(timestamp, value)| Sample { value: Some(value), timestamp }).collect();
    TimeSeries { labels, samples, histograms: Vec::new() }
}

/// Series of every kind, with a sample at each of the times.
fn varied(times: &[i64]) -> Vec<TimeSeries> {
    let numbered = || times.iter().copied().zip(0_u32..);
    let special = [-0.0, f64::from_bits(NORMAL_NAN_BITS), f64::INFINITY, stale_nan(), f64::from_bits(1), 0.1, 2.5e6];
    let counter = |i: u32| floats(&[("__name__", "m"), ("i", &i.to_string())], numbered().map(|(t, n)| (t, f64::from(n * i) / 8.0)));
    let mut all: Vec<TimeSeries> = (0..150).map(counter).collect();
    all.push(floats(&[("__name__", "special"), ("instance", "a\"\\\n")], numbered().map(|(t, n)| (t, special[n as usize % 7]))));
    all.push(floats(&[("__name__", "z"), ("Upper", "x")], numbered().map(|(t, _)| (t, 1.0))));
    all.push(floats(&[("__name__", "my.métric_x"), ("a.b_c", "é")], numbered().map(|(t, _)| (t, 2.0))));
    all.push(floats(&[("__name__", "ended")], numbered().map(|(t, n)| (t, if n as usize + 1 == times.len() { stale_nan() } else { 1.0 }))));
    let spans = vec![BucketSpan { offset: 0, length: 2 }, BucketSpan { offset: 1, length: 1 }];
    // The counts are reset after every 50 samples.
    let whole = |(timestamp, n): (i64, u32)| Histogram {
        count: Some(Count::CountInt(u64::from(n % 50) * 3 + 1)),
        zero_count: Some(ZeroCount::ZeroCountInt(0)),
        sum: Some(f64::from(n) * 1.5),
        schema: 1,
        positive_spans: spans.clone(),
        positive_deltas: vec![i64::from(n % 50), 1, -1],
        timestamp,
        ..Histogram::default()
    };
    let gauge = |(timestamp, n): (i64, u32)| Histogram {
        count: Some(Count::CountFloat(f64::from(n % 7) + 2.75)),
        zero_count: Some(ZeroCount::ZeroCountFloat(0.25)),
        zero_threshold: Some(0.001),
        sum: Some(-3.5),
        negative_spans: spans.clone(),
        negative_counts: vec![f64::from(n % 7), 1.0, 1.5],
        reset_hint: 3,
        timestamp,
        ..Histogram::default()
    };
    all.push(TimeSeries { histograms: numbered().map(whole).collect(), ..floats(&[("__name__", "h_counter")], []) });
    all.push(TimeSeries { histograms: numbered().map(gauge).collect(), ..floats(&[("__name__", "h_gauge")], []) });
    all
}

/// Sends a remote write request to the API under `base`.
async fn write(client: &Client, base: &str, timeseries: &[TimeSeries]) {
    // A `WriteRequest` has the same encoding.
    send(remote_write(client.post(format!("{base}/api/v1/write")), &QueryResult { timeseries: timeseries.to_vec() })).await.success();
}

/// A query for the series whose name matches a regular expression.
fn query(name: &str, start_timestamp_ms: i64, end_timestamp_ms: i64) -> Query {
    let matcher = LabelMatcher { r#type: label_matcher::Type::Re.into(), name: "__name__".to_owned(), value: name.to_owned() };
    Query { start_timestamp_ms, end_timestamp_ms, matchers: vec![matcher], hints: None }
}

fn request(queries: &[Query], response_type: i32) -> Vec<u8> {
    compress(&ReadRequest { queries: queries.to_vec(), accepted_response_types: vec![response_type] }.encode_to_vec())
}

async fn begin_read(client: &Client, base: &str, queries: &[Query], response_type: i32) -> Response {
    client.post(format!("{base}/api/v1/read")).body(request(queries, response_type)).send().await.unwrap()
}

/// Returns the series of each query, in the order of the response.
async fn read(client: &Client, base: &str, queries: &[Query], response_type: i32) -> Vec<Vec<Series>> {
    let response = begin_read(client, base, queries, response_type).await;
    let (status, body) = (response.status(), response.bytes().await.unwrap());
    assert_eq!(status, StatusCode::OK, "{}", String::from_utf8_lossy(&body));
    if response_type == SAMPLES {
        let response = ReadResponse::decode(&snap::raw::Decoder::new().decompress_vec(&body).unwrap()[..]).unwrap();
        return response.results.iter().map(|result| result.timeseries.iter().map(Series::of).collect()).collect();
    }
    let mut results = vec![Vec::new(); queries.len()];
    for frame in exchange::frame::frames(&body).map(Result::unwrap) {
        for series in frame.series().map(Result::unwrap) {
            let mut samples = Samples::default();
            series.chunks.iter().for_each(|chunk| chunk.decode(&mut samples).unwrap());
            results[frame.query_index().unwrap() as usize].push(Series {
                labels: series.labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
                floats: samples.floats.iter().map(|sample| (sample.timestamp_ms, sample.value.to_bits())).collect(),
                histograms: samples.histograms.iter().map(|(t, h)| (*t, exact(h))).collect(),
            });
        }
    }
    results
}

/// Returns what a read of an inclusive range must find, in label order.
fn expected(written: &[TimeSeries], start_ms: i64, end_ms: i64) -> Vec<Series> {
    let mut all: Vec<Series> = written.iter().map(Series::of).collect();
    for series in &mut all {
        series.floats.retain(|(t, _)| (start_ms..=end_ms).contains(t));
        series.histograms.retain(|(t, _)| (start_ms..=end_ms).contains(t));
    }
    all.retain(|series| !series.floats.is_empty() || !series.histograms.is_empty());
    all.sort();
    all
}

#[track_caller]
fn assert_same(found: &[Series], expected: &[Series]) {
    found.iter().zip(expected).for_each(|(found, expected)| assert_eq!(found, expected));
    assert_eq!(found.len(), expected.len());
}

/// Returns the status, the content type and the body of a federation scrape.
async fn federate(client: &Client, base: &str, selectors: &[&str], accept: &str) -> (StatusCode, String, String) {
    let selectors: Vec<_> = selectors.iter().map(|selector| ("match[]", selector)).collect();
    let response = client.get(format!("{base}/federate")).query(&selectors).header("accept", accept).send().await.unwrap();
    let content_type = response.headers()["content-type"].to_str().unwrap().to_owned();
    (response.status(), content_type, response.text().await.unwrap())
}
