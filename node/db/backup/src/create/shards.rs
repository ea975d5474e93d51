//! Waits for the shards of a backup, and leaves out the workspaces whose shards cannot be uploaded.

use super::{pending_shards, unavailable_timeout};
use crate::error::{BackupError, Result};
use crate::jobs::{Attempt, ROUND};
use cluster::health::{ReplicaAvailability, Unavailability};
use meta::MetaState;
use meta::backup::Job;
use meta::state::ReplicaRole;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A backup stops waiting once no shard has made progress for this long.
const STALL_MAX: Duration = Duration::from_secs(15 * 60);

/// Returns a state in which each shard of the job is uploaded or left out.
pub(super) async fn wait(attempt: &Attempt) -> Result<(Arc<MetaState>, Job)> {
    let (mut changes, mut updated) = (attempt.node.cluster().meta().watch(), (attempt.job.updated_ms, Instant::now()));
    let mut blocked_since = None;
    loop {
        let meta = changes.newest();
        let job = meta.backup.running().filter(|job| job.id == attempt.job.id).ok_or(BackupError::Ended)?.clone();
        let pending = pending_shards(&meta, &job);
        if pending.is_empty() {
            return Ok((meta, job));
        }
        if job.updated_ms != updated.0 {
            updated = (job.updated_ms, Instant::now());
        }
        // Shards without a majority get the time that the others take, and then some more.
        let overview = attempt.node.cluster().availability(&meta);
        let blocked: Option<Vec<String>> = pending.iter().map(|(shard, _)| without_majority(&meta, &overview, *shard)).collect();
        blocked_since = blocked.as_ref().and(blocked_since.or_else(|| Some(Instant::now())));
        let reasons = match blocked {
            Some(reasons) if blocked_since.is_some_and(|at| at.elapsed() >= unavailable_timeout(attempt)) => reasons,
            _ if updated.1.elapsed() >= STALL_MAX => pending.iter().map(|(shard, _)| stalled(&job, *shard)).collect(),
            _ => Vec::new(),
        };
        let workspaces: BTreeMap<&str, String> = pending.iter().map(|(_, workspace)| workspace.id.as_str()).zip(reasons).collect();
        for (workspace, reason) in workspaces {
            attempt.leave_out(workspace, BackupError::Refused { reason }).await?;
        }
        let _ = tokio::time::timeout(ROUND, changes.changed()).await;
    }
}

/// Describes the unavailable voters of a shard, if the others are not a majority. A replica that is opening counts as available.
fn without_majority(meta: &MetaState, overview: &ReplicaAvailability, shard: u64) -> Option<String> {
    let voters = || meta.shards.get(&shard).into_iter().flat_map(|record| &record.replicas).filter(|one| one.role == ReplicaRole::Voter);
    let causes =
        voters().filter_map(|replica| Some((replica.store, overview.cause(replica).filter(|cause| *cause != Unavailability::Opening)?)));
    let causes: Vec<String> = causes.map(|(store, cause)| format!("node {store}: {}", cause.name())).collect();
    (!model::is_majority(voters().count() - causes.len(), voters().count()))
        .then(|| format!("shard {shard} has no majority ({})", causes.join(", ")))
}

fn stalled(job: &Job, shard: u64) -> String {
    let cause = job.error.clone().unwrap_or_else(|| format!("shard {shard} has no leader"));
    format!("no progress for {} minutes: {cause}", STALL_MAX.as_secs() / 60)
}
