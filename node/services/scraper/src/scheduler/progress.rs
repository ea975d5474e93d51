//! How far the samples of this node's targets are stored.

use super::Scheduler;
use crate::list::Version;
use std::sync::Arc;

/// The first slot of a target whose samples are not stored.
#[derive(Debug)]
pub(crate) struct UnwrittenSlot {
    /// When its scrape has ended at the latest.
    pub(crate) due_ms: i64,
    pub(crate) pool: Arc<str>,
}

impl Scheduler {
    /// Returns the key of each target's scope, and its newest slot that is written with all stale markers.
    pub(crate) fn written_slots(&self, workspace: &str) -> Vec<(u64, i64)> {
        let workspaces = self.workspaces.lock();
        let owned = workspaces.get(workspace).into_iter().flat_map(|plan| plan.schedule.owned());
        owned.filter_map(|(target, _)| target.read_member(|member| (member.entry.scope_key(), target.write_status.settled_ms()))).collect()
    }

    pub(crate) fn oldest_unwritten(&self, workspace: &str) -> Option<UnwrittenSlot> {
        let workspaces = self.workspaces.lock();
        let slots = workspaces.get(workspace)?.schedule.owned().filter_map(|(target, interval_ms)| {
            let slot_ms = target.write_status.written_ms().max(target.planned_ms).saturating_add(interval_ms);
            target.read_member(|member| UnwrittenSlot {
                due_ms: slot_ms.saturating_add(member.entry.target.timeout_ms),
                pool: Arc::clone(&member.pool),
            })
        });
        slots.min_by_key(|slot| slot.due_ms)
    }

    /// The version of the list that the schedule of a workspace follows.
    pub(crate) fn planned_version(&self, workspace: &str) -> Option<Version> {
        self.workspaces.lock().get(workspace).map(|plan| plan.version)
    }
}
