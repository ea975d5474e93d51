mod growth;
mod repair;
mod shrink;

use super::*;
use meta::disk::DiskReport;
use meta::placement::{CHANGES_MAX, lasting_stores, replica_counts, target_of};
use meta::state::StoreReport;
use meta::testing::{founded, register, report, workspace};
use meta::{LEVEL_TWO_VOTERS, MetaCommand, MetaResponse};
use proptest::prelude::*;

const MINUTE_MS: i64 = 60_000;

/// All shards have as much to do.
fn seen(state: &MetaState, silent: &BTreeSet<u64>) -> Seen {
    let costs = state.shards.keys().map(|shard| (*shard, Cost { work: 1.0, bytes: 0 })).collect();
    Seen { silent: silent.clone(), costs: Some(costs), ..Seen::default() }
}

fn begin(state: &mut MetaState, Wanted { shard, conf_ver, add, remove, reason, leader }: Wanted) -> MetaResponse {
    if let Some(store) = leader {
        assert_eq!(state.apply(MetaCommand::PreferLeader { shard, store }), MetaResponse::Done);
    }
    state.apply(MetaCommand::BeginChange { shard, conf_ver, add, remove, reason, now_ms: 5 })
}

/// Ends the change of a shard as it was meant.
fn finish(state: &mut MetaState, shard: u64) {
    let change = state.changes[&shard].clone();
    let record = state.record(ShardId(shard)).unwrap();
    let voters = record.replicas.iter().map(|r| r.replica).filter(|r| !change.remove.contains(r)).collect();
    assert_eq!(state.apply(MetaCommand::FinishChange { shard, voters, conf_ver: None }), MetaResponse::Done);
}

/// Registers a store whose binary has the cluster's level.
fn join(state: &mut MetaState, store: u64, zone: &str) {
    let report = StoreReport { level: state.level, ..report(&format!("disk-{store}"), zone) };
    let joined = state.apply(MetaCommand::RegisterStore { store_id: Some(store), report });
    assert!(matches!(joined, MetaResponse::Store { .. }), "{joined:?}");
}

fn tell_time(state: &mut MetaState, now_ms: i64) {
    let stores: Vec<u64> = state.stores.keys().copied().collect();
    stores.into_iter().for_each(|store_id| drop(state.apply(MetaCommand::ReportTime { store_id, now_ms, synced: None })));
}

fn tell_disk(state: &mut MetaState, store_id: u64, free_bytes: u64, now_ms: i64) {
    let disk = DiskReport { free_bytes, reserve_bytes: 100 };
    assert_eq!(state.apply(MetaCommand::ReportDisk { store_id, disk, now_ms }), MetaResponse::Done);
}

/// Carries out everything that is planned until nothing is; gives what was done.
fn settle(state: &mut MetaState, silent: &BTreeSet<u64>) -> Vec<Wanted> {
    let mut done = Vec::new();
    for _ in 0..1000 {
        let wanted = plan(state, &seen(state, silent));
        if wanted.is_empty() {
            return done;
        }
        assert!(wanted.len() <= CHANGES_MAX || state.level >= meta::LEVEL_CHANGES_PER_STORE);
        for change in wanted.clone() {
            let begun = begin(state, change);
            assert!(matches!(begun, MetaResponse::Change { .. }), "{begun:?}");
        }
        wanted.iter().for_each(|wanted| finish(state, wanted.shard));
        done.extend(wanted);
    }
    panic!("it never settles: {done:?}");
}

fn stores_of(record: &ShardRecord) -> BTreeSet<u64> {
    assert!(record.replicas.iter().all(|r| r.role == ReplicaRole::Voter));
    record.replicas.iter().map(|r| r.store).collect()
}

#[test]
fn nothing_is_planned_where_nothing_is_wrong() {
    let mut state = founded(&["a", "b", "c"]);
    workspace(&mut state, "default", 3);
    assert_eq!(plan(&state, &seen(&state, &BTreeSet::new())), []);
    assert_eq!(plan(&state, &seen(&state, &BTreeSet::from([2]))), [], "three stores hold three replicas: there is nowhere to go");
}

#[test]
fn c12_one_node_grows_into_three_without_two_replicas_and_can_shrink_to_one() {
    let mut state = founded(&[""]);
    workspace(&mut state, "default", 1);
    register(&mut state, 2, "");
    assert_eq!(plan(&state, &Seen::default()), [], "never two");
    register(&mut state, 3, "");
    let first = plan(&state, &Seen::default());
    assert_eq!(first[0].shard, 0, "the meta group comes first");
    let done = settle(&mut state, &BTreeSet::new());
    assert!(done.iter().all(|w| w.add.len() == 2 && w.reason == ChangeReason::Replication));
    assert!(state.records().all(|r| stores_of(r) == BTreeSet::from([1, 2, 3])));

    (1..=2).for_each(|store_id| drop(state.apply(MetaCommand::SetDraining { store_id, is_draining: true })));
    settle(&mut state, &BTreeSet::new());
    assert!(state.records().all(|r| stores_of(r) == BTreeSet::from([3])));
    assert_eq!(state.apply(MetaCommand::RemoveStore { store_id: 1 }), MetaResponse::Done);
    let again = state.apply(MetaCommand::RegisterStore { store_id: Some(1), report: report("disk-1", "") });
    assert!(matches!(again, MetaResponse::Conflict { .. }), "a removed disk does not come back");
}

#[test]
fn a_silent_store_is_replaced_and_a_drained_one_emptied() {
    let mut state = founded(&["a", "b", "c", "c"]);
    for n in 0..6 {
        workspace(&mut state, &format!("w{n}"), 2);
    }
    let done = settle(&mut state, &BTreeSet::from([3]));
    assert!(done.iter().all(|w| w.reason == ChangeReason::Dead));
    assert!(state.records().all(|r| !stores_of(r).contains(&3)));

    // It comes back empty, and takes its share again.
    settle(&mut state, &BTreeSet::new());
    state.apply(MetaCommand::SetDraining { store_id: 4, is_draining: true });
    settle(&mut state, &BTreeSet::new());
    assert!(state.records().all(|r| stores_of(r) == BTreeSet::from([1, 2, 3])));
}

#[test]
fn a_lost_disk_whose_node_has_another_is_planned_with_no_more() {
    let mut state = founded(&["", "", "", ""]);
    let address = state.stores[&2].report.rpc_address.clone();
    let again = StoreReport { rpc_address: address, ..report("disk-5", "") };
    assert!(matches!(state.apply(MetaCommand::RegisterStore { store_id: None, report: again }), MetaResponse::Store { .. }));
    assert_eq!(superseded(&state, &BTreeSet::from([2])), [0_u64; 0], "it holds replicas");
    // Whether it is known to be silent yet, or not.
    for silent in [BTreeSet::new(), BTreeSet::from([2])] {
        settle(&mut state, &silent);
        assert!(state.records().all(|r| stores_of(r).len() == target_of(&state, r)), "{silent:?}");
    }
    assert_eq!(state.record(ShardId::META).unwrap().replicas.len(), 3, "four nodes are too few for five");
    assert!(state.records().all(|r| !stores_of(r).contains(&2)));
    assert_eq!(superseded(&state, &BTreeSet::new()), [0_u64; 0], "it may answer at another address");
    settle(&mut state, &BTreeSet::from([2, 3]));
    assert_eq!((held(&state, 3), superseded(&state, &BTreeSet::from([2, 3]))), (0, vec![2]), "a node that is only silent may come back");
}

#[test]
fn a_group_without_a_majority_waits_for_its_replicas() {
    let mut state = founded(&["", ""]);
    workspace(&mut state, "default", 1);
    let holder = state.shards[&1].replicas[0].store;
    settle(&mut state, &BTreeSet::new());
    assert_eq!(plan(&state, &seen(&state, &BTreeSet::from([holder]))).iter().find(|w| w.shard == 1), None);
}

#[test]
fn a_lost_replica_is_replaced_on_its_own_store_under_another_id() {
    let mut state = founded(&["a", "b", "c"]);
    workspace(&mut state, "default", 1);
    let lost = state.shards[&1].replicas[1];
    state.apply(MetaCommand::MarkLost { shard: 1, replica: lost.replica });
    let done = settle(&mut state, &BTreeSet::new());
    assert_eq!((done.len(), done[0].add.clone(), done[0].remove.clone()), (1, vec![lost.store], vec![lost.replica]));
    assert_eq!(stores_of(&state.shards[&1]), BTreeSet::from([1, 2, 3]));
}

#[test]
fn replicas_move_to_a_zone_that_has_none_and_to_a_store_that_holds_few() {
    let mut state = founded(&["a", "a", "b"]);
    for n in 0..4 {
        workspace(&mut state, &format!("w{n}"), 1);
    }
    register(&mut state, 4, "c");
    let done = settle(&mut state, &BTreeSet::new());
    assert!(!done.is_empty());
    for record in state.records() {
        let zones: BTreeSet<&str> = record.replicas.iter().map(|r| state.stores[&r.store].report.zone.as_str()).collect();
        assert_eq!(zones.len(), 3, "{record:?}");
    }
}

#[test]
fn c8_a_store_that_is_short_of_room_takes_nothing() {
    let mut state = founded(&["", "", "", ""]);
    for n in 0..4 {
        workspace(&mut state, &format!("w{n}"), 3);
    }
    register(&mut state, 5, "");
    tell_disk(&mut state, 5, 199, 1);
    let done = settle(&mut state, &BTreeSet::from([4]));
    assert!(!done.is_empty() && done.iter().all(|w| !w.add.contains(&5)), "{done:?}");
    let Wanted { shard, conf_ver, .. } = Wanted::of(&state.shards[&1], vec![], vec![], ChangeReason::Asked);
    let remove = vec![state.shards[&1].replicas[0].replica];
    let asked = begin(&mut state, Wanted { shard, conf_ver, add: vec![5], remove, reason: ChangeReason::Asked, leader: None });
    assert!(matches!(&asked, MetaResponse::Full { reason, .. } if reason == "store 5 has too little free disk space"), "{asked:?}");
    workspace(&mut state, "new", 3);
    assert!(state.shards.values().filter(|s| s.workspace == "new").all(|s| s.replicas.iter().all(|r| r.store != 5)));
    tell_disk(&mut state, 5, 1000, 2);
    let taken = settle(&mut state, &BTreeSet::new());
    assert!(taken.iter().any(|w| w.add == [5]), "with room again it takes its share");
}

#[test]
fn c8_a_store_that_stays_short_of_room_gives_its_largest_replicas_away_one_after_another() {
    let mut state = founded(&["", "", "", ""]);
    workspace(&mut state, "w", 4);
    settle(&mut state, &BTreeSet::new());
    tell_time(&mut state, MINUTE_MS);
    (2..=4).for_each(|store| tell_disk(&mut state, store, 1000, MINUTE_MS));
    tell_disk(&mut state, 1, 150, MINUTE_MS);
    let held: Vec<u64> = state.shards.values().filter(|s| s.replicas.iter().any(|r| r.store == 1)).map(|s| s.shard).collect();
    // The last is too large for any other store.
    let bytes = |shard: &u64| if Some(shard) == held.last() { 800 } else { 100 + shard };
    let costs = state.shards.keys().map(|shard| (*shard, Cost { work: 1.0, bytes: bytes(shard) })).collect();
    let seen = Seen { costs: Some(costs), ..Seen::default() };
    assert_eq!(plan(&state, &seen), [], "it may get room by itself");
    tell_time(&mut state, 11 * MINUTE_MS);
    let relief = plan(&state, &seen);
    assert_eq!((relief.len(), relief[0].shard, relief[0].reason), (1, held[held.len() - 2], ChangeReason::Balance), "{relief:?}");
    begin(&mut state, relief[0].clone());
    assert_eq!(plan(&state, &seen), [], "one at a time");
    finish(&mut state, relief[0].shard);
    assert_eq!(plan(&state, &seen), [], "what it gave back shows later");
    tell_time(&mut state, 21 * MINUTE_MS);
    assert_eq!(plan(&state, &seen).len(), 1);
    tell_disk(&mut state, 1, 300, 21 * MINUTE_MS);
    assert_eq!(plan(&state, &seen), []);
}

#[test]
fn a_cancelled_change_is_not_planned_again_until_the_shard_has_rested() {
    let mut state = founded(&["a", "a", "b"]);
    workspace(&mut state, "w", 1);
    register(&mut state, 4, "c");
    tell_time(&mut state, MINUTE_MS);
    let of_shard = |state: &MetaState| plan(state, &seen(state, &BTreeSet::new())).into_iter().find(|w| w.shard == 1);
    let wanted = of_shard(&state).unwrap();
    assert_eq!(wanted.reason, ChangeReason::Zone);
    begin(&mut state, wanted.clone());
    let cancel = |state: &mut MetaState, rest_until_ms| state.apply(MetaCommand::CancelChange { shard: 1, rest_until_ms });
    cancel(&mut state, Some(10 * MINUTE_MS));
    let before = state.shards[&1].replicas.iter().filter(|r| r.role == ReplicaRole::Voter).map(|r| r.replica).collect();
    assert_eq!(state.apply(MetaCommand::FinishChange { shard: 1, voters: before, conf_ver: None }), MetaResponse::Done);
    assert_eq!(of_shard(&state), None);
    let asked = Wanted { conf_ver: state.shards[&1].conf_ver, reason: ChangeReason::Asked, ..wanted };
    assert!(matches!(begin(&mut state.clone(), asked), MetaResponse::Change { .. }), "who asks for it gets it");
    let mut drained = state.clone();
    drained.apply(MetaCommand::SetDraining { store_id: 1, is_draining: true });
    assert!(of_shard(&drained).is_some(), "what is asked for later counts more");
    tell_time(&mut state, 10 * MINUTE_MS);
    assert!(of_shard(&state).is_some());
}

/// Five stores of which one is silent and about to be replaced in shard 1: the state, the silent one, and the two without a replica, of which the
/// first is to get one.
fn replacing() -> (MetaState, u64, [u64; 2]) {
    let mut state = founded(&["", "", "", "", ""]);
    workspace(&mut state, "w", 1);
    tell_time(&mut state, MINUTE_MS);
    let holders = stores_of(&state.shards[&1]);
    let (dead, free) = (*holders.first().unwrap(), (1..=5).filter(|store| !holders.contains(store)).collect::<Vec<u64>>());
    let replaced = plan(&state, &seen(&state, &BTreeSet::from([dead]))).into_iter().find(|w| w.shard == 1).unwrap();
    assert_eq!(replaced.add, [free[0]]);
    begin(&mut state, replaced);
    (state, dead, free.try_into().unwrap())
}

/// Cancels the change of shard 1, which has brought nothing; gives the stores that the next one brings a replica to.
fn cancel_and_plan(state: &mut MetaState, silent: &BTreeSet<u64>) -> Vec<u64> {
    state.apply(MetaCommand::CancelChange { shard: 1, rest_until_ms: None });
    assert_eq!(hopeless(state, silent), [0; 0], "once");
    let voters = state.shards[&1].replicas.iter().filter(|r| r.role == ReplicaRole::Voter).map(|r| r.replica).collect();
    state.apply(MetaCommand::FinishChange { shard: 1, voters, conf_ver: None });
    plan(state, &seen(state, silent)).into_iter().find(|w| w.shard == 1).unwrap().add
}

#[test]
fn a_change_is_given_up_when_who_should_get_a_replica_falls_silent() {
    let (mut state, dead, [taker, next]) = replacing();
    assert_eq!(hopeless(&state, &BTreeSet::from([dead])), [0; 0]);
    let silent = BTreeSet::from([dead, taker]);
    assert_eq!(hopeless(&state, &silent), [1]);
    assert_eq!(cancel_and_plan(&mut state, &silent), [next], "the next one takes its place");
}

#[test]
fn a_change_is_given_up_when_who_should_get_a_replica_has_no_room_for_it_any_more() {
    let (mut state, dead, [taker, next]) = replacing();
    let silent = BTreeSet::from([dead]);
    tell_disk(&mut state, taker, 10, MINUTE_MS);
    assert_eq!(hopeless(&state, &silent), [0; 0], "it may get room by itself");
    tell_time(&mut state, 11 * MINUTE_MS);
    assert_eq!(hopeless(&state, &silent), [1]);
    assert_eq!(cancel_and_plan(&mut state, &silent), [next]);
}

/// A placement that changes move by move.
struct Balanced {
    state: MetaState,
    work: Vec<f64>,
    moves: usize,
    placements: BTreeSet<Vec<BTreeSet<u64>>>,
}

impl Balanced {
    fn zones_of(&self, shard: u64) -> BTreeSet<&str> {
        self.state.shards[&shard].replicas.iter().map(|r| self.state.stores[&r.store].report.zone.as_str()).collect()
    }

    /// Carries out the first move that is planned where every shard has `part(shard)` of its work to do; false if there is none.
    fn step(&mut self, part: impl Fn(usize) -> f64) -> bool {
        let cost = |(n, work): (usize, &f64)| (n as u64 + 1, Cost { work: work * part(n), bytes: 0 });
        let seen = Seen { costs: Some(self.work.iter().enumerate().map(cost).collect()), ..Seen::default() };
        let Some(wanted) = plan(&self.state, &seen).into_iter().next() else { return false };
        let shard = wanted.shard;
        let zones = self.zones_of(shard).len();
        assert_eq!(wanted.reason, ChangeReason::Balance);
        begin(&mut self.state, wanted);
        finish(&mut self.state, shard);
        assert!(self.zones_of(shard).len() >= zones);
        self.moves += 1;
        assert!(self.placements.insert(self.state.shards.values().map(stores_of).collect()), "it was so before");
        true
    }
}

proptest! {
    /// Whatever shards have to do and whichever stores come later: replicas move once or twice at most, and no placement comes
    /// back while what they have to do wavers by two hundredths.
    #[test]
    fn c8_replicas_spread_by_what_their_shards_take_and_stay(
        zones in 1u64..4,
        stores in 3u64..9,
        work in prop::collection::vec(prop_oneof![1.0..3.0, 1.0..1000.0f64], 1..20),
        noise in prop::collection::vec(0.98..1.02f64, 101),
    ) {
        let zone = |store: u64| (store % zones).to_string();
        let first: Vec<String> = (1..=3).map(zone).collect();
        let mut state = founded(&first.iter().map(String::as_str).collect::<Vec<_>>());
        workspace(&mut state, "w", work.len() as u32);
        (4..=stores).for_each(|store| register(&mut state, store, &zone(store)));
        // The meta group takes its five places first.
        while let Some(wanted) = plan(&state, &Seen::default()).pop() {
            let shard = wanted.shard;
            begin(&mut state, wanted);
            finish(&mut state, shard);
        }
        let replicas = 3 * work.len();
        let mut balanced = Balanced { state, work, moves: 0, placements: BTreeSet::new() };
        while balanced.step(|_| 1.0) {
            prop_assert!(balanced.moves <= 2 * replicas, "{} moves of {replicas} replicas", balanced.moves);
        }
        for round in 0..50 {
            balanced.step(|shard| noise[(round * 37 + shard * 11) % noise.len()]);
        }
    }

    /// Whatever stores come, drain and fall silent: it settles, with replicas on different stores, none of them on a store that is
    /// being drained if the others suffice. No group gives up one of three copies while there is a store for it.
    #[test]
    fn every_history_settles(
        zones in proptest::collection::vec(0u8..3, 1..6),
        workspaces in proptest::collection::vec(1u32..4, 0..5),
        steps in proptest::collection::vec((0u8..4, 1u64..9, 0u8..3), 0..12),
    ) {
        let names: Vec<String> = zones.iter().map(u8::to_string).collect();
        let mut state = founded(&names.iter().map(String::as_str).collect::<Vec<_>>());
        for (n, shards) in workspaces.into_iter().enumerate() {
            workspace(&mut state, &format!("w{n}"), shards);
        }
        let mut silent = BTreeSet::new();
        state.level = LEVEL_TWO_VOTERS;
        settle(&mut state, &silent);
        for (kind, store, zone) in steps {
            let copies: Vec<usize> = state.records().map(|record| record.replicas.len()).collect();
            match kind {
                0 if !state.stores.contains_key(&store) && !state.removed_stores.contains_key(&store) => {
                    join(&mut state, store, &zone.to_string());
                }
                1 => drop(state.apply(MetaCommand::SetDraining { store_id: store, is_draining: zone > 0 })),
                2 if silent.is_empty() => drop(silent.insert(store)),
                3 => silent.clear(),
                _ => {}
            }
            settle(&mut state, &silent);
            let ready = state.stores.values().filter(|s| !s.is_draining && !silent.contains(&s.store_id)).count();
            for (record, before) in state.records().zip(copies) {
                let stores = stores_of(record);
                prop_assert_eq!(stores.len(), record.replicas.len());
                prop_assert!(stores.len() >= before.min(lasting_stores(&state)).min(3), "{} before {:?}", before, record);
                // Who holds a majority that is silent waits.
                if ready >= 3 && stores.iter().filter(|s| silent.contains(s)).count() * 2 < stores.len() {
                    prop_assert!(stores.iter().all(|s| !state.stores[s].is_draining), "{:?}", record);
                }
            }
        }
    }
}
