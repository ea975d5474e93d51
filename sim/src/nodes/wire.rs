//! Bodies: remote write 1.0 and frames of chunks out, PromQL results in.

use super::samples::SampleId;
use model::varint;
use serde_json::Value;
use std::collections::BTreeMap;

/// Name of the clients' metric.
pub(super) const METRIC: &str = "sim_samples";

fn field(number: u64, bytes: &[u8], out: &mut Vec<u8>) {
    varint::put(out, number << 3 | 2);
    varint::put_bytes(out, bytes);
}

fn label(name: &str, value: &str, out: &mut Vec<u8>) {
    let mut inner = Vec::new();
    field(1, name.as_bytes(), &mut inner);
    field(2, value.as_bytes(), &mut inner);
    field(1, &inner, out);
}

/// One series of a remote write request.
#[derive(Clone, Debug)]
pub struct Series {
    labels: Vec<(String, String)>,
    samples: Vec<(i64, f64)>,
}

impl Series {
    /// Creates a series. A sample is a timestamp in milliseconds and a value.
    #[must_use]
    pub fn new(name: &str, labels: &[(&str, &str)], samples: &[(i64, f64)]) -> Self {
        let name = [("__name__", name)];
        let labels = name.iter().chain(labels).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Self { labels: labels.collect(), samples: samples.to_vec() }
    }
}

/// Groups the clients' samples by series.
pub(super) fn series_of(seed: u64, samples: &[SampleId]) -> Vec<Series> {
    let mut by_series: BTreeMap<u64, Vec<(i64, f64)>> = BTreeMap::new();
    for sample in samples {
        by_series.entry(sample.series).or_default().push((sample.timestamp_ms(), sample.value(seed)));
    }
    by_series.iter().map(|(series, samples)| Series::new(METRIC, &[("series", &series.to_string())], samples)).collect()
}

/// Returns the compressed body of a remote write request.
pub(super) fn write_body(series: &[Series]) -> Vec<u8> {
    let mut request = Vec::new();
    for Series { labels, samples } in series {
        let mut one = Vec::new();
        for (name, value) in labels {
            label(name, value, &mut one);
        }
        for (timestamp_ms, value) in samples {
            let mut inner = vec![1 << 3 | 1];
            inner.extend_from_slice(&value.to_le_bytes());
            inner.push(2 << 3);
            varint::put(&mut inner, timestamp_ms.cast_unsigned());
            field(2, &inner, &mut one);
        }
        field(1, &one, &mut request);
    }
    snap::raw::Encoder::new().compress_vec(&request).unwrap_or_default()
}

/// The body of an import, with a frame for each sample.
pub(super) fn import_body(series: &[Series]) -> Vec<u8> {
    let mut body = Vec::new();
    for Series { labels, samples } in series {
        for (timestamp_ms, value) in samples {
            let mut chunks = exchange::chunk::Encoder::default();
            chunks.push_float(*timestamp_ms, *value);
            let labels = labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            exchange::frame::write_series(&mut body, 0, labels, &chunks.finish());
        }
    }
    body
}

/// The samples that the response to an import reports as stored or already present.
pub(super) fn imported(body: &[u8]) -> Option<u64> {
    let response: Value = serde_json::from_slice(body).ok()?;
    Some(response["data"]["stored"].as_u64()? + response["data"]["present"].as_u64()?)
}

/// Points of a matrix: series, timestamp in milliseconds, value.
pub(super) fn matrix(body: &[u8]) -> Option<Vec<(u64, i64, f64)>> {
    let mut points = Vec::new();
    for row in result(body)?.as_array()? {
        let series = row.get("metric")?.get("series")?.as_str()?.parse().ok()?;
        for point in row.get("values")?.as_array()? {
            let seconds = point.get(0)?.as_f64()?;
            points.push((series, (seconds * 1000.0).round() as i64, number(point.get(1)?.as_str()?)?));
        }
    }
    Some(points)
}

/// The only value of a vector of at most one; none of an empty one is 0.
pub(super) fn scalar(body: &[u8]) -> Option<f64> {
    let result = result(body)?;
    match result.as_array()?.first() {
        Some(row) => number(row.get("value")?.get(1)?.as_str()?),
        None => Some(0.0),
    }
}

fn result(body: &[u8]) -> Option<Value> {
    let mut answer: Value = serde_json::from_slice(body).ok()?;
    Some(answer.get_mut("data")?.get_mut("result")?.take())
}

fn number(text: &str) -> Option<f64> {
    match text {
        "+Inf" => Some(f64::INFINITY),
        "-Inf" => Some(f64::NEG_INFINITY),
        _ => text.parse().ok(),
    }
}
