use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::BTreeSet;

/// Lines whose series are prefixes or other spellings of each other. A few are invalid in one format or in both.
fn line() -> impl Strategy<Value = String> {
    prop_oneof![
        60 => r#"(a|a1|h_bucket|h_count)(|\{x="[12 ]"\}|\{le="(1|1\.0|\+Inf)"\}|\{x="1",job="k?"\}) [12]"#,
        8 => "# TYPE h (histogram|summary|gauge)",
        3 => r#"a1?( \{x="1"\}|\{x="1"\}|)( |  |	|)1(| 5| 6| # \{e="f"\} 1| x)"#,
    ]
}

fn series_of<'l>(lines: impl Iterator<Item = &'l String>) -> BTreeSet<String> {
    lines.map(|line| line[..=line.find('}').unwrap()].to_owned()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(47), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn what_is_remembered_adds_only_the_markers_of_ended_series(
        bodies in vec((vec(line(), 0..10), any::<bool>(), 1..3), 1..6),
        options in any::<[bool; 4]>(),
    ) {
        let [honor_labels, drops_label, convert_classic_histograms, always_classic_histograms] = options;
        let relabel = rules(if drops_label { "[{source_labels: [x], regex: '2', action: drop}, {action: labeldrop, regex: x}]" } else { "[]" });
        let settings = SampleRules {
            honor_labels, relabel, convert_classic_histograms, always_classic_histograms, track_timestamps_staleness: true, ..SampleRules::default()
        };
        let (mut target, mut live) = (Target::new(settings.clone()), BTreeSet::new());
        for (lines, is_open_metrics, repeats) in bodies {
            let (protocol, end) = if is_open_metrics { (Protocol::OpenMetrics1, "# EOF\n") } else { (Protocol::Text0, "") };
            let body = lines.iter().map(|line| format!("{line}\n")).collect::<String>() + end;
            for _ in 0..repeats {
                let (expected, expected_error) = Target { slot_ms: target.slot_ms, ..Target::new(settings.clone()) }.scrape(&body, protocol);
                let (batch, error) = target.scrape(&body, protocol);
                codec::assert_round_trip(&batch);
                let (markers, found): (Vec<_>, Vec<_>) = samples(&batch).into_iter().partition(|line| line.contains("stale"));
                prop_assert_eq!((&found, error), (&samples(&expected), expected_error));
                let without_added = |batch: &Batch| reports(batch).rsplit_once(' ').unwrap().0.to_owned();
                prop_assert_eq!(without_added(&batch), without_added(&expected));
                let before = std::mem::replace(&mut live, series_of(found.iter()));
                prop_assert_eq!((markers.len(), series_of(markers.iter())), ((&before - &live).len(), &before - &live));
            }
        }
    }

    #[test]
    fn damaged_protobuf_gives_the_same_with_and_without_known_series(at in 0usize..200, byte in any::<u8>(), native_histograms in any::<bool>()) {
        let settings = SampleRules { native_histograms, always_classic_histograms: true, ..SampleRules::default() };
        let (mut target, mut body) = (Target::new(settings.clone()), histograms::exposed(|_| ()));
        target.scrape(&body, Protocol::Protobuf);
        let at = at % body.len();
        body[at] = byte;
        let (expected, expected_error) = Target { slot_ms: 1, ..Target::new(settings) }.scrape(&body, Protocol::Protobuf);
        let (batch, error) = target.scrape(&body, Protocol::Protobuf);
        codec::assert_round_trip(&batch);
        let found: Vec<_> = samples(&batch).into_iter().filter(|line| !line.contains("stale")).collect();
        prop_assert_eq!((found, error), (samples(&expected), expected_error));
    }
}
