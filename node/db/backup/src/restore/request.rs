//! Chooses the backup of a restore, and checks that the restore overwrites nothing.

use super::choice::{self, Destination, fits};
use super::plan::Range;
use crate::Manifest;
use crate::archive::{self, Archive};
use crate::error::{BackupError, Result};
use crate::store::Store;
use cluster::meta_client::newest;
use futures::future::BoxFuture;
use meta::MetaState;
use meta::backup::{Job, JobState, Restore, Task};
use meta::retention::DAY_MS;
use meta::state::WorkspaceRecord;
use model::WorkspaceId;
use std::sync::Arc;
use storage::StorageHandle;
use storage::read::fragment_service::{Found, ReadKind, ReadSpec};
use storage::read::scatter::scatter;
use tokio::time::Instant;

/// A restore as the operator asks for it.
#[derive(Debug)]
pub struct Request {
    /// The parameters. Their `backup` is replaced.
    pub restore: Restore,
    /// The backup's ID, or `None` for the newest that fits.
    pub backup: Option<String>,
}

/// Returns the parameters of the job.
///
/// # Errors
/// There is no such backup or several clusters have one, its key is not here, or the restore would overwrite something.
pub fn resolve<'a>(node: &'a StorageHandle, store: &'a Store, Request { mut restore, backup }: Request) -> BoxFuture<'a, Result<Restore>> {
    Box::pin(async move {
        let meta = Box::pin(newest(node.cluster())).await.map_err(BackupError::unavailable)?;
        let default = meta.workspaces.get(WorkspaceId::DEFAULT).filter(|_| meta.workspaces.contains_key(WorkspaceId::SYSTEM));
        let default = default.ok_or_else(|| BackupError::unavailable("the cluster is still bootstrapping"))?;
        restore.backup = match backup {
            Some(id) => id,
            None => {
                let destination = Destination { cluster: &node.cluster().cluster_id(), created_ms: default.created_ms };
                let listed = archive::list(store).await?;
                let chosen = choice::newest(&listed, restore.workspace.as_deref(), destination)?;
                if let Some(id) = &restore.workspace {
                    let hidden = meta.hidden_with_id(id).filter(|(_, hidden)| hidden.has_samples).map(|(_, hidden)| hidden.at_ms);
                    let deletions = hidden.chain(meta.backup.deleted_workspaces.get(id).into_iter().flatten().copied()).collect();
                    choice::ensure_one_holder(&listed, destination.cluster, id, &deletions)?;
                }
                chosen
            }
        };
        let manifest = Archive::open(node, store, &restore.backup).await?.manifest;
        match &restore.workspace {
            Some(id) if !fits(&manifest, Some(id)) => {
                let alternative = choice::alternative(&archive::list(store).await?, &manifest.cluster, id);
                Err(BackupError::NotFound { what: format!("workspace {id} in backup {}; {alternative}", manifest.id) })
            }
            Some(id) if restore.rename.is_none() && meta.workspaces.get(id).is_some_and(|existing| !existing.awaits_restore()) => {
                Err(BackupError::refused(format_args!("workspace {id} exists; restore it beside that one with --as ALIAS")))
            }
            Some(_) => Ok(restore),
            None if !fits(&manifest, None) => {
                Err(BackupError::refused(format_args!("backup {} holds only one workspace; name it with --workspace", manifest.id)))
            }
            None => ensure_empty(node, &meta, default, &manifest).await.map(|()| restore),
        }
    })
}

/// Samples that senders may have written to `default` since the backup do not count.
async fn ensure_empty(node: &StorageHandle, meta: &MetaState, default: &WorkspaceRecord, manifest: &Manifest) -> Result<()> {
    let remedy = "start a new cluster, or use --workspace to restore one workspace, with --as if it exists";
    let refuse = |what: &str| Err(BackupError::refused(format_args!("the cluster is not empty: {what}; {remedy}")));
    for workspace in meta.workspaces.values() {
        if !workspace.is_built_in() {
            return refuse(&format!("it has the workspace {}", workspace.id));
        }
        if meta::built_in_alerts::has_user_rules(workspace) || workspace.service.alert_manager.is_some() {
            return refuse(&format!("workspace {} has rules or an Alertmanager definition", workspace.id));
        }
    }
    let directory = &meta.directory;
    if directory.users.len() + directory.groups.len() + directory.roles.len() + directory.policies.len() > 0 {
        return refuse("it has users, groups, roles or policies");
    }
    let has_filled = |job: &Job| {
        matches!(job.task, Task::Restore(_)) && job.state == JobState::Succeeded && job.workspaces.contains(WorkspaceId::DEFAULT)
    };
    let last_ms = if manifest.cluster == node.cluster().cluster_id() || meta.backup.jobs.iter().any(has_filled) {
        manifest.started_ms
    } else {
        // A sender delivers what it has buffered, as far back as the windows allow. The index of series knows only whole days.
        let window_ms = default.limits.late_window_ms.max(default.limits.out_of_order_window_ms);
        (manifest.started_ms.saturating_sub(window_ms) / DAY_MS * DAY_MS).saturating_sub(1)
    };
    if last_ms >= 0 && has_series(node, default, (0, last_ms)).await? {
        return refuse("workspace default has samples from before the backup");
    }
    Ok(())
}

/// Whether a workspace has samples on the days of a time range.
pub(super) async fn has_series(node: &StorageHandle, workspace: &WorkspaceRecord, (first_ms, last_ms): Range) -> Result<bool> {
    let spec = ReadSpec { limit: Some(1), ..ReadSpec::new(ReadKind::Series, first_ms, last_ms) };
    let found = Box::pin(scatter(node, workspace, spec, Instant::now() + node.cluster().config().query.timeout, &Arc::default())).await;
    Ok(found.map_err(BackupError::unavailable)?.iter().any(|found| matches!(found, Found::Series(series) if !series.is_empty())))
}
