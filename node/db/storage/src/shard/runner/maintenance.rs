//! The entries without samples that a leader proposes, in the order of their priority.

use super::{Runner, settings};
use bytes::Bytes;
use cluster::view::Workspace;
use futures::future::BoxFuture;
use std::sync::Arc;
use tsdb::entry::RulesVersion;

impl Runner {
    /// The next entry that brings the shard's settings up to date with the workspace's, or its time back to the cluster's.
    pub(super) fn due_settings(&self) -> Option<Bytes> {
        let workspace = self.meta.workspace(self.local.workspace.as_str())?;
        settings::due(&self.local.shard, &self.meta.get(), &workspace.record).or_else(|| {
            let now_ms = self.time.now().ok()?;
            self.meta.steps_back(self.local.shard.time_ms(), now_ms).then(|| tsdb::entry::step_back(now_ms))
        })
    }

    /// Proposes what is due next: settings, first budgets, then map, other budgets, and the time. The future tells whether that was applied.
    pub(super) fn propose_due(&mut self) -> Option<BoxFuture<'static, bool>> {
        let status = self.local.group.is_leader().then(|| self.local.group.status()).filter(|status| status.is_leader)?;
        let workspace = self.meta.workspace(self.local.workspace.as_str())?;
        let is_full = self.disk.is_full();
        let due = if is_full { self.due_on_full_disk(&workspace, status.term) } else { self.due(&workspace, status.term) };
        let Some(payload) = due else { return self.propose_forgetting(status.term) };
        let group = self.local.group.clone();
        Some(Box::pin(async move {
            let proposed = group.propose(payload, Some(status.term)).await;
            if let Err(e) = &proposed {
                tracing::debug!(shard = %group.shard(), error = %e, "cannot propose a maintenance entry");
            }
            proposed.is_ok()
        }))
    }

    fn due(&mut self, workspace: &Workspace, term: u64) -> Option<Bytes> {
        if let Some(entry) = self.due_settings() {
            return Some(entry);
        }
        let shard = Arc::clone(&self.local.shard);
        // With budgets the count of active series begins: before the map, and so before any sample, it misses none.
        if shard.budgets_version() == 0 {
            return self.local.desk.due(&shard);
        }
        if !shard.has_map() {
            let first = workspace.record.first_map(self.local.id.0);
            return (!first.is_empty()).then(|| tsdb::entry::open(workspace.record.placement_key, &first));
        }
        if let Some(entry) = self.local.desk.due(&shard) {
            return Some(entry);
        }
        let now = self.stamp(term).ok()?;
        if shard.wants_tick(now) {
            return Some(tsdb::entry::tick(now));
        }
        if let Some(entry) = self.due_settlement().or_else(|| self.due_expiry(workspace, now)) {
            return Some(entry);
        }
        if shard.rules_version() >= RulesVersion::V3
            && let Some(entry) = self.eviction.due(&self.local, &workspace.record, now)
        {
            return Some(entry);
        }
        shard.wants_evict_idle(now).then(|| tsdb::entry::evict_idle(now))
    }
}
