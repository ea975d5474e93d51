//! What changes at the `EnableVersion` entry, and that nothing changes before it (`invariants.md` C1).

use super::*;
use crate::entry::{RulesVersion, Twin};
use crate::record::Exemplar;
use crate::verdict::Refusal;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;

/// What a row of [`rows`] holds, at a timestamp.
#[derive(Clone, Copy)]
enum Holds {
    Sample(i64),
    Exemplar(i64),
}

/// One row for each sample and each exemplar of series `n`, as Prometheus sends them.
fn rows(n: u32, items: &[Holds]) -> Bytes {
    let (mut builder, mut labels) = (RowsBuilder::default(), Vec::new());
    push_label(&mut labels, b"trace_id", b"abc");
    for (ordinal, item) in items.iter().enumerate() {
        begin_row(&mut builder, ordinal as u32, &series(n));
        match *item {
            Holds::Sample(timestamp_ms) => builder.sample(Sample { timestamp_ms, value: 1.0 }),
            Holds::Exemplar(timestamp_ms) => builder.exemplar(&Exemplar { timestamp_ms, value: 1.0, labels: &labels }),
        }
    }
    builder.finish()
}

fn write(replica: &mut Replica, n: u32, items: &[Holds]) -> PartVerdict {
    replica.write_rows(T0, replica.log.len() as u128, &rows(n, items))
}

/// Exemplars stored and dropped.
fn exemplars(replica: &mut Replica, n: u32, items: &[Holds]) -> (u32, u32) {
    let verdict = write(replica, n, items);
    (verdict.exemplars, verdict.exemplars_dropped)
}

fn replica_of(version: RulesVersion) -> Replica {
    let mut replica = Replica::new();
    if version > RulesVersion::V1 {
        replica.apply(entry::enable_version(version));
    }
    replica
}

#[test]
fn the_new_entries_keep_their_bytes() {
    assert_eq!(entry::enable_version(RulesVersion::V2)[..], [2, 10, 2]);
    assert_eq!(entry::set_ha_failover_timeout(None)[..], [2, 13, 0]);
    assert_eq!(entry::set_ha_failover_timeout(Some(1000))[..], [2, 13, 0xe9, 0x07]);
}

#[test]
fn c6_the_out_of_order_window_admits_a_new_series_only_after_the_version_entry() {
    let mut replica = Replica::new();
    replica.apply(limits(1, 24 * HOUR, 3 * HOUR));
    let refusal = |replica: &mut Replica, n, age_ms: i64| write(replica, n, &[Holds::Sample(T0 - age_ms)]).first_error.map(|e| e.kind);
    assert_eq!(refusal(&mut replica, 0, 0), None);
    assert_eq!([0, 1].map(|n| refusal(&mut replica, n, 20 * HOUR)), [None, Some(Refusal::TooOld)]);
    replica.apply(entry::enable_version(RulesVersion::V2));
    assert_eq!([20 * HOUR, 19 * HOUR].map(|age_ms| refusal(&mut replica, 2, age_ms)), [None, None]);
    assert_eq!(replica.full_replay().contents(&[]), replica.contents(&[]), "a replay refuses series 1 again");
    assert_eq!(replica.contents(&[]).len(), 2);

    replica.apply(entry::enable_version(RulesVersion::V1));
    replica.shard.checkpoint().unwrap();
    let mut replica = replica.restart();
    replica.reinstall();
    assert_eq!([24 * HOUR + 1, 24 * HOUR].map(|age_ms| refusal(&mut replica, 3, age_ms)), [Some(Refusal::TooOld), None]);
    replica.apply(limits(2, HOUR, 3 * HOUR));
    assert_eq!([3 * HOUR + 1, 3 * HOUR].map(|age_ms| refusal(&mut replica, 4, age_ms)), [Some(Refusal::TooOld), None]);
}

#[test]
fn c2_a_checkpoint_has_the_new_page_kinds_only_after_the_version_entry() {
    for (version, expected) in [(RulesVersion::V1, vec![10]), (RulesVersion::V2, vec![10, 11, 12, 14])] {
        let mut replica = replica_of(version);
        for (n, sender) in [(0, "a"), (1, "b"), (2, "a")] {
            let origin = Origin::Twin(Twin { cluster: "eu", replica: sender });
            replica.apply(replica.entry_by(origin, T0, n as u128, &rows(0, &[Holds::Sample(T0 + n * 1000)])));
        }
        replica.shard.checkpoint().unwrap();
        let mut kinds = BTreeSet::new();
        let note_kind = |page: &[u8]| {
            kinds.insert(page[1]);
            Ok::<_, StoreError>(())
        };
        replica.shard.store().view().pages(note_kind).unwrap();
        assert_eq!(kinds.range(10..).copied().collect::<Vec<_>>(), expected);
    }
}

#[test]
fn an_exemplar_in_a_row_of_its_own_joins_its_series_and_never_creates_one() {
    for version in [RulesVersion::V1, RulesVersion::V2] {
        let mut replica = replica_of(version);
        assert_eq!(exemplars(&mut replica, 0, &[Holds::Sample(T0), Holds::Exemplar(T0)]), (1, 0));
        assert_eq!(exemplars(&mut replica, 0, &[Holds::Exemplar(T0 + 1)]), (1, 0));
        assert_eq!(exemplars(&mut replica, 1, &[Holds::Exemplar(T0)]), (0, 1));
        assert_eq!(exemplars(&mut replica, 2, &[Holds::Exemplar(T0), Holds::Sample(T0 - 9 * HOUR), Holds::Exemplar(T0)]), (0, 2));
        assert_eq!(replica.shard.series_in_head(), 1);
    }
}

#[test]
fn early_and_resent_exemplars_count_as_stored_only_after_the_version_entry() {
    let request = [Holds::Exemplar(T0 - 4), Holds::Sample(T0), Holds::Exemplar(T0 - 2), Holds::Exemplar(T0)];
    for (version, first, again, kept) in [(RulesVersion::V1, (2, 1), (1, 2), 2), (RulesVersion::V2, (3, 0), (3, 0), 3)] {
        let mut replica = replica_of(version);
        assert_eq!(exemplars(&mut replica, 0, &request), first);
        replica.shard.checkpoint().unwrap();
        let mut replica = replica.restart();
        assert_eq!(exemplars(&mut replica, 0, &request), again);
        assert_eq!(exemplars(&mut replica, 0, &[Holds::Exemplar(T0 - 3)]), (0, 1), "out of order, and not resent");
        assert_eq!(replica.shard.replicated.lock().exemplars.iter().count(), kept);
    }
}

#[test]
fn exemplars_in_any_order_and_with_any_repeats_are_stored_once_from_version_7() {
    let mut random = StdRng::seed_from_u64(1);
    for count in [3, 30, 274, 3000] {
        let mut replica = replica_of(RulesVersion::V7);
        write(&mut replica, 0, &[Holds::Sample(T0)]);
        let times_ms: Vec<i64> = (0..2 * count).map(|_| T0 - 1000 * random.random_range(0..count)).collect();
        for (number, request) in times_ms.chunks(random.random_range(1..=count as usize)).enumerate() {
            let items: Vec<_> = request.iter().copied().map(Holds::Exemplar).collect();
            assert_eq!(exemplars(&mut replica, 0, &items), (items.len() as u32, 0));
            if number == 1 {
                replica.shard.checkpoint().unwrap();
                replica = replica.restart();
            }
        }
        let stored = Arc::clone(&replica.shard.replicated.lock().exemplars);
        let stored_ms: Vec<i64> = stored.by_series(|_| true).values().flatten().map(|one| one.timestamp_ms).collect();
        assert_eq!(stored_ms, Vec::from_iter(BTreeSet::from_iter(times_ms)));
        assert_eq!(exemplars(&mut replica, 0, &[Holds::Exemplar(T0 - 3 * HOUR), Holds::Exemplar(T0 - 3 * HOUR - 1)]), (1, 1));
    }
    let reversed = [Holds::Sample(T0), Holds::Exemplar(T0), Holds::Exemplar(T0 - 1)];
    assert_eq!(exemplars(&mut replica_of(RulesVersion::V6), 0, &reversed), (1, 1));
}

#[test]
fn c8_an_exemplar_that_belongs_to_another_shard_is_sent_back_only_after_the_version_entry() {
    let moved = (0..).find(|n| hash::jump_hash(hash::placement_hash(&series(*n), KEY), 2) == 1).unwrap();
    for (version, expected) in [(RulesVersion::V1, (2, vec![])), (RulesVersion::V2, (1, vec![1]))] {
        let mut replica = replica_of(version);
        write(&mut replica, moved, &[Holds::Sample(T0)]);
        replica.apply(entry::fence(T0, &Generation { generation: 2, rev: 2, from_ms: T0 + 1000, shards: vec![SHARD, ShardId(8)] }));
        let verdict = write(&mut replica, moved, &[Holds::Exemplar(T0 + 999), Holds::Exemplar(T0 + 1000)]);
        assert_eq!((verdict.exemplars, verdict.stale_rows), expected);
    }
}
