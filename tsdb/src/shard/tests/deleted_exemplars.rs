//! A delete removes exemplars (`invariants.md` C14).

use super::*;
use crate::entry::{Delete, RulesVersion};
use crate::record::Exemplar;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeSet;

/// Writes one sample at `T0` to each of three series, with exemplars before and after it.
fn with_exemplars(version: RulesVersion) -> Replica {
    let mut replica = Replica::new();
    replica.apply(entry::enable_version(version));
    let mut builder = RowsBuilder::default();
    for n in 0..3 {
        begin_row(&mut builder, n, &series(n));
        builder.sample(Sample { timestamp_ms: T0, value: 1.0 });
        (-2..=2).for_each(|offset_ms| builder.exemplar(&Exemplar { timestamp_ms: T0 + offset_ms, value: 1.0, labels: b"\x01a\x01b" }));
    }
    assert_eq!(replica.write_rows(T0, 1, &builder.finish()).exemplars, 15);
    replica
}

fn readable(replica: &Replica) -> BTreeSet<(String, i64)> {
    let mut found = BTreeSet::new();
    let visit = |labels: &Labels, all: &[Exemplar<'_>]| found.extend(all.iter().map(|one| (labels.to_string(), one.timestamp_ms)));
    replica.shard.read_view().exemplars(&[Vec::new()], TimeRange::ALL, visit).unwrap();
    found
}

fn delete(numbers: &[u32], first_ms: i64, last_ms: i64) -> Bytes {
    let matcher_sets = numbers.iter().map(|n| vec![Matcher::equal("instance", format!("host-{n}"))]).collect();
    entry::delete(&Delete { known_revision: 1, first_ms, last_ms, matcher_sets }).unwrap()
}

#[test]
fn c1_a_delete_removes_exemplars_from_version_5_on() {
    for (version, left) in [(RulesVersion::V4, 15), (RulesVersion::V5, 10)] {
        let mut replica = with_exemplars(version);
        replica.apply(delete(&[1], i64::MIN, i64::MAX));
        assert_eq!(readable(&replica).len(), left);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    #[test]
    fn c14_a_delete_removes_exactly_its_exemplars_wherever_their_series_are(
        numbers in vec(0u32..4, 1..3),
        first_ms in T0 - 3..T0 + 3,
        length_ms in 0i64..5,
        is_evicted: bool,
    ) {
        let mut replica = with_exemplars(RulesVersion::V5);
        for hours in (4..7).filter(|_| is_evicted) {
            replica.apply(entry::evict_idle(T0 + hours * HOUR));
            replica.shard.checkpoint().unwrap();
        }
        prop_assert_eq!(replica.shard.series_in_head() == 0, is_evicted);
        let mut expected = readable(&replica);
        let range = first_ms..=first_ms + length_ms;
        expected.retain(|(labels, t)| !(range.contains(t) && numbers.iter().any(|n| series(*n).to_string() == *labels)));
        replica.apply(delete(&numbers, *range.start(), *range.end()));
        prop_assert_eq!(&readable(&replica), &expected);
        replica.shard.checkpoint().unwrap();
        prop_assert_eq!(readable(&replica.restart()), expected);
    }
}
