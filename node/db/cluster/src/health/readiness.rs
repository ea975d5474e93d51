//! Whether this node is ready.

use super::{HealthSnapshot, Impairment, ImpairmentCause, NoMajority, ReplicaAvailability, Unavailability};
use meta::FLOOR;
use meta::placement::target_of;
use meta::state::{ReplicaRecord, ReplicaRole};
use model::{ShardId, WorkspaceId, is_majority};

/// Why a node is not ready.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NotReady {
    #[error("shutting down")]
    Stopping,
    #[error("the cluster is not bootstrapped")]
    NotBootstrapped,
    #[error(
        "the cluster has feature level {level}, and rises to {FLOOR} once a majority of its nodes runs this version; start the other nodes \
         with it, or use `flotilla ctl recover` if they are lost"
    )]
    BelowFloor { level: u32 },
    #[error("this node was removed from the cluster; stop it, or start it with an empty data directory to join again")]
    Removed,
    #[error(
        "--storage.encryption-key-file does not match the cluster; if it lacks the key that a rotation has added, add that and restart; \
         otherwise stop this node, empty its data directory, and start it with the setting of the other nodes"
    )]
    WrongKey,
    #[error("the node is impaired: {description}")]
    Impaired { description: String },
    #[error("{replica}")]
    Halted { replica: String },
    #[error(transparent)]
    Isolated(NoMajority),
    #[error("workspace {id} does not exist yet")]
    NoWorkspace { id: &'static str },
    #[error("the replica of shard {0} is not open")]
    NotOpen(ShardId),
    #[error("the replica of shard {0} has not applied what was committed")]
    NotRecovered(ShardId),
    #[error("shard {0} has no known leader")]
    NoLeader(ShardId),
    #[error("shard {0} has not applied its shard map and limits")]
    NotConfigured(ShardId),
    #[error("the replica of shard {0} that this node lost is not replaced yet")]
    NotReplaced(ShardId),
    #[error("the replica of shard {0} has not caught up")]
    Lagging(ShardId),
}

/// The state of an open replica of a shard.
#[derive(Clone, Copy, Debug)]
pub struct ShardProgress {
    /// Whether it has applied what was committed before it opened.
    pub is_recovered: bool,
    /// Whether it knows no leader.
    pub is_leaderless: bool,
    /// The version of its limits, once it has a shard map.
    pub limits_version: Option<u64>,
}

/// The replicas on this node.
pub trait LocalReplicas {
    /// Describes one that has halted.
    fn halted(&self) -> Option<String>;
    /// Returns the state of a shard's replica, if it is open.
    fn shard(&self, shard: ShardId) -> Option<ShardProgress>;
    /// Whether the replica of a group knows a leader.
    fn knows_leader(&self, group: ShardId) -> bool;
    /// Whether the key of a workspace cannot be obtained.
    fn lacks_key(&self, workspace: &WorkspaceId) -> bool;
}

impl HealthSnapshot {
    /// Returns what keeps this node from serving, even if all other nodes work.
    pub fn own_fault(&self, replicas: &dyn LocalReplicas) -> Option<NotReady> {
        // Without descriptors a node accepts no clients, whatever the other nodes do.
        let descriptors = Impairment { cause: ImpairmentCause::Descriptors, delay: self.seen.own.descriptor_delay() };
        let impairment = self.seen.standings.get(self.store).or(descriptors.is_standstill().then_some(descriptors));
        if self.own.is_stopping {
            Some(NotReady::Stopping)
        } else if self.meta.cluster_id.is_none() {
            Some(NotReady::NotBootstrapped)
        } else if self.meta.removed_stores.contains_key(&self.store.0) {
            Some(NotReady::Removed)
        } else if !self.meta.is_at_floor() {
            Some(NotReady::BelowFloor { level: self.meta.level })
        } else if self.has_wrong_key() {
            Some(NotReady::WrongKey)
        } else if let Some(impairment) = impairment.filter(|_| self.nodes_at_fault().contains_key(&self.store)) {
            Some(NotReady::Impaired { description: self.describe(impairment) })
        } else {
            // A rolling upgrade must stop at this node.
            replicas.halted().map(|replica| NotReady::Halted { replica })
        }
    }

    /// Returns what keeps this node and its replicas from taking a write or a query now.
    pub fn not_ready(&self, replicas: &dyn LocalReplicas) -> Option<NotReady> {
        let isolation = || self.is_impaired().then(|| self.isolation()).flatten().map(NotReady::Isolated);
        let workspaces = || [WorkspaceId::DEFAULT, WorkspaceId::SYSTEM].into_iter().find_map(|id| self.unready_shard(id, replicas));
        self.own_fault(replicas).or_else(isolation).or_else(workspaces)
    }

    fn unready_shard(&self, id: &'static str, replicas: &dyn LocalReplicas) -> Option<NotReady> {
        let Some(workspace) = self.meta.workspaces.get(id) else { return Some(NotReady::NoWorkspace { id }) };
        // A disabled key must not keep the node from serving the other workspaces.
        if workspace.service.kms_key_arn.is_some() && replicas.lacks_key(&WorkspaceId::new(id)) {
            return None;
        }
        // On a full disk a replica does not get what it lacks until there is room, and others answer for it.
        let can_catch_up = !self.own.is_reserve_spent;
        let shards = workspace.generations.iter().flat_map(|generation| &generation.shards).copied().map(ShardId);
        let is_voter = |shard: &ShardId| self.meta.replica_on(*shard, self.store).is_some_and(|own| own.role != ReplicaRole::Learner);
        shards.filter(is_voter).find_map(|shard| match replicas.shard(shard) {
            None => Some(NotReady::NotOpen(shard)),
            Some(local) if can_catch_up && !local.is_recovered => Some(NotReady::NotRecovered(shard)),
            Some(local) if local.is_leaderless => Some(NotReady::NoLeader(shard)),
            Some(local) if can_catch_up && local.limits_version < Some(workspace.limits.version) => Some(NotReady::NotConfigured(shard)),
            Some(_) => None,
        })
    }

    /// Names a group that has less redundancy until this node catches up.
    ///
    /// Groups that cannot make progress are skipped, so the result does not depend on nodes that are down.
    pub fn lagging_replica(&self, availability: &ReplicaAvailability, replicas: &dyn LocalReplicas) -> Option<NotReady> {
        let meta = &self.meta;
        let address = &meta.stores.get(&self.store.0).filter(|_| !self.own.is_reserve_spent)?.report.rpc_address;
        let is_predecessor = |id: u64| id < self.store.0 && meta.stores.get(&id).is_some_and(|old| old.report.rpc_address == *address);
        meta.records().find_map(|record| {
            let shard = ShardId(record.shard);
            let voters = || record.replicas.iter().filter(|replica| replica.role == ReplicaRole::Voter);
            let is_usable = |replica: &ReplicaRecord| matches!(availability.cause(replica), None | Some(Unavailability::Opening));
            let usable_voters = voters().filter(|replica| is_usable(replica)).count();
            if !is_majority(usable_voters, voters().count()) {
                return None;
            }
            if voters().any(|replica| is_predecessor(replica.store)) {
                return Some(NotReady::NotReplaced(shard));
            }
            let own = record.replicas.iter().find(|replica| replica.store == self.store.0 && is_usable(replica))?;
            let has_caught_up = if own.role == ReplicaRole::Learner {
                usable_voters >= target_of(meta, record)
            } else if shard == ShardId::META || record.is_control_group() {
                replicas.knows_leader(shard)
            } else {
                replicas.shard(shard).is_some_and(|local| local.is_recovered)
            };
            (!has_caught_up).then_some(NotReady::Lagging(shard))
        })
    }
}
