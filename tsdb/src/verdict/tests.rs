use super::*;
use proptest::collection::vec;
use proptest::prelude::*;

#[test]
fn c6_messages_are_prometheus_own() {
    let labels = model::Labels::from_pairs([("__name__", "up"), ("job", "a\"b")]).to_string();
    let texts = Refusal::ALL.map(|kind| kind.message(&labels));
    assert_eq!(
        texts,
        [
            r#"out of order sample for series {__name__="up", job="a\"b"}"#,
            r#"too old sample for series {__name__="up", job="a\"b"}"#,
            r#"out of bounds: timestamp is too far in the future for series {__name__="up", job="a\"b"}"#,
            r#"duplicate sample for timestamp for series {__name__="up", job="a\"b"}"#,
        ]
    );
}

#[test]
fn c9_a_limit_of_series_is_told_in_the_words_that_clients_look_for() {
    let (kind, labels) = (SeriesLimit::Workspace, "{a=\"b\"}".to_owned());
    let excess = Excess { samples: [0; 3], ordinals: Vec::new(), kind, limit: 300, share: 100, labels, growth: String::new() };
    let expected = "per-user series limit of 300 exceeded, please contact administrator to raise it. \
                    (local limit: 0 global limit: 300 actual local limit: 100) for series {a=\"b\"}";
    assert_eq!(excess.message(), expected);
    let mut verdict = PartVerdict { rejected: [1, 2, 3, 4], ..PartVerdict::default() };
    for (ordinal, kind) in [(5, kind), (5, kind), (7, SeriesLimit::LabelSet)] {
        verdict.exceed(ordinal, kind, || excess.clone());
    }
    assert_eq!((verdict.refused(), verdict.rejected_total()), ([1, 2, 3, 4, 2, 0, 1], 10));
    assert_eq!(verdict.excess.unwrap().ordinals, [5, 7], "each series once");
    assert_eq!(
        reasons().collect::<Vec<_>>(),
        [
            "sample-out-of-order",
            "sample-too-old",
            "too_far_in_future",
            "new-value-for-timestamp",
            "per_user_series_limit",
            "per_metric_series_limit",
            "per_labelset_series_limit",
        ]
    );
}

fn excess() -> impl Strategy<Value = Excess> {
    let ordinals = vec(any::<u32>(), 0..4);
    (any::<[u32; 3]>(), ordinals, 0u8..3, any::<[u64; 2]>(), ".{0,20}").prop_map(|(samples, ordinals, kind, [limit, share], labels)| {
        Excess { samples, ordinals, kind: SeriesLimit::from_byte(kind).unwrap(), limit, share, labels, growth: String::new() }
    })
}

fn first_error() -> impl Strategy<Value = FirstError> {
    (any::<u32>(), 0u8..4, ".{0,20}", any::<i64>()).prop_map(|(ordinal, kind, labels, timestamp_ms)| FirstError {
        ordinal,
        kind: Refusal::from_byte(kind).unwrap(),
        labels,
        timestamp_ms,
    })
}

fn verdict() -> impl Strategy<Value = PartVerdict> {
    let numbers = (any::<u32>(), any::<u32>(), any::<[u32; 4]>(), any::<[u32; 4]>());
    let errors = (prop::option::of(first_error()), prop::option::of(excess().prop_map(Box::new)));
    (numbers, errors, vec(any::<u32>(), 0..4), any::<bool>()).prop_map(
        |(
            (accepted, unchanged, rejected, [histograms, exemplars, exemplars_dropped, deduplicated]),
            (first_error, excess),
            stale_rows,
            unresolved,
        )| PartVerdict {
            accepted,
            unchanged,
            deduplicated,
            histograms,
            exemplars,
            exemplars_dropped,
            rejected,
            first_error,
            is_source_unknown: unchanged % 2 == 1,
            stale_rows,
            unresolved,
            cold_day: u16::try_from(accepted % 100_000).ok().map(Day),
            excess,
        },
    )
}

proptest! {
    #[test]
    fn responses_round_trip_and_cut_ones_are_refused(parts in vec(verdict(), 0..5), at: prop::sample::Index) {
        let response = ApplyResponse { parts };
        let bytes = response.encode();
        prop_assert_eq!(ApplyResponse::decode(&bytes).unwrap(), response);
        prop_assert!(ApplyResponse::decode(&bytes[..at.index(bytes.len())]).is_err());
    }

    #[test]
    fn a_verdict_alone_round_trips_and_cut_or_longer_ones_are_refused(verdict in verdict(), at: prop::sample::Index) {
        let bytes = verdict.encode();
        prop_assert_eq!(PartVerdict::decode(&bytes).unwrap(), verdict);
        prop_assert!(PartVerdict::decode(&bytes[..at.index(bytes.len())]).is_err());
        prop_assert!(PartVerdict::decode(&[&bytes[..], &[0]].concat()).is_err());
    }
}
