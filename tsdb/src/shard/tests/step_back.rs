//! Entry time steps back after the clocks were ahead (`invariants.md` C5).

use super::*;
use crate::entry::{Budgets, Twin};
use crate::record::Exemplar;

const AHEAD: i64 = T0 + 365 * 24 * HOUR;

fn rows(of: std::ops::Range<u32>, t: i64) -> Vec<(Labels, i64, f64)> {
    of.map(|n| (series(n), t, 1.0)).collect()
}

fn times(replica: &Replica, n: u32) -> Vec<i64> {
    replica.contents(&[]).remove(&series(n).to_string()).unwrap_or_default().into_iter().map(|(t, _)| t).collect()
}

fn checkpoint_and_evict(replica: &mut Replica, time_ms: i64) {
    for _ in 0..3 {
        replica.apply(entry::evict_idle(time_ms));
        replica.shard.checkpoint().unwrap();
    }
}

#[test]
fn the_entry_has_golden_bytes() {
    assert_eq!(*entry::step_back(0x0102), [2, 15, 2, 1, 0, 0, 0, 0, 0, 0]);
}

#[test]
fn c5_a_series_that_is_ahead_takes_current_samples_without_an_out_of_order_window() {
    for ahead_ms in [AHEAD, T0 + 5 * 60_000] {
        let mut replica = Replica::new();
        replica.apply(limits(1, 0, HOUR));
        replica.write(T0, 1, &rows(0..2, T0));
        assert_eq!(replica.write(ahead_ms, 2, &rows(0..1, ahead_ms)).accepted, 1);
        replica.apply(entry::step_back(T0 + 2000));
        assert_eq!(replica.write(T0 + 2000, 3, &rows(0..2, T0 + 1000)).accepted, 2);
        replica.shard.checkpoint().unwrap();
        replica = replica.restart();
        assert_eq!(replica.write(T0 + 4000, 4, &rows(0..2, T0 + 3000)).accepted, 2);
        assert_eq!(replica.write(T0 + 4000, 5, &rows(1..2, T0 + 2000)).accepted, 0, "other series keep their order");
        assert_eq!(replica.write(T0 + 4000, 6, &rows(0..1, T0 - 2 * HOUR)).accepted, 0, "the late window holds");
        assert_eq!(times(&replica, 0), [T0, T0 + 1000, T0 + 3000, ahead_ms]);
        assert_eq!(replica.contents(&[]), replica.full_replay().contents(&[]));
    }
}

#[test]
fn c5_replicas_count_the_same_active_series_whatever_they_evicted_at_the_wrong_time() {
    let mut replica = Replica::new();
    replica.apply(entry::set_budgets(&Budgets { version: 1, active_ms: 2 * HOUR, ..Budgets::default() }));
    replica.write(T0, 1, &rows(0..3, T0));
    replica.write(T0, 2, &rows(3..5, T0 + 60_000));
    checkpoint_and_evict(&mut replica, AHEAD);
    assert_eq!(replica.shard.series_in_head(), 0);
    replica.apply(entry::step_back(T0 + 1000));
    replica.write(T0 + 2000, 3, &rows(0..1, T0 + 2000));
    assert_eq!((replica.shard.usage().active, replica.full_replay().shard.usage().active), (3, 3));
    assert!(replica.shard.wants_evict_idle(T0 + HOUR));
}

#[test]
fn c5_days_that_a_wrong_clock_dropped_take_samples_again_and_are_the_same_on_all_replicas() {
    let mut replica = Replica::new();
    replica.write(T0, 1, &rows(0..2, T0));
    replica.apply(entry::drop_day(AHEAD, AHEAD));
    checkpoint_and_evict(&mut replica, AHEAD);
    replica.apply(entry::step_back(T0 + 1000));
    assert_eq!(replica.write(T0 + 2000, 2, &rows(0..1, T0 + 2000)).accepted, 1);
    let other = replica.full_replay();
    checkpoint_and_evict(&mut replica, T0 + 3000);
    for replica in [other, replica.restart()] {
        assert_eq!((times(&replica, 0), times(&replica, 1)), (vec![T0 + 2000], vec![]));
    }
}

#[test]
fn c5_ha_failover_exemplars_and_fences_work_after_a_step_back() {
    let write = |replica: &mut Replica, sender: &'static str, t: i64| {
        let mut builder = RowsBuilder::default();
        begin_row(&mut builder, 0, &series(0));
        builder.sample(Sample { timestamp_ms: t, value: 1.0 });
        builder.exemplar(&Exemplar { timestamp_ms: t, value: 1.0, labels: &[] });
        let payload = replica.entry_by(Origin::Twin(Twin { cluster: "eu", replica: sender }), t, t as u128, &builder.finish());
        let verdict = ApplyResponse::decode(&replica.apply(payload)).unwrap().parts.remove(0);
        (verdict.accepted, verdict.exemplars_dropped)
    };
    let mut replica = Replica::new();
    write(&mut replica, "a", AHEAD);
    replica.apply(entry::step_back(T0));
    assert_eq!([write(&mut replica, "b", T0 + 1000), write(&mut replica, "b", T0 + 120_000)], [(0, 0), (1, 0)]);
    let from_ms = replica.shard.newest_sample_ms().unwrap() + 1;
    assert!(from_ms < T0 + HOUR);
    replica.apply(entry::fence(T0, &Generation { generation: 2, rev: 2, from_ms, shards: vec![ShardId(8)] }));
    assert_eq!(replica.shard.map_state().fence(2, 2), FenceState::Accepted);
}

#[test]
fn c1_a_deleted_series_is_active_again_whether_or_not_a_replica_has_carried_out_the_delete() {
    let mut replica = Replica::new();
    replica.apply(entry::set_budgets(&Budgets { version: 1, active_ms: HOUR, ..Budgets::default() }));
    replica.write(T0, 1, &[(series(0), T0, 1.0)]);
    replica.apply(life::delete(T0, T0, vec![Matcher::equal("instance", "host-0")]));
    replica.shard.clean_tombstones(&AtomicBool::new(false)).unwrap();
    replica.apply(entry::evict_idle(T0 + 9 * HOUR));
    replica.apply(entry::step_back(T0 - HOUR));
    assert_eq!([replica.shard.usage().active, replica.full_replay().shard.usage().active], [1, 1]);
}
