//! A cluster that loses nodes keeps as many copies as it can.

use super::*;
use meta::placement::redundancy_target;

/// A settled cluster with a workspace and a control group.
fn cluster(stores: usize) -> MetaState {
    let mut state = MetaState { level: LEVEL_TWO_VOTERS, ..founded(&vec![""; stores]) };
    add_workspace(&mut state, "w");
    settle(&mut state, &BTreeSet::new());
    state
}

fn add_workspace(state: &mut MetaState, id: &str) {
    workspace(state, id, 3);
    assert!(matches!(state.apply(MetaCommand::AssignControlGroup { id: id.into() }), MetaResponse::Revision { .. }));
}

fn drain(state: &mut MetaState, store_id: u64) {
    assert!(matches!(state.apply(MetaCommand::SetDraining { store_id, is_draining: true }), MetaResponse::Store { .. }));
}

fn report_unreachable(state: &mut MetaState, stores: &[u64]) {
    state.apply(MetaCommand::ReportSilent { stores: stores.iter().copied().collect(), now_ms: None });
}

#[track_caller]
fn assert_all_on(state: &MetaState, stores: &[u64]) {
    for record in state.records() {
        assert!(stores_of(record).iter().eq(stores), "{record:?}");
    }
}

#[track_caller]
fn assert_target(state: &MetaState, target: usize) {
    assert_eq!(redundancy_target(state), target);
    assert!(state.records().all(|record| target_of(state, record) == target));
}

#[test]
fn c12_draining_one_of_three_keeps_two_copies_until_a_third_node_joins() {
    for (unreachable, timed_out) in [(vec![], vec![]), (vec![3], vec![]), (vec![3], vec![3])] {
        let mut state = cluster(3);
        report_unreachable(&mut state, &unreachable);
        drain(&mut state, 3);
        add_workspace(&mut state, "during");
        settle(&mut state, &timed_out.into_iter().collect());
        assert_all_on(&state, &[1, 2]);
        assert_eq!(state.apply(MetaCommand::RemoveStore { store_id: 3 }), MetaResponse::Done);
        add_workspace(&mut state, "after");
        assert_all_on(&state, &[1, 2]);
        assert_eq!(settle(&mut state, &BTreeSet::new()), []);
        assert_target(&state, 3);
        join(&mut state, 4, "");
        settle(&mut state, &BTreeSet::new());
        assert_all_on(&state, &[1, 2, 4]);
    }
}

#[test]
fn c12_five_nodes_drain_to_two_copies_and_then_to_one() {
    let mut state = cluster(5);
    (3..=5).for_each(|store| drain(&mut state, store));
    settle(&mut state, &BTreeSet::new());
    assert_all_on(&state, &[1, 2]);
    drain(&mut state, 2);
    settle(&mut state, &BTreeSet::new());
    assert_all_on(&state, &[1]);
    assert_target(&state, 3);
    (2..=5).for_each(|store_id| drop(state.apply(MetaCommand::RemoveStore { store_id })));
    assert_target(&state, 1);
}

#[test]
fn c12_two_initial_nodes_keep_one_copy() {
    let state = cluster(2);
    assert!(state.records().all(|record| record.replicas.len() == 1));
    assert_target(&state, 1);
}

#[test]
fn c12_a_drain_waits_while_a_node_that_stays_is_down_or_full() {
    let faults: [fn(&mut MetaState); 2] = [|state| report_unreachable(state, &[2]), |state| tell_disk(state, 2, 99, 1)];
    for fault in faults {
        let mut state = cluster(3);
        drain(&mut state, 3);
        let mut begun = state.clone();
        fault(&mut state);
        assert_eq!(settle(&mut state, &BTreeSet::new()), []);
        assert_eq!(settle(&mut state, &BTreeSet::from([2])), []);

        let wanted = plan(&begun, &Seen::default()).remove(0);
        begin(&mut begun, wanted);
        assert_eq!(hopeless(&begun, &BTreeSet::new()), [0; 0]);
        fault(&mut begun);
        assert_eq!(hopeless(&begun, &BTreeSet::new()), [0]);
    }
}

#[test]
fn c12_a_drain_waits_for_the_feature_level_and_drops_no_copy() {
    let mut state = MetaState { level: LEVEL_TWO_VOTERS - 1, ..cluster(3) };
    drain(&mut state, 3);
    workspace(&mut state, "new", 1);
    assert_eq!(state.shards.values().next_back().unwrap().replicas.len(), 1, "as an older binary places it");
    assert_eq!(settle(&mut state, &BTreeSet::new()), []);
    state.level = LEVEL_TWO_VOTERS;
    settle(&mut state, &BTreeSet::new());
    assert_all_on(&state, &[1, 2]);
}

#[test]
fn c12_a_meta_group_that_shrinks_keeps_its_reachable_replicas() {
    let mut state = cluster(5);
    report_unreachable(&mut state, &[1]);
    drain(&mut state, 5);
    settle(&mut state, &BTreeSet::new());
    assert_eq!(stores_of(state.record(ShardId::META).unwrap()), BTreeSet::from([2, 3, 4]));
}

#[test]
fn c12_a_meta_group_of_two_gets_a_third_replica_while_it_cannot_have_five() {
    let mut state = cluster(3);
    drain(&mut state, 3);
    settle(&mut state, &BTreeSet::new());
    (4..=6).for_each(|store| join(&mut state, store, ""));
    settle(&mut state, &BTreeSet::from([6]));
    assert!(state.records().all(|record| record.replicas.len() == 3));
}
