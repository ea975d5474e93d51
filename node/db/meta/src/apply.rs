//! How a command changes the state: a pure function of both.

mod backup;
mod change;
mod chosen;
mod clock;
mod clone;
mod conditional;
mod control_groups;
mod deletion;
mod key_files;
mod keys;
mod loss;
mod removals;
mod restore;
mod scale;
mod scrapers;
mod service;
mod stores;
mod tokens;

use super::command::{MetaCommand, MetaResponse};
use super::keys::KeyHistory;
use super::placement;
use super::quotas::Quotas;
use super::service::ServiceRecord;
use super::state::{
    FIRST_ALLOCATED_REPLICA, GenerationRecord, Limits, MetaState, ReplicaRecord, ReplicaRole, ShardRecord, TokenRecord, WorkspaceRecord,
};
use super::usage::Taken;
use super::{LEVEL_MANY_GROUPS, LEVEL_SAFE_UNDO};
use auth::directory::Outcome;
use change::Begin;
use model::ShardId;
use scale::BeginScale;
use std::collections::BTreeMap;

impl MetaState {
    /// Applies one command. The [version](Self::version) grows if, and only if, anything changed.
    pub fn apply(&mut self, command: MetaCommand) -> MetaResponse {
        match command {
            MetaCommand::FoundCluster { cluster_id, members } => self.found_cluster(cluster_id, &members),
            MetaCommand::Confirm => MetaResponse::Revision { revision: self.revision },
            MetaCommand::BeginChange { shard, conf_ver, add, remove, reason, now_ms } => {
                self.begin_change(Begin { shard, conf_ver, add, remove, reason, now_ms })
            }
            MetaCommand::CancelChange { shard, rest_until_ms } => self.cancel_change(shard, rest_until_ms),
            MetaCommand::FinishChange { shard, voters, conf_ver } => self.finish_change(shard, &voters, conf_ver),
            MetaCommand::MarkLost { shard, replica } => self.mark_lost(shard, replica),
            MetaCommand::PreferLeader { shard, store } => self.prefer_leader(shard, store),
            MetaCommand::SetDraining { store_id, is_draining } => self.set_draining(store_id, is_draining),
            MetaCommand::TakeStopLease { lease } => self.take_stop_lease(lease),
            MetaCommand::ReleaseStopLease { lease } => self.release_stop_lease(lease),
            MetaCommand::RemoveStore { store_id } => self.remove_store(store_id),
            MetaCommand::RegisterStore { store_id, report } => self.register_store(report.record(store_id.unwrap_or(0))),
            MetaCommand::AcceptLoss { survivor, cluster_id, now_ms, without_log, kept } => {
                self.accept_loss(survivor, cluster_id, now_ms, without_log, &kept)
            }
            MetaCommand::Recover { decision } => self.recover(decision),
            MetaCommand::SeparateClone { cluster_id } => self.separate_clone(cluster_id),
            MetaCommand::RaiseLevel { level } => self.assigning_control_groups(|state| state.raise_level(level)),
            MetaCommand::RaiseToFloor { level } => self.assigning_control_groups(|state| state.migrate_to(level)),
            MetaCommand::ReportTime { store_id, now_ms, synced } => self.report_time(store_id, now_ms, synced),
            MetaCommand::SetClock { from, to } => self.set_clock(from, to),
            MetaCommand::ReportDisk { store_id, disk, now_ms } => self.report_disk(store_id, disk, now_ms),
            MetaCommand::SetDiskPressure { store_id, pressure } => self.set_disk_pressure(store_id, pressure),
            MetaCommand::ReportSilent { stores, now_ms } => self.report_silent(stores, now_ms),
            MetaCommand::ReportTracking { store_id, is_tracking, now_ms } => self.report_tracking(store_id, is_tracking, now_ms),
            MetaCommand::CreateWorkspace {
                id,
                alias,
                placement_key,
                wrapped_key,
                kms_key_arn,
                shards,
                mut limits,
                tags,
                client_token,
                now_ms,
            } => {
                self.ceilings_of(&id).cap_periods(&mut limits);
                let service = ServiceRecord { kms_key_arn, ..ServiceRecord::default() };
                let workspace = WorkspaceRecord { alias, wrapped_key, tags, service, ..new_workspace(id, placement_key, limits, now_ms) };
                match self.name_conflict(&workspace.id, workspace.alias.as_deref()) {
                    Some(conflict) => MetaResponse::Conflict { id: workspace.id, reason: conflict.to_string() },
                    None => self.create_workspace(workspace, shards, client_token),
                }
            }
            MetaCommand::Access { command } => self.change_access(command),
            // The machine keeps these beside the state, which every node holds.
            MetaCommand::Audit { .. } | MetaCommand::Usage { .. } => MetaResponse::None,
            MetaCommand::Serve { id, command, token, now_ms } => self.assigning_control_groups(|s| s.serve(id, command, token, now_ms)),
            MetaCommand::Conditional { change } => self.apply_conditional(*change),
            MetaCommand::Tracked { origin, command } => self.apply_tracked(&origin, *command),
            MetaCommand::Removal { id, origin, command } => self.change_removals(id, &origin, command),
            MetaCommand::Scraper { id, command, token, now_ms } => {
                self.assigning_control_groups(|state| state.change_scraper(id, command, token, now_ms))
            }
            MetaCommand::AssignControlGroup { id } => self.assign_control_group(id),
            MetaCommand::AllowRuleSources { id, sources } => self.allow_rule_sources(id, sources),
            MetaCommand::EndRuleSource { source, reader } => self.end_rule_source(&source, &reader),
            MetaCommand::FinishDeletion { id, group } => self.finish_deletion(&id, group),
            MetaCommand::Backup { job, command, now_ms } => self.change_backup(job, command, now_ms),
            MetaCommand::Cold { command } => self.change_cold(command),
            MetaCommand::Keys { command } => self.change_keys(command),
            MetaCommand::DeleteWorkspace { id, token } => self.delete_workspace(id, token),
            MetaCommand::HideWorkspace { id, token, origin, has_samples } => self.hide_workspace(id, token, origin, has_samples),
            MetaCommand::Hidden { key, command, now_ms } => self.change_hidden(key, command, now_ms),
            MetaCommand::SetBlockedQueries { id, queries } => self.set_blocked_queries(id, queries),
            MetaCommand::SetLimits { id, limits } => self.set_limits(id, limits),
            MetaCommand::SetQuotas { id, quotas } => self.set_quotas(id, quotas),
            MetaCommand::SetCeilings { id, ceilings } => self.set_ceilings(id, ceilings),
            MetaCommand::BeginScale { id, shards, replace, from_ms, decide_by_ms, interval_ms, reason, now_ms } => {
                self.begin_scale(BeginScale { id, shards, replace, from_ms, decide_by_ms, interval_ms, reason, now_ms })
            }
            MetaCommand::AcceptFence { id, rev, shard } => self.accept_fence(id, rev, shard),
            MetaCommand::AbortScale { id, rev } => self.abort_scale(id, rev),
            MetaCommand::RetireGenerations { id, before_ms, taken } => self.retire_generations(id, before_ms, &taken),
        }
    }

    fn change_access(&mut self, command: auth::directory::Command) -> MetaResponse {
        // An older node may have proposed this, and refuses it.
        if let Some(fact) = self.directory.refusal_without_on_call_policy(&command).filter(|_| self.level < crate::LEVEL_ON_CALL_POLICY) {
            return MetaResponse::AccessRefused { fact };
        }
        // Older replicas reject such a policy, and an older node can propose one.
        if self.level < crate::LEVEL_SIGN_IN && command.tests_claims() {
            let detail = "conditions on groups and email are available once every node is upgraded".to_owned();
            return MetaResponse::AccessRefused { fact: auth::directory::Fact::Policy { place: "Condition".to_owned(), detail } };
        }
        let is_rotation = matches!(command, auth::directory::Command::AddSessionKey { id: 2.., .. });
        match self.directory.apply(command) {
            Ok(outcome) => {
                if let Some(restored) = self.backup.restored_sessions.as_mut().filter(|_| is_rotation && outcome == Outcome::Changed) {
                    restored.keys.clear();
                }
                self.revision += u64::from(outcome == Outcome::Changed);
                MetaResponse::Access { outcome }
            }
            Err(fact) => MetaResponse::AccessRefused { fact },
        }
    }

    fn found_cluster(&mut self, cluster_id: String, members: &[(u64, u64)]) -> MetaResponse {
        if self.cluster_id.is_none() {
            self.cluster_id = Some(cluster_id);
            let voter = |(replica, store): &(u64, u64)| ReplicaRecord {
                replica: *replica,
                store: *store,
                role: ReplicaRole::Voter,
                is_lost: false,
            };
            let replicas = members.iter().map(voter).collect();
            self.group = Some(ShardRecord { shard: ShardId::META.0, workspace: String::new(), replicas, conf_ver: 1 });
            self.next_shard = 1;
            self.next_replica = FIRST_ALLOCATED_REPLICA;
            self.revision += 1;
        }
        MetaResponse::Done
    }

    fn create_workspace(&mut self, mut workspace: WorkspaceRecord, shards: u32, client_token: Option<String>) -> MetaResponse {
        let now_ms = workspace.created_ms;
        let digest = match &workspace.service.kms_key_arn {
            None => tokens::digest(&("create", &workspace.alias, &workspace.tags)),
            arn => tokens::digest(&("create", &workspace.alias, &workspace.tags, arn)),
        };
        if let Some(answer) = self.answered(client_token.as_deref(), digest, now_ms) {
            return answer;
        }
        if self.workspaces.contains_key(&workspace.id) {
            let reason = format!("a workspace with the ID {} already exists", workspace.id);
            return MetaResponse::Conflict { id: workspace.id, reason };
        }
        if self.stores.is_empty() {
            return MetaResponse::Conflict { id: workspace.id, reason: "no store is known".to_owned() };
        }
        if let Err(reason) = self.admit_workspace(&mut workspace) {
            return MetaResponse::Full { id: workspace.id, reason };
        }
        let ids = match self.new_shards(&workspace.id, shards.max(1)) {
            Ok(ids) => ids,
            Err(full) => return *full,
        };
        workspace.incarnation = ids.first().copied().filter(|_| self.level >= LEVEL_SAFE_UNDO && !workspace.is_built_in()).unwrap_or(0);
        if self.hidden_with_id(&workspace.id).any(|(_, hidden)| hidden.is_last_holder) {
            self.end_grants(&workspace.id);
        }
        self.succeed_hidden(&mut workspace);
        workspace.generations = vec![GenerationRecord { generation: 1, rev: 1, from_ms: i64::MIN, shards: ids }];
        workspace.limits.version = 1;
        if let Some(token) = client_token {
            self.remember(token, TokenRecord { workspace: workspace.id.clone(), digest, created_ms: now_ms });
        }
        // A restore does not wait for the deletion to finish: the control group runs the same workspace.
        self.deleting.remove(&workspace.id);
        self.workspaces.insert(workspace.id.clone(), workspace.clone());
        self.revision += 1;
        MetaResponse::Workspace { workspace: Box::new(workspace) }
    }

    /// Places so many new shards of a workspace, or none if there is no room for all.
    fn new_shards(&mut self, workspace: &str, count: u32) -> Result<Vec<u64>, Box<MetaResponse>> {
        let replication = placement::initial_replicas(self);
        if placement::room(self) < count as usize * replication
            && let Err(reason) = self.make_room(count as usize * replication)
        {
            return Err(Box::new(MetaResponse::Full { id: workspace.to_owned(), reason }));
        }
        Ok((0..count).map(|_| self.place_group(workspace, replication)).collect())
    }

    /// Places one new Raft group and returns its ID.
    fn place_group(&mut self, workspace: &str, replication: usize) -> u64 {
        let stores = placement::choose_stores(self, replication);
        let mut replicas = placement::allocate_replicas(self, &stores);
        if self.level >= LEVEL_MANY_GROUPS {
            // The highest ID wins the first election, so the preferred leader needs no transfer afterwards.
            replicas.reverse();
            replicas.iter_mut().zip(&stores).for_each(|(replica, store)| replica.store = *store);
        }
        let shard = self.next_shard;
        self.next_shard += 1;
        self.shards.insert(shard, ShardRecord { shard, workspace: workspace.to_owned(), replicas, conf_ver: 1 });
        shard
    }

    fn set_limits(&mut self, id: String, mut limits: Limits) -> MetaResponse {
        let Some(workspace) = self.workspaces.get_mut(&id) else { return MetaResponse::NotFound { id } };
        limits.version = workspace.limits.version;
        if limits != workspace.limits {
            limits.version += 1;
            workspace.limits = limits;
            self.revision += 1;
        }
        MetaResponse::Workspace { workspace: Box::new(workspace.clone()) }
    }
}

/// A workspace without shards or settings.
fn new_workspace(id: String, placement_key: u64, limits: Limits, created_ms: i64) -> WorkspaceRecord {
    WorkspaceRecord {
        id,
        alias: None,
        created_ms,
        placement_key,
        wrapped_key: None,
        generations: Vec::new(),
        pending: None,
        decided_rev: 1,
        limits,
        tags: BTreeMap::new(),
        blocked_queries: Vec::new(),
        service: ServiceRecord::default(),
        quotas: Quotas::default(),
        keys: KeyHistory::default(),
        retired: Taken::default(),
        control_group: None,
        incarnation: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use crate::testing::{GROUPS_MAX, created, make_known};

    #[test]
    fn the_policy_for_people_on_call_changes_no_outcome_below_its_level() {
        use auth::directory::{Command, Holder};
        let name = || auth::policy::ON_CALL_POLICY.to_owned();
        let attaches = |level, own: Option<&str>| {
            let mut state = testing::founded(&[""]);
            state.level = level;
            let mut apply = |command| matches!(state.apply(MetaCommand::Access { command }), MetaResponse::Access { .. });
            assert!(apply(Command::CreateGroup { name: "g".into(), now_ms: 1 }));
            assert!(own.is_none_or(|text| apply(Command::PutPolicy { name: name(), document: text.into() })));
            apply(Command::AttachPolicy { holder: Holder::Group("g".into()), policy: name() })
        };
        let own = r#"{"Version":"2012-10-17","Statement":[{"Action":"aps:GetStatus","Effect":"Allow","Resource":"*"}]}"#;
        let level = crate::LEVEL_ON_CALL_POLICY;
        assert_eq!([attaches(level - 1, None), attaches(level - 1, Some(own)), attaches(level, None)], [false, true, true]);
    }

    #[test]
    fn a_trust_policy_with_groups_waits_for_the_upgrade() {
        use auth::id::{Id, IdKind};
        let trust = r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"sts:AssumeRoleWithWebIdentity",
            "Principal":{"Federated":"id.example"},"Condition":{"StringEquals":{"id.example:groups":"sre"}}}}"#;
        for (level, roles) in [(crate::LEVEL_SIGN_IN - 1, 0), (crate::LEVEL_SIGN_IN, 1)] {
            let mut state = testing::founded(&["a"]);
            state.level = level;
            let (name, id, tags) = ("r".to_owned(), Id::new(IdKind::Role, [1; 10]), auth::policy::Tags::new());
            state.change_access(auth::directory::Command::CreateRole {
                name,
                id,
                trust: trust.into(),
                session_max_s: 900,
                tags,
                now_ms: 0,
            });
            assert_eq!(state.directory.roles.len(), roles);
        }
    }

    fn create(state: &mut MetaState, id: &str, token: Option<&str>) -> MetaResponse {
        state.apply(created(id, 3, token))
    }

    fn founded(stores: usize) -> MetaState {
        testing::founded(&vec![""; stores])
    }

    #[test]
    fn c12_after_an_accepted_loss_the_survivor_holds_everything_and_the_others_stay_away() {
        let mut state = testing::founded(&["", "", "", "", ""]);
        for n in 0..4 {
            testing::workspace(&mut state, &format!("w{n}"), 3);
        }
        state.apply(MetaCommand::SetDraining { store_id: 2, is_draining: true });
        let had: Vec<u64> = state.shards.values().filter(|s| s.replicas.iter().any(|r| r.store == 2)).map(|s| s.shard).collect();
        let before = state.shards.len();
        let accept = |state: &mut MetaState| {
            state.apply(MetaCommand::AcceptLoss { survivor: 2, cluster_id: "d".into(), now_ms: 9, without_log: None, kept: Vec::new() })
        };
        assert_eq!(accept(&mut state), MetaResponse::Done);
        assert_eq!((state.stores.len(), state.shards.len(), state.cluster_id.as_deref()), (1, before, Some("d")));
        assert!(state.records().all(|r| r.replicas.len() == 1 && r.replicas[0].store == 2 && r.replicas[0].role == ReplicaRole::Voter));
        let anew: Vec<u64> = state.shards.values().filter(|s| s.conf_ver == 1).map(|s| s.shard).collect();
        assert!(state.shards.keys().all(|shard| had.contains(shard) != anew.contains(shard)), "what it had not begins empty");
        assert_eq!(state.recoveries[0].empty_shards, anew);
        assert!(!state.stores[&2].is_draining && state.confirmed_ms() == Some(9));
        let revision = state.revision;
        accept(&mut state);
        assert_eq!(state.revision, revision, "once");
        assert!(matches!(make_known(&mut state, "disk-1", None), MetaResponse::Conflict { .. }), "a lost disk does not come back");
        assert!(matches!(make_known(&mut state, "new-disk", None), MetaResponse::Store { .. }));
    }

    #[test]
    fn the_first_cluster_id_stays() {
        let mut state = founded(1);
        state.apply(MetaCommand::FoundCluster { cluster_id: "other".into(), members: vec![] });
        assert_eq!(state.cluster_id.as_deref(), Some("c"));
    }

    #[test]
    fn replicas_spread_over_stores_and_leaders_rotate() {
        let mut state = founded(3);
        create(&mut state, "default", None);
        create(&mut state, "system", None);
        let leaders: Vec<u64> = state.shards.values().map(|s| s.replicas[0].store).collect();
        for store in 1..=3 {
            assert_eq!(leaders.iter().filter(|l| **l == store).count(), 2, "{leaders:?}");
        }
        for shard in state.shards.values() {
            let mut stores: Vec<u64> = shard.replicas.iter().map(|r| r.store).collect();
            stores.sort_unstable();
            assert_eq!(stores, [1, 2, 3]);
            assert!(shard.replicas.iter().all(|r| r.replica >= FIRST_ALLOCATED_REPLICA));
        }
    }

    #[test]
    fn the_preferred_leader_gets_the_highest_replica_id_once_all_binaries_agree() {
        let placed = |level| {
            let mut state = MetaState { level, ..founded(3) };
            create(&mut state, "w", None);
            state.shards[&2].replicas.iter().map(|r| (r.store, r.replica - FIRST_ALLOCATED_REPLICA)).collect::<Vec<_>>()
        };
        assert_eq!(placed(LEVEL_MANY_GROUPS - 1), [(2, 3), (1, 4), (3, 5)]);
        assert_eq!(placed(LEVEL_MANY_GROUPS), [(2, 5), (1, 4), (3, 3)]);
    }

    #[test]
    fn c12_replication_grows_from_one_to_three() {
        assert_eq!([1, 2, 3, 4].map(placement::replication_target), [1, 1, 3, 3]);
    }

    #[test]
    fn a_repeated_client_token_creates_one_workspace() {
        let mut state = founded(1);
        let first = create(&mut state, "ws-1", Some("token"));
        assert!(matches!(first, MetaResponse::Workspace { .. }));
        assert_eq!(create(&mut state, "ws-2", Some("token")), first);
        assert_eq!(state.workspaces.len(), 1);
        assert!(matches!(create(&mut state, "ws-1", None), MetaResponse::Conflict { .. }));
        let under = |arn: &str| {
            let mut command = created("ws-3", 3, Some("token"));
            if let MetaCommand::CreateWorkspace { kms_key_arn, .. } = &mut command {
                *kms_key_arn = Some(arn.to_owned());
            }
            command
        };
        assert!(matches!(state.apply(under("arn")), MetaResponse::Conflict { .. }), "under another key it is another request");
    }

    #[test]
    fn a_deletion_that_is_repeated_by_its_token_has_succeeded() {
        let mut state = founded(1);
        create(&mut state, "ws-1", None);
        create(&mut state, "ws-2", None);
        let delete = |id: &str, token: &str| MetaCommand::DeleteWorkspace { id: id.into(), token: Some((token.into(), 5)) };
        assert_eq!(state.apply(delete("ws-1", "t")), MetaResponse::Done);
        let once = state.clone();
        assert_eq!(state.apply(delete("ws-1", "t")), MetaResponse::Done, "its first answer was lost");
        assert!(matches!(state.apply(delete("ws-2", "t")), MetaResponse::Conflict { .. }), "the token was for another one");
        assert!(matches!(state.apply(delete("ws-1", "u")), MetaResponse::NotFound { .. }));
        assert_eq!(state, once);
    }

    #[test]
    fn c12_a_store_takes_part_in_a_bounded_number_of_groups() {
        let mut state = founded(3);
        let made = (0..100).take_while(|i| matches!(create(&mut state, &format!("ws-{i}"), None), MetaResponse::Workspace { .. })).count();
        assert_eq!(made, (GROUPS_MAX as usize - 1) / 3);
        let before = state.clone();
        assert!(matches!(create(&mut state, "ws-more", None), MetaResponse::Full { .. }));
        assert_eq!(state, before);
        state.apply(MetaCommand::DeleteWorkspace { id: "ws-0".into(), token: None });
        assert!(matches!(create(&mut state, "ws-more", None), MetaResponse::Workspace { .. }));
    }

    #[test]
    fn deleting_a_workspace_frees_its_shards_and_no_id_is_used_twice() {
        let mut state = founded(3);
        create(&mut state, "ws-1", None);
        let before = state.next_shard;
        let delete = || MetaCommand::DeleteWorkspace { id: "ws-1".into(), token: None };
        assert_eq!(state.apply(delete()), MetaResponse::Done);
        assert!(state.shards.is_empty());
        assert!(matches!(state.apply(delete()), MetaResponse::NotFound { .. }));
        create(&mut state, "ws-1", None);
        assert!(state.shards.keys().all(|s| *s >= before));
    }
}
