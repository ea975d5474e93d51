//! Series that return, the import quota, rows that the leader rejects, and early eviction.

use super::import::float_imports;
use super::*;
use crate::entry::{Budget, Budgets, Continuing, Twin};
use crate::resolve::{Admission, Rejection};
use crate::verdict::SeriesLimit;
use std::ops::Range;

const MINUTE: i64 = 60_000;
/// The bytes of an `Import` entry before its batch.
const IMPORT_HEADER: usize = 42;

fn rows(of: Range<u32>, t: i64) -> Vec<(Labels, i64, f64)> {
    of.map(|n| (series(n), t, 1.0)).collect()
}

fn limited(version: RulesVersion, share: u64) -> Replica {
    let mut replica = Replica::blank();
    let series = Some(Budget { limit: share, share });
    replica.apply(entry::set_budgets(&Budgets { version: 1, active_ms: 2 * HOUR, series, ..Budgets::default() }));
    for entry in [entry::enable_version(version), one_generation(), entry::evict_idle(T0)] {
        replica.apply(entry);
    }
    replica
}

/// Imports one batch. Without a quota, it is a restore.
fn import(replica: &mut Replica, now_ms: i64, quota: Option<u64>, rows: &[(Labels, i64, f64)]) -> PartVerdict {
    let batch_id = replica.log.len() as u128;
    let [plain] = &float_imports(now_ms, batch_id, rows)[..] else { panic!("several batches") };
    let limited = |share| entry::limited_import(now_ms, batch_id, 1, Budget { limit: share, share }, &plain[IMPORT_HEADER..]);
    ApplyResponse::decode(&replica.apply(quota.map_or_else(|| plain.clone(), limited))).unwrap().parts.remove(0)
}

fn write_rejecting(replica: &mut Replica, origin: Origin<'_>, batch_id: u128, rows: &[(Labels, i64, f64)]) -> PartVerdict {
    let (mut builder, rows) = (EntryBuilder::new(T0, 1), encode_rows(rows));
    let input = PartInput { batch_id, generation: 1, origin, rows: &rows };
    let rejection = Rejection { growth: "Why. ".to_owned(), ..Rejection::default() };
    builder.add_part_with(&replica.shard, input, &crate::resolve::PartOptions::default(), |_, _| Admission::Reject(rejection)).unwrap();
    ApplyResponse::decode(&replica.apply(builder.finish())).unwrap().parts.remove(0)
}

/// Writes a part whose first `continuing` rows are continuing.
fn write_continuing(replica: &mut Replica, continuing: u32, moving_series: u64, rows: &[(Labels, i64, f64)]) -> PartVerdict {
    let (mut builder, rows) = (EntryBuilder::new(T0, 1), encode_rows(rows));
    let input = PartInput { batch_id: replica.log.len() as u128, generation: 1, origin: Origin::RemoteWrite, rows: &rows };
    let continuing = Continuing { ordinals: (0..continuing).collect(), moving_series };
    builder
        .add_part_with(
            &replica.shard,
            input,
            &crate::resolve::PartOptions { continuing: continuing.clone(), ..Default::default() },
            |_, _| Admission::Admit,
        )
        .unwrap();
    ApplyResponse::decode(&replica.apply(builder.finish())).unwrap().parts.remove(0)
}

fn assert_replicas_agree(replica: Replica) -> Replica {
    replica.shard.checkpoint().unwrap();
    let (full, restarted) = (replica.full_replay(), replica.restart());
    let meter = restarted.shard.replicated.lock().meter.clone();
    assert_eq!(meter, full.shard.replicated.lock().meter);
    assert_eq!(restarted.contents(&[]), full.contents(&[]));
    restarted
}

#[test]
fn c9_imported_series_become_active_only_within_the_limit() {
    for is_evicted in [false, true] {
        for (version, accepted) in [(RulesVersion::V2, 200), (RulesVersion::V3, 10)] {
            let mut replica = limited(version, 10);
            assert_eq!(import(&mut replica, T0, None, &rows(0..200, T0 - 4 * HOUR)).accepted, 200);
            if is_evicted {
                replica.shard.checkpoint().unwrap();
                replica.apply(entry::evict_idle(T0));
                assert_eq!(replica.shard.series_in_head(), 0);
            }
            let verdict = replica.write(T0, 1000, &rows(0..200, T0));
            assert_eq!((verdict.accepted, verdict.excess.map_or(0, |excess| excess.total())), (accepted, 200 - accepted));
            assert_eq!(replica.write(T0, 1001, &rows(0..10, T0 + 1)).accepted, 10, "active series continue");
            replica.apply(entry::evict_idle(T0));
            assert_eq!(assert_replicas_agree(replica).shard.usage().active, u64::from(accepted));
        }
    }
}

#[test]
fn c9_series_that_were_written_late_or_went_idle_return_only_within_the_limit() {
    let mut replica = limited(RulesVersion::V3, 10);
    for round in 0..5 {
        assert_eq!(replica.write(T0, round.into(), &rows(round * 10..round * 10 + 10, T0 - 150 * MINUTE)).accepted, 10);
        replica.apply(entry::evict_idle(T0));
    }
    assert_eq!(replica.write(T0, 10, &rows(0..50, T0)).accepted, 10);
    let later = T0 + 3 * HOUR;
    replica.apply(entry::evict_idle(later));
    assert_eq!(replica.write(later, 11, &rows(100..108, later)).accepted, 8);
    assert_eq!(replica.write(later, 12, &rows(0..10, later)).accepted, 2);
    assert_eq!(assert_replicas_agree(replica).shard.usage().active, 10);
}

#[test]
fn c9_an_import_reactivates_series_only_within_the_limit_and_a_restore_all() {
    let mut replica = limited(RulesVersion::V3, 10);
    import(&mut replica, T0, Some(100), &rows(0..30, T0 - 4 * HOUR));
    let verdict = import(&mut replica, T0, Some(100), &rows(0..30, T0));
    assert_eq!((verdict.accepted, verdict.excess.unwrap().kind), (10, SeriesLimit::Workspace));
    assert_eq!(import(&mut replica, T0, None, &rows(0..30, T0)).accepted, 20);
    assert_eq!(replica.shard.usage().active, 30);
}

#[test]
fn the_import_quota_counts_created_series_per_day_and_spares_restores() {
    let mut replica = limited(RulesVersion::V3, 1);
    assert_eq!(import(&mut replica, T0, Some(20), &rows(0..15, T0 - 5 * HOUR)).accepted, 15);
    assert_eq!(import(&mut replica, T0, None, &rows(100..150, T0 - 5 * HOUR)).accepted, 50);
    let mut replica = assert_replicas_agree(replica);
    let verdict = import(&mut replica, T0, Some(20), &rows(0..30, T0 - 4 * HOUR));
    let excess = verdict.excess.unwrap();
    assert_eq!((verdict.accepted, excess.kind, excess.samples), (20, SeriesLimit::Import, [10, 0, 0]));
    assert!(excess.message().contains("max_imported_series_per_day"), "{}", excess.message());
    assert_eq!(import(&mut replica, T0 + 24 * HOUR, Some(20), &rows(0..30, T0 - 4 * HOUR)).accepted, 10);
}

#[test]
fn c1_rows_that_the_leader_rejects_have_the_same_result_on_every_replica() {
    let mut replica = limited(RulesVersion::V3, 1000);
    replica.write(T0, 1, &rows(0..3, T0));
    let verdict = write_rejecting(&mut replica, Origin::RemoteWrite, 2, &rows(1..6, T0 + 1));
    let excess = verdict.excess.clone().unwrap();
    assert_eq!((verdict.accepted, excess.samples, &*excess.ordinals), (2, [3, 0, 0], &[2, 3, 4][..]));
    assert!(excess.message().ends_with(&format!("Why. Rejected new series {}", series(3))), "{}", excess.message());
    let mut replica = assert_replicas_agree(replica);
    assert_eq!(replica.write(T0, 2, &rows(1..6, T0 + 1)), verdict, "a retry gets the first result");
    assert_eq!((replica.shard.series_in_head(), replica.shard.usage().refused[4]), (3, 3));
}

#[test]
fn c10_rejected_rows_of_a_standby_replica_count_as_deduplicated() {
    let mut replica = limited(RulesVersion::V3, 1000);
    let sender = |replica| Origin::Twin(Twin { cluster: "c", replica });
    assert!(write_rejecting(&mut replica, sender("a"), 1, &rows(0..3, T0)).excess.is_some());
    let verdict = write_rejecting(&mut replica, sender("b"), 2, &rows(0..3, T0));
    assert_eq!((verdict.deduplicated, verdict.excess), (3, None));
}

#[test]
fn c8_rows_of_another_shard_are_not_rejected() {
    let mut replica = limited(RulesVersion::V3, 1000);
    replica.apply(entry::fence(T0, &Generation { generation: 2, rev: 2, from_ms: T0 + 1, shards: vec![SHARD, ShardId(8)] }));
    let verdict = write_rejecting(&mut replica, Origin::RemoteWrite, 1, &rows(0..100, T0 + 1));
    assert!(!verdict.stale_rows.is_empty());
    assert_eq!(verdict.stale_rows.len() + verdict.excess.unwrap().ordinals.len(), 100);
}

#[test]
fn early_eviction_frees_the_memory_of_what_grew_and_loses_no_sample() {
    let mut replica = limited(RulesVersion::V3, 100_000);
    let request = |n: u32| Labels::from_pairs([("__name__", "requests"), ("code", &(n % 5).to_string()), ("id", &n.to_string())]);
    let explosion: Vec<_> = (0..3000).map(|n| (request(n), T0 - 5 * MINUTE, 1.0)).collect();
    replica.write(T0, 1, &rows(0..60, T0));
    replica.write(T0, 2, &explosion);
    replica.write(T0, 3, &rows(60..90, T0));
    let (before, contents) = (replica.shard.series_memory().bytes(), replica.contents(&[]));
    assert_eq!(replica.shard.wants_checkpoint(false), None);
    replica.apply(entry::evict_before(T0, T0 - MINUTE));
    assert_eq!((replica.shard.usage().active, replica.shard.wants_checkpoint(false)), (90, Some(CheckpointReason::HeadBytes)));
    replica.shard.checkpoint().unwrap();
    replica.apply(entry::evict_before(T0, T0 - MINUTE));
    assert!(replica.shard.series_memory().bytes() < before / 10, "{:?} of {before}", replica.shard.series_memory());
    assert_eq!((replica.shard.series_in_head(), replica.contents(&[])), (90, contents));
    let verdict = replica.write(T0, 4, &[explosion[0].clone(), (request(1), T0, 2.0)]);
    assert_eq!((verdict.unchanged, verdict.accepted), (1, 1));
    assert_eq!(assert_replicas_agree(replica).shard.usage().active, 91);
}

#[test]
fn c9_new_series_leave_room_for_moving_ones_and_no_limit_refuses_those() {
    let mut replica = limited(RulesVersion::V3, 10);
    assert_eq!(write_continuing(&mut replica, 0, 8, &rows(100..101, T0)).accepted, 1);
    assert_eq!(write_continuing(&mut replica, 5, 8, &rows(0..5, T0)).accepted, 5);
    let mut replica = assert_replicas_agree(replica);
    assert_eq!(write_continuing(&mut replica, 0, 8, &rows(101..110, T0)).accepted, 1);
    assert_eq!(write_continuing(&mut replica, 4, 8, &rows(5..20, T0)).accepted, 4);
    import(&mut replica, T0, None, &rows(200..202, T0 - 4 * HOUR));
    assert_eq!(write_continuing(&mut replica, 1, 8, &rows(200..202, T0)).accepted, 1);
    assert_eq!(assert_replicas_agree(replica).shard.usage().active, 12);
}

#[test]
fn c8_moved_series_leave_the_head_and_are_still_found_and_counted_alike_by_all_replicas() {
    let mut replica = limited(RulesVersion::V3, 100_000);
    replica.write(T0, 1, &rows(0..3000, T0));
    let generation = |n: u64, shards: &[ShardId]| Generation { generation: n, rev: n, from_ms: T0 + n as i64, shards: shards.to_vec() };
    replica.apply(entry::fence(T0, &generation(2, &[SHARD, ShardId(8), ShardId(9)])));
    let (before, contents) = (replica.shard.series_memory().bytes(), replica.contents(&[]));
    replica.apply(entry::evict_moved(T0 + 2, 2));
    assert_eq!(replica.shard.wants_checkpoint(false), Some(CheckpointReason::HeadBytes));
    replica.shard.checkpoint().unwrap();
    replica.apply(entry::evict_moved(T0 + 2, 2));
    assert!(replica.shard.series_memory().bytes() < before * 2 / 5, "{:?} of {before}", replica.shard.series_memory());
    assert_eq!((replica.shard.series_in_head(), replica.contents(&[])), (replica.shard.usage().active, contents));
    let hashes: Vec<u128> = (0..4000).map(|n| hash::fp128(&series(n), KEY)).collect();
    assert_eq!([T0, T0 + 1].map(|since_ms| replica.shard.written_since(&hashes, since_ms).unwrap().len()), [3000, 0]);
    replica.apply(entry::fence(T0 + 2, &generation(3, &[SHARD])));
    let (mut builder, returning) = (EntryBuilder::new(T0 + 3, 1), encode_rows(&rows(0..2000, T0 + 3)));
    builder.add_part(&replica.shard, PartInput { batch_id: 2, generation: 3, origin: Origin::RemoteWrite, rows: &returning }).unwrap();
    assert_eq!(ApplyResponse::decode(&replica.apply(builder.finish())).unwrap().parts[0].accepted, 2000);
    assert_eq!(assert_replicas_agree(replica).shard.usage().active, 2000);
}

#[test]
fn early_eviction_flushes_the_out_of_order_samples_of_active_series() {
    let mut replica = limited(RulesVersion::V3, 100_000);
    replica.write(T0, 1, &rows(0..1000, T0));
    let before = replica.shard.series_memory();
    assert_eq!(replica.write(T0, 2, &rows(0..1000, T0 - 10 * MINUTE)).accepted, 1000);
    let contents = replica.contents(&[]);
    replica.apply(entry::evict_before(T0, T0 - MINUTE));
    assert_eq!(replica.shard.wants_checkpoint(false), Some(CheckpointReason::HeadBytes));
    replica.shard.checkpoint().unwrap();
    assert!(replica.shard.head_bytes() <= before.bytes(), "{} after {before:?}", replica.shard.head_bytes());
    assert_eq!(assert_replicas_agree(replica).contents(&[]), contents);
}

#[test]
fn c9_old_series_are_not_active_in_a_shard_that_was_new_or_empty() {
    for was_used in [false, true] {
        let mut replica = Replica::blank();
        let metric = Some(Budget { limit: 10, share: 10 });
        let budgets = entry::set_budgets(&Budgets { version: 1, active_ms: 2 * HOUR, metric, ..Budgets::default() });
        let used = was_used.then(|| entry::evict_idle(T0 - 100 * HOUR));
        for entry in [entry::enable_version(RulesVersion::V3), one_generation(), budgets].into_iter().chain(used) {
            replica.apply(entry);
        }
        assert_eq!(import(&mut replica, T0, Some(1000), &rows(0..200, T0 - 72 * HOUR)).accepted, 200);
        assert_eq!(assert_replicas_agree(replica).shard.usage().active, 0);
    }
}

#[test]
fn series_memory_leaves_out_what_a_checkpoint_frees() {
    let mut replica = Replica::new();
    replica.write(T0, 1, &(0..5000).map(|n| (series(0), T0 - 5000 + n, (n as f64).sqrt())).collect::<Vec<_>>());
    let memory = replica.shard.series_memory().bytes();
    assert!(memory < replica.shard.head_bytes() / 4, "{memory} of {}", replica.shard.head_bytes());
    replica.shard.checkpoint().unwrap();
    assert_eq!(replica.shard.series_memory().bytes(), replica.shard.head_bytes());
}

#[test]
fn the_records_of_level_9_keep_their_bytes() {
    assert_eq!(entry::enable_version(RulesVersion::V3)[..], [2, 10, 3]);
    assert_eq!(entry::evict_before(1, 2)[..], [2, 16, 1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0]);
    let (plain, limited) = (entry::import(1, 2, 3, b"x"), entry::limited_import(1, 2, 3, Budget { limit: 4, share: 5 }, b"x"));
    let quota = [4, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0];
    assert_eq!(limited[..], [&[2, 17], &plain[2..IMPORT_HEADER], &quota, b"x"].concat());
    let mut replica = Replica::new();
    write_rejecting(&mut replica, Origin::RemoteWrite, 1, &[(Labels::from_pairs([("a", "b")]), T0, 1.0)]);
    let rejected = [&[0x20, 0, 1, 0, 0, 1, 0, 3, 0, 0, 7][..], br#"{a="b"}"#, b"\x05Why. "].concat();
    assert!(replica.log.last().unwrap()[50..].starts_with(&rejected));
    assert_eq!(entry::evict_moved(1, 2)[..], [2, 18, 1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0]);
    write_continuing(&mut replica, 2, 7, &rows(0..3, T0));
    assert!(replica.log.last().unwrap()[50..].starts_with(&[0x21, 7, 2, 0, 1]));
}
