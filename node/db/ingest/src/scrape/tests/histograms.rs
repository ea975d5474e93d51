use super::*;
use prost::Message;
use proto::exposition::{Bucket, BucketSpan, Histogram, Metric, MetricFamily, MetricType};

/// A histogram `h` of schema 1 with one observation in each of the buckets 1 to 4, and one classic bucket.
pub(super) fn exposed(change: impl FnOnce(&mut Histogram)) -> Vec<u8> {
    let mut histogram = Histogram {
        sample_count_float: Some(4.0),
        sample_sum: Some(9.0),
        schema: Some(1),
        positive_span: vec![BucketSpan { offset: Some(1), length: Some(4) }],
        positive_count: vec![1.0; 4],
        bucket: vec![Bucket { upper_bound: Some(2.0), cumulative_count_float: Some(2.0) }],
        ..Histogram::default()
    };
    change(&mut histogram);
    let metric = vec![Metric { histogram: Some(histogram), ..Metric::default() }];
    MetricFamily { name: Some("h".to_owned()), r#type: Some(MetricType::Histogram.into()), metric }.encode_length_delimited_to_vec()
}

fn native() -> SampleRules {
    SampleRules { native_histograms: true, ..SampleRules::default() }
}

#[test]
fn the_settings_choose_between_native_classic_and_converted() {
    let (exponential, converted) = ("h{job=j} schema 1", "h{job=j} schema -53");
    let classic = ["h_count{job=j} 4 @1", "h_sum{job=j} 9 @1", "h_bucket{job=j,le=2.0} 2 @1", "h_bucket{job=j,le=+Inf} 4 @1"];
    for ((native_histograms, always_classic_histograms, convert_classic_histograms), expected) in [
        ((false, false, false), classic.to_vec()),
        ((true, false, true), vec![exponential]),
        ((true, true, true), [&[exponential][..], &classic].concat()),
        ((false, false, true), vec![converted]),
        ((false, true, true), [&classic[..], &[converted]].concat()),
    ] {
        let settings = SampleRules { native_histograms, always_classic_histograms, convert_classic_histograms, ..SampleRules::default() };
        let lines = samples(&Target::new(settings).scrape(exposed(|_| ()), Protocol::Protobuf).0);
        assert_eq!(lines.iter().map(|line| line.split(" {").next().unwrap()).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn the_resolution_is_lowered_to_the_bucket_limit_and_the_minimum_factor() {
    for (buckets_max, bucket_factor_min, schema) in [(4, 0.0, 1), (3, 0.0, 0), (1, 0.0, -1), (0, 1.4, 1), (0, 2.0, 0), (0, 1e9, -4)] {
        let (batch, _) =
            Target::new(SampleRules { buckets_max, bucket_factor_min, ..native() }).scrape(exposed(|_| ()), Protocol::Protobuf);
        assert!(samples(&batch)[0].starts_with(&format!("h{{job=j}} schema {schema} {{count:4, sum:9, ")), "{:?}", samples(&batch));
    }
    let apart = exposed(|histogram| histogram.positive_span[0].offset = Some(-1));
    let (_, error) = Target::new(SampleRules { buckets_max: 1, ..native() }).scrape(apart, Protocol::Protobuf);
    assert_eq!(error, Some(BodyError::BucketLimit));
}

#[test]
fn an_invalid_native_histogram_drops_the_scrape() {
    let mut target = Target::new(native());
    target.scrape(exposed(|_| ()), Protocol::Protobuf);
    let (batch, error) = target.scrape(exposed(|histogram| histogram.positive_span[0].length = Some(u32::MAX)), Protocol::Protobuf);
    assert_eq!(error.unwrap().without_body(), "invalid native histogram");
    assert_eq!(samples(&batch), ["h{job=j} stale @2"]);
}

#[test]
fn a_classic_histogram_is_converted_unless_its_counts_contradict_each_other() {
    let mut target = Target::new(SampleRules { convert_classic_histograms: true, ..SampleRules::default() });
    let body = |low| format!("# TYPE h histogram\nh_bucket{{le=\"+Inf\"}} 3\nh_bucket{{le=\"1\"}} {low}\nh_sum 5\nh_count 3\n");
    assert_eq!(target.text(&body(1)), ["h{job=j} schema -53 {count:3, sum:5, [-Inf,1]:1, (1,+Inf]:2} @1"]);
    assert_eq!(target.text(&body(4)), ["h{job=j} stale @2"]);
}

#[test]
fn a_scrape_that_fills_several_parts_keeps_each_classic_histogram_in_one() {
    let line = |n: u32| format!("h_bucket{{id=\"{:0>1500}\",le=\"{}\"}} 1\n", n / 7, n % 7);
    let request = split(&Target::new(SampleRules::default()).scrape((0..3500).map(line).collect::<String>(), Protocol::Text0).0, 1, false);
    assert_eq!(request.parts.iter().map(|part| part.row_count % 7).collect::<Vec<_>>(), [5, 0, 0]);
}
