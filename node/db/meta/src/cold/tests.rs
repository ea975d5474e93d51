use super::*;
use crate::command::{decode, encode};
use crate::state::Delta;
use crate::{MetaCommand, testing};

/// Applies a command as it comes out of the log, and checks the delta to the next state.
fn apply(state: &mut MetaState, command: ColdCommand) -> bool {
    let before = state.clone();
    let response = state.apply(decode(&encode(&MetaCommand::Cold { command })).unwrap());
    let delta: Delta = decode(&encode(&Delta::between(&before, state).unwrap())).unwrap();
    assert_eq!(delta.apply(&before).unwrap(), *state);
    matches!(response, MetaResponse::Revision { .. })
}

fn adopt(replaces: Option<&str>, store_id: &str) -> ColdCommand {
    ColdCommand::Adopt {
        replaces: replaces.map(str::to_owned),
        store_id: store_id.to_owned(),
        after_ms: Some(7),
        token: ("0".to_owned(), 0),
    }
}

fn advance(state: &mut MetaState, now_ms: i64) {
    let from = cold(state).token().to_owned();
    assert!(apply(state, ColdCommand::Advance { from, token: (now_ms.to_string(), now_ms) }));
}

fn cold(state: &MetaState) -> &ColdRecord {
    state.cold.as_ref().unwrap()
}

fn adopted() -> MetaState {
    let mut state = MetaState { level: LEVEL_COLD, ..testing::founded(&["", "", ""]) };
    assert!(apply(&mut state, adopt(None, "a")));
    state
}

#[test]
fn a_cluster_without_a_store_records_nothing() {
    let mut state = MetaState { level: LEVEL_COLD - 1, ..testing::founded(&[""]) };
    assert!(!apply(&mut state, adopt(None, "a")));
    testing::workspace(&mut state, "w", 2);
    state.apply(MetaCommand::DeleteWorkspace { id: "w".into(), token: None });
    assert!(!String::from_utf8_lossy(&encode(&state)).contains("cold"));
}

#[test]
fn the_first_store_wins_and_is_replaced_only_by_name() {
    let mut state = adopted();
    let once = state.clone();
    assert!(apply(&mut state, adopt(None, "a")) && !apply(&mut state, adopt(None, "b")) && !apply(&mut state, adopt(Some("x"), "b")));
    assert_eq!(state, once);
    assert!(apply(&mut state, adopt(Some("a"), "b")));
    assert_eq!(cold(&state).store_id, "b");
}

#[test]
fn removal_waits_for_three_tokens_and_again_after_a_pause() {
    let mut state = adopted();
    for now_ms in 1..=20 {
        advance(&mut state, now_ms);
    }
    assert!(cold(&state).is_held_since(17) && !cold(&state).is_held_since(18));
    assert!(cold(&state).owns("13") && !cold(&state).owns("12"));
    assert!(!apply(&mut state, ColdCommand::Conflict { at: "19".into() }), "a report from before the newest token");
    assert!(apply(&mut state, ColdCommand::Conflict { at: "20".into() }));
    assert_eq!(state.cold_pause(), Some(Pause::Conflict));
    assert!(apply(&mut state, ColdCommand::Resume { token: ("21".into(), 21) }));
    assert!(state.cold_pause().is_none() && cold(&state).is_claiming && !cold(&state).is_held_since(0));
    state.apply(MetaCommand::AcceptLoss { survivor: 1, cluster_id: "d".into(), now_ms: 22, without_log: None, kept: Vec::new() });
    assert_eq!((state.cold_pause(), cold(&state).store_id.as_str()), (Some(Pause::Recovery), "a"));
}

#[test]
fn the_shards_of_a_deleted_workspace_are_retired_and_a_successor_with_its_id_is_not() {
    let mut state = adopted();
    testing::workspace(&mut state, "w", 2);
    assert!(apply(&mut state, ColdCommand::Rewrite { id: "w".into() }));
    state.apply(MetaCommand::DeleteWorkspace { id: "w".into(), token: None });
    assert_eq!((&cold(&state).retired, cold(&state).rewrites.len()), (&BTreeMap::from([(1, None), (2, None)]), 0));
    testing::workspace(&mut state, "w", 1);
    for now_ms in [90, 5, 9] {
        advance(&mut state, now_ms);
    }
    assert!(apply(&mut state, ColdCommand::Removed { shards: vec![1] }));
    assert_eq!(cold(&state).retired, BTreeMap::from([(2, Some(5))]));
}
