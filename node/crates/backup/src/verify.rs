//! Reads, decrypts and decodes every object of a backup.

use crate::archive::{Archive, read_block, workspace_keys};
use crate::error::{BackupError, Result};
use crate::format::documents::{DayDirectory, DayEntry, Extras, Identities, Listing, WorkspaceEntry};
use crate::format::envelope::Keys;
use crate::format::names;
use crate::jobs::{Attempt, ROUND, note_damage};
use crate::store::pace;
use meta::backup::Progress;
use tokio::time::Instant;

struct Verification<'a> {
    attempt: &'a Attempt,
    archive: &'a Archive,
    progress: Progress,
    faults: usize,
    reported_at: Instant,
}

pub(crate) async fn run(attempt: &Attempt, backup: &str) -> Result<()> {
    let archive = &Archive::open(&attempt.node, &attempt.store, backup).await?;
    let progress = Progress { total_bytes: archive.manifest.bytes, ..Progress::default() };
    let mut verification = Verification { attempt, archive, progress, faults: 0, reported_at: Instant::now() };
    if let Some(name) = &archive.manifest.identities {
        verification.note(archive.store.document::<Identities>(&archive.keys, name).await)?;
    }
    for entry in &archive.manifest.workspaces {
        verification.workspace(entry).await?;
    }
    attempt.advance(&Progress { bytes: archive.manifest.bytes, ..verification.progress }).await?;
    match verification.faults {
        0 => Ok(()),
        faults => Err(BackupError::refused(format_args!("backup {backup} is damaged in {faults} place(s)"))),
    }
}

impl Verification<'_> {
    fn note<T>(&mut self, read: Result<T>) -> Result<Option<T>> {
        let found = note_damage(&mut self.progress, read)?;
        self.faults += usize::from(found.is_none());
        Ok(found)
    }

    async fn workspace(&mut self, entry: &WorkspaceEntry) -> Result<()> {
        let archive = self.archive;
        let Some(settings) = self.note(archive.settings(entry).await)? else { return Ok(()) };
        crate::gaps::note(&self.attempt.node, &mut self.progress, &settings.record);
        let keys = workspace_keys(&self.attempt.node, &settings.record).await?;
        for name in &entry.listings {
            let Some(listing) = self.note(archive.store.document::<Listing>(&Keys::default(), name).await)? else { continue };
            for (name, bytes) in &listing.extras {
                self.note(archive.store.document::<Extras>(&keys, name).await)?;
                self.count(*bytes).await?;
            }
            for day in &listing.days {
                let before = self.faults;
                self.day(&keys, day).await?;
                if self.faults > before {
                    self.mark(day).await;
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
    async fn mark(&self, day: &DayEntry) {
        if self.archive.manifest.cluster == self.attempt.node.cluster_id()
            && let Err(error) = self.archive.store.put(&names::damage_marker(&day.stem), Vec::new()).await
        {
            tracing::warn!(%error, "cannot mark a day object as damaged");
        }
    }

    async fn count(&mut self, bytes: u64) -> Result<()> {
        self.progress.bytes += bytes;
        pace(self.attempt.node.config(), bytes).await;
        if self.reported_at.elapsed() >= ROUND {
            self.reported_at = Instant::now();
            self.attempt.advance(&self.progress).await?;
        }
        Ok(())
    }
}
