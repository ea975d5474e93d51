//! The entries that free disk space. A leader proposes them on a full disk too.

use super::{Runner, settings};
use crate::removals;
use base::task;
use bytes::Bytes;
use cluster::view::Workspace;
use futures::future::BoxFuture;
use model::Timestamp;
use std::sync::Arc;
use std::time::Duration;
use tsdb::entry;
use tsdb::shard::ExpiryDelay;

impl Runner {
    /// Hides expired cold days for `cold_grace` before it drops them.
    #[must_use]
    pub fn with_cold_grace(self, cold_grace: Duration) -> Self {
        Self { cold_grace, ..self }
    }

    /// The next entry that hides, reveals or drops days.
    pub(super) fn due_expiry(&self, workspace: &Workspace, now_ms: Timestamp) -> Option<Bytes> {
        self.local.shard.expiry_entry(now_ms, self.meta.safe_ms(now_ms), self.expiry_delay(workspace)?)
    }

    /// `None` if the shard has newer limits than this node knows: they may belong to a removal that is pending.
    fn expiry_delay(&self, Workspace { record, .. }: &Workspace) -> Option<ExpiryDelay> {
        let is_known = self.local.shard.limits().version <= record.limits.version;
        is_known.then(|| removals::expiry_delay(&self.meta.get(), record, self.cold_grace))
    }

    /// The entry that undoes the pending deletes that the meta group has decided, or makes them final.
    pub(super) fn due_settlement(&self) -> Option<Bytes> {
        removals::settlement(&self.meta.get(), &self.local).map(|settlement| entry::settle(&settlement))
    }

    /// The next entry that applies the workspace's retention.
    pub(super) fn due_on_full_disk(&mut self, workspace: &Workspace, term: u64) -> Option<Bytes> {
        let shard = Arc::clone(&self.local.shard);
        if !shard.has_map() {
            return None;
        }
        let settings = settings::due(&shard, &self.meta.get(), &workspace.record).filter(|payload| entry::frees_space(payload));
        settings.or_else(|| self.due_settlement()).or_else(|| {
            let now_ms = self.stamp(term).ok()?;
            let undoable_ms = self.expiry_delay(workspace)?.kept_retention_ms.saturating_sub(shard.limits().retention_ms).max(0);
            Some(entry::drop_day(now_ms, shard.wants_drop_day(self.meta.safe_ms(now_ms).saturating_sub(undoable_ms))?))
        })
    }

    /// Proposes to forget the series in which the compactor has found no samples. The future tells whether that was applied. No write may be
    /// proposed while it runs, or the entry has no effect.
    pub(super) fn propose_forgetting(&self, term: u64) -> Option<BoxFuture<'static, bool>> {
        if !self.local.shard.has_empty_series() {
            return None;
        }
        let (shard, group) = (Arc::clone(&self.local.shard), self.local.group.clone());
        Some(Box::pin(async move {
            // Once this entry is applied, so are the writes that were in flight. It leaves entry time as it is.
            if group.propose(entry::tick(0), Some(term)).await.is_err() {
                return false;
            }
            match task::blocking(move || shard.forget_series_entry()).await {
                Ok(Ok(Some(payload))) => group.propose(payload, Some(term)).await.is_ok(),
                Ok(Ok(None)) => true,
                Ok(Err(error)) => {
                    tracing::warn!(shard = %group.shard(), %error, "cannot check which series have samples");
                    false
                }
                Err(_aborted) => false,
            }
        }))
    }
}
