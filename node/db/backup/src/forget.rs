//! Removes backups of this cluster, and the objects that no remaining backup refers to.
//!
//! A manifest goes before its objects, so no backup is ever listed with parts missing. No backup runs meanwhile, because the meta group
//! runs one job at a time. The job writes nothing to the store, and leaves objects alone whose names are not those of the format.

mod references;

use crate::error::{BackupError, Result};
use crate::expiry::Policy;
use crate::format::names;
use crate::inventory::Inventory;
use crate::jobs::{Attempt, ROUND, lacked_space};
use crate::store::Store;
use crate::{archive, copies};
use meta::backup::Progress;
use references::References;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Backups that one expiry removes. A mistaken `--backup.keep` thus costs one backup in each interval, and not all at once.
pub(crate) const EXPIRED_AT_ONCE_MAX: usize = 2;

/// The names and sizes of the objects in `backups/`, by backup.
type Folders = BTreeMap<String, Vec<(String, u64)>>;

pub(crate) async fn run(attempt: &Attempt, backup: Option<&str>) -> Result<()> {
    let (store, meta) = (&attempt.own_folder()?, attempt.node.cluster().meta().get());
    let folders = folders(store).await?;
    let mut ids = archive::ids(store).await?;
    ids.extend(folders.keys().cloned());
    copies::note_foreign(attempt, store, &ids).await?;
    // This also stops a job that was running when the disks were copied.
    copies::check_removal(attempt.node.cluster())?;
    ids.extend(backup.map(str::to_owned));
    let mut inventory = Inventory::read(store, ids, &meta.backup.catalog.backups).await;
    inventory.vanished.retain(|id| Some(id.as_str()) != backup);
    let (unwanted, mut references) = loop {
        let unwanted = backup.map_or_else(|| expired(attempt, &mut inventory), |id| vec![id.to_owned()]);
        let mut references = References::of_vanished(&inventory.vanished);
        let mut has_new_damage = false;
        for (id, found) in inventory.backups.iter_mut().filter(|(id, _)| !unwanted.contains(id)) {
            has_new_damage |= references.add(store, id, found, &folders).await;
        }
        // A damaged backup does not count as one to keep, so an older one may have to stay.
        if !has_new_damage || backup.is_some() {
            break (unwanted, references);
        }
    };
    store.remove_temporary_files(attempt.advance(&Progress::default())).await?;
    let mut removal = Removal { attempt, store, progress: Progress::default(), confirmed_at: None, failed: None, lost: Duration::ZERO };
    for id in &unwanted {
        if removal.delete(&names::manifest(id), 0).await? {
            inventory.backups.remove(id);
        } else if let Some(found) = inventory.backups.get_mut(id) {
            references.add(store, id, found, &folders).await;
        }
    }
    inventory.record(attempt).await?;
    // The folders go with the last backup.
    let store = &store.in_use(!inventory.backups.is_empty());
    removal.store = store;
    // These hold the wrapped keys, and go first.
    let orphans = folders.iter().filter(|(id, _)| !inventory.backups.contains_key(*id) && !inventory.vanished.contains(*id));
    for (name, bytes) in orphans.flat_map(|(_, objects)| objects) {
        removal.delete(name, *bytes).await?;
    }
    let mut days = store.list(names::DAYS);
    while let Some((name, bytes)) = days.next().await? {
        if references.is_unused(&name) {
            removal.delete(&name, bytes).await?;
        }
    }
    attempt.advance(&removal.progress).await?;
    removal.failed.or_else(|| references.into_error()).map_or(Ok(()), Err)
}

async fn folders(store: &Store) -> Result<Folders> {
    let (mut objects, mut folders) = (store.list(names::BACKUPS), Folders::new());
    while let Some((name, bytes)) = objects.next().await? {
        if let Some(id) = names::backup_of(&name) {
            folders.entry(id.to_owned()).or_default().push((name, bytes));
        }
    }
    Ok(folders)
}

/// Marks the expired backups, and returns those to remove now.
fn expired(attempt: &Attempt, inventory: &mut Inventory) -> Vec<String> {
    let meta = attempt.node.cluster().meta().get();
    let mut policy = Policy::new(&attempt.node.cluster().config().backup, &meta, attempt.job.started_ms);
    let needs_space = meta.backup.jobs.iter().rev().find(|job| job.id != attempt.job.id).is_some_and(lacked_space);
    // This frees the backup that the next one would replace, and no more: the store may be full for a reason that has nothing to do with them.
    if needs_space {
        policy.keep = policy.keep.saturating_sub(1).max(1);
    }
    let candidates = inventory.backups.values().filter_map(|found| Some((found.manifest.as_ref().ok()?, found.stored.damage.is_some())));
    let mut expired = policy.plan(candidates).expired;
    for (id, found) in &mut inventory.backups {
        found.stored.is_expired = expired.contains(id);
    }
    if !needs_space {
        expired.truncate(EXPIRED_AT_ONCE_MAX);
    }
    expired
}

/// Deletes objects, and continues past those that the store refuses to delete.
struct Removal<'a> {
    attempt: &'a Attempt,
    store: &'a Store,
    progress: Progress,
    confirmed_at: Option<Instant>,
    /// The first failure.
    failed: Option<BackupError>,
    /// The time that failures have taken.
    lost: Duration,
}

impl Removal<'_> {
    /// Returns whether the object is gone. Fails once failures have taken as long as `--backup.timeout`.
    async fn delete(&mut self, name: &str, bytes: u64) -> Result<bool> {
        // A node that was paused must not delete what a later backup has uploaded.
        if self.confirmed_at.is_none_or(|at| at.elapsed() >= ROUND / 2) {
            self.confirmed_at = Some(Instant::now());
            self.attempt.advance(&self.progress).await?;
        }
        let began = Instant::now();
        let Err(error) = self.store.delete(name).await else {
            self.progress.bytes += bytes;
            return Ok(true);
        };
        self.lost += began.elapsed();
        let first = self.failed.get_or_insert(error.into());
        if self.lost >= self.attempt.node.cluster().config().backup.store.timeout { Err(first.clone()) } else { Ok(false) }
    }
}
