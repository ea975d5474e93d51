use super::*;
use crate::MetaCommand;
use crate::testing::{founded, workspace};

/// Moves a replica of `shard` from where it is to `to`.
fn moved(state: &mut MetaState, shard: u64, to: u64) -> MetaResponse {
    let record = &state.shards[&shard];
    let (conf_ver, remove) = (record.conf_ver, vec![record.replicas[0].replica]);
    state.apply(MetaCommand::BeginChange { shard, conf_ver, add: vec![to], remove, reason: ChangeReason::Asked, now_ms: 1 })
}

/// Six stores; the shards from 1 on have their replicas on the first three.
fn six_stores(shards: u32) -> MetaState {
    let mut state = founded(&["", "", ""]);
    workspace(&mut state, "w", shards);
    (4..=6).for_each(|store| crate::testing::register(&mut state, store, ""));
    state
}

#[test]
fn moves_that_are_asked_for_are_bounded_like_those_that_are_planned() {
    let mut state = six_stores(6);
    state.level = LEVEL_ROOM;
    let refused = |answer: MetaResponse| match answer {
        MetaResponse::Full { reason, .. } => reason,
        other => panic!("{other:?}"),
    };
    for (shard, to) in [(1, 4), (2, 4)] {
        assert!(matches!(moved(&mut state, shard, to), MetaResponse::Change { .. }));
    }
    let reason = refused(moved(&mut state, 3, 4));
    assert_eq!(reason, "the limit of 2 concurrent replica moves to store 4 is reached: wait until one completes");
    for (shard, to) in [(3, 5), (4, 6)] {
        assert!(matches!(moved(&mut state, shard, to), MetaResponse::Change { .. }));
    }
    let before = state.clone();
    let reason = refused(moved(&mut state, 5, 5));
    assert_eq!(reason, "the limit of 4 concurrent replica changes is reached: wait until one completes, or cancel one");
    assert_eq!(state, before);

    state.level = crate::LEVEL_CHANGES_PER_STORE;
    assert!(matches!(moved(&mut state, 5, 5), MetaResponse::Change { .. }));
    assert!(refused(moved(&mut state, 6, 5)).contains("moves to store 5"));

    // An older binary lets them begin: as long as there is one, all do.
    let mut older = six_stores(6);
    for shard in 1..=6 {
        assert!(matches!(moved(&mut older, shard, 4), MetaResponse::Change { .. }));
    }
}

#[test]
fn shards_rest_no_longer_than_they_exist() {
    let mut state = six_stores(2);
    workspace(&mut state, "other", 1);
    for shard in 1..=3 {
        let is_elsewhere = |store: &u64| state.shards[&shard].replicas.iter().all(|replica| replica.store != *store);
        let to = (1..=6).find(is_elsewhere).unwrap();
        assert!(matches!(moved(&mut state, shard, to), MetaResponse::Change { .. }));
    }
    let cancel = |state: &mut MetaState, shard, until_ms| {
        let before = state.revision;
        state.apply(MetaCommand::CancelChange { shard, rest_until_ms: until_ms });
        state.revision - before
    };
    assert_eq!((cancel(&mut state, 3, Some(100)), cancel(&mut state, 3, Some(100))), (1, 0), "asked twice it is as it was");
    assert_eq!(cancel(&mut state, 1, None), 1);
    assert_eq!(state.rests, BTreeMap::from([(3, 100)]));
    state.apply(MetaCommand::DeleteWorkspace { id: "other".into(), token: None });
    cancel(&mut state, 2, Some(200));
    assert_eq!(state.rests, BTreeMap::from([(2, 200)]));
    for store_id in 1..=6 {
        state.apply(MetaCommand::ReportTime { store_id, now_ms: 200, synced: None });
    }
    cancel(&mut state, 1, Some(300));
    assert_eq!(state.rests, BTreeMap::from([(1, 300)]));
}

#[test]
fn c12_two_voters_need_the_feature_level_and_four_or_none_are_never_allowed() {
    let begins = |level, add: &[u64], removed: usize| {
        let mut state = MetaState { level, ..six_stores(1) };
        let remove = state.shards[&1].replicas.iter().take(removed).map(|r| r.replica).collect();
        let command = MetaCommand::BeginChange { shard: 1, conf_ver: 1, add: add.into(), remove, reason: ChangeReason::Drain, now_ms: 1 };
        matches!(state.apply(command), MetaResponse::Change { .. })
    };
    assert!(begins(crate::LEVEL_TWO_VOTERS, &[], 1));
    assert!(!begins(crate::LEVEL_TWO_VOTERS - 1, &[], 1));
    assert!(!begins(crate::LEVEL_TWO_VOTERS, &[4], 0) && !begins(crate::LEVEL_TWO_VOTERS, &[], 3));
}

#[test]
fn a_delayed_finish_does_not_end_a_later_change() {
    let finish = |voters: &BTreeSet<u64>, conf_ver| MetaCommand::FinishChange { shard: 1, voters: voters.clone(), conf_ver };
    let mut state = six_stores(1);
    let before: BTreeSet<u64> = state.shards[&1].replicas.iter().map(|r| r.replica).collect();
    for (conf_ver, is_done) in [(2, true), (2, false), (4, true)] {
        moved(&mut state, 1, 4);
        state.apply(MetaCommand::CancelChange { shard: 1, rest_until_ms: None });
        assert_eq!(state.apply(finish(&before, Some(conf_ver))) == MetaResponse::Done, is_done);
    }
    let bytes = |conf_ver| crate::command::encode(&finish(&BTreeSet::from([7]), conf_ver));
    assert_eq!(bytes(None)[1..], *br#"{"kind":"finish_change","shard":1,"voters":[7]}"#);
    assert_eq!(bytes(Some(2))[1..], *br#"{"kind":"finish_change","shard":1,"voters":[7],"conf_ver":2}"#);
}
