//! The metadata of families that nobody sends any more expires with the samples.

use super::*;
use crate::entry::RulesVersion;
use crate::metadata::{FAMILIES_MAX, FamilyMetadata, MetricKind};
use proptest::prelude::*;

const DAY: i64 = 24 * HOUR;
const RETENTION_DAYS: i64 = 3;

fn replica(version: RulesVersion) -> Replica {
    let mut replica = Replica::new();
    replica.apply(entry::set_limits(&Limits { version: 2, retention_ms: RETENTION_DAYS * DAY, ..Limits::default() }));
    replica.apply(entry::enable_version(version));
    replica
}

fn send(replica: &mut Replica, time_ms: i64, families: std::ops::Range<usize>) {
    let mut rows = RowsBuilder::default();
    for family in families {
        rows.metadata(&FamilyMetadata { family: &family.to_string(), kind: MetricKind::Gauge, help: "", unit: "" });
    }
    replica.write_rows(time_ms, time_ms as u128, &rows.finish());
}

fn expire(replica: &mut Replica, time_ms: i64) -> Vec<usize> {
    replica.apply(entry::drop_day(time_ms, time_ms));
    let mut found = Vec::new();
    replica.shard.families(None, |family, _| found.push(family.parse().unwrap()));
    found
}

#[test]
fn c16_a_new_metric_gets_metadata_once_that_of_a_full_shard_is_past_the_retention() {
    let mut replica = replica(RulesVersion::V7);
    send(&mut replica, T0, 0..FAMILIES_MAX);
    send(&mut replica, T0 + DAY, FAMILIES_MAX..FAMILIES_MAX + 1);
    assert_eq!(expire(&mut replica, T0 + RETENTION_DAYS * DAY).len(), FAMILIES_MAX);
    let later_ms = T0 + (RETENTION_DAYS + 1) * DAY;
    assert!(expire(&mut replica, later_ms).is_empty() && replica.shard.metadata_bytes() == 0);
    send(&mut replica, later_ms, FAMILIES_MAX..FAMILIES_MAX + 1);
    assert_eq!(expire(&mut replica, later_ms), [FAMILIES_MAX]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn c1_a_family_stays_exactly_as_long_as_the_day_of_its_last_sending_or_of_the_upgrade(
        steps in prop::collection::vec((1..30 * HOUR, 0..6usize, prop::bool::weighted(0.1)), 1..30),
        upgrade in 0..15usize,
    ) {
        let mut replica = replica(RulesVersion::V6);
        let (mut now_ms, mut sent_ms) = (T0, BTreeMap::new());
        for (step, (pause_ms, family, restarts)) in steps.into_iter().enumerate() {
            if step == upgrade {
                replica.apply(entry::enable_version(RulesVersion::V7));
                sent_ms.values_mut().for_each(|sent_ms| *sent_ms = now_ms);
            }
            if restarts {
                replica.shard.checkpoint().unwrap();
                replica = replica.restart();
            }
            now_ms += pause_ms;
            send(&mut replica, now_ms, family..family + 1);
            sent_ms.insert(family, now_ms);
            sent_ms.retain(|_, sent_ms| step < upgrade || *sent_ms / DAY >= now_ms / DAY - RETENTION_DAYS);
            prop_assert_eq!(expire(&mut replica, now_ms), Vec::from_iter(sent_ms.keys().copied()));
        }
    }
}
