//! The inputs of the verdict.

use super::{agreement, assess, key_files, layout};
use crate::ApiHandle;
use crate::admin::cluster_api::is_lost_disk;
use base::config::Agreement;
use cluster::agreement::SettingDifference;
use cluster::health::{ReplicaAvailability, Unavailability};
use meta::MetaState;
use meta::state::{ReplicaRecord, ReplicaRole, ShardRecord};
use model::{ShardId, Timestamp};
use proto::node::Health;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What one node knows of the cluster at one moment, apart from the meta state.
#[derive(Debug, Default)]
pub(crate) struct Observations {
    pub(crate) now_ms: Timestamp,
    /// Stores that do not answer pings.
    pub(crate) unreachable: BTreeSet<u64>,
    /// Stores that answer but make little or no progress, with the reason.
    pub(crate) impaired: BTreeMap<u64, String>,
    /// The unavailable replicas, by ID.
    pub(crate) unavailable: BTreeMap<u64, Unavailability>,
    /// The reports of the reachable stores, including this one. A store without findings may be absent.
    pub(crate) reports: BTreeMap<u64, Health>,
    /// The settings in which the reachable nodes differ.
    pub(crate) differences: Vec<SettingDifference>,
    /// The interval of scheduled backups.
    pub(crate) backup_interval: Option<Duration>,
    /// Why this node is not ready.
    pub(crate) not_ready: Option<String>,
    pub(crate) warnings: Vec<String>,
}

/// Returns the `warnings` of the status. Each of them makes the cluster degraded.
fn warnings(node: &ApiHandle, meta: &MetaState) -> Vec<String> {
    let (clock, recovery) =
        (Vec::from_iter(placement::clock::warning(node.cluster())), placement::recovery::warnings(node.placement(), meta));
    [
        storage::conditions::warnings(node.storage(), meta, &|store| is_lost_disk(node, meta, store)),
        clock,
        node.replacement().warnings(),
        crate::admin::undo_api::warnings(meta),
        recovery,
        crate::access::grants::warnings(node, meta),
        backup::health::warnings(node.cluster(), meta),
        scraper::warnings(node.scraper()),
    ]
    .concat()
}

/// Returns the `notes` of the status, which do not affect the verdict.
pub(crate) fn notes(node: &ApiHandle, meta: &MetaState, seen: &Observations) -> Vec<String> {
    let mut notes = backup::health::notes(meta, seen.now_ms);
    notes.extend(rules::emergency::missing_webhook_note(node.cluster().config(), meta));
    notes.extend(rules::minority::note(node.rules()));
    notes.extend(layout::notes(meta));
    notes.extend(forward::status::notes(meta));
    notes.extend(key_files::notes(meta));
    notes.extend(crate::admin::undo_api::notes(meta));
    notes.extend(crate::admin::deletions_api::notes(meta));
    notes.extend(assess::limit_notes(meta, seen));
    let advised = seen.differences.iter().filter(|difference| difference.setting.agreement == Agreement::Should);
    notes.extend(advised.map(|difference| agreement::describe(meta, difference)));
    notes.extend(crate::replacement::notes::notes(node, meta, seen.warnings.iter().chain(&notes)));
    notes
}

impl Observations {
    /// Collects the current observations of this node. O(replicas).
    pub(crate) fn of(node: &ApiHandle, meta: &MetaState, overview: &ReplicaAvailability) -> Self {
        let health = node.cluster().health();
        let unreachable: BTreeSet<u64> = meta.stores.keys().copied().filter(|store| !health.is_reachable(model::StoreId(*store))).collect();
        let mut reports: BTreeMap<u64, Health> = node.cluster().all_findings().into_iter().map(|(store, found)| (store.0, found)).collect();
        reports
            .retain(|store, _| *store == node.cluster().store_id().0 || (meta.stores.contains_key(store) && !unreachable.contains(store)));
        let backup = &node.cluster().config().backup;
        Self {
            now_ms: node.cluster().time().latest(),
            unreachable,
            impaired: health
                .nodes_at_fault()
                .into_iter()
                .map(|(store, impairment)| (store.0, health.describe(impairment)))
                .chain(node.cluster().egress_faults().into_iter().map(|(store, fault)| (store.0, fault.description().to_owned())))
                .collect(),
            unavailable: overview.unavailable(meta).map(|(_, replica, cause)| (replica.replica, cause)).collect(),
            reports,
            differences: cluster::agreement::differences(node.cluster(), meta),
            backup_interval: backup.interval.filter(|_| backup.store.location.is_some()),
            not_ready: crate::health::missing(node),
            warnings: warnings(node, meta),
        }
    }

    /// Returns the available voters of a group.
    pub(super) fn available_voters<'a>(&'a self, record: &'a ShardRecord) -> impl Iterator<Item = &'a ReplicaRecord> {
        record.replicas.iter().filter(|replica| replica.role == ReplicaRole::Voter && !self.unavailable.contains_key(&replica.replica))
    }
}

/// Returns `leader` unless it cannot be leading `shard`. A replica remembers its leader until the next election, which may never come.
pub(crate) fn current_leader(meta: &MetaState, overview: &ReplicaAvailability, shard: ShardId, leader: Option<u64>) -> Option<u64> {
    let Some(record) = meta.record(shard) else { return leader };
    // The report that a replica is opening can be older than the election.
    let is_running =
        |replica: &&ReplicaRecord| matches!(overview.cause(replica), None | Some(Unavailability::Opening | Unavailability::Impaired));
    let running = || record.replicas.iter().filter(is_running);
    let running_voters = running().filter(|replica| replica.role == ReplicaRole::Voter).count();
    let has_quorum = model::is_majority(running_voters, record.voting_stores().count());
    leader.filter(|store| has_quorum && running().any(|replica| replica.store == *store))
}
