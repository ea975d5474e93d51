//! Imports one segment of a day object. It is the unit of work that any node can do, and do again.

use super::plan::Range;
use crate::BackupHandle;
use crate::error::{BackupError, Result};
use base::scope::Scope;
use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use ingest::import::{ImportError, Source, Summary};
use model::{Labels, Timestamp};
use objects::format::day::{BlockEntry, read_block};
use objects::format::envelope::Keys;
use serde::{Deserialize, Serialize};
use tsdb::chunk::Samples;

/// Blocks that a node decodes and imports at once.
const BLOCKS_AT_ONCE: usize = 3;
/// The reason for which an import refuses samples outside the workspace's retention.
const PAST_RETENTION: &str = "greater_than_max_sample_age";
/// The reason for which it refuses samples that a retention rule does not keep.
const RETENTION_RULE: &str = "retention_rule";
/// The reason for which it refuses samples that are ahead of cluster time.
const IN_THE_FUTURE: &str = "too_far_in_future";

/// A segment, and what to do with it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Segment {
    /// The ID of its workspace in the backup.
    pub(super) source: String,
    /// The ID of its workspace in this cluster.
    pub(super) workspace: String,
    /// The name of its object.
    pub(super) name: String,
    /// Its blocks that have samples in `range`.
    pub(super) blocks: Vec<BlockEntry>,
    /// The samples to restore.
    pub(super) range: Range,
    /// Whether samples in the future are left out, instead of being an error.
    pub(super) skips_future: bool,
}

/// What became of a segment.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Imported {
    /// Samples that were left out because they are past retention.
    pub(super) expired: u64,
    /// Samples that were left out because they are in the future.
    pub(super) future: u64,
    /// Whether any block was intact.
    pub(super) has_samples: bool,
    /// The error of each damaged block. Another node reports it as a failure instead.
    #[serde(skip)]
    pub(super) damage: Vec<BackupError>,
}

impl Segment {
    /// Imports the intact blocks of `object`, which is the segment as it is stored.
    pub(super) async fn import(&self, node: &BackupHandle, keys: &Keys, object: Bytes) -> Result<Imported> {
        let mut imports = Vec::new();
        for block in &self.blocks {
            let read = read_block(keys.clone(), self.name.clone(), object.clone(), block.clone());
            imports.push(async move { self.import_block(node, read.await?).await }.boxed());
        }
        let (mut imports, mut all) = (futures::stream::iter(imports).buffer_unordered(BLOCKS_AT_ONCE), Imported::default());
        while let Some(imported) = imports.next().await {
            match imported {
                Ok(block) => (all.expired, all.future, all.has_samples) = (all.expired + block.expired, all.future + block.future, true),
                Err(error) if error.is_damage() => all.damage.push(error),
                Err(error) => return Err(error),
            }
        }
        Ok(all)
    }

    /// Imports a block, and counts its samples that are past retention or, with `skips_future`, in the future. Any other refusal is an error.
    async fn import_block(&self, node: &BackupHandle, mut series: Vec<(Labels, Samples)>) -> Result<Imported> {
        let id = &self.workspace;
        let Some(workspace) = node.cluster().meta().workspace(id) else { return Ok(Imported::default()) };
        series.iter_mut().for_each(|(_, samples)| trim(samples, self.range));
        let firsts =
            series.iter().flat_map(|(_, samples)| [samples.ts.first().copied(), samples.records.first().map(|one| one.timestamp_ms)]);
        let oldest_ms = firsts.flatten().min().unwrap_or(Timestamp::MAX);
        let Summary { refused, examples, .. } =
            match ingest::import(&node.ingest, &workspace, &Scope::default(), Source::Restored(series)).await {
                Err(ImportError::NoWorkspace) => return Ok(Imported::default()),
                Err(error) if error.is_retriable() => return Err(BackupError::unavailable(error)),
                imported => imported.map_err(BackupError::refused)?,
            };
        let retained_ms =
            node.cluster().time().now().map_err(BackupError::unavailable)?.saturating_sub(workspace.record.limits.retention_ms);
        for (reason, samples) in refused.iter().filter(|(_, samples)| **samples > 0) {
            let example = examples.get(reason).map_or(*reason, String::as_str);
            let message = format!("workspace {id} refuses {samples} samples: {example}");
            match *reason {
                RETENTION_RULE => {}
                IN_THE_FUTURE if self.skips_future => {}
                PAST_RETENTION if oldest_ms <= retained_ms => {}
                // A shard that has not applied the restored retention yet.
                PAST_RETENTION => return Err(BackupError::unavailable(message)),
                _ => return Err(BackupError::refused(message)),
            }
        }
        let future = refused.get(IN_THE_FUTURE).copied().unwrap_or(0);
        Ok(Imported { expired: refused.values().sum::<u64>() - future, future, ..Imported::default() })
    }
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
