//! The entries that free disk space. A leader proposes them on a full disk too.

use super::{Runner, settings};
use base::task;
use bytes::Bytes;
use cluster::view::Workspace;
use futures::future::BoxFuture;
use meta::{LEVEL_FORGET_SERIES, LEVEL_RETENTION_GRACE};
use model::Timestamp;
use std::sync::Arc;
use std::time::Duration;
use tsdb::entry;

impl Runner {
    /// Hides expired cold days for `cold_grace` before it drops them.
    #[must_use]
    pub fn with_cold_grace(self, cold_grace: Duration) -> Self {
        Self { cold_grace, ..self }
    }

    /// The next entry that hides, reveals or drops days. Without a cold store, they are dropped at once.
    pub(super) fn due_expiry(&self, now_ms: Timestamp) -> Option<Bytes> {
        let meta = self.meta.get();
        let has_grace = meta.level >= LEVEL_RETENTION_GRACE && meta.cold.is_some();
        let grace_ms = has_grace.then(|| i64::try_from(self.cold_grace.as_millis()).unwrap_or(i64::MAX));
        self.local.shard.expiry_entry(now_ms, self.meta.safe_ms(now_ms), grace_ms)
    }

    /// The next entry that applies the workspace's retention. Followers of earlier releases would refuse it, and reads would wait for it.
    pub(super) fn due_on_full_disk(&mut self, workspace: &Workspace, term: u64) -> Option<Bytes> {
        let (shard, level) = (Arc::clone(&self.local.shard), self.meta.get().level);
        if level < LEVEL_FORGET_SERIES || !shard.has_map() {
            return None;
        }
        settings::due(&shard, &workspace.record, level).filter(|payload| entry::frees_space(payload)).or_else(|| {
            let now_ms = self.stamp(term).ok()?;
            Some(entry::drop_day(now_ms, shard.wants_drop_day(self.meta.safe_ms(now_ms))?))
        })
    }

    /// Proposes to forget the series in which the compactor has found no samples. The future tells whether that was applied. No write may be
    /// proposed while it runs, or the entry has no effect.
    pub(super) fn propose_forgetting(&self, term: u64) -> Option<BoxFuture<'static, bool>> {
        if !self.local.shard.has_empty_series() || self.meta.get().level < LEVEL_FORGET_SERIES {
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
