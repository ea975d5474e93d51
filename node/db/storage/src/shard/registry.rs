//! The replicas that are open on this node.

use super::allowance::Allowance;
use super::election::{ComparedReplicas, FillingTurns};
use super::runner::WriteQueue;
use super::scrubber::Suspicion;
use crate::cold::ShardWork;
use crate::shard::desk::Desk;
use model::{ReplicaId, ShardId, Timestamp, WorkspaceId};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio_util::sync::CancellationToken;
use tsdb::entry::RulesVersion;
use tsdb::shard::Shard;

/// One open replica.
#[derive(Debug)]
pub struct LocalShard {
    /// The shard.
    pub id: ShardId,
    /// This replica of it.
    pub replica: ReplicaId,
    /// Whose it is.
    pub workspace: WorkspaceId,
    /// Its storage.
    pub shard: Arc<Shard>,
    /// Its Raft group.
    pub group: raft::Group,
    /// Where parts wait to be proposed.
    pub queue: WriteQueue,
    /// Where imported batches wait to be proposed, behind `queue`.
    pub(super) imports: WriteQueue,
    pub(super) compared_replicas: ComparedReplicas,
    pub(crate) ha_turns: FillingTurns,
    /// What it is to have of its workspace's limits of series.
    pub desk: Desk,
    /// The memory that the shard has for new series.
    pub allowance: Allowance,
    /// Whether reads have met damage.
    pub suspicion: Suspicion,
    /// The requests to the cold tier, and the findings of its jobs.
    pub cold: ShardWork,
    /// Ends the replica's tasks.
    pub closed: CancellationToken,
    recovered: AtomicBool,
}

impl LocalShard {
    /// Puts together a replica whose storage and group are open.
    #[must_use]
    pub fn new(id: ShardId, replica: ReplicaId, workspace: WorkspaceId, shard: Arc<Shard>, group: raft::Group, queue: WriteQueue) -> Self {
        let (closed, recovered) = (CancellationToken::new(), AtomicBool::new(false));
        Self {
            id,
            replica,
            workspace,
            shard,
            group,
            queue,
            imports: WriteQueue::default(),
            compared_replicas: ComparedReplicas::default(),
            ha_turns: FillingTurns::default(),
            desk: Desk::default(),
            allowance: Allowance::default(),
            suspicion: Suspicion::new(id),
            cold: ShardWork::default(),
            closed,
            recovered,
        }
    }

    /// Whether it votes and has applied what was committed when the node started.
    #[must_use]
    pub fn is_recovered(&self) -> bool {
        self.recovered.load(Ordering::Acquire)
    }

    /// Notes that it has.
    pub fn set_recovered(&self) {
        self.recovered.store(true, Ordering::Release);
    }

    /// The active series that the newest generation moves here from other shards, in the first minutes after its start. A shard that
    /// was created for it has them from the beginning, because samples may be ahead of the clock.
    #[must_use]
    pub fn moving_series(&self, now_ms: Timestamp) -> u64 {
        let has_begun = || match &*self.shard.generations() {
            [.., previous, newest] => newest.from_ms <= now_ms || !previous.shards.contains(&self.id),
            _ => false,
        };
        Some(self.desk.moving()).filter(|series| *series > 0 && self.shard.rules_version() >= RulesVersion::V3 && has_begun()).unwrap_or(0)
    }
}

/// All open replicas; cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ShardRegistry {
    shards: Arc<RwLock<BTreeMap<ShardId, Arc<LocalShard>>>>,
}

impl ShardRegistry {
    /// The replica of `shard` on this node.
    #[must_use]
    pub fn get(&self, shard: ShardId) -> Option<Arc<LocalShard>> {
        self.shards.read().get(&shard).cloned()
    }

    /// The replica of `shard` on this node, if it has caught up and counts.
    #[must_use]
    pub fn serving(&self, shard: ShardId) -> Option<Arc<LocalShard>> {
        self.get(shard).filter(|local| local.is_recovered() && local.group.halted().is_none())
    }

    /// All replicas, by shard.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<LocalShard>> {
        self.shards.read().values().cloned().collect()
    }

    /// Adds a replica that is now open.
    pub fn insert(&self, local: Arc<LocalShard>) {
        self.shards.write().insert(local.id, local);
    }

    /// Takes out a replica that is about to close.
    pub fn remove(&self, shard: ShardId) -> Option<Arc<LocalShard>> {
        self.shards.write().remove(&shard)
    }
}
