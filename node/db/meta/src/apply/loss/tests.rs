use super::*;
use crate::MetaCommand;
use crate::command::{decode, encode};
use crate::recovery::{Loss, ReplicaLog, Survey, affected_workspaces, plan};
use crate::testing::{founded, make_known, workspace};
use std::collections::BTreeMap;

const DAY_MS: i64 = 86_400_000;
const NOW_MS: i64 = 10 * DAY_MS;

/// Five stores and ten workspaces of one shard, with a retention of one day.
fn cluster() -> MetaState {
    let mut state = founded(&[""; 5]);
    (0..10).for_each(|n| workspace(&mut state, &format!("w{n}"), 1));
    state
}

/// The decision if all other stores run all their replicas.
fn decision(state: &MetaState, lost: &[u64]) -> Decision {
    let survey = |store: u64| {
        let logs = state.records().filter_map(|record| {
            let replica = record.replicas.iter().find(|r| r.store == store)?.replica;
            let voters = vec![record.replicas.iter().map(|r| r.replica).collect()];
            Some(ReplicaLog { shard: record.shard, replica, term: 1, last: Some((1, store)), voters, is_leader: false })
        });
        (store, Survey { store, logs: logs.collect(), ..Survey::default() })
    };
    let plan = plan(state, &state.stores.keys().copied().filter(|store| !lost.contains(store)).map(survey).collect());
    let groups = state.records().filter_map(|record| plan.get(&record.shard)?.decision(record)).collect();
    Decision { lost: lost.iter().copied().collect(), groups, newer_state: None, lost_contents: BTreeSet::new(), now_ms: NOW_MS }
}

fn recover(state: &mut MetaState, decision: &Decision) -> MetaResponse {
    state.apply(decode(&encode(&MetaCommand::Recover { decision: decision.clone() })).unwrap())
}

#[test]
fn c12_every_surviving_copy_is_kept_and_only_workspaces_without_one_report_a_loss() {
    let (before, lost) = (cluster(), [1, 2, 3]);
    let (mut state, decision) = (before.clone(), decision(&before, &lost));
    recover(&mut state, &decision);
    let mut survivor_counts = BTreeSet::new();
    for (old, new) in before.shards.values().zip(state.shards.values()) {
        let survivors: Vec<ReplicaRecord> = old.replicas.iter().filter(|r| !lost.contains(&r.store)).copied().collect();
        let usable: Vec<ReplicaRecord> = new.replicas.iter().filter(|r| !r.is_lost).copied().collect();
        let gaps = state.workspaces[&new.workspace].service.gaps.clone();
        if survivors.is_empty() {
            assert!(usable.iter().all(|r| r.replica >= before.next_replica && !lost.contains(&r.store)), "{new:?}");
            assert_eq!((new.conf_ver, gaps), (1, vec![Gap::new((NOW_MS - DAY_MS, NOW_MS), GapCause::LostShard)]));
        } else {
            assert_eq!((&usable, gaps), (&survivors, Vec::new()));
        }
        assert_eq!(state.restarts.contains_key(&new.shard), survivors.len() == 1);
        survivor_counts.insert(survivors.len());
    }
    assert_eq!(survivor_counts, BTreeSet::from([0, 1, 2]), "all cases occur");
    assert_eq!(state.group.as_ref().unwrap().voting_stores().map(|store| store.0).collect::<Vec<_>>(), [5], "the newest log");
    assert_eq!((state.stores.len(), state.level, &state.cluster_id), (2, LEVEL_RECOVERY, &before.cluster_id));
    assert_eq!(decode::<MetaState>(&encode(&state)).unwrap(), state);
    assert!(matches!(make_known(&mut state, "disk-1", None), MetaResponse::Conflict { .. }));

    let once = state.clone();
    let groups = decision.groups.iter().filter(|group| group.shard != 0).cloned().collect();
    recover(&mut state, &Decision { groups, ..decision });
    assert_eq!(state, once, "a repeated proposal empties no shard again");
}

#[test]
fn c12_a_committed_state_that_the_surviving_log_lacks_is_adopted() {
    let mut stale = cluster();
    let mut newer = stale.clone();
    workspace(&mut newer, "new", 1);
    let with = |state: &MetaState| Decision { newer_state: serde_json::to_string(state).ok(), ..decision(state, &[1, 2, 3]) };
    let (forward, backward) = (with(&newer), with(&stale));
    recover(&mut stale, &forward);
    recover(&mut newer, &backward);
    assert!(stale.workspaces.contains_key("new") && newer.workspaces.contains_key("new"));
}

#[test]
fn a_recovery_that_leaves_no_store_is_refused() {
    let mut state = cluster();
    let all = Decision { lost: (1..=5).collect(), groups: Vec::new(), newer_state: None, lost_contents: BTreeSet::new(), now_ms: NOW_MS };
    assert!(matches!(recover(&mut state, &all), MetaResponse::Conflict { .. }));
    assert_eq!(state, cluster());
}

#[test]
fn c12_a_recovery_on_one_disk_records_a_gap_for_each_shard_that_it_lacks() {
    let accepted = |without_log| {
        let mut state = cluster();
        state.apply(MetaCommand::AcceptLoss { survivor: 1, cluster_id: "d".into(), now_ms: NOW_MS, without_log, kept: Vec::new() });
        state
    };
    let released = String::from_utf8_lossy(&encode(&accepted(None))).into_owned();
    assert!(!released.contains("gaps") && released.contains("\"level\":0"), "an older log gives the state that it gave");
    let state = accepted(Some(vec![1]));
    for record in cluster().shards.values() {
        let is_lost = record.shard == 1 || record.replicas.iter().all(|r| r.store != 1);
        assert_eq!(state.workspaces[&record.workspace].service.gaps.len(), usize::from(is_lost), "{record:?}");
    }
}

#[test]
fn c12_an_outdated_copy_is_kept_and_leaves_a_gap_from_its_end() {
    let (mut offline, mut online) = (cluster(), cluster());
    let record = offline.shards[&1].clone();
    let ([own, second, third], gap_from_ms) = ([0, 1, 2].map(|n| record.replicas[n]), Some(NOW_MS - 600_000));
    offline.apply(MetaCommand::MarkLost { shard: 1, replica: own.replica });
    let kept = vec![KeptReplica { shard: 1, replica: own.replica, gap_from_ms }];
    let command = MetaCommand::AcceptLoss { survivor: own.store, cluster_id: "d".into(), now_ms: NOW_MS, without_log: Some(vec![]), kept };
    let golden = format!(r#""kept":[{{"shard":1,"replica":{},"gap_from_ms":863400000}}]"#, own.replica);
    assert!(String::from_utf8_lossy(&encode(&command)).contains(&golden));
    offline.apply(decode(&encode(&command)).unwrap());
    let mut decision = decision(&online, &[second.store, third.store]);
    decision.groups.iter_mut().find(|group| group.shard == 1).unwrap().gap_from_ms = gap_from_ms;
    recover(&mut online, &decision);
    for state in [offline, online] {
        assert_eq!((&state.shards[&1].replicas, state.level), (&vec![own], LEVEL_OUTDATED_COPIES));
        assert_eq!(state.workspaces[&record.workspace].service.gaps, [Gap::new((NOW_MS - 600_000, NOW_MS), GapCause::OutdatedCopy)]);
    }
    assert_eq!(serde_json::to_string(&GapCause::OutdatedCopy).unwrap(), r#""outdated_copy""#);
}

#[test]
fn a_workspace_is_named_with_what_each_of_its_groups_loses() {
    let mut state = founded(&[""]);
    workspace(&mut state, "w", 3);
    workspace(&mut state, "unaffected", 1);
    state.workspaces.get_mut("w").unwrap().control_group = Some(9);
    let affected = affected_workspaces(&state, &BTreeMap::from([(1, Loss::LastWrites), (3, Loss::All), (9, Loss::All)]));
    let expected = "workspace w loses all samples in 1 of its 3 shards (3); may lose the newest samples in 1 of its 3 shards (1); \
                    loses all alert states and silences";
    assert_eq!(affected.iter().map(ToString::to_string).collect::<Vec<_>>(), [expected]);
}

#[test]
fn recovery_commands_have_golden_bytes() {
    let restart = Some(Restart { replica: 1024, store: 2, term: 8 });
    let groups = vec![GroupRecovery { shard: 7, replicas: vec![1024, 1025], restart, is_incomplete: false, gap_from_ms: None }];
    assert_eq!(serde_json::to_string(&GapCause::LostShard).unwrap(), r#""lost_shard""#);
    let accept = |without_log| MetaCommand::AcceptLoss { survivor: 2, cluster_id: "d".into(), now_ms: 9, without_log, kept: Vec::new() };
    for (command, json) in [
        (
            MetaCommand::Recover {
                decision: Decision { lost: BTreeSet::from([1]), groups, newer_state: None, lost_contents: BTreeSet::new(), now_ms: 9 },
            },
            concat!(
                r#"{"kind":"recover","decision":{"lost":[1],"groups":[{"shard":7,"replicas":[1024,1025],"#,
                r#""restart":{"replica":1024,"store":2,"term":8},"is_incomplete":false}],"now_ms":9}}"#
            ),
        ),
        (accept(None), r#"{"kind":"accept_loss","survivor":2,"cluster_id":"d","now_ms":9}"#),
        (accept(Some(vec![3])), r#"{"kind":"accept_loss","survivor":2,"cluster_id":"d","now_ms":9,"without_log":[3]}"#),
    ] {
        assert_eq!(encode(&command)[1..], *json.as_bytes());
        assert_eq!(decode::<MetaCommand>(&encode(&command)).unwrap(), command);
    }
}
