//! The checks that are too expensive for every ping reply, or that must remember since when a condition holds.

use super::assess::{Assessment, assess};
use super::observe::Observations;
use super::problem::Verdict;
use crate::{ApiHandle, metrics};
use base::tls::Tls;
use futures::future::BoxFuture;
use meta::MetaState;
use meta::placement::held;
use meta::state::ReplicaChange;
use model::{ShardId, Timestamp};
use parking_lot::Mutex;
use proto::node::Health;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage::cold::impact;

const ROUND: Duration = Duration::from_secs(5);
/// Items of each list in a ping reply.
const REPORTED_MAX: usize = 256;
/// Sentences about certificates in each list of a ping reply.
const CERTIFICATES_MAX: usize = 8;
/// How long an assessment serves the requests for single workspaces, of which there can be many.
const ASSESSMENT_LIFETIME: Duration = Duration::from_secs(1);
/// A drain is stalled if no replica change is in progress for this long.
const DRAIN_IDLE_MAX: Duration = Duration::from_secs(60);
/// A replica change is overdue after this time plus the time that its data takes at [`TRANSFER_BYTES_PER_MS_MIN`].
const CHANGE_MS_MAX: i64 = 15 * 60_000;
/// An eighth of the usual speed of a snapshot.
const TRANSFER_BYTES_PER_MS_MIN: u64 = 4096;

/// What the monitor remembers between rounds. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct Monitor {
    /// Since when each draining store has waited for a replica change.
    idle_drains: Mutex<BTreeMap<u64, Duration>>,
    assessment: Mutex<Option<(Duration, Arc<Assessment>)>>,
    tls: OnceLock<Tls>,
}

impl Monitor {
    pub(super) fn note_drains(&self, meta: &MetaState, now: Duration) {
        let mut idle = self.idle_drains.lock();
        let draining = meta.stores.values().filter(|store| store.is_draining).map(|store| store.store_id);
        let waiting = draining.filter(|store| meta.changes.is_empty() && held(meta, *store) > 0);
        *idle = waiting.map(|store| (store, idle.get(&store).copied().unwrap_or(now))).collect();
    }

    pub(super) fn stalled_drains(&self, now: Duration) -> Vec<u64> {
        self.idle_drains.lock().iter().filter(|(_, since)| now.saturating_sub(**since) >= DRAIN_IDLE_MAX).map(|(store, _)| *store).collect()
    }
}

/// Includes the state of the certificates of `tls` in this node's report, starting now.
pub fn report_certificates(node: &ApiHandle, tls: Tls) {
    node.monitor().tls.get_or_init(|| tls);
    cluster::monitor::set_findings(node.cluster(), certificate_findings(node));
}

fn certificate_findings(node: &ApiHandle) -> Health {
    let mut report = node.monitor().tls.get().map(Tls::report).unwrap_or_default();
    report.faults.truncate(CERTIFICATES_MAX);
    report.expiring.truncate(CERTIFICATES_MAX);
    Health { certificate_faults: report.faults, expiring_certificates: report.expiring, ..Health::default() }
}

/// Updates this node's report and the metric of the verdict. Runs until dropped.
pub fn run(node: Arc<ApiHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut was_leaderless = BTreeSet::new();
        loop {
            tokio::time::sleep_until(base::ticks::next(ROUND)).await;
            let (meta, leaderless) = (node.cluster().meta().get(), BTreeSet::from_iter(node.cluster().leaderless_groups()));
            // A report outlasts an election, so it names only the groups that had no leader in two rounds.
            let leaderless_groups = leaderless.intersection(&was_leaderless).copied().take(REPORTED_MAX).collect();
            cluster::monitor::set_findings(node.cluster(), Health { leaderless_groups, ..findings(&node, &meta) });
            was_leaderless = leaderless;
            node.monitor().note_drains(&meta, node.cluster().clock().monotonic());
            let verdict = recent_assessment(&node).verdict;
            for candidate in Verdict::ALL {
                metrics::set_verdict(candidate.name(), candidate == verdict);
            }
        }
    })
}

/// Returns an assessment that is at most [`ASSESSMENT_LIFETIME`] old.
pub(super) fn recent_assessment(node: &ApiHandle) -> Arc<Assessment> {
    let (mut cached, now) = (node.monitor().assessment.lock(), node.cluster().clock().monotonic());
    if let Some((_, assessment)) = cached.as_ref().filter(|(at, _)| now.saturating_sub(*at) < ASSESSMENT_LIFETIME) {
        return Arc::clone(assessment);
    }
    let meta = node.cluster().meta().get();
    let assessment = Arc::new(assess(&meta, &Observations::of(node, &meta, &node.cluster().availability(&meta))));
    *cached = Some((now, Arc::clone(&assessment)));
    assessment
}

fn findings(node: &ApiHandle, meta: &MetaState) -> Health {
    let shards = node.storage().shards().all();
    let damaged = shards.iter().filter(|local| local.shard.damaged_days().iter().any(|(_, has_samples)| *has_samples));
    // Only the leader knows how much data it has to send.
    let overdue = meta.changes.values().filter(|change| {
        let shard = ShardId(change.shard);
        let bytes = node.storage().shards().get(shard).map_or(0, |local| local.shard.stored_bytes());
        node.cluster().groups().group(shard).is_some_and(|group| group.is_leader())
            && is_overdue(change, bytes, node.cluster().time().latest())
    });
    let troubled = node.forward().troubled();
    let failing = rules::health::failing_workspaces(node.rules());
    let needs_rebuild = node.storage().db().damaged_files().is_ok_and(|files| files.iter().any(|file| !file.can_be_dropped()));
    Health {
        has_database_errors: needs_rebuild || node.storage().db().background_errors() > 0,
        damaged_shards: damaged.map(|local| local.id.0).take(REPORTED_MAX).collect(),
        overdue_changes: overdue.map(|change| change.shard).collect(),
        failing_rules: failing.rules.into_iter().take(REPORTED_MAX).collect(),
        waiting_rules: failing.waiting_rules.into_iter().take(REPORTED_MAX).collect(),
        failing_notifications: failing.notifications.into_iter().take(REPORTED_MAX).collect(),
        unreadable_cold_days: impact::unreadable_workspaces(node.storage()).into_iter().take(REPORTED_MAX).collect(),
        forwarding_behind: troubled.behind.into_iter().take(REPORTED_MAX).collect(),
        forwarding_losses: troubled.losses.into_iter().take(REPORTED_MAX).collect(),
        series_limited: node.ingest().series_refusals().workspaces(meta).into_iter().take(REPORTED_MAX).collect(),
        rate_limited: node.ingest().rate_refusals().workspaces(meta).into_iter().take(REPORTED_MAX).collect(),
        refusals: super::refusals::report(node),
        lacks_cold_backups: impact::lacks_backups(node.storage()),
        ..certificate_findings(node)
    }
}

pub(super) fn is_overdue(change: &ReplicaChange, bytes: u64, now_ms: Timestamp) -> bool {
    now_ms.saturating_sub(change.began_ms) > CHANGE_MS_MAX.saturating_add_unsigned(bytes / TRANSFER_BYTES_PER_MS_MIN)
}
