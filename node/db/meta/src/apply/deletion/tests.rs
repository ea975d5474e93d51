use super::*;
use crate::cold::ColdCommand;
use crate::disk::DiskReport;
use crate::keys::{KeyCommand, KeyHistory};
use crate::removal::{RemovalCommand, Removed};
use crate::service::ServiceCommand;
use crate::state::{ChangeReason, Delta, ScaleReason};
use crate::{LEVEL, MetaCommand, testing};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::BTreeMap;

const WINDOW_MS: i64 = 100;
/// The workspaces of one shard that fit beside `reader`.
const ROOM: usize = 5;
const IDS: [&str; 3] = ["a", "b", "ws-c"];

fn origin(now_ms: i64) -> ChangeOrigin {
    ChangeOrigin { author: None, now_ms, window_ms: WINDOW_MS }
}

fn hide(id: &str, now_ms: i64, has_samples: bool) -> MetaCommand {
    MetaCommand::HideWorkspace { id: id.to_owned(), token: None, origin: origin(now_ms), has_samples }
}

/// Decides the newest deletion.
fn decide(state: &mut MetaState, command: HiddenCommand, now_ms: i64) -> MetaResponse {
    let key = *state.hidden.keys().next_back().unwrap();
    state.apply(MetaCommand::Hidden { key, command, now_ms })
}

fn cluster(stores: usize) -> MetaState {
    let mut state = MetaState { level: LEVEL, ..testing::founded(&vec![""; stores]) };
    testing::workspace(&mut state, "reader", 1);
    state
}

/// A workspace of the model.
#[derive(Clone, Debug)]
struct Tenant {
    /// As it was created or last changed.
    record: WorkspaceRecord,
    is_granted: bool,
}

#[derive(Debug)]
struct Deleted {
    key: u64,
    tenant: Tenant,
    until_ms: i64,
    has_samples: bool,
}

/// The state, and a model of it.
struct Story {
    state: MetaState,
    now_ms: i64,
    live: BTreeMap<String, Tenant>,
    /// Oldest first.
    deleted: Vec<Deleted>,
    erased: Vec<WorkspaceRecord>,
}

impl Story {
    fn new() -> Self {
        let mut state = cluster(3);
        state.stores.values_mut().for_each(|store| store.report.groups_max = ROOM as u32 + 2);
        let command = ColdCommand::Adopt { replaces: None, store_id: "s".into(), after_ms: None, token: ("t".into(), 0) };
        state.apply(MetaCommand::Cold { command });
        Self { state, now_ms: 0, live: BTreeMap::new(), deleted: Vec::new(), erased: Vec::new() }
    }

    /// Applies a command as a replica does, and checks that a node which follows by deltas gets the same state.
    fn apply(&mut self, command: &MetaCommand) -> MetaResponse {
        let before = self.state.clone();
        let response = self.state.apply(MetaCommand::decode(&command.encode()).unwrap());
        self.state.detach_contents();
        assert_eq!(self.state != before, self.state.revision > before.revision, "{command:?}");
        assert_eq!(Delta::between(&before, &self.state).unwrap().apply(&before).unwrap(), self.state);
        response
    }

    fn erase(&mut self, at: usize) {
        self.erased.push(self.deleted.remove(at).tenant.record);
        assert!(self.state.shredding.revision + 1 >= self.state.revision, "its key is to be erased from all disks");
    }

    fn finish_deletion(&mut self, id: &str) {
        if let Some(&group) = self.state.deleting.get(id) {
            self.apply(&MetaCommand::FinishDeletion { id: id.to_owned(), group });
        }
    }

    /// Gives the ID to `tenant`, which ends the grants for all that had it before.
    fn pass_id(&mut self, tenant: Tenant) {
        let namesakes = self.deleted.iter_mut().filter(|deleted| deleted.tenant.record.id == tenant.record.id);
        namesakes.for_each(|deleted| deleted.tenant.is_granted = false);
        self.live.insert(tenant.record.id.clone(), tenant);
    }

    fn create(&mut self, id: &str) {
        self.finish_deletion(id);
        let mut command = testing::created(id, 1, None);
        if let MetaCommand::CreateWorkspace { wrapped_key, .. } = &mut command {
            *wrapped_key = Some(format!("key-{}-", self.now_ms));
        }
        let response = self.apply(&command);
        if self.live.contains_key(id) {
            return assert!(matches!(response, MetaResponse::Conflict { .. }), "{response:?}");
        }
        if self.live.len() + self.deleted.len() == ROOM {
            let Some(at) = self.deleted.iter().position(|deleted| !deleted.has_samples) else {
                return assert!(matches!(&response, MetaResponse::Full { reason, .. } if reason.contains("--purge")), "{response:?}");
            };
            self.erase(at);
        }
        let MetaResponse::Workspace { workspace } = response else { panic!("{response:?}") };
        assert!(workspace.service.rules.is_empty() && workspace.control_group.is_none());
        self.pass_id(Tenant { record: *workspace, is_granted: false });
    }

    /// Stores rules, and lets `reader` read the workspace.
    fn configure(&mut self, id: &str) {
        let namespace = Some(self.now_ms.to_string());
        let command = ServiceCommand::PutDefinition { namespace, data: self.now_ms.to_string(), is_new: true, tags: BTreeMap::new() };
        self.apply(&MetaCommand::Serve { id: id.to_owned(), command, token: None, now_ms: self.now_ms });
        self.apply(&MetaCommand::AllowRuleSources { id: "reader".into(), sources: [id.to_owned()].into() });
        if let Some(tenant) = self.live.get_mut(id) {
            *tenant = Tenant { record: self.state.workspaces[id].clone(), is_granted: true };
        }
    }

    fn delete(&mut self, id: &str, has_samples: bool) {
        let response = self.apply(&hide(id, self.now_ms, has_samples));
        let Some(tenant) = self.live.remove(id) else { return assert!(matches!(response, MetaResponse::NotFound { .. })) };
        self.deleted.push(Deleted { key: self.state.revision, tenant, until_ms: self.now_ms + WINDOW_MS, has_samples });
    }

    fn decide(&mut self, at: usize, command: HiddenCommand) {
        let Some(Deleted { key, tenant, until_ms, .. }) = self.deleted.get(at) else { return };
        let (key, id, is_due) = (*key, tenant.record.id.clone(), *until_ms <= self.now_ms);
        self.finish_deletion(&id);
        let response = self.apply(&MetaCommand::Hidden { key, command, now_ms: self.now_ms });
        match command {
            HiddenCommand::Undo if self.live.contains_key(&id) => return assert!(matches!(response, MetaResponse::Conflict { .. })),
            HiddenCommand::Undo => {
                let tenant = self.deleted.remove(at).tenant;
                self.pass_id(tenant);
            }
            HiddenCommand::Expire if !is_due => {}
            HiddenCommand::Purge | HiddenCommand::Expire => self.erase(at),
            HiddenCommand::NoteSamples => self.deleted[at].has_samples = true,
        }
        assert_eq!(response, MetaResponse::Done);
    }

    fn check(&self) {
        let state = &self.state;
        assert!(state.workspaces.keys().filter(|id| *id != "reader").eq(self.live.keys()));
        assert!(state.hidden.keys().eq(self.deleted.iter().map(|deleted| &deleted.key)));
        let (stored, contents) = (String::from_utf8_lossy(&state.encode()).into_owned(), state.content_ids());
        let retired = &state.cold.as_ref().unwrap().retired;
        for (id, Tenant { record, is_granted }) in &self.live {
            let mut found = state.workspaces[id].clone();
            let listed = state.hidden_with_id(id).map(|(_, hidden)| hidden.removal);
            assert!(listed.max().unwrap_or(0) <= found.service.removals.last_id(0), "its next removal would have the ID of a deletion");
            found.service.removals = record.service.removals.clone();
            assert_eq!(&found, record);
            assert_eq!(state.shards[&record.current_shards()[0]].replicas.len(), 3);
            assert_eq!(state.workspaces["reader"].service.rule_sources.contains(id), *is_granted, "{id}");
        }
        for Deleted { tenant: Tenant { record, .. }, .. } in &self.deleted {
            let shard = record.current_shards()[0];
            assert!(!state.shards.contains_key(&shard) && state.hidden_shard(ShardId(shard)).is_some() && !retired.contains_key(&shard));
            assert!(record.content_ids().all(|id| contents.contains(id)));
        }
        for record in &self.erased {
            assert!(!stored.contains(record.wrapped_key.as_ref().unwrap()) && retired.contains_key(&record.current_shards()[0]));
            assert!(record.content_ids().all(|id| !contents.contains(id)));
        }
        let state_keys: BTreeSet<String> = state.stored_workspaces().chain(&self.erased).map(WorkspaceRecord::state_key).collect();
        assert_eq!(state_keys.len(), state.stored_workspaces().count() + self.erased.len());
        let numbers: BTreeSet<(&String, u64)> = state.hidden.values().map(|hidden| (&hidden.record.id, hidden.removal)).collect();
        assert_eq!(numbers.len(), self.deleted.len());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn c14_deletions_creations_undos_and_purges_in_any_order_follow_the_model(
        steps in prop::collection::vec((0..19u8, 0..IDS.len(), 0..ROOM, 1..20i64), 40..120),
    ) {
        let mut story = Story::new();
        for (kind, id, at, pause_ms) in steps {
            story.now_ms += pause_ms;
            match kind {
                0..=4 => story.create(IDS[id]),
                5..=6 => story.configure(IDS[id]),
                7..=11 => story.delete(IDS[id], kind > 8),
                12..=15 => story.decide(at, HiddenCommand::Undo),
                16 => story.decide(at, HiddenCommand::Purge),
                17 => story.decide(at, HiddenCommand::Expire),
                _ => story.decide(at, HiddenCommand::NoteSamples),
            }
            story.check();
        }
        prop_assert_eq!(MetaState::decode(&story.state.encode()).unwrap(), story.state);
    }
}

#[test]
fn c1_level_12_hides_nothing_and_the_commands_have_golden_bytes() {
    let mut state = MetaState { level: 12, ..testing::founded(&[""]) };
    testing::workspace(&mut state, "w", 1);
    assert_eq!(state.workspaces["w"].state_key(), "w");
    assert!(!serde_json::to_string(&state.workspaces).unwrap().contains("incarnation"));
    let mut erased = state.clone();
    erased.apply(MetaCommand::DeleteWorkspace { id: "w".into(), token: None });
    state.apply(hide("w", 5, true));
    assert!(state == erased && !String::from_utf8_lossy(&state.encode()).contains("hidden"));
    let commands = [hide("w", 5, true), MetaCommand::Hidden { key: 7, command: HiddenCommand::NoteSamples, now_ms: 5 }];
    let golden = concat!(
        r#"[{"kind":"hide_workspace","id":"w","token":null,"origin":{"author":null,"now_ms":5,"window_ms":100},"has_samples":true},"#,
        r#"{"kind":"hidden","key":7,"command":"note_samples","now_ms":5}]"#
    );
    assert_eq!(serde_json::to_string(&commands).unwrap(), golden);
}

#[test]
fn c14_a_store_leaves_only_while_a_hidden_workspace_keeps_a_majority() {
    let mut state = cluster(3);
    state.apply(hide("reader", 0, true));
    state.group.as_mut().unwrap().replicas.retain(|replica| replica.store == 3);
    let mut remove = |store_id| {
        state.apply(MetaCommand::SetDraining { store_id, is_draining: true });
        state.apply(MetaCommand::RemoveStore { store_id }).to_string()
    };
    assert_eq!(remove(1), "done");
    assert!(remove(2).contains("`flotilla ctl undo --workspace reader 1 --purge`"));
    assert_eq!(placement::held(&state, 2), 1, "it is not drained");
    decide(&mut state, HiddenCommand::Undo, 1);
    assert!(state.shards[&1].replicas.iter().all(|replica| replica.is_lost == (replica.store == 1)));
}

#[test]
fn c14_an_undo_continues_replica_changes_and_windows_but_no_resharding() {
    let mut state = cluster(4);
    let id = || "reader".to_owned();
    let remove = vec![state.shards[&1].replicas[0].replica];
    state.apply(MetaCommand::BeginChange { shard: 1, conf_ver: 1, add: vec![4], remove, reason: ChangeReason::Asked, now_ms: 0 });
    let removed = Removed::Series { selectors: "a".into(), count: 1, start_ms: 0, end_ms: 1 };
    state.apply(MetaCommand::Removal { id: id(), origin: origin(0), command: RemovalCommand::Delete { removed } });
    state.apply(MetaCommand::SetCeilings { id: Some(id()), ceilings: serde_json::from_str(r#"{"max_series":5}"#).unwrap() });
    let before = state.clone();
    let (replace, reason) = (Vec::new(), ScaleReason::Asked);
    state.apply(MetaCommand::BeginScale { id: id(), shards: 2, replace, from_ms: 9, decide_by_ms: 8, interval_ms: 0, reason, now_ms: 0 });
    assert!(state.workspaces["reader"].pending.is_some() && !state.changes.is_empty() && !state.ceilings.is_empty());
    state.apply(hide("reader", 10, true));
    assert!(state.shards.is_empty() && state.changes.is_empty() && state.ceilings.is_empty());
    decide(&mut state, HiddenCommand::Undo, 70);
    assert_eq!((&state.shards, &state.changes, &state.ceilings), (&before.shards, &before.changes, &before.ceilings));
    let record = &state.workspaces["reader"];
    assert_eq!((&record.pending, record.service.removals.list[0].until_ms), (&None, WINDOW_MS + 60));
}

#[test]
fn c14_a_low_disk_purges_only_a_hidden_workspace_with_samples() {
    for (has_samples, free_bytes, is_purged) in [(true, 200, false), (false, 199, false), (true, 199, true)] {
        let mut state = cluster(3);
        state.apply(hide("reader", 0, has_samples));
        state.apply(MetaCommand::ReportDisk { store_id: 2, disk: DiskReport { free_bytes, reserve_bytes: 100 }, now_ms: 0 });
        decide(&mut state, HiddenCommand::Expire, 1);
        assert_eq!(state.hidden.is_empty(), is_purged);
    }
}

#[test]
fn c14_the_hold_of_the_last_backup_outlasts_the_window_but_no_purge_or_undo() {
    for (command, is_held) in [(HiddenCommand::Expire, true), (HiddenCommand::Purge, false), (HiddenCommand::Undo, false)] {
        let mut state = cluster(1);
        state.backup.last_scheduled = Some((2, true));
        state.apply(hide("reader", 3, true));
        decide(&mut state, command, 3 + WINDOW_MS);
        assert!(state.hidden.is_empty());
        assert_eq!(state.backup.deleted_workspaces.get("reader"), is_held.then_some(&vec![3]));
    }
}

#[test]
fn c11_the_key_of_a_hidden_workspace_is_replaced_apart_from_that_of_its_successor() {
    let mut state = cluster(1);
    let replace = |state: &mut MetaState, replaces: &str, wrapped_key: &str| {
        let (id, replaces, wrapped_key) = ("reader".to_owned(), replaces.to_owned(), wrapped_key.to_owned());
        let command = KeyCommand::Replace { id, replaces, wrapped_key, kms_key_arn: None, history: KeyHistory::default() };
        state.apply(MetaCommand::Keys { command });
        state.stored_workspaces().filter_map(|record| record.wrapped_key.clone()).collect::<Vec<_>>()
    };
    replace(&mut state, "", "old");
    state.apply(hide("reader", 0, true));
    testing::workspace(&mut state, "reader", 1);
    assert_eq!(replace(&mut state, "", "new"), ["new", "old"]);
    assert_eq!(replace(&mut state, "old", "rotated"), ["new", "rotated"]);
}
