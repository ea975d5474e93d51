//! Restores a backup: workspaces and identities first, and then the samples as an import, newest day first.

mod plan;
mod request;
mod settings;

pub use request::{Request, resolve};

use crate::archive::{Archive, read_block};
use crate::error::{BackupError, Result};
use crate::format::documents::{DayDirectory, Extras};
use crate::format::names;
use crate::jobs::{Attempt, note_damage};
use base::scope::Scope;
use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use ingest::import::{self, ImportError, Source, Summary};
use meta::backup::{BackupCommand, Cursor, Progress, Restore};
use model::{Labels, Sample, Timestamp};
use plan::{Item, Target};
use rules::RulesHandle;
use std::collections::BTreeMap;
use std::sync::Arc;
use tsdb::chunk::Samples;
use tsdb::metadata::{Known, MetricKind};

/// Blocks that are decoded and imported at once.
const BLOCKS_AT_ONCE: usize = 3;
/// The reason for which an import refuses samples outside the workspace's retention.
const PAST_RETENTION: &str = "greater_than_max_sample_age";
/// The reason for which it refuses samples that a retention rule does not keep.
const RETENTION_RULE: &str = "retention_rule";

/// One attempt at a restore.
struct Restoration<'a> {
    attempt: &'a Attempt,
    archive: &'a Archive,
    parameters: &'a Restore,
    progress: Progress,
}

pub(crate) async fn run(attempt: &Attempt, parameters: &Restore) -> Result<()> {
    let archive = &Archive::open(&attempt.node, &attempt.store, &parameters.backup).await?;
    let mut restoration = Restoration { attempt, archive, parameters, progress: attempt.job.progress.clone() };
    let (targets, items) = restoration.plan().boxed().await?;
    restoration.progress.total_bytes = items.iter().map(|item| item.bytes).sum();
    if restoration.progress.cursor.is_none() {
        restoration.prepare(&targets).boxed().await?;
        restoration.progress.cursor = Some(Cursor::default());
        attempt.advance(&restoration.progress).await?;
    }
    // Shard leaders must know the restored retention before they judge samples by it.
    cluster::propagation::wait(&attempt.node).await;
    let (resumed, mut bytes) = (restoration.progress.cursor.clone().unwrap_or_default(), 0);
    for item in &items {
        let target = &targets[item.target];
        bytes += item.bytes;
        if item.cursor(u32::MAX) <= resumed {
            continue;
        }
        // A workspace that was deleted meanwhile stays deleted.
        if attempt.node.meta().workspace(&target.id).is_some() {
            match item.range {
                Some(_) => restoration.day(target, item, &resumed).boxed().await?,
                None => restoration.extras(target, item).boxed().await?,
            }
        }
        (restoration.progress.bytes, restoration.progress.cursor) = (bytes, Some(item.cursor(u32::MAX)));
        let missing = Some((target.id.clone(), item.missing_after));
        attempt.change(BackupCommand::Advance { progress: restoration.progress.clone(), missing }).await?;
    }
    attempt.advance(&restoration.progress).await
}

impl Restoration<'_> {
    /// Turns a damaged object into `None` if the operator has asked to skip such objects.
    fn tolerate<T>(&mut self, read: Result<T>) -> Result<Option<T>> {
        if self.parameters.skips_damaged { note_damage(&mut self.progress, read) } else { read.map(Some) }
    }

    async fn day(&mut self, target: &Target, item: &Item, resumed: &Cursor) -> Result<()> {
        let store = &self.archive.store;
        let directory = store.document::<DayDirectory>(&target.keys, &names::directory(&item.object)).await;
        let Some(DayDirectory { segments }) = self.tolerate(directory)? else { return Ok(()) };
        let count = segments.len();
        for (number, blocks) in segments.into_iter().enumerate() {
            let (name, cursor) = (names::segment(&item.object, number), item.cursor(number as u32 + 1));
            if cursor <= *resumed || number + 1 == count && model::planted::is(model::planted::Bug::RestoreSkipsSegment) {
                continue;
            }
            let Some(segment) = self.tolerate(store.get(&name).await)? else { continue };
            let range = self.parameters.range;
            let mut imports = Vec::new();
            for block in blocks.into_iter().filter(|block| block.range.0 <= range.1 && block.range.1 >= range.0) {
                let read = read_block(target.keys.clone(), name.clone(), Bytes::clone(&segment), block);
                imports.push(import_block(Arc::clone(&self.attempt.node), target.id.clone(), range, read).boxed());
            }
            let mut imports = futures::stream::iter(imports).buffer_unordered(BLOCKS_AT_ONCE);
            while let Some(imported) = imports.next().await {
                self.progress.expired_samples += self.tolerate(imported)?.unwrap_or(0);
            }
            if number + 1 < count {
                (self.progress.bytes, self.progress.cursor) = (self.progress.bytes + segment.len() as u64, Some(cursor));
                self.attempt.advance(&self.progress).await?;
            }
        }
        Ok(())
    }

    async fn extras(&mut self, target: &Target, item: &Item) -> Result<()> {
        let read = self.archive.store.document::<Extras>(&target.keys, &item.object).await;
        let (Some(stored), Some(workspace)) = (self.tolerate(read)?, self.attempt.node.meta().workspace(&target.id)) else { return Ok(()) };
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
        import::write_extras(self.attempt.node.ingest(), &workspace, extras).await.map_err(BackupError::unavailable)
    }
}

/// Imports a block, and returns the number of its samples that are past retention. Any other refusal is an error.
async fn import_block(
    node: Arc<RulesHandle>,
    id: String,
    range: (Timestamp, Timestamp),
    read: impl Future<Output = Result<Vec<(Labels, Samples)>>>,
) -> Result<u64> {
    let mut series = read.await?;
    let Some(workspace) = node.meta().workspace(&id) else { return Ok(0) };
    series.iter_mut().for_each(|(_, samples)| trim(samples, range));
    let firsts = series.iter().flat_map(|(_, samples)| [samples.ts.first().copied(), samples.records.first().map(|one| one.timestamp_ms)]);
    let oldest_ms = firsts.flatten().min().unwrap_or(Timestamp::MAX);
    let Summary { refused, examples, .. } =
        match ingest::import(node.ingest(), &workspace, &Scope::default(), Source::Restored(series)).await {
            Err(ImportError::NoWorkspace) => return Ok(0),
            Err(error) if error.is_retriable() => return Err(BackupError::unavailable(error)),
            imported => imported.map_err(BackupError::refused)?,
        };
    let retained_ms = node.time().now().map_err(BackupError::unavailable)?.saturating_sub(workspace.record.limits.retention_ms);
    for (reason, samples) in refused.iter().filter(|(_, samples)| **samples > 0) {
        let example = examples.get(reason).map_or(*reason, String::as_str);
        let message = format!("workspace {id} refuses {samples} samples: {example}");
        match *reason {
            RETENTION_RULE => {}
            PAST_RETENTION if oldest_ms <= retained_ms => {}
            // A shard that has not applied the restored retention yet.
            PAST_RETENTION => return Err(BackupError::unavailable(message)),
            _ => return Err(BackupError::refused(message)),
        }
    }
    Ok(refused.values().sum())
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
