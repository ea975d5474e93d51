//! Supplies the [health model](crate::health) with the measurements of this node, and takes its snapshots.

use crate::health::thresholds::{COMMIT_MAX, DOWN_AFTER};
use crate::health::{
    HealthObservations, HealthSnapshot, ImpairmentCause, OldestCalls, OwnState, ReplicaAvailability, Report, ResourceWatch, Round,
    Unavailability, Unwritable, Window,
};
use crate::peers::{header, request};
use crate::time::NoTime;
use crate::{ClusterHandle, metrics};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use meta::MetaState;
use meta::state::ShardRecord;
use model::quorum::majority_of;
use model::{ReplicaId, ShardId, StoreId};
use proto::node::{Health, PingRequest, StoppedReplica};
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The pause between rounds is random, so that they do not fall into step with a process that is paused periodically.
const ROUND_MS: std::ops::Range<u64> = 250..750;
/// The lateness of a timer is the median of so many rounds.
const ROUNDS: usize = 9;
/// Exceeds a jumbo frame.
static PADDING: [u8; 9 << 10] = [0; 9 << 10];
/// A node probes one peer in this time, so the traffic does not grow with the cluster.
const PROBE_INTERVAL: Duration = Duration::from_millis(2500);
/// The pause between probes of all peers, while one of them has failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

impl ClusterHandle {
    /// Returns the health of all nodes now.
    #[must_use]
    pub fn health(&self) -> HealthSnapshot {
        let own = OwnState {
            is_stopping: self.is_stopping(),
            is_shutting_down: self.is_shutting_down(),
            is_disk_full: self.disk_state().is_full(),
            is_reserve_spent: self.disk_state().is_reserve_spent(),
        };
        let seen = Arc::clone(&self.observations().read());
        HealthSnapshot { store: self.store_id(), own, seen, meta: self.meta().get(), now: self.clock().monotonic() }
    }

    /// Changes the model. `change` gets the monotonic time.
    pub(crate) fn observe<T>(&self, change: impl FnOnce(&mut HealthObservations, Duration) -> T) -> T {
        let now = self.clock().monotonic();
        change(Arc::make_mut(&mut self.observations().write()), now)
    }

    /// Whether this node may lead, and take work from other nodes.
    #[must_use]
    pub fn is_fit(&self) -> bool {
        self.health().is_fit() && self.time().now().is_ok()
    }

    /// Returns which of the replicas in `meta` are available. O(replicas).
    #[must_use]
    pub fn availability(&self, meta: &MetaState) -> ReplicaAvailability {
        self.health().availability(meta, stopped_here(self, meta))
    }

    /// Returns the shards that cannot take writes. O(replicas).
    #[must_use]
    pub fn unwritable_shards(&self, meta: &MetaState) -> BTreeMap<u64, Unwritable> {
        self.health().unwritable_shards(meta, &self.availability(meta), &self.all_findings())
    }

    /// Returns this node's last findings, with the current state of its disk and clock.
    #[must_use]
    pub fn findings(&self) -> Health {
        let time = self.time().now();
        let health = self.health();
        Health {
            is_disk_full: health.own.is_disk_full,
            is_reserve_spent: health.own.is_reserve_spent,
            lacks_time: time.is_err(),
            has_wrong_key: health.has_wrong_key(),
            is_clock_off: matches!(time, Err(NoTime::ClockOff { .. } | NoTime::Split { .. })),
            overdue: self.duties().report(),
            ..health.seen.findings.clone()
        }
    }

    /// Returns the last findings of each node that has reported any, and the current ones of this node.
    #[must_use]
    pub fn all_findings(&self) -> BTreeMap<StoreId, Health> {
        let own = Health { leaderless_groups: self.leaderless_groups(), ..self.findings() };
        let others = self.health().all_conditions().into_iter().filter_map(|(store, conditions)| Some((store, conditions.health?)));
        others.chain([(self.store_id(), own)]).collect()
    }
}

/// Replaces the findings that this node reports.
pub fn set_findings(node: &ClusterHandle, findings: Health) {
    node.observe(|seen, _| seen.findings = findings);
}

/// Records whether this node's key file differs from the cluster's. Returns whether that has changed.
pub fn set_wrong_key(node: &ClusterHandle, is_wrong: bool) -> bool {
    node.observe(|seen, _| std::mem::replace(&mut seen.has_wrong_key, is_wrong) != is_wrong)
}

/// Records that a replica did not open. Returns whether it has failed for long enough to be replaced.
pub fn note_open_failure(node: &ClusterHandle, replica: ReplicaId, cause: Unavailability, is_replaceable: bool) -> bool {
    node.observe(|seen, now| seen.note_open_failure(replica, cause, is_replaceable, now))
}

/// Forgets the replicas that `meta` no longer lists.
pub fn retain_listed(node: &ClusterHandle, meta: &MetaState) {
    node.observe(|seen, _| seen.retain_listed(meta));
}

/// The replicas that `meta` places on this node and that do not run.
fn stopped_here(node: &ClusterHandle, meta: &MetaState) -> BTreeMap<ReplicaId, Unavailability> {
    let health = node.health();
    let lost = node.groups().lost();
    let stopped = |record: &ShardRecord| {
        let shard = ShardId(record.shard);
        let replica = ReplicaId(meta.replica_on(shard, health.store)?.replica);
        let cause = match node.groups().group(shard).filter(|group| group.replica() == replica) {
            Some(group) => group.halted()?.halt.into(),
            None if lost.iter().any(|lost| lost.replica == replica) => Unavailability::Lost,
            None => health.seen.open_failure(replica).unwrap_or(Unavailability::Opening),
        };
        // Data under another key looks like a format of another version.
        let is_locked = cause == Unavailability::UnknownFormat && health.has_wrong_key();
        Some((replica, if is_locked { Unavailability::MissingKey } else { cause }))
    };
    meta.records().filter_map(stopped).collect()
}

/// Lists the stopped replicas of this node for a ping reply.
#[must_use]
pub fn stopped_replicas(node: &ClusterHandle) -> Vec<StoppedReplica> {
    let stopped = stopped_here(node, &node.meta().get()).into_iter();
    stopped.map(|(replica, cause)| StoppedReplica { replica: replica.0, cause: cause.name().to_owned() }).collect()
}

/// Sets the gauge of unavailable replicas for every cause.
pub(crate) fn publish_metrics(node: &ClusterHandle) {
    let meta = node.meta().get();
    let causes: Vec<Unavailability> = node.availability(&meta).unavailable(&meta).map(|(.., cause)| cause).collect();
    for cause in Unavailability::ALL {
        metrics::set_unavailable_replicas(cause.name(), causes.iter().filter(|found| **found == cause).count());
    }
}

/// Measures this node and compares it with the others. Runs until dropped.
pub fn run(node: Arc<ClusterHandle>, oldest_calls: impl Fn() -> OldestCalls + Send + 'static) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut lateness = Window::<ROUNDS>::default();
        let mut resources = ResourceWatch::default();
        loop {
            let pause = Duration::from_millis(rand::rng().random_range(ROUND_MS));
            let due = node.clock().monotonic() + pause;
            sleep(pause).await;
            let now = node.clock().monotonic();
            lateness.push(now.saturating_sub(due));
            let groups = node.groups().list();
            let mut report = Report {
                sync: node.groups().sync_delay(),
                commit: commit_delay(&node, &groups),
                apply: groups.iter().map(raft::Group::apply_delay).max().unwrap_or_default(),
                schedule: lateness.reached_by(majority_of(ROUNDS)),
                lacks_descriptors: resources.note_descriptors(base::connections::are_descriptors_exhausted()),
                ..Report::default()
            };
            resources.note_calls(oldest_calls(), now, &mut report);
            compare(&node, report);
        }
    })
}

/// A group counts only if its other voters could commit without this node. Otherwise another leader would do no better.
fn commit_delay(node: &ClusterHandle, groups: &[raft::Group]) -> Duration {
    let waiting: Vec<_> = groups.iter().filter(|group| group.commit_delay() >= COMMIT_MAX).collect();
    if waiting.is_empty() {
        return Duration::ZERO;
    }
    let health = node.health();
    let replicas = node.availability(&health.meta);
    let can_commit = |store: StoreId| store != health.store && !health.is_unfit(store);
    let counted = waiting.into_iter().filter(|group| replicas.has_quorum_of(&health.meta, &group.status(), can_commit));
    counted.map(raft::Group::commit_delay).max().unwrap_or_default()
}

fn compare(node: &ClusterHandle, report: Report) {
    let before = node.health().impaired();
    let meta = node.meta().get();
    let others = node.others().into_keys().collect();
    let heartbeat = node.config().cluster.heartbeat;
    node.observe(|seen, now| seen.note_round(report, &Round { store: node.store_id(), others, meta: &meta, heartbeat, now }));
    let health = node.health();
    metrics::set_delays(health.report());
    let after = health.impaired();
    for (store, found) in after.iter().filter(|(store, found)| !before.contains_key(store) && found.cause != ImpairmentCause::Unreachable) {
        tracing::warn!(%store, cause = found.cause.name(), "a node is impaired: {}", health.describe(*found));
    }
    for (store, _) in before.iter().filter(|(store, found)| !after.contains_key(store) && found.cause != ImpairmentCause::Unreachable) {
        tracing::info!(%store, "a node is no longer impaired");
    }
}

/// Probes the connections that carry writes and queries. Pings and heartbeats are small, and pass where a wrong MTU stops these.
///
/// Runs until dropped.
pub fn run_probes(node: Arc<ClusterHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut has_failed = false;
        for turn in 0usize.. {
            sleep(if has_failed { RETRY_INTERVAL } else { PROBE_INTERVAL }).await;
            let mut peers = Vec::from_iter(node.others());
            peers.retain(|(store, _)| !node.health().is_silent_for(*store, DOWN_AFTER));
            if !has_failed && !peers.is_empty() {
                peers = vec![peers.swap_remove(turn % peers.len())];
            }
            has_failed = join_all(peers.iter().map(|(store, address)| drops_probe(&node, *store, address))).await.contains(&true);
        }
    })
}

async fn drops_probe(node: &ClusterHandle, store: StoreId, address: &str) -> bool {
    let header = Some(header(&node.cluster_id(), node.store_id().0, PROBE_TIMEOUT));
    let message = PingRequest { header, padding: Bytes::from_static(&PADDING), ..PingRequest::default() };
    let answer = async { node.peers().client(address).ok()?.ping(request(message, PROBE_TIMEOUT)).await.ok() };
    let is_answered = timeout(PROBE_TIMEOUT, Box::pin(answer)).await.is_ok_and(|answer| answer.is_some());
    node.observe(|seen, now| seen.note_probe(store, is_answered, now))
}
