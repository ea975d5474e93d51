//! Which replicas take no part in their groups, and why.
//!
//! Each node knows this of its own replicas and reports it in its ping replies. The reports are not stored, so status and metrics show them
//! even while the meta group has no leader.

use crate::{ClusterHandle, metrics};
use meta::MetaState;
use meta::placement::target_of;
use meta::state::{ReplicaRecord, ReplicaRole, ShardRecord};
use model::{ReplicaId, ShardId, StoreId};
use parking_lot::Mutex;
use proto::node::StoppedReplica;
use raft::Halt;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a replica may fail to open for an unclassified error, while its group works without it, before it is replaced.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a replica is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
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

impl Cause {
    const ALL: [Self; 8] =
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
    fn from_name(name: &str) -> Self {
        Self::ALL.into_iter().find(|cause| cause.name() == name).unwrap_or(Self::Failed)
    }
}

impl From<Halt> for Cause {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::UnknownFormat => Self::UnknownFormat,
            Halt::Damage => Self::Damaged,
        }
    }
}

/// The last failed attempt to open a replica.
#[derive(Clone, Copy, Debug)]
struct Failure {
    cause: Cause,
    /// The monotonic time since which every attempt has failed as [`Cause::Failed`] while the replica could be replaced.
    replaceable_since: Option<Duration>,
}

/// What this node knows of replicas that do not run.
#[derive(Debug, Default)]
pub struct Availability {
    failures: Mutex<BTreeMap<ReplicaId, Failure>>,
    /// The last report of each other store.
    reported: Mutex<BTreeMap<StoreId, BTreeMap<ReplicaId, Cause>>>,
}

impl Availability {
    /// Records that a replica did not open at the monotonic time `now`. Returns whether it has failed for long enough to be replaced.
    pub fn note_failure(&self, replica: ReplicaId, cause: Cause, is_replaceable: bool, now: Duration) -> bool {
        let mut failures = self.failures.lock();
        let since = failures.get(&replica).and_then(|failure| failure.replaceable_since).unwrap_or(now);
        let replaceable_since = (cause == Cause::Failed && is_replaceable).then_some(since);
        failures.insert(replica, Failure { cause, replaceable_since });
        replaceable_since.is_some_and(|since| now.saturating_sub(since) >= RETRY_TIMEOUT)
    }

    /// Forgets the stores and replicas that `meta` no longer lists.
    pub fn retain_listed(&self, meta: &MetaState) {
        self.reported.lock().retain(|store, _| meta.stores.contains_key(&store.0));
        self.failures.lock().retain(|id, _| meta.records().flat_map(|record| &record.replicas).any(|replica| replica.replica == id.0));
    }

    /// Whether another store reported last that it is opening replicas.
    #[must_use]
    pub fn is_opening(&self, store: StoreId) -> bool {
        self.reported.lock().get(&store).is_some_and(|causes| causes.values().any(|cause| *cause == Cause::Opening))
    }

    /// Records the report in another store's ping reply.
    pub(super) fn note_report(&self, store: StoreId, stopped: &[StoppedReplica]) {
        let causes = stopped.iter().map(|stopped| (ReplicaId(stopped.replica), Cause::from_name(&stopped.cause)));
        self.reported.lock().insert(store, causes.collect());
    }
}

/// The availability of all replicas at one moment, as one node sees it.
#[derive(Debug)]
pub struct Overview {
    unreachable: BTreeSet<u64>,
    impaired: BTreeSet<u64>,
    stopped: BTreeMap<ReplicaId, Cause>,
}

impl Overview {
    /// Combines this node's own state with the last reports of the others. O(replicas).
    #[must_use]
    pub fn of(node: &ClusterHandle, meta: &MetaState) -> Self {
        let mut stopped = stopped_here(node, meta);
        stopped.extend(node.availability().reported.lock().values().flatten());
        let unreachable = meta.stores.keys().copied().filter(|store| node.is_silent(*store)).collect();
        Self { unreachable, impaired: node.faulty_nodes().into_keys().map(|store| store.0).collect(), stopped }
    }

    /// Why `replica` is unavailable, if it is.
    #[must_use]
    pub fn cause(&self, replica: &ReplicaRecord) -> Option<Cause> {
        if replica.is_lost {
            Some(Cause::Lost)
        } else if self.unreachable.contains(&replica.store) {
            Some(Cause::Unreachable)
        } else {
            self.stopped.get(&ReplicaId(replica.replica)).copied().or(self.impaired.contains(&replica.store).then_some(Cause::Impaired))
        }
    }

    /// Whether the available voters of `group` whose stores pass `counts` are a quorum. False while its members are changing.
    pub fn has_quorum_of(&self, meta: &MetaState, group: &raft::Group, counts: impl Fn(StoreId) -> bool) -> bool {
        let status = group.status();
        let Some(record) = meta.record(status.shard).filter(|_| !status.is_joint) else { return false };
        let is_available = |replica: &&ReplicaRecord| {
            status.voters.contains_key(&ReplicaId(replica.replica)) && self.cause(replica).is_none() && counts(StoreId(replica.store))
        };
        record.replicas.iter().filter(is_available).count() * 2 > status.voters.len()
    }

    /// Every unavailable replica with its group and its cause.
    pub fn unavailable<'a>(&'a self, meta: &'a MetaState) -> impl Iterator<Item = (&'a ShardRecord, &'a ReplicaRecord, Cause)> {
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

/// The replicas that `meta` places on this node and that do not run.
fn stopped_here(node: &ClusterHandle, meta: &MetaState) -> BTreeMap<ReplicaId, Cause> {
    let (store, lost) = (node.store_id(), node.groups().lost());
    let stopped = |record: &ShardRecord| {
        let shard = ShardId(record.shard);
        let replica = ReplicaId(meta.replica_on(shard, store)?.replica);
        let cause = match node.groups().group(shard).filter(|group| group.replica() == replica) {
            Some(group) => group.halted()?.halt.into(),
            None if lost.iter().any(|lost| lost.replica == replica) => Cause::Lost,
            None => node.availability().failures.lock().get(&replica).map_or(Cause::Opening, |failure| failure.cause),
        };
        // Data under another key looks like a format of another version.
        let is_locked = cause == Cause::UnknownFormat && node.conditions().has_wrong_key();
        Some((replica, if is_locked { Cause::MissingKey } else { cause }))
    };
    meta.records().filter_map(stopped).collect()
}

/// This node's report for a ping reply.
#[must_use]
pub fn report(node: &ClusterHandle) -> Vec<StoppedReplica> {
    let stopped = stopped_here(node, &node.meta().get()).into_iter();
    stopped.map(|(replica, cause)| StoppedReplica { replica: replica.0, cause: cause.name().to_owned() }).collect()
}

/// Sets the gauge of unavailable replicas for every cause.
pub fn publish_metrics(node: &ClusterHandle) {
    let meta = node.meta().get();
    let causes: Vec<Cause> = Overview::of(node, &meta).unavailable(&meta).map(|(.., cause)| cause).collect();
    for cause in Cause::ALL {
        metrics::set_unavailable_replicas(cause.name(), causes.iter().filter(|found| **found == cause).count());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::testing::{founded, workspace};

    #[test]
    fn only_an_unclassified_failure_that_lasts_while_the_group_works_leads_to_replacement() {
        let replaced_at = |attempt: &dyn Fn(u64) -> (Cause, bool)| {
            let availability = Availability::default();
            (0..100).find(|second| {
                let (cause, is_replaceable) = attempt(*second);
                availability.note_failure(ReplicaId(1), cause, is_replaceable, Duration::from_secs(*second))
            })
        };
        assert_eq!(replaced_at(&|_| (Cause::Failed, true)), Some(30));
        assert_eq!(replaced_at(&|second| (Cause::Failed, second != 20)), Some(51), "the group lacked its quorum for a moment");
        assert_eq!(replaced_at(&|second| (if second < 40 { Cause::MissingKey } else { Cause::Failed }, true)), Some(70));
        for (cause, is_replaceable) in [(Cause::Failed, false), (Cause::MissingKey, true), (Cause::UnknownFormat, true)] {
            assert_eq!(replaced_at(&|_| (cause, is_replaceable)), None, "{cause:?}");
        }
    }

    #[test]
    fn stopped_and_unreachable_replicas_do_not_count_towards_the_target() {
        let mut meta = founded(&["", "", ""]);
        workspace(&mut meta, "default", 2);
        let mut overview = Overview { unreachable: BTreeSet::new(), impaired: BTreeSet::new(), stopped: BTreeMap::new() };
        let counts = |overview: &Overview| (overview.groups_below_target(&meta), overview.unavailable(&meta).count());
        assert_eq!(counts(&overview), (0, 0));
        let stopped = meta.shards[&1].replicas[0];
        overview.stopped.insert(ReplicaId(stopped.replica), Cause::from_name("a cause of a newer version"));
        assert_eq!((counts(&overview), overview.cause(&stopped)), ((1, 1), Some(Cause::Failed)));
        overview.unreachable.insert(stopped.store);
        assert_eq!((counts(&overview), overview.cause(&stopped)), ((3, 3), Some(Cause::Unreachable)));
    }
}
