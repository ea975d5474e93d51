//! The delimited protobuf exposition format.

use super::format::Escaping;
use super::{Kind, Newest, Value, cumulative_buckets};
use model::FloatHistogram;
use model::histogram::Span;
use prost::Message;
use proto::exposition::{Bucket, BucketSpan, Histogram, LabelPair, Metric, MetricFamily, MetricType, Untyped};

/// Appends one family behind its length. `name` is already escaped.
pub(super) fn write_family(out: &mut Vec<u8>, name: &str, kind: Kind, family: &[Newest], escaping: Escaping) {
    let metric_type = match kind {
        Kind::Untyped => MetricType::Untyped,
        Kind::Histogram => MetricType::Histogram,
        Kind::GaugeHistogram => MetricType::GaugeHistogram,
    };
    let mut message = MetricFamily { name: Some(name.to_owned()), r#type: Some(metric_type.into()), metric: Vec::new() }.encode_to_vec();
    // Protobuf merges concatenated messages, so only one series at a time exists as a structure.
    for newest in family {
        message.extend(MetricFamily { metric: vec![metric(newest, escaping)], ..MetricFamily::default() }.encode_to_vec());
    }
    prost::encoding::encode_varint(message.len() as u64, out);
    out.extend(message);
}

fn metric(newest: &Newest, escaping: Escaping) -> Metric {
    let pair =
        |(name, value): (&str, &str)| LabelPair { name: Some(escaping.label_name(name).into_owned()), value: Some(value.to_owned()) };
    let (untyped, histogram) = match &newest.value {
        Value::Float(value) => (Some(Untyped { value: Some(*value) }), None),
        Value::Histogram(h) => (None, Some(histogram(h))),
    };
    Metric { label: newest.exposed_labels().map(pair).collect(), untyped, timestamp_ms: Some(newest.timestamp_ms), histogram }
}

/// Converts a histogram. The format has no custom buckets, so those become a classic histogram.
fn histogram(h: &FloatHistogram) -> Histogram {
    let common = Histogram { sample_sum: Some(h.sum), sample_count_float: Some(h.count), ..Histogram::default() };
    if h.uses_custom_buckets() {
        let bucket = |(bound, count): (f64, f64)| Bucket { upper_bound: Some(bound), cumulative_count_float: Some(count) };
        return Histogram { bucket: cumulative_buckets(h).into_iter().map(bucket).collect(), ..common };
    }
    let common =
        Histogram { schema: Some(h.schema), zero_threshold: Some(h.zero_threshold), zero_count_float: Some(h.zero_count), ..common };
    let spans = |spans: &[Span]| spans.iter().map(|span| BucketSpan { offset: Some(span.offset), length: Some(span.length) }).collect();
    // Prometheus reads a histogram without observations as one with integer buckets, and one without spans as a classic histogram.
    if h.count == 0.0 || (h.positive_spans.is_empty() && h.negative_spans.is_empty()) {
        return Histogram { positive_span: spans(&[Span { offset: 0, length: 0 }]), ..common };
    }
    Histogram {
        negative_span: spans(&h.negative_spans),
        negative_count: h.negative_buckets.clone(),
        positive_span: spans(&h.positive_spans),
        positive_count: h.positive_buckets.clone(),
        ..common
    }
}
