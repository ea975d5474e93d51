//! The requests of operators. Each covers the whole cluster, and any node can answer it.

pub use meta::cold::report::{ColdStatus, DamagedDay, Resumed, Rewrite, Verification, WorkspaceStatus};

use super::scrub::ORPHANS_MAX;
use super::survey::{self, Question, ShardReport, Survey};
use super::{ColdError, after_ms, health, owner, store};
use crate::StorageHandle;
use cluster::meta_client::newest;
use futures::future::BoxFuture;
use meta::MetaState;
use meta::clock::is_ahead;
use meta::cold::ColdCommand;
use model::{ShardId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for work in the background.
const WAIT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(250);
/// Errors that a verification reports.
const ERRORS_MAX: usize = 20;

/// Returns the state of the cold tier. It sends nothing to the store and wakes no shard.
pub fn status(node: &Arc<StorageHandle>) -> BoxFuture<'_, ColdStatus> {
    Box::pin(async move {
        let (Survey { shards, unanswered, .. }, meta) = (survey::gather(node, Question::default()).await, node.cluster().meta().get());
        let mut reports: BTreeMap<&str, Vec<&ShardReport>> = BTreeMap::new();
        shards.values().for_each(|report| reports.entry(&report.workspace).or_default().push(report));
        let workspaces = meta.workspaces.values().map(|workspace| WorkspaceStatus {
            id: workspace.id.clone(),
            after_seconds: after_ms(&meta, workspace).map(|ms| ms / 1000),
            unanswered_shards: unanswered.iter().filter(|(_, id)| **id == workspace.id).map(|(shard, _)| *shard).collect(),
            ..sum(&reports.remove(workspace.id.as_str()).unwrap_or_default())
        });
        let of_nodes = health::reports(node).into_iter().flat_map(|(store, report)| {
            let name = health::name_of(node, store);
            report.problems.into_iter().map(move |problem| format!("node {name}: {problem}"))
        });
        let mut problems: Vec<String> = health::pause(&meta).into_iter().chain(health::differing_flags(node)).chain(of_nodes).collect();
        // The nodes report this only after some seconds.
        let unchecked = shards.iter().find(|(_, report)| report.is_unchecked).map(|(shard, _)| health::unchecked_text(*shard));
        let unchecked = unchecked.filter(|text| !problems.iter().any(|problem| problem.ends_with(text)));
        problems.extend(unchecked);
        let is_configured = node.cluster().config().cold.store.location.is_some();
        // A status without cold days tells the operator that the store can go.
        if !is_configured || meta.workspaces.values().all(|workspace| after_ms(&meta, workspace).is_none()) {
            problems.extend(of_hidden(&meta, "need the store and cannot be counted"));
        }
        ColdStatus {
            is_configured,
            is_read_only: health::is_read_only(node),
            may_be_copy: health::is_read_only(node) || health::check_owner(node).is_err(),
            store_id: meta.cold.as_ref().map(|cold| cold.store_id.clone()),
            default_after_seconds: meta.cold.as_ref().and_then(|cold| cold.after_ms).map(|ms| ms / 1000),
            removal_paused: meta.cold_pause(),
            retired_shards: meta.cold.as_ref().map_or(0, |cold| cold.retired.len()),
            problems,
            workspaces: workspaces.collect(),
        }
    })
}

/// Says of each hidden workspace that its cold days, if any, are left out. `omission` says how.
fn of_hidden<'a>(meta: &'a MetaState, omission: &'a str) -> impl Iterator<Item = String> + 'a {
    meta.hidden_in_cold_store().take(ERRORS_MAX).map(move |hidden| {
        format!("the deleted workspace {} may have cold days, which {omission} {}", hidden.record.id, hidden.until_and_remedy())
    })
}

fn sum(reports: &[&ShardReport]) -> WorkspaceStatus {
    let days = |of: fn(&ShardReport) -> &[u16]| reports.iter().flat_map(|report| of(report)).collect::<BTreeSet<_>>().len();
    let total = |of: fn(&ShardReport) -> u64| reports.iter().map(|report| of(report)).sum();
    WorkspaceStatus {
        local_days: days(|report| &report.local_days),
        cold_days: days(|report| &report.cold_days),
        expired_days: days(|report| &report.expired_days),
        waiting_days: days(|report| &report.waiting_days),
        uploading_days: days(|report| report.uploading_day.as_slice()),
        thawing_days: days(|report| &report.thawing_days),
        local_bytes: total(|report| report.local_bytes),
        objects: total(|report| report.cold_days.len() as u64),
        cold_bytes: total(|report| report.cold_bytes),
        cold_samples: total(|report| report.cold_samples),
        objects_with_deletes: total(|report| report.objects_with_deletes),
        objects_with_old_key: total(|report| report.objects_with_old_key),
        garbage_objects: total(|report| report.garbage_objects),
        damaged: reports.iter().flat_map(|report| report.damaged.iter().cloned()).collect(),
        last_error: reports.iter().find_map(|report| report.errors.first().cloned()),
        ..WorkspaceStatus::default()
    }
}

/// Has the leaders of the shards read every cold object of a workspace, or of all. It reports damage and orphans, and deletes no day object.
///
/// It returns the progress after a few seconds. Call it again with [`Verification::started_ms`] until [`Verification::is_done`].
///
/// # Errors
/// The workspace does not exist, `started_ms` is in the future, or this node cannot use the store.
pub fn verify<'a>(
    node: &'a Arc<StorageHandle>,
    workspace: Option<&'a str>,
    started_ms: Option<Timestamp>,
) -> BoxFuture<'a, Result<Verification, ColdError>> {
    Box::pin(async move {
        let (meta, now_ms) = (newest(node.cluster()).await?, node.cluster().time().now().map_err(ColdError::unavailable)?);
        if let Some(id) = workspace.filter(|id| !meta.workspaces.contains_key(*id)) {
            return Err(ColdError::NoWorkspace { id: id.to_owned() });
        }
        let started_ms = started_ms.unwrap_or(now_ms);
        if started_ms <= 0 || is_ahead(started_ms, now_ms) {
            return Err(ColdError::unavailable("no verification has started at that time: start a new one"));
        }
        let (store, deadline) = (store::check(node).await?, Instant::now() + WAIT);
        let mut question = Question { workspace: workspace.map(str::to_owned), verify_from_ms: Some(started_ms), ..Question::default() };
        let mut verification = loop {
            let verification = progress(started_ms, survey::gather(node, question.clone()).await);
            // Only a leader that has passed a barrier is known to have all references.
            if (verification.is_done && question.is_confirmed) || (!verification.is_done && Instant::now() >= deadline) {
                break verification;
            }
            question.is_confirmed = verification.is_done;
            if !verification.is_done {
                tokio::time::sleep(POLL).await;
            }
        };
        if verification.is_done && workspace.is_none() {
            let store_id = store::store_id(node)?;
            let (folders, meta) = (store.within(&store_id).folders().await?, newest(node.cluster()).await?);
            let is_retired = |shard: u64| meta.cold.iter().any(|cold| cold.retired.contains_key(&shard));
            let is_known =
                |shard: u64| meta.shards.contains_key(&shard) || meta.hidden_shard(ShardId(shard)).is_some() || is_retired(shard);
            verification.errors.extend(of_hidden(&meta, "cannot be verified"));
            for folder in folders.into_iter().filter(|folder| !folder.parse().is_ok_and(is_known)) {
                verification.orphan_count += 1;
                verification.orphans.push(format!("{store_id}/{folder}/"));
            }
        }
        verification.orphans.truncate(ORPHANS_MAX);
        verification.is_recovered = !meta.recoveries.is_empty();
        Ok(verification)
    })
}

fn progress(started_ms: Timestamp, Survey { shards, unanswered, .. }: Survey) -> Verification {
    let mut all = Verification { started_ms, is_done: unanswered.is_empty(), ..Verification::default() };
    for report in shards.into_values() {
        all.is_done &= report.orphans.is_some() && report.verified_objects == report.cold_days.len() as u64;
        all.objects += report.cold_days.len() as u64;
        all.verified_objects += report.verified_objects;
        all.verified_bytes += report.verified_bytes;
        all.damaged.extend(report.damaged);
        all.errors.extend(report.errors);
        let (count, names) = report.orphans.unwrap_or_default();
        all.orphan_count += count;
        all.orphans.extend(names);
    }
    all.errors.truncate(ERRORS_MAX);
    Verification { unanswered_shards: unanswered.into_keys().collect(), ..all }
}

/// Has the objects of a workspace rewritten that are not encrypted with its newest data key. The request is durable when this returns.
///
/// # Errors
/// The workspace does not exist, or the cluster cannot write to the store.
pub fn rewrite<'a>(node: &'a Arc<StorageHandle>, workspace: &'a str) -> BoxFuture<'a, Result<Rewrite, ColdError>> {
    Box::pin(async move {
        store(node).await?;
        health::check_writable(node)?;
        owner::propose(node, ColdCommand::Rewrite { id: workspace.to_owned() }).await?;
        let survey = survey::gather(node, Question { workspace: Some(workspace.to_owned()), ..Question::default() }).await;
        let objects = survey.shards.values().map(|report| report.objects_with_old_key).sum();
        Ok(Rewrite { objects, unanswered_shards: survey.unanswered.into_keys().collect() })
    })
}

/// Ends the pause after a recovery or a conflict, and claims the cluster's folder. Another cluster that still uses it causes a new pause.
///
/// # Errors
/// The cluster cannot write to the store, or the meta group does not answer.
pub fn resume_removal(node: &Arc<StorageHandle>) -> BoxFuture<'_, Result<Resumed, ColdError>> {
    Box::pin(async move {
        let was_paused = newest(node.cluster()).await?.cold_pause();
        store::check(node).await?;
        health::check_owner(node)?;
        if health::is_read_only(node) {
            return Err(ColdError::ReadOnly);
        }
        if was_paused.is_some() {
            owner::propose(node, ColdCommand::Resume { token: owner::new_token(node) }).await?;
            tracing::warn!(was_paused = %serde_json::json!(was_paused), "removal of cold objects resumed");
        }
        Ok(Resumed { was_paused })
    })
}
