//! Restores a backup: workspaces and identities first, and then the samples as an import, newest day first.

mod choice;
mod forwarding;
mod omissions;
mod plan;
mod request;
mod retention;
mod room;
mod scrapers;
mod settings;

pub use request::{Request, resolve};

use crate::BackupHandle;
use crate::archive::Archive;
use crate::error::{BackupError, Result};
use crate::format::documents::Extras;
use crate::format::names;
use crate::jobs::{Attempt, note_damage, now_ms};
use base::scope::Scope;
use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use ingest::import::{self, ImportError, Source, Summary};
use meta::backup::{BackupCommand, Cursor, Progress, Restore};
use meta::gap::{Gap, GapCause};
use model::limits::FUTURE_MS_MAX;
use model::{Labels, Sample, Timestamp};
use objects::ObjectError;
use objects::format::day::{DayDirectory, read_block};
use plan::{Item, Range, Target};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tsdb::chunk::Samples;
use tsdb::metadata::{Known, MetricKind};

/// Blocks that are decoded and imported at once.
const BLOCKS_AT_ONCE: usize = 3;
/// The reason for which an import refuses samples outside the workspace's retention.
const PAST_RETENTION: &str = "greater_than_max_sample_age";
/// The reason for which it refuses samples that a retention rule does not keep.
const RETENTION_RULE: &str = "retention_rule";
/// The reason for which it refuses samples that are ahead of cluster time.
const IN_THE_FUTURE: &str = "too_far_in_future";

/// The samples of a block that were left out.
#[derive(Clone, Copy, Debug, Default)]
struct Skipped {
    expired: u64,
    future: u64,
}

/// One attempt at a restore.
struct Restoration<'a> {
    attempt: &'a Attempt,
    archive: &'a Archive,
    parameters: &'a Restore,
    progress: Progress,
    /// The workspaces that this attempt leaves out. `progress` also lists those of earlier attempts, until they have caught up.
    left_out: BTreeSet<String>,
    /// The workspaces of which this attempt has read samples.
    with_samples: BTreeSet<String>,
    /// The workspaces whose damaged settings were skipped, and everything else with them.
    without_settings: Vec<String>,
}

pub(crate) async fn run(attempt: &Attempt, parameters: &Restore) -> Result<()> {
    let archive = &Archive::open(attempt.node.storage(), &attempt.store, &parameters.backup).await?;
    let now_ms = attempt.node.cluster().time().now().map_err(BackupError::unavailable)?;
    let mut restoration = Restoration {
        attempt,
        archive,
        parameters,
        progress: attempt.job.progress.clone(),
        left_out: BTreeSet::new(),
        with_samples: BTreeSet::new(),
        without_settings: Vec::new(),
    };
    let (targets, items) = restoration.plan(now_ms).boxed().await?;
    if attempt.job.workspaces.is_empty() && !parameters.skips_expired {
        retention::check(&targets, archive.manifest.started_ms, now_ms)?;
        if parameters.range != (Timestamp::MIN, Timestamp::MAX) && items.iter().all(|item| item.range.is_none()) {
            return Err(BackupError::refused(format_args!(
                "the backup, made at {}, has no samples between --start and --end; to restore only settings, add --skip-expired",
                model::time::format_time(archive.manifest.started_ms)
            )));
        }
    }
    restoration.leave_out_absent().boxed().await?;
    restoration.prepare(&targets).boxed().await?;
    let items: Vec<Item> = items.into_iter().filter(|item| !restoration.left_out.contains(&targets[item.target].id)).collect();
    restoration.progress.total_bytes = items.iter().map(|item| item.bytes).sum();
    restoration.progress.cursor.get_or_insert_default();
    attempt.advance(&restoration.progress).await?;
    // Shard leaders must know the restored retention before they judge samples by it.
    cluster::propagation::wait(attempt.node.cluster()).await;
    restoration.import(&targets, &items).boxed().await?;
    restoration.progress.bytes = restoration.progress.total_bytes;
    restoration.progress.left_out.retain(|one| restoration.left_out.contains(&one.workspace));
    attempt.advance(&restoration.progress).await?;
    restoration.ensure_complete(&targets, now_ms).boxed().await
}

impl Restoration<'_> {
    /// The position up to which earlier attempts have restored a workspace. `None` if they have not begun with it or have left it out.
    fn position(&self, id: &str) -> Option<Cursor> {
        let earlier = &self.attempt.job.progress;
        earlier.cursor.clone().filter(|_| earlier.left_out.iter().all(|one| one.workspace != id))
    }

    /// Moves the job's position, which stays where it is while a workspace that was left out catches up.
    fn reach(&mut self, cursor: Cursor, bytes: u64) {
        (self.progress.cursor, self.progress.bytes) = (self.progress.cursor.take().max(Some(cursor)), bytes);
    }

    async fn import(&mut self, targets: &[Target], items: &[Item]) -> Result<()> {
        let positions: Vec<Cursor> = targets.iter().map(|target| self.position(&target.id).unwrap_or_default()).collect();
        let is_done = |item: &Item| item.cursor(u32::MAX) <= positions[item.target];
        let mut bytes = 0;
        for day in items.chunk_by(|a, b| a.rank == b.rank) {
            if day.iter().any(|item| item.range.is_some() && !is_done(item)) {
                self.await_room(day).boxed().await?;
            }
            for item in day {
                let (target, resumed) = (&targets[item.target], &positions[item.target]);
                bytes += item.bytes;
                if is_done(item) {
                    continue;
                }
                // A workspace that was deleted meanwhile stays deleted.
                if self.attempt.node.cluster().meta().workspace(&target.id).is_some() {
                    match item.range {
                        Some(range) => self.day(target, item, range, resumed).boxed().await?,
                        None => self.extras(target, item).boxed().await?,
                    }
                }
                self.reach(item.cursor(u32::MAX), bytes);
                let missing = Some((target.id.clone(), item.missing_after));
                self.attempt.change(BackupCommand::Advance { progress: self.progress.clone(), missing }).await?;
            }
        }
        Ok(())
    }

    /// Turns a damaged object into `None` if the operator has asked to skip such objects.
    fn tolerate<T>(&mut self, read: std::result::Result<T, impl Into<BackupError>>) -> Result<Option<T>> {
        let read: Result<T> = read.map_err(Into::into);
        if self.parameters.skips_damaged { note_damage(&mut self.progress, read) } else { read.map(Some) }
    }

    /// As [`Self::tolerate`], for an object with samples in `range`. Skipping it leaves a gap.
    async fn tolerate_gap<T>(&mut self, target: &Target, range: Range, read: std::result::Result<T, ObjectError>) -> Result<Option<T>> {
        let found = self.tolerate(read)?;
        if found.is_none() {
            self.add_gap(&target.id, Gap::new(range, GapCause::DamagedBackup)).await?;
        }
        Ok(found)
    }

    /// Whether samples in the future come from a wrong clock of the past. If the backup itself is in the future, this cluster's clock may be
    /// the wrong one. A backup's ID has its safe time.
    fn skips_future(&self) -> bool {
        self.archive.manifest.id < names::id_prefix(now_ms(self.attempt.node.cluster()).saturating_add(FUTURE_MS_MAX))
    }

    async fn day(&mut self, target: &Target, item: &Item, day: Range, resumed: &Cursor) -> Result<()> {
        let store = &self.archive.store;
        let directory = store.document::<DayDirectory>(&target.keys, &names::directory(&item.object)).await;
        let Some(DayDirectory { segments }) = self.tolerate_gap(target, day, directory).await? else { return Ok(()) };
        let count = segments.len();
        for (number, blocks) in segments.into_iter().enumerate() {
            let (name, cursor) = (names::segment(&item.object, number), item.cursor(number as u32 + 1));
            if cursor <= *resumed || number + 1 == count && model::planted::is(model::planted::Bug::RestoreSkipsSegment) {
                continue;
            }
            let Some(segment) = self.tolerate_gap(target, day, store.get(&name).await).await? else { continue };
            let (range, skips_future) = (self.parameters.range, self.skips_future());
            let mut imports = Vec::new();
            for block in blocks.into_iter().filter(|block| block.range.0 <= range.1 && block.range.1 >= range.0) {
                let read = read_block(target.keys.clone(), name.clone(), Bytes::clone(&segment), block);
                imports.push(import_block(Arc::clone(&self.attempt.node), target.id.clone(), range, skips_future, read).boxed());
            }
            let mut imports = futures::stream::iter(imports).buffer_unordered(BLOCKS_AT_ONCE);
            let mut has_damage = false;
            while let Some(imported) = imports.next().await {
                let imported = self.tolerate(imported)?;
                let Skipped { expired, future } = imported.unwrap_or_default();
                self.progress.expired_samples += expired;
                self.progress.future_samples += future;
                has_damage |= imported.is_none();
                self.with_samples.extend(imported.map(|_| target.id.clone()));
            }
            if has_damage {
                self.add_gap(&target.id, Gap::new(day, GapCause::DamagedBackup)).await?;
            }
            if number + 1 < count {
                self.reach(cursor, self.progress.bytes + segment.len() as u64);
                self.attempt.advance(&self.progress).await?;
            }
        }
        Ok(())
    }

    async fn extras(&mut self, target: &Target, item: &Item) -> Result<()> {
        let read = self.archive.store.document::<Extras>(&target.keys, &item.object).await;
        let (Some(stored), Some(workspace)) = (self.tolerate(read)?, self.attempt.node.cluster().meta().workspace(&target.id)) else {
            return Ok(());
        };
        let labels = |map: &BTreeMap<String, String>| Labels::from_sorted(map.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let (mut extras, (first_ms, last_ms)) = (import::Extras::default(), self.parameters.range);
        for one in stored.exemplars.iter().filter(|one| (first_ms..=last_ms).contains(&one.timestamp_ms)) {
            let sample = Sample { timestamp_ms: one.timestamp_ms, value: f64::from_bits(one.value_bits) };
            extras.exemplars.push((labels(&one.series), sample, labels(&one.labels)));
        }
        for one in stored.metadata {
            let kind = MetricKind::from_number(one.kind.into());
            extras.metadata.push((one.family, Known { kind, help: one.help.into(), unit: one.unit.into(), since_ms: one.since_ms }));
        }
        import::write_extras(&self.attempt.node.ingest, &workspace, extras).await.map_err(BackupError::unavailable)
    }
}

/// Imports a block, and counts its samples that are past retention or, with `skips_future`, in the future. Any other refusal is an error.
async fn import_block(
    node: Arc<BackupHandle>,
    id: String,
    range: (Timestamp, Timestamp),
    skips_future: bool,
    read: impl Future<Output = std::result::Result<Vec<(Labels, Samples)>, ObjectError>>,
) -> Result<Skipped> {
    let mut series = read.await?;
    let Some(workspace) = node.cluster().meta().workspace(&id) else { return Ok(Skipped::default()) };
    series.iter_mut().for_each(|(_, samples)| trim(samples, range));
    let firsts = series.iter().flat_map(|(_, samples)| [samples.ts.first().copied(), samples.records.first().map(|one| one.timestamp_ms)]);
    let oldest_ms = firsts.flatten().min().unwrap_or(Timestamp::MAX);
    let Summary { refused, examples, .. } =
        match ingest::import(&node.ingest, &workspace, &Scope::default(), Source::Restored(series)).await {
            Err(ImportError::NoWorkspace) => return Ok(Skipped::default()),
            Err(error) if error.is_retriable() => return Err(BackupError::unavailable(error)),
            imported => imported.map_err(BackupError::refused)?,
        };
    let retained_ms = node.cluster().time().now().map_err(BackupError::unavailable)?.saturating_sub(workspace.record.limits.retention_ms);
    for (reason, samples) in refused.iter().filter(|(_, samples)| **samples > 0) {
        let example = examples.get(reason).map_or(*reason, String::as_str);
        let message = format!("workspace {id} refuses {samples} samples: {example}");
        match *reason {
            RETENTION_RULE => {}
            IN_THE_FUTURE if skips_future => {}
            PAST_RETENTION if oldest_ms <= retained_ms => {}
            // A shard that has not applied the restored retention yet.
            PAST_RETENTION => return Err(BackupError::unavailable(message)),
            _ => return Err(BackupError::refused(message)),
        }
    }
    let future = refused.get(IN_THE_FUTURE).copied().unwrap_or(0);
    Ok(Skipped { expired: refused.values().sum::<u64>() - future, future })
}

/// Keeps the samples within `range`. Plain floats are in time order.
fn trim(samples: &mut Samples, (first_ms, last_ms): (Timestamp, Timestamp)) {
    let (from, to) = (samples.ts.partition_point(|t| *t < first_ms), samples.ts.partition_point(|t| *t <= last_ms));
    samples.ts.truncate(to);
    samples.values.truncate(to);
    samples.ts.drain(..from.min(to));
    samples.values.drain(..from.min(to));
    samples.records.retain(|record| (first_ms..=last_ms).contains(&record.timestamp_ms));
}
