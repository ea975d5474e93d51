//! Assigns workspaces to control groups (`invariants.md` C17).
//!
//! The pool grows on demand, so a cluster that uses neither rules nor Alertmanager has no control group.

use crate::LEVEL_CONTROL_GROUPS;
use crate::command::MetaResponse;
use crate::placement;
use crate::state::{MetaState, WorkspaceRecord};
use std::collections::BTreeMap;

/// The size of the pool in a cluster of up to this many nodes. A larger cluster has one control group per node.
const POOL_MIN: usize = 8;

impl MetaState {
    pub(super) fn assign_control_group(&mut self, id: String) -> MetaResponse {
        if self.level < LEVEL_CONTROL_GROUPS {
            return MetaResponse::Conflict { id, reason: "rules and Alertmanager start once every node is upgraded".to_owned() };
        }
        match self.workspaces.get(&id).map(|workspace| workspace.control_group) {
            None => return MetaResponse::NotFound { id },
            Some(None) => self.assign(&id),
            Some(Some(_)) => {}
        }
        MetaResponse::Revision { revision: self.revision }
    }

    /// Applies `change`, and then assigns every workspace that has a definition and no control group.
    pub(super) fn assigning_control_groups(&mut self, change: impl FnOnce(&mut Self) -> MetaResponse) -> MetaResponse {
        let response = change(self);
        if self.level >= LEVEL_CONTROL_GROUPS {
            let needs_one = |w: &&WorkspaceRecord| w.control_group.is_none() && w.service.definitions().next().is_some();
            let ids: Vec<String> = self.workspaces.values().filter(needs_one).map(|workspace| workspace.id.clone()).collect();
            ids.iter().for_each(|id| self.assign(id));
        }
        response
    }

    /// Chooses an unused group, else a new one while the pool may grow, else the one with the fewest workspaces.
    fn assign(&mut self, id: &str) {
        let mut pool: BTreeMap<u64, usize> = self.shards.values().filter(|s| s.is_control_group()).map(|s| (s.shard, 0)).collect();
        for group in self.workspaces.values().filter_map(|workspace| workspace.control_group) {
            *pool.entry(group).or_default() += 1;
        }
        let stores = placement::kept_stores(self);
        let group = match pool.iter().min_by_key(|(_, workspaces)| **workspaces) {
            Some((group, workspaces)) if *workspaces == 0 || pool.len() >= POOL_MIN.max(stores) => *group,
            _ => self.place_group("", placement::initial_replicas(self)),
        };
        if let Some(workspace) = self.workspaces.get_mut(id) {
            workspace.control_group = Some(group);
            self.revision += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::ServiceCommand;
    use crate::{MetaCommand, testing};

    fn put_rules(state: &mut MetaState, id: &str) {
        let command =
            ServiceCommand::PutDefinition { namespace: Some("n".into()), data: String::new(), is_new: true, tags: BTreeMap::new() };
        let response = state.apply(MetaCommand::Serve { id: id.into(), command, token: None, now_ms: 1 });
        assert!(matches!(response, MetaResponse::Workspace { .. }), "{response:?}");
    }

    fn pool(state: &MetaState) -> usize {
        state.shards.values().filter(|record| record.is_control_group()).count()
    }

    #[test]
    fn c17_the_pool_grows_on_demand_and_is_bounded() {
        let mut state = testing::founded(&["", "", ""]);
        state.level = LEVEL_CONTROL_GROUPS;
        let ids: Vec<String> = (0..12).map(|n| format!("w{n}")).collect();
        ids.iter().for_each(|id| testing::workspace(&mut state, id, 1));
        assert_eq!(pool(&state), 0);
        ids.iter().for_each(|id| put_rules(&mut state, id));
        assert_eq!(pool(&state), POOL_MIN);
        for workspace in state.workspaces.values() {
            assert_eq!(state.shards[&workspace.control_group.unwrap()].replicas.len(), 3);
        }
        let revision = state.revision;
        assert_eq!(state.apply(MetaCommand::AssignControlGroup { id: "w0".into() }), MetaResponse::Revision { revision });
    }

    #[test]
    fn c17_an_upgrade_assigns_existing_definitions_and_takes_no_room_from_workspaces() {
        let mut state = testing::founded(&["", "", ""]);
        state.level = LEVEL_CONTROL_GROUPS - 1;
        state.stores.values_mut().for_each(|store| (store.report.groups_max, store.report.level) = (3, LEVEL_CONTROL_GROUPS));
        testing::workspace(&mut state, "a", 1);
        testing::workspace(&mut state, "b", 1);
        put_rules(&mut state, "a");
        assert_eq!((pool(&state), placement::room(&state)), (0, 0));
        assert!(matches!(state.apply(MetaCommand::AssignControlGroup { id: "a".into() }), MetaResponse::Conflict { .. }));

        state.apply(MetaCommand::RaiseLevel { level: LEVEL_CONTROL_GROUPS });
        assert!(state.workspaces["a"].control_group.is_some() && state.workspaces["b"].control_group.is_none());
        state.apply(MetaCommand::DeleteWorkspace { id: "b".into(), token: None });
        testing::workspace(&mut state, "c", 1);
        assert_eq!(pool(&state), 1);
    }
}
