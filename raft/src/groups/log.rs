//! What the logs of all groups take together (`invariants.md` C16).

use super::Groups;
use crate::blocking::blocking;
use crate::error::WaitError;
use crate::group::{Group, Kept, copy_log_bytes, leave_behind, purge};
use crate::metrics;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Bytes of purged entries for which a flush is worth its cost.
const RECLAIM_BYTES_MIN: u64 = 2 << 20;
/// A replica that lacks less is always waited for: a copy of its shard would cost more.
const LAG_BYTES_MIN: u64 = 8 << 20;

impl Groups {
    /// Bytes of the entries that the logs keep, roughly.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        let kept = self.list().iter().map(|group| group.inner.store.log.kept_bytes()).sum::<u64>();
        // How large entries are is estimated, and badly so right after a start.
        let kept = kept.min(self.engine.stored_bytes());
        metrics::set_log_kept(kept);
        kept
    }

    /// The part of [`Self::log_bytes`] that is allowed beyond a limit: for each replica that is being copied, up to a tenth of its size.
    #[must_use]
    pub fn copy_log_bytes(&self) -> u64 {
        self.list().iter().filter_map(|group| Some(copy_log_bytes(&group.inner)?.min(group.inner.store.log.kept_bytes()))).sum()
    }

    /// Purges what logs keep only for replicas that lag, the furthest behind first, until all logs together take `bytes_max` at most. Answers
    /// how many replicas have to take a snapshot for that.
    ///
    /// # Errors
    /// A group was closed meanwhile; the others are purged all the same.
    pub async fn keep_log_within(&self, bytes_max: u64) -> Result<usize, WaitError> {
        if self.log_bytes() <= bytes_max {
            return Ok(0);
        }
        let covered = |group: Group| Some((group.status().checkpoint?.index, group));
        let groups: Vec<(u64, Group)> = self.list().into_iter().filter_map(covered).collect();
        let logs = groups.iter().map(|(covered, group)| Kept::of(&group.inner, *covered)).collect();
        let (left, purges) = leave_behind(logs, bytes_max, LAG_BYTES_MIN);
        metrics::count_left_behind(left);
        let mut outcome = Ok(left);
        for (at, upto) in purges {
            if let Some((_, group)) = groups.get(at) {
                outcome = purge(&group.inner, upto).await.and(outcome);
            }
        }
        outcome
    }

    /// Purges what was kept for replicas that have caught up since, and gives the space of purged entries back if it is most of what the log
    /// takes and worth a flush; tells whether it did. Meant for idle moments: it rewrites the entries that are left.
    ///
    /// # Errors
    /// The flush failed; nothing acknowledged is lost by that.
    pub async fn reclaim_log(&self) -> std::io::Result<bool> {
        if self.log_bytes() >= RECLAIM_BYTES_MIN {
            self.purge_needless().await;
        }
        let kept = self.log_bytes();
        let others = self.engine.stored_bytes().saturating_sub(kept);
        if others < kept.max(self.overhead.load(Ordering::Relaxed)).saturating_add(RECLAIM_BYTES_MIN) {
            return Ok(false);
        }
        self.rewrite_log().await?;
        Ok(true)
    }

    async fn purge_needless(&self) {
        for group in self.list() {
            let Some(checkpoint) = group.status().checkpoint else { continue };
            if let Some(upto) = Kept::of(&group.inner, checkpoint.index).needless() {
                // It fails where the group was closed meanwhile: then its log goes anyway.
                let _closed = purge(&group.inner, upto).await;
            }
        }
    }

    /// Leaves nothing in the log's files of entries that were purged or whose replica was destroyed: it rewrites those that are left.
    ///
    /// # Errors
    /// The flush failed; nothing acknowledged is lost by that.
    pub async fn rewrite_log(&self) -> std::io::Result<()> {
        // Entries that are purged from now on may be rewritten all the same: they are no overhead, and go the next time.
        let kept = self.log_bytes();
        let engine = Arc::clone(&self.engine);
        let stored = blocking(move || engine.flush().map(|()| engine.stored_bytes())).await??;
        self.overhead.store(stored.saturating_sub(kept), Ordering::Relaxed);
        Ok(())
    }
}
