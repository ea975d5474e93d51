//! Keeps a cluster that may be a [copy](cluster::copies) from removing or displacing the backups of its original, whose folder it shares.

use crate::archive;
use crate::error::{BackupError, Result};
use crate::jobs::{self, Attempt};
use crate::store::Store;
use cluster::ClusterHandle;
use cluster::copies::{self, Restriction, UNCONFIRMED};
use cluster::meta_client::newest;
use futures::future::BoxFuture;
use meta::backup::{BackupCommand, Origin};
use objects::ObjectError;
use std::collections::BTreeSet;

const READ_ONLY: &str = "no backup is removed while a node has --cold.read-only, because this cluster may be a copy; remove the flag, or \
     give a copy its own backups with `flotilla ctl clone create`";
const NO_SCHEDULE: &str = "no scheduled backups are made, because this cluster may be a copy; see `flotilla ctl confirm-original`";
const NO_CREATION: &str = "no backup is made, because this cluster may be a copy; see `flotilla ctl confirm-original`, or give a copy its \
     own backups with `flotilla ctl clone create`";
const NO_OWN_ID: &str = "the cluster has not taken its new ID yet";

/// Whether `--cold.read-only` marks the cluster as a copy. A clone with its own ID has its own folder.
fn is_read_only(node: &ClusterHandle) -> bool {
    let mut others = node.health().all_conditions().into_iter().filter(|(store, _)| node.health().is_reachable(*store));
    let has_flag = node.config().cold.read_only || others.any(|(_, conditions)| conditions.cold.is_some_and(|cold| cold.is_read_only));
    has_flag && !node.copies().has(Restriction::SharedColdFolder)
}

/// Fails while the meta state still names the folder of the cluster that this one was cloned or recovered from.
pub(crate) fn check_folder(node: &ClusterHandle) -> Result<()> {
    if copies::has_own_id(node) { Ok(()) } else { Err(BackupError::unavailable(NO_OWN_ID)) }
}

/// Fails unless the cluster may remove backups.
pub(crate) fn check_removal(node: &ClusterHandle) -> Result<()> {
    check_unrestricted(node)?;
    foreign_warning(node).map_or(Ok(()), |warning| Err(BackupError::refused(warning)))
}

fn foreign_warning(node: &ClusterHandle) -> Option<String> {
    let id = node.meta().get().backup.foreign.clone()?;
    Some(format!(
        "no backup is removed, because another cluster with this one's ID has made backup {id}; stop the one that is a copy, and run \
         `flotilla ctl confirm-original` in the other"
    ))
}

/// Stops the removal of backups if another cluster has made one of `ids`, which were listed in this cluster's `folder`. Backups continue,
/// because this cluster may be the original.
pub(crate) async fn note_foreign(attempt: &Attempt, folder: &Store, ids: &BTreeSet<String>) -> Result<()> {
    let meta = attempt.node.cluster().meta().get();
    for id in ids.iter().rev().take_while(|id| Some(*id) > meta.backup.foreign.as_ref()) {
        match meta.backup.origin(id) {
            Origin::Own => continue,
            Origin::ForeignIfComplete => match archive::manifest(folder, id).await {
                // The copy may run a newer version.
                Ok(_) | Err(BackupError::Object(ObjectError::UnknownFormat { .. })) => {}
                Err(error) if error.is_damage() => continue,
                Err(error) => return Err(error),
            },
            Origin::Foreign => {}
        }
        // This fails if the job has ended, in which case `meta` may lack a later one.
        attempt.change(BackupCommand::Foreign { backup: id.clone() }).await?;
        tracing::error!(backup = id, "another cluster makes backups in the same folder; their removal is paused");
        break;
    }
    Ok(())
}

/// Resumes the removal of backups if those of another cluster have stopped it, and returns whether they had. They then count as this
/// cluster's own.
///
/// # Errors
/// The meta group cannot decide.
pub fn confirm_original(node: &ClusterHandle) -> BoxFuture<'_, Result<bool>> {
    Box::pin(async move {
        if node.config().backup.store.location.is_none() || newest(node).await.map_err(BackupError::unavailable)?.backup.foreign.is_none() {
            return Ok(false);
        }
        jobs::change(node, &jobs::new_id(node)?, BackupCommand::Adopt).await.map(|()| true)
    })
}

/// Fails if the cluster's addresses, names or flags suggest that it is a copy.
fn check_unrestricted(node: &ClusterHandle) -> Result<()> {
    check_folder(node)?;
    if !copies::may_delete(node) {
        return Err(BackupError::refused(UNCONFIRMED));
    }
    if is_read_only(node) { Err(BackupError::refused(READ_ONLY)) } else { Ok(()) }
}

/// Whether the cluster is more likely a copy than a moved original. The schedule of the original would count its backups as its own.
pub(crate) fn is_schedule_paused(node: &ClusterHandle) -> bool {
    node.copies().has(Restriction::Renamed) || (node.copies().has(Restriction::Moved) && is_read_only(node))
}

/// Checks that the cluster may make a backup on request.
///
/// # Errors
/// It is likely to be a copy, whose backup a restore would take for the newest one of the original.
pub fn check_creation(node: &ClusterHandle) -> Result<()> {
    if is_schedule_paused(node) { Err(BackupError::refused(NO_CREATION)) } else { Ok(()) }
}

/// Fails if the cluster may be a copy, and another one has made a backup in `folder` since this one's newest.
pub(crate) async fn check_sole_writer(attempt: &Attempt, folder: &Store) -> Result<()> {
    if check_unrestricted(attempt.node.cluster()).is_ok() {
        return Ok(());
    }
    let (ids, meta) = (archive::ids(folder).await?, attempt.node.cluster().meta().get());
    let newest = meta.backup.catalog.backups.keys().next_back();
    match ids.iter().find(|id| Some(*id) > newest && meta.backup.jobs.iter().all(|job| job.id != **id)) {
        Some(id) => {
            Err(BackupError::refused(format_args!("this cluster may be a copy, and another one has made backup {id} in its folder")))
        }
        None => Ok(()),
    }
}

/// Returns the warnings for the cluster status, apart from that of [`copies::warnings`].
pub(crate) fn warnings(node: &ClusterHandle) -> Vec<String> {
    let has_schedule = node.config().backup.interval.is_some();
    let warnings = [(is_schedule_paused(node), NO_SCHEDULE), (is_read_only(node), READ_ONLY)];
    warnings
        .into_iter()
        .filter(|(applies, _)| has_schedule && *applies)
        .map(|(_, text)| text.to_owned())
        .chain(foreign_warning(node))
        .collect()
}
