//! Replicas that have applied an entry which their group has lost, because another replica's disk forgot what it had synced.
//!
//! Raft takes for granted that leaders hold what is committed, and compares nothing there. Such a replica would go on from another state than
//! its group's, in which the same id may name another series, and hand that state on in snapshots.

use super::Group;
use crate::error::Halt;
use crate::metrics;
use crate::types::{LogId, TypeConfig};
use openraft::raft::AppendEntriesRequest;
use std::cmp::Ordering;

impl Group {
    /// Stops this replica as damaged if a leader's log contradicts what is committed here.
    ///
    /// # Errors
    /// Why the replica has stopped, now or earlier: the request must not reach it.
    pub(crate) fn halt_if_diverged(&self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), String> {
        let mut sent = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
        if let Some(committed) = self.inner.store.log.committed_for(request.vote.leader_id.term)
            && let Some(other) = sent.find(|id| contradicts(*id, committed))
        {
            let reason = format!("{committed} is committed here, but the leader has {other}: another replica has lost acknowledged writes");
            if self.inner.halted.set((Halt::Damage, reason.clone())).is_ok() {
                metrics::count_diverged();
                tracing::error!(shard = %self.shard(), replica = %self.replica(), "{reason}");
                let raft = self.inner.raft.clone();
                tokio::spawn(async move { raft.shutdown().await });
            }
        }
        self.halted().map_or(Ok(()), |halted| Err(halted.to_string()))
    }
}

/// Whether no log holds both. Only terms count: every founder writes the first entry under its own name.
fn contradicts(id: LogId, committed: LogId) -> bool {
    match id.index.cmp(&committed.index) {
        Ordering::Less => id.leader_id.term > committed.leader_id.term,
        Ordering::Equal => id.leader_id.term != committed.leader_id.term,
        Ordering::Greater => false,
    }
}
