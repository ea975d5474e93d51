//! The checks that are too expensive for every ping reply, or that must remember since when a condition holds.

use super::assess::{Assessment, assess};
use super::observe::Observations;
use super::problem::Verdict;
use crate::{ApiHandle, metrics};
use base::tls::Tls;
use futures::future::BoxFuture;
use meta::MetaState;
use parking_lot::Mutex;
use proto::node::Health;
use std::collections::BTreeSet;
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

/// What the monitor remembers between rounds. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct Monitor {
    assessment: Mutex<Option<(Duration, Arc<Assessment>)>>,
    tls: OnceLock<Tls>,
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
    let needs_rebuild = node.storage().db().damaged_files().is_ok_and(|files| files.iter().any(|file| !file.can_be_dropped()));
    Health {
        has_database_errors: needs_rebuild || node.storage().db().background_errors() > 0,
        damaged_shards: damaged.map(|local| local.id.0).take(REPORTED_MAX).collect(),
        waiting_rules: rules::health::waiting_workspaces(node.rules()).into_iter().take(REPORTED_MAX).collect(),
        failing_templates: rules::health::workspaces_with_failing_templates(node.rules()).into_iter().take(REPORTED_MAX).collect(),
        unreadable_cold_days: impact::unreadable_workspaces(node.storage()).into_iter().take(REPORTED_MAX).collect(),
        forwarding_losses: node.forward().recent_losses().into_iter().take(REPORTED_MAX).collect(),
        series_limited: node.ingest().series_refusals().workspaces(meta).into_iter().take(REPORTED_MAX).collect(),
        rate_limited: node.ingest().rate_refusals().workspaces(meta).into_iter().take(REPORTED_MAX).collect(),
        refusals: super::refusals::report(node),
        lacks_cold_backups: impact::lacks_backups(node.storage()),
        ..certificate_findings(node)
    }
}
