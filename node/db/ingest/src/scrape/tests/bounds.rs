use super::*;

fn cause(error: &BodyError) -> String {
    error.without_body().rsplit(": ").next().unwrap().to_owned()
}

#[test]
fn long_lines_and_too_many_samples_are_refused() {
    let mut target = Target::new(SampleRules::default());
    assert_eq!(target.error(&"a".repeat(LINE_BYTES_MAX + 1)).to_string(), "line 1: more than 1048576 bytes in a line");
    assert_eq!(target.error(&"a 1\n".repeat(SAMPLES_MAX + 1)).to_string(), "line 1000001: more than 1000000 samples");
    assert_eq!(target.series.catalog.series.len(), 5);
}

#[test]
fn relabeling_cannot_expand_a_series_without_end() {
    let relabel = rules(&format!("[{}]", ["{source_labels: [x], target_label: x, replacement: $1$1$1$1$1$1$1$1}"; 40].join(",")));
    let error = Target::new(SampleRules { relabel, ..SampleRules::default() }).error("a{x=\"y\"} 1\n");
    assert_eq!(cause(&error), "relabeling makes a series too large");
}

#[test]
fn the_labels_of_a_body_are_limited_after_expansion() {
    let mut target = Target::new(SampleRules::default());
    let series = format!("a{{x=\"{}\"}}", "y".repeat(100_000));
    // Each row carries the labels, although the body of a protobuf histogram has them once.
    let workspace = WorkspaceRules { admit: AdmitLimits::new(0), relabel: Relabel::NONE, hash_key: HASH_KEY };
    target.text(&format!("{series} 1\n"));
    let TargetSeries { rules, labels, catalog, memory, .. } = &target.series;
    let mut scan = Scan::new(Resolver::new(rules, labels, &workspace), catalog, memory, 0, Place::Worker);
    let point = |ms| sink::Point { value: sink::Exposed::Float(1.0), timestamp_ms: Some(ms), exemplars: &[] };
    let error = (0..10_000).find_map(|ms| sink::Sink::add(&mut scan, 0, point(ms)).err()).unwrap();
    assert_eq!(cause(&error), "more than 268435456 bytes of labels, histograms and exemplars");
}

#[test]
fn series_that_ended_are_forgotten() {
    let mut target = Target::new(SampleRules::default());
    for round in 0..300 {
        target.text(&(round..round + 20).map(|n| format!("a{{n=\"{n}\"}} 1\n")).collect::<String>());
    }
    let catalog = &target.series.catalog;
    assert!(catalog.series.len() == 25 && catalog.labels.bytes() < 2000, "{catalog:?}");
}

#[test]
fn truncated_protobuf_and_false_lengths_are_errors() {
    let mut target = Target::new(SampleRules { native_histograms: true, ..SampleRules::default() });
    let body = histograms::exposed(|_| ());
    for bytes in (1..body.len()).map(|end| &body[..end]).chain([&b"\xff\xff\xff\xff\xff\xff\xff\x7f"[..], b"# HELP a text"]) {
        assert!(matches!(target.scrape(bytes, Protocol::Protobuf).1, Some(BodyError::Protobuf { .. })), "{bytes:?}");
    }
}
