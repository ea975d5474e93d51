//! How long it takes to replace the replicas of a store, in a model with steps of time.

use super::*;
use crate::planner::transfers::SENDS_MAX;
use meta::LEVEL_CHANGES_PER_STORE;
use meta::placement::{ARRIVALS_MAX, arriving};

const REPLICAS_PER_STORE: u64 = 48;
const DEAD: u64 = 1;

/// A cluster whose stores all hold the same number of replicas, with leaders and companions drawn at random.
fn cluster(stores: u64, zones: u64) -> MetaState {
    let names: Vec<String> = (1..=stores).map(|store| (store % zones).to_string()).collect();
    let mut state = founded(&names.iter().map(String::as_str).collect::<Vec<_>>());
    state.stores.values_mut().for_each(|store| store.report.groups_max = 1000);
    (0..stores).for_each(|n| workspace(&mut state, &format!("w{n}"), (REPLICAS_PER_STORE / 3) as u32));
    let mut random = 1_u64;
    let mut records: Vec<&mut ShardRecord> = state.shards.values_mut().collect();
    // Each layer has one replica on every store.
    for layer in records.chunks_mut(stores as usize / 3) {
        let mut columns: Vec<Vec<u64>> = (0..3).map(|column| (1..=stores).filter(|store| store % 3 == column).collect()).collect();
        for record in layer {
            for (replica, column) in record.replicas.iter_mut().zip(&mut columns) {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                replica.store = column.swap_remove((random >> 33) as usize % column.len());
            }
            record.replicas.rotate_left((random >> 20) as usize % 3);
        }
    }
    state.level = LEVEL_CHANGES_PER_STORE;
    settle_meta_group(&mut state);
    state
}

fn settle_meta_group(state: &mut MetaState) {
    while let Some(wanted) = plan(state, &Seen::default()).into_iter().find(|wanted| wanted.shard == 0) {
        begin(state, wanted);
        finish(state, 0);
    }
}

/// Replaces the replicas of [`DEAD`], and checks the bounds of every store at every step. A copy takes two to four steps. Returns the steps.
fn steps_to_repair(mut state: MetaState) -> u64 {
    // The last survivor leads, so that the preferred leader would be a wrong guess.
    let leader = |record: &ShardRecord| record.replicas.iter().rfind(|r| r.store != DEAD).map(|r| (record.shard, r.store));
    let seen = Seen { silent: BTreeSet::from([DEAD]), costs: None, leaders: state.records().filter_map(leader).collect() };
    let mut ends: BTreeMap<u64, u64> = BTreeMap::new();
    for step in 0..1000 {
        ends.extract_if(.., |_, end| *end == step).for_each(|(shard, _)| finish(&mut state, shard));
        if held(&state, DEAD) == 0 {
            return step;
        }
        for wanted in plan(&state, &seen) {
            ends.insert(wanted.shard, step + 2 + wanted.shard % 3);
            let begun = begin(&mut state, wanted);
            assert!(matches!(begun, MetaResponse::Change { .. }), "{begun:?}");
        }
        assert!(arriving(&state).values().all(|replicas| *replicas <= ARRIVALS_MAX));
        let sent_by = |store: &u64| state.changes.keys().filter(|shard| seen.leaders[*shard] == *store).count();
        assert!(state.stores.keys().all(|store| sent_by(store) <= SENDS_MAX));
    }
    panic!("{} replicas are left", held(&state, DEAD));
}

#[test]
fn repair_gets_faster_with_more_stores_and_no_store_exceeds_its_bounds() {
    for zones in [1, 3] {
        let steps = [6, 9, 15, 30].map(|stores| steps_to_repair(cluster(stores, zones)));
        assert!(steps.is_sorted_by(|fewer, more| fewer > more), "{zones} zones: {steps:?}");
        let before = steps_to_repair(MetaState { level: LEVEL_CHANGES_PER_STORE - 1, ..cluster(30, zones) });
        assert!(before >= REPLICAS_PER_STORE * 2 / CHANGES_MAX as u64, "an older level keeps its limit");
        assert!(steps[3] * 2 < before, "{zones} zones: {steps:?}, and {before} with the limit of the whole cluster");
    }
}

#[test]
fn a_repair_waits_for_a_busy_zone_instead_of_using_another() {
    let mut state = cluster(6, 3);
    let seen = Seen { silent: BTreeSet::from([DEAD]), ..Seen::default() };
    plan(&state, &seen).into_iter().for_each(|wanted| drop(begin(&mut state, wanted)));
    let changes = state.changes.keys().filter_map(|shard| state.shards.get(shard));
    let receivers: BTreeSet<u64> = changes.flat_map(|r| &r.replicas).filter(|r| r.role == ReplicaRole::Learner).map(|r| r.store).collect();
    assert_eq!(receivers, BTreeSet::from([4]), "the only other store in the zone");
    assert_eq!(plan(&state, &seen), []);
}

#[test]
fn an_empty_store_takes_all_of_a_drain_but_does_not_hold_up_a_repair() {
    let mut state = cluster(9, 1);
    join(&mut state, 10, "0");
    let receivers = |state: &MetaState, seen: &Seen| -> BTreeSet<u64> { plan(state, seen).into_iter().flat_map(|w| w.add).collect() };
    assert!(receivers(&state, &Seen { silent: BTreeSet::from([DEAD]), ..Seen::default() }).len() >= 5);
    state.apply(MetaCommand::SetDraining { store_id: DEAD, is_draining: true });
    assert_eq!(receivers(&state, &Seen::default()), BTreeSet::from([10]));
}
