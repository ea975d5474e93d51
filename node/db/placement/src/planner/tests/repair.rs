//! How long it takes to replace the replicas of a store, in a model with steps of time.

use super::*;
use crate::planner::transfers::SENDS_MAX;
use meta::LEVEL_CHANGES_PER_STORE;
use meta::placement::{ARRIVALS_MAX, arriving};

const REPLICAS_PER_STORE: u64 = 48;
const DEAD: u64 = 1;

/// A cluster whose stores all began together, and hold the same number of replicas.
fn cluster(stores: u64, zones: u64) -> MetaState {
    cluster_at(LEVEL_CHANGES_PER_STORE, stores, zones)
}

fn cluster_at(level: u32, stores: u64, zones: u64) -> MetaState {
    let names: Vec<String> = (1..=stores).map(|store| (store % zones).to_string()).collect();
    let mut state = founded(&names.iter().map(String::as_str).collect::<Vec<_>>());
    state.stores.values_mut().for_each(|store| store.report.groups_max = 1000);
    state.level = level;
    (0..stores).for_each(|n| workspace(&mut state, &format!("w{n}"), (REPLICAS_PER_STORE / 3) as u32));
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
    // Where the preferred leader is dead, the last survivor leads, so that the first would be a wrong guess.
    let leader = |record: &ShardRecord| {
        let preferred = record.replicas.first().filter(|r| r.store != DEAD);
        preferred.or(record.replicas.iter().rfind(|r| r.store != DEAD)).map(|r| (record.shard, r.store))
    };
    let mut seen = Seen { silent: BTreeSet::from([DEAD]), leaders: state.records().filter_map(leader).collect(), ..Seen::default() };
    let mut ends: BTreeMap<u64, u64> = BTreeMap::new();
    for step in 0..1000 {
        ends.extract_if(.., |_, end| *end == step).for_each(|(shard, _)| finish(&mut state, shard));
        if held(&state, DEAD) == 0 {
            return step;
        }
        for wanted in plan(&state, &seen) {
            ends.insert(wanted.shard, step + 2 + wanted.shard % 3);
            seen.leaders.extend(wanted.leader.map(|store| (wanted.shard, store)));
            let begun = begin(&mut state, wanted);
            assert!(matches!(begun, MetaResponse::Change { .. }), "{begun:?}");
        }
        assert!(arriving(&state).values().all(|replicas| *replicas <= ARRIVALS_MAX));
        let sent_by = |store: &u64| state.changes.keys().filter(|shard| seen.leaders[*shard] == *store).count();
        assert!(state.stores.keys().all(|store| sent_by(store) <= SENDS_MAX));
    }
    panic!("{} replicas are left", held(&state, DEAD));
}

/// The stores that have a shard in common with `store`.
fn peers(state: &MetaState, store: u64) -> BTreeSet<u64> {
    state.shards.values().map(stores_of).filter(|stores| stores.contains(&store)).flatten().filter(|peer| *peer != store).collect()
}

#[test]
fn every_store_has_shards_in_common_with_most_others() {
    for (stores, zones, expected) in [(6, 1, 5), (9, 1, 8), (15, 1, 14), (9, 3, 6), (30, 3, 20)] {
        let state = cluster(stores, zones);
        let (counts, led) = (replica_counts(&state), meta::placement::led(&state));
        for store in 1..=stores {
            assert_eq!((peers(&state, store).len(), counts[&store] as u64), (expected, REPLICAS_PER_STORE), "{stores} in {zones} zones");
            assert!((led[&store] as u64).abs_diff(REPLICAS_PER_STORE / 3) <= 1, "{led:?}");
        }
    }
    let before = cluster_at(LEVEL_CHANGES_PER_STORE - 1, 9, 1);
    assert_eq!(peers(&before, 1), BTreeSet::from([2, 3]), "an older node must apply the same placement");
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
fn other_replicas_send_if_few_stores_lead_the_affected_shards() {
    let balanced = cluster(9, 1);
    let mut skewed = balanced.clone();
    for record in skewed.shards.values_mut() {
        record.replicas.sort_by_key(|replica| (replica.store == DEAD, replica.store));
    }
    let seen = Seen { silent: BTreeSet::from([DEAD]), ..Seen::default() };
    assert!(plan(&skewed, &seen).iter().any(|wanted| wanted.leader.is_some()));
    // Eight stores copy 16 replicas at a time, in three steps on average.
    let steps = [balanced.clone(), skewed].map(steps_to_repair);
    assert!(steps.iter().all(|steps| *steps <= REPLICAS_PER_STORE / 16 * 3 + 4), "{steps:?}");

    let mut draining = balanced;
    draining.apply(MetaCommand::SetDraining { store_id: DEAD, is_draining: true });
    assert!(plan(&draining, &Seen::default()).iter().all(|wanted| wanted.leader.is_none()), "a drain can wait");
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
