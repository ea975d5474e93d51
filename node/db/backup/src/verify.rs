//! Reads, decrypts and decodes every object of a backup.

use crate::archive::{self, Archive, workspace_keys};
use crate::error::{BackupError, Result};
use crate::format::documents::{Extras, Identities, Listing, WorkspaceEntry};
use crate::format::names;
use crate::inventory::Inventory;
use crate::jobs::{Attempt, ROUND, note_damage};
use crate::store::pace;
use meta::backup::{CatalogChange, Progress};
use objects::format::day::{DayDirectory, DayEntry, read_block};
use objects::format::envelope::Keys;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The damage that a verification has found so far.
#[derive(Default)]
struct Damage {
    places: usize,
    first: Option<String>,
    /// What is wrong with each damaged day object, by stem.
    days: BTreeMap<String, String>,
}

struct Verification<'a> {
    attempt: &'a Attempt,
    archive: &'a Archive,
    progress: Progress,
    damage: &'a mut Damage,
    /// The damage that was found since the current day began.
    recent: Option<String>,
    /// The first workspace key that is not available.
    missing_key: Option<BackupError>,
    reported_at: Instant,
}

pub(crate) async fn run(attempt: &Attempt, backup: &str) -> Result<()> {
    let mut damage = Damage::default();
    let verified = verify(attempt, backup, &mut damage).await;
    // Damage that was found before another error is recorded too. Without any, a store that has just failed is not asked again.
    if damage.places > 0 || !verified.as_ref().is_err_and(BackupError::is_store_failure) {
        record(attempt, backup, &damage, matches!(verified, Ok(()) | Err(BackupError::Incomplete { .. }))).await?;
    }
    verified
}

async fn verify(attempt: &Attempt, backup: &str, damage: &mut Damage) -> Result<()> {
    let archive = &Archive::open(attempt.node.storage(), &attempt.store, backup).await?;
    let progress = Progress { total_bytes: archive.manifest.bytes, ..Progress::default() };
    let mut verification =
        Verification { attempt, archive, progress, damage, recent: None, missing_key: None, reported_at: Instant::now() };
    if let Some(name) = &archive.manifest.identities {
        verification.note(archive.store.document::<Identities>(&archive.keys, name).await)?;
    }
    for entry in &archive.manifest.workspaces {
        verification.workspace(entry).await?;
    }
    let Verification { progress, damage, missing_key, .. } = verification;
    attempt.advance(&Progress { bytes: if missing_key.is_some() { progress.bytes } else { archive.manifest.bytes }, ..progress }).await?;
    match damage.places {
        0 => missing_key.map_or_else(|| archive.manifest.ensure_complete(), Err),
        places => Err(BackupError::refused(format_args!("backup {backup} is damaged in {places} place(s)"))),
    }
}

/// Updates the catalog, for this backup and for those that share a damaged day with it.
async fn record(attempt: &Attempt, backup: &str, damage: &Damage, is_intact: bool) -> Result<()> {
    let (store, meta) = (attempt.own_folder()?, attempt.node.cluster().meta().get());
    // If the listing fails, the catalog still names the backups.
    let mut ids = archive::ids(&store).await.unwrap_or_default();
    // Whatever enters the catalog counts as this cluster's own.
    crate::copies::note_foreign(attempt, &store, &ids).await?;
    ids.insert(backup.to_owned());
    let mut inventory = Inventory::read(&store, ids, &meta.backup.catalog.backups).await;
    if let Some(found) = inventory.backups.get_mut(backup) {
        if is_intact {
            found.stored.damage = None;
        } else if let Some(first) = &damage.first {
            found.stored.note_damage(first);
        }
    }
    inventory.note_damaged_days(&store, &damage.days).await;
    inventory.record(attempt).await
}

impl Verification<'_> {
    fn note<T>(&mut self, read: std::result::Result<T, impl Into<BackupError>>) -> Result<Option<T>> {
        let read: Result<T> = read.map_err(Into::into);
        if let Err(error) = &read
            && error.is_damage()
        {
            self.damage.places += 1;
            self.damage.first.get_or_insert_with(|| error.to_string());
            self.recent.get_or_insert_with(|| error.to_string());
        }
        note_damage(&mut self.progress, read)
    }

    async fn workspace(&mut self, entry: &WorkspaceEntry) -> Result<()> {
        let archive = self.archive;
        let Some(settings) = self.note(archive.settings(entry).await)? else { return Ok(()) };
        crate::gaps::note(&mut self.progress, &settings.record);
        let keys = match workspace_keys(self.attempt.node.storage(), &settings.record).await {
            Ok(keys) => keys,
            Err(error) => {
                self.missing_key.get_or_insert(error);
                return Ok(());
            }
        };
        for name in &entry.listings {
            let Some(listing) = self.note(archive.store.document::<Listing>(&Keys::default(), name).await)? else { continue };
            for (name, bytes) in &listing.extras {
                self.note(archive.store.document::<Extras>(&keys, name).await)?;
                self.count(*bytes).await?;
            }
            for day in &listing.days {
                self.recent = None;
                self.day(&keys, day).await?;
                if let Some(damage) = self.recent.take() {
                    self.mark(day, damage).await?;
                }
            }
        }
        Ok(())
    }

    async fn day(&mut self, keys: &Keys, day: &DayEntry) -> Result<()> {
        let store = &self.archive.store;
        let Some(directory) = self.note(store.document::<DayDirectory>(keys, &names::directory(&day.stem)).await)? else { return Ok(()) };
        for (number, blocks) in directory.segments.into_iter().enumerate() {
            let name = names::segment(&day.stem, number);
            let Some(segment) = self.note(store.get(&name).await)? else { continue };
            for block in blocks {
                let bytes = block.bytes;
                self.note(read_block(keys.clone(), name.clone(), segment.clone(), block).await)?;
                self.count(bytes).await?;
            }
        }
        Ok(())
    }

    /// Makes the next backup upload a damaged day again.
    async fn mark(&mut self, day: &DayEntry, damage: String) -> Result<()> {
        if self.archive.manifest.cluster != self.attempt.node.cluster().cluster_id() {
            return Ok(());
        }
        self.damage.days.insert(day.stem.clone(), damage);
        let Err(error) = self.archive.store.put(&names::damage_marker(&day.stem), Vec::new()).await else { return Ok(()) };
        tracing::warn!(%error, "cannot mark a day object as damaged");
        self.attempt.change_catalog(CatalogChange::DamagedDay { stem: day.stem.clone() }).await
    }

    async fn count(&mut self, bytes: u64) -> Result<()> {
        self.progress.bytes += bytes;
        pace(self.attempt.node.cluster().config(), bytes).await;
        if self.reported_at.elapsed() >= ROUND {
            self.reported_at = Instant::now();
            self.attempt.advance(&self.progress).await?;
        }
        Ok(())
    }
}
