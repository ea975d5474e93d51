use super::*;
use model::histogram::{CUSTOM_BUCKETS_SCHEMA, Span};
use model::sample::stale_nan;

fn newest(labels: &[(&str, &str)], value: Value) -> Newest {
    Newest { labels: Labels::from_pairs(labels.iter().copied()), timestamp_ms: 7, value }
}

fn text(all: &[Newest], accept: &str) -> String {
    String::from_utf8(render(all.to_vec(), Format::negotiate(accept))).unwrap()
}

#[test]
fn the_preferred_supported_format_wins_and_escaping_carries_over() {
    let protobuf = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited";
    for (accept, is_protobuf, escaping) in [
        (String::new(), false, "underscores"),
        ("*/*".to_owned(), false, "underscores"),
        ("text/plain;version=0.0.4;q=0.3,application/openmetrics-text;escaping=allow-utf-8;q=0.6".to_owned(), false, "allow-utf-8"),
        (format!("text/plain;q=0.3;escaping=dots, {protobuf};q=0.5"), true, "underscores"),
        (format!("{protobuf};q=0, text/plain;escaping=unknown"), false, "underscores"),
        (format!("{protobuf};escaping=values"), true, "values"),
    ] {
        let format = Format::negotiate(&accept);
        assert_eq!(format.is_protobuf, is_protobuf, "{accept}");
        assert!(format.content_type().ends_with(&format!("; escaping={escaping}")), "{accept}");
    }
}

#[test]
fn text_is_sorted_by_name_and_leaves_out_stale_series_and_exponential_histograms() {
    let custom = FloatHistogram {
        schema: CUSTOM_BUCKETS_SCHEMA,
        count: 6.0,
        sum: 9.5,
        positive_spans: vec![Span { offset: 0, length: 1 }, Span { offset: 1, length: 2 }],
        positive_buckets: vec![1.0, 2.0, 3.0],
        custom_values: [0.5, 1.0, 2.0].into(),
        ..FloatHistogram::default()
    };
    let all = [
        newest(&[("A", "x\"\\\n"), ("__name__", "z"), ("instance", "i")], Value::Float(1e6)),
        newest(&[("__name__", "custom")], Value::Histogram(Arc::new(custom))),
        newest(&[("__name__", "ended")], Value::Float(stale_nan())),
        newest(&[("__name__", "exponential")], Value::Histogram(Arc::default())),
    ];
    let expected = r#"# TYPE custom histogram
custom_bucket{instance="",le="0.5"} 1 7
custom_bucket{instance="",le="1"} 1 7
custom_bucket{instance="",le="2"} 3 7
custom_bucket{instance="",le="+Inf"} 6 7
custom_sum{instance=""} 9.5 7
custom_count{instance=""} 6 7
# TYPE z untyped
z{A="x\"\\\n",instance="i"} 1e+06 7
"#;
    assert_eq!(text(&all, ""), expected);
}

#[test]
fn a_colon_in_a_label_name_is_quoted_or_escaped() {
    let all = [newest(&[("__name__", "a:b"), ("c:d", "e"), ("instance", "i")], Value::Float(1.0))];
    assert_eq!(text(&all, ""), "# TYPE a:b untyped\na:b{c_d=\"e\",instance=\"i\"} 1 7\n");
    assert_eq!(text(&all, "text/plain;escaping=allow-utf-8"), "# TYPE a:b untyped\na:b{\"c:d\"=\"e\",instance=\"i\"} 1 7\n");
}
