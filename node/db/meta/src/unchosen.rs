//! What a workspace does where nobody has chosen a setting. The stored value stays that of the old default, so old logs replay unchanged.

use crate::state::WorkspaceRecord;
use crate::{LEVEL_SAFE_DEFAULTS, MetaState};

const HOUR_MS: i64 = 3_600_000;
const LATE_WINDOW_MS: i64 = 3 * HOUR_MS;
const OUT_OF_ORDER_WINDOW_MS: i64 = HOUR_MS;

impl MetaState {
    /// Whether a workspace stores samples that are older than its windows: those are the defaults, and have no ceiling.
    #[must_use]
    pub fn takes_backlogs(&self, workspace: &WorkspaceRecord) -> bool {
        let windows = (workspace.limits.late_window_ms, workspace.limits.out_of_order_window_ms);
        self.level >= LEVEL_SAFE_DEFAULTS
            && windows == (LATE_WINDOW_MS, OUT_OF_ORDER_WINDOW_MS)
            && !self.ceilings_of(&workspace.id).bounds_windows()
    }

    /// Whether a workspace stores the series that only a standby HA replica sends.
    #[must_use]
    pub fn keeps_unmatched(&self, workspace: &WorkspaceRecord) -> bool {
        workspace.service.ingest.ha_keep_unmatched.unwrap_or(self.level >= LEVEL_SAFE_DEFAULTS)
    }

    /// Whether a label that repeats the name of a replica is removed, or else excepts its series. `ha_keep_unmatched: true` stores them as sent.
    #[must_use]
    pub fn counts_pairs_once(&self, workspace: &WorkspaceRecord) -> bool {
        workspace.service.ingest.ha_keep_unmatched.is_none() && self.level >= LEVEL_SAFE_DEFAULTS
    }

    /// Whether each shard of the Prometheus Operator elects an HA replica of its own.
    #[must_use]
    pub fn separates_operator_shards(&self, workspace: &WorkspaceRecord) -> bool {
        self.keeps_unmatched(workspace) && self.level >= LEVEL_SAFE_DEFAULTS
    }

    /// Has the shards follow [`Self::keeps_unmatched`]. They compare versions, so that a leader with outdated metadata reverts nothing.
    pub(crate) fn begin_keeping_unmatched(&mut self) {
        let unchosen = self.workspaces.values().filter(|workspace| workspace.service.ingest.ha_keep_unmatched.is_none());
        for id in unchosen.map(|workspace| workspace.id.clone()).collect::<Vec<_>>() {
            self.workspaces.get_mut(&id).into_iter().for_each(|workspace| workspace.limits.version += 1);
        }
    }
}
