//! Removes backups of this cluster, and the objects that no remaining backup refers to.
//!
//! A manifest goes before its objects, so no backup is ever listed with parts missing. No backup runs meanwhile, because the meta group
//! runs one job at a time.

use crate::archive;
use crate::error::{BackupError, Result};
use crate::format::documents::Listing;
use crate::format::envelope::Keys;
use crate::format::names;
use crate::jobs::{Attempt, ROUND};
use crate::store::Store;
use meta::backup::{JobState, Progress, Task};
use std::collections::BTreeSet;
use tokio::time::Instant;

pub(crate) async fn run(attempt: &Attempt, backup: Option<&str>) -> Result<()> {
    let (store, mut progress) = (attempt.own_folder()?, Progress::default());
    let unwanted = match backup {
        Some(id) => vec![id.to_owned()],
        None => expired(attempt, &store).await?,
    };
    attempt.advance(&progress).await?;
    store.remove_temporary_files(attempt.advance(&progress)).await?;
    for id in &unwanted {
        store.delete(&names::manifest(id)).await?;
    }
    let kept: BTreeSet<String> = archive::ids(&store).await?.into_iter().collect();
    // These hold the wrapped keys, and go first.
    let is_kept = |name: &str| name.split('/').nth(1).is_some_and(|id| kept.contains(id));
    sweep(attempt, &store, names::BACKUPS, &is_kept, &mut progress).await?;
    let stems = referenced(&store, &kept).await.map_err(|error| match error {
        BackupError::Damaged { .. } => BackupError::refused(format_args!("{error}; no day is removed until its backup is forgotten too")),
        other => other,
    })?;
    sweep(attempt, &store, names::DAYS, &|name| stems.contains(names::stem_of(name)), &mut progress).await?;
    attempt.advance(&progress).await
}

/// The scheduled backups beyond the number to keep, except one that a failed restore needs in order to resume.
async fn expired(attempt: &Attempt, store: &Store) -> Result<Vec<String>> {
    let mut scheduled = Vec::new();
    for id in archive::ids(store).await? {
        if archive::manifest(store, &id).await?.is_scheduled {
            scheduled.push(id);
        }
    }
    scheduled.truncate(scheduled.len().saturating_sub(attempt.node.config().backup.keep));
    for job in &attempt.node.meta().get().backup.jobs {
        if let (Task::Restore(restore), JobState::Failed) = (&job.task, job.state) {
            scheduled.retain(|id| *id != restore.backup);
        }
    }
    Ok(scheduled)
}

/// The stems of the day objects that these backups refer to.
async fn referenced(store: &Store, backups: &BTreeSet<String>) -> Result<BTreeSet<String>> {
    let mut stems = BTreeSet::new();
    for id in backups {
        for workspace in archive::manifest(store, id).await?.workspaces {
            for name in &workspace.listings {
                let listing: Listing = store.document(&Keys::default(), name).await?;
                stems.extend(listing.days.into_iter().map(|day| day.stem));
            }
        }
    }
    Ok(stems)
}

async fn sweep(
    attempt: &Attempt,
    store: &Store,
    folder: &str,
    is_kept: &(dyn Fn(&str) -> bool + Sync),
    progress: &mut Progress,
) -> Result<()> {
    let (mut objects, mut confirmed_at) = (store.list(folder), None::<Instant>);
    while let Some((name, bytes)) = objects.next().await? {
        if is_kept(&name) {
            continue;
        }
        // A node that was paused must not delete what a later backup has uploaded.
        if confirmed_at.is_none_or(|at| at.elapsed() >= ROUND / 2) {
            confirmed_at = Some(Instant::now());
            attempt.advance(progress).await?;
        }
        store.delete(&name).await?;
        progress.bytes += bytes;
    }
    Ok(())
}
