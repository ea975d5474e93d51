//! Whether this node leads the meta group. The leader runs the background work that a cluster needs only once.

use crate::ClusterHandle;
use model::ShardId;

impl ClusterHandle {
    /// Whether this node leads the meta group now.
    ///
    /// This is the local view. A deposed leader returns `true` until it learns of a later term, so two nodes can briefly do the same work.
    #[must_use]
    pub fn leads_meta_group(&self) -> bool {
        self.groups().group(ShardId::META).is_some_and(|group| group.is_leader())
    }

    /// Returns the current term of the meta group if this node [leads it](Self::leads_meta_group).
    #[must_use]
    pub fn meta_leader_term(&self) -> Option<u64> {
        let status = self.groups().group(ShardId::META)?.status();
        status.is_leader.then_some(status.term)
    }
}
