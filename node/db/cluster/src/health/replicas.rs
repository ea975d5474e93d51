//! Which replicas take no part in their groups, and why.
//!
//! Each node knows this of its own replicas and reports it in its ping replies. The reports are not stored, so status and metrics show them
//! even while the meta group has no leader.

use super::HealthSnapshot;
use super::thresholds::{GIVE_UP_AFTER, MISSING_AFTER};
use meta::MetaState;
use meta::placement::target_of;
use meta::state::{ReplicaRecord, ReplicaRole, ShardRecord};
use model::{ReplicaId, ShardId, StoreId, is_majority};
use proto::node::Health;
use raft::{GroupStatus, Halt};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Why a replica is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unavailability {
    /// Its node does not answer.
    Unreachable,
    /// Its node answers, but makes little or no progress.
    Impaired,
    /// It was abandoned and waits for its replacement.
    Lost,
    /// It is being opened.
    Opening,
    /// Its data is damaged and it is not abandoned, because the other replicas are not a quorum.
    Damaged,
    /// Another version of the binary reads its data. It is never replaced for this.
    UnknownFormat,
    /// An encryption key is not available. It is never replaced for this.
    MissingKey,
    /// It does not open for another reason.
    Failed,
}

impl Unavailability {
    pub(crate) const ALL: [Self; 8] =
        [Self::Unreachable, Self::Impaired, Self::Lost, Self::Opening, Self::Damaged, Self::UnknownFormat, Self::MissingKey, Self::Failed];

    /// The name in status, metrics and ping replies.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::Impaired => "impaired",
            Self::Lost => "lost",
            Self::Opening => "opening",
            Self::Damaged => "damaged",
            Self::UnknownFormat => "unknown_format",
            Self::MissingKey => "missing_key",
            Self::Failed => "failed",
        }
    }

    /// A newer binary may report a cause that this one does not know.
    pub(super) fn from_name(name: &str) -> Self {
        Self::ALL.into_iter().find(|cause| cause.name() == name).unwrap_or(Self::Failed)
    }
}

impl From<Halt> for Unavailability {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::UnknownFormat => Self::UnknownFormat,
            Halt::Damage => Self::Damaged,
        }
    }
}

/// At least half of the voters are missing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no majority without {}", nodes.join(", "))]
pub struct NoMajority {
    /// The sorted names of the missing nodes.
    pub nodes: Vec<String>,
}

impl NoMajority {
    fn among(meta: &MetaState, voters: impl IntoIterator<Item = StoreId>, is_missing: impl Fn(StoreId) -> bool) -> Option<Self> {
        let (missing, present): (Vec<_>, Vec<_>) = voters.into_iter().partition(|store| is_missing(*store));
        if missing.is_empty() || is_majority(present.len(), present.len() + missing.len()) {
            return None;
        }
        let name = |store: &StoreId| meta.stores.get(&store.0).map_or_else(|| format!("node {store}"), |record| record.report.name.clone());
        let mut nodes: Vec<String> = missing.iter().map(name).collect();
        nodes.sort();
        Some(Self { nodes })
    }
}

impl HealthSnapshot {
    /// Returns the voters of `group` that do not answer, if the others are no majority.
    #[must_use]
    pub fn missing_majority(&self, group: ShardId) -> Option<NoMajority> {
        self.silent_majority(group, MISSING_AFTER)
    }

    /// As [`Self::missing_majority`], once requests no longer wait for them.
    pub(crate) fn lost_majority(&self, group: ShardId) -> Option<NoMajority> {
        self.silent_majority(group, GIVE_UP_AFTER)
    }

    fn silent_majority(&self, group: ShardId, silence: Duration) -> Option<NoMajority> {
        // A node that has just started has not heard from any other yet.
        let record = self.meta.record(group).filter(|_| self.now >= silence)?;
        NoMajority::among(&self.meta, record.voting_stores(), |store| self.is_silent_for(store, silence))
    }

    /// Returns the missing nodes if this one reaches no majority of those that vote in any group. O(replicas of the cluster).
    pub(super) fn isolation(&self) -> Option<NoMajority> {
        NoMajority::among(&self.meta, self.meta.voting_stores(), |store| !self.is_present(store))
    }

    /// Whether another store reported last that it is opening replicas.
    #[must_use]
    pub fn is_opening(&self, store: StoreId) -> bool {
        self.seen.peers.get(&store).is_some_and(|peer| peer.stopped.values().any(|cause| *cause == Unavailability::Opening))
    }

    /// Combines the replicas that are `stopped` on this node with the last reports of the others. O(replicas).
    pub(crate) fn availability(&self, meta: &MetaState, mut stopped: BTreeMap<ReplicaId, Unavailability>) -> ReplicaAvailability {
        stopped.extend(self.seen.peers.values().flat_map(|peer| &peer.stopped));
        let unreachable = meta.stores.keys().copied().filter(|store| !self.is_reachable(StoreId(*store))).collect();
        ReplicaAvailability { unreachable, impaired: self.faulty_nodes().into_keys().map(|store| store.0).collect(), stopped }
    }

    /// Returns the shards and control groups that lack a majority, a leader, disk space or the cluster time. O(replicas).
    pub(crate) fn unwritable_shards(
        &self,
        meta: &MetaState,
        replicas: &ReplicaAvailability,
        findings: &BTreeMap<StoreId, Health>,
    ) -> BTreeMap<u64, Unwritable> {
        let sound = Health::default();
        let cause = |record: &ShardRecord| {
            let voters = record.replicas.iter().filter(|replica| replica.role == ReplicaRole::Voter);
            let running = voters.clone().filter(|replica| matches!(replicas.cause(replica), None | Some(Unavailability::Impaired)));
            let stores = running.map(|replica| StoreId(replica.store)).filter(|store| self.is_present(*store));
            let appending = stores.clone().map(|store| findings.get(&store).unwrap_or(&sound)).filter(|health| !health.is_reserve_spent);
            let mut with_space = appending.clone().filter(|health| !health.is_disk_full);
            let voters = voters.count();
            let lacks_followers = !is_majority(appending.count(), voters);
            // The leader of a control group goes on with a full disk.
            let lacks_space = match record.is_control_group() {
                true => lacks_followers && voters > 1,
                false => lacks_followers || with_space.clone().next().is_none(),
            };
            if !is_majority(stores.count(), voters) {
                Some(Unwritable::NoMajority)
            } else if lacks_space {
                Some(Unwritable::NoDiskSpace)
            } else {
                let is_leaderless = |health: &Health| health.lacks_time || health.leaderless_groups.contains(&record.shard);
                (with_space.clone().next().is_some() && with_space.all(is_leaderless)).then_some(Unwritable::NoLeader)
            }
        };
        meta.shards.values().filter_map(|record| Some((record.shard, cause(record)?))).collect()
    }
}

/// Why a shard takes no writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unwritable {
    /// Too few of its replicas run.
    #[error("a shard has no majority")]
    NoMajority,
    /// Too few of them have room.
    #[error("the disks of a shard are full")]
    NoDiskSpace,
    /// None of them knows a leader and the cluster time.
    #[error("a shard has no leader")]
    NoLeader,
}

/// The availability of all replicas at one moment, as one node sees it.
#[derive(Debug)]
pub struct ReplicaAvailability {
    unreachable: BTreeSet<u64>,
    impaired: BTreeSet<u64>,
    stopped: BTreeMap<ReplicaId, Unavailability>,
}

impl ReplicaAvailability {
    /// Returns the unavailable voters of `group`, if the others are no majority.
    #[must_use]
    pub fn missing_majority(&self, meta: &MetaState, group: ShardId) -> Option<NoMajority> {
        let is_unavailable = |store| meta.replica_on(group, store).is_none_or(|replica| self.cause(&replica).is_some());
        NoMajority::among(meta, meta.record(group)?.voting_stores(), is_unavailable)
    }

    /// Why `replica` is unavailable, if it is.
    #[must_use]
    pub fn cause(&self, replica: &ReplicaRecord) -> Option<Unavailability> {
        if replica.is_lost {
            Some(Unavailability::Lost)
        } else if self.unreachable.contains(&replica.store) {
            Some(Unavailability::Unreachable)
        } else {
            self.stopped
                .get(&ReplicaId(replica.replica))
                .copied()
                .or(self.impaired.contains(&replica.store).then_some(Unavailability::Impaired))
        }
    }

    /// Whether the available voters of a group whose stores pass `counts` are a quorum. False while its members are changing.
    pub fn has_quorum_of(&self, meta: &MetaState, status: &GroupStatus, counts: impl Fn(StoreId) -> bool) -> bool {
        let Some(record) = meta.record(status.shard).filter(|_| !status.is_joint) else { return false };
        let is_available = |replica: &&ReplicaRecord| {
            status.voters.contains_key(&ReplicaId(replica.replica)) && self.cause(replica).is_none() && counts(StoreId(replica.store))
        };
        is_majority(record.replicas.iter().filter(is_available).count(), status.voters.len())
    }

    /// Every unavailable replica with its group and its cause.
    pub fn unavailable<'a>(&'a self, meta: &'a MetaState) -> impl Iterator<Item = (&'a ShardRecord, &'a ReplicaRecord, Unavailability)> {
        meta.records()
            .flat_map(move |record| record.replicas.iter().filter_map(move |replica| Some((record, replica, self.cause(replica)?))))
    }

    /// The number of groups that have fewer available voters than their replication target.
    #[must_use]
    pub fn groups_below_target(&self, meta: &MetaState) -> usize {
        let is_available = |replica: &&ReplicaRecord| replica.role == ReplicaRole::Voter && self.cause(replica).is_none();
        meta.records().filter(|record| record.replicas.iter().filter(is_available).count() < target_of(meta, record)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::HealthObservations;
    use meta::testing::{founded, workspace};

    #[test]
    fn only_an_unclassified_failure_that_lasts_while_the_group_works_leads_to_replacement() {
        let replaced_at = |attempt: &dyn Fn(u64) -> (Unavailability, bool)| {
            let mut seen = HealthObservations::default();
            (0..100).find(|second| {
                let (cause, is_replaceable) = attempt(*second);
                seen.note_open_failure(ReplicaId(1), cause, is_replaceable, Duration::from_secs(*second))
            })
        };
        assert_eq!(replaced_at(&|_| (Unavailability::Failed, true)), Some(30));
        assert_eq!(replaced_at(&|second| (Unavailability::Failed, second != 20)), Some(51), "the group lacked its quorum for a moment");
        assert_eq!(replaced_at(&|second| (if second < 40 { Unavailability::MissingKey } else { Unavailability::Failed }, true)), Some(70));
        for (cause, is_replaceable) in
            [(Unavailability::Failed, false), (Unavailability::MissingKey, true), (Unavailability::UnknownFormat, true)]
        {
            assert_eq!(replaced_at(&|_| (cause, is_replaceable)), None, "{cause:?}");
        }
    }

    #[test]
    fn stopped_and_unreachable_replicas_do_not_count_towards_the_target() {
        let mut meta = founded(&["", "", ""]);
        workspace(&mut meta, "default", 2);
        let mut overview = ReplicaAvailability { unreachable: BTreeSet::new(), impaired: BTreeSet::new(), stopped: BTreeMap::new() };
        let counts = |overview: &ReplicaAvailability| (overview.groups_below_target(&meta), overview.unavailable(&meta).count());
        assert_eq!(counts(&overview), (0, 0));
        let stopped = meta.shards[&1].replicas[0];
        overview.stopped.insert(ReplicaId(stopped.replica), Unavailability::from_name("a cause of a newer version"));
        assert_eq!((counts(&overview), overview.cause(&stopped)), ((1, 1), Some(Unavailability::Failed)));
        overview.unreachable.insert(stopped.store);
        assert_eq!((counts(&overview), overview.cause(&stopped)), ((3, 3), Some(Unavailability::Unreachable)));
    }
}
