//! Reads an object for a background job, at the configured rate.

use super::leader::compute;
use super::object::{BlockSeries, ObjectReader};
use super::{ColdError, keys_for, store};
use crate::StorageHandle;
use crate::shard::LocalShard;
use base::task;
use objects::Store;
use objects::format::day::DayDirectory;
use roaring::RoaringBitmap;
use std::sync::Arc;
use tsdb::cold::{ColdDay, ColdDeletes, ColdObject};
use tsdb::import::Run;
use tsdb::shard::DayVersion;

/// [`Run::weight`] from which a step takes no further block.
const STEP_WEIGHT: usize = 1 << 18;
/// What the labels of a series add to that.
const SERIES_WEIGHT: usize = 256;

/// What a read does with the samples of deletes that can still be undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PendingDeletes {
    /// Returns them.
    Keep,
    /// Leaves them out, as queries do.
    Omit,
}

/// A paced read of one object.
#[derive(Debug)]
pub(super) struct Blocks<'a> {
    node: &'a StorageHandle,
    /// `None` if all samples are deleted.
    reader: Option<ObjectReader>,
    deletes: Option<ColdDeletes>,
    paced_bytes: u64,
}

impl<'a> Blocks<'a> {
    /// Reads an object as it is stored.
    pub(super) async fn open(node: &'a StorageHandle, local: &LocalShard, store: &Store, object: &ColdObject) -> Result<Self, ColdError> {
        let keys = keys_for(node, local, object.key)?;
        Ok(Self { node, reader: Some(Box::pin(ObjectReader::open(store, &keys, object)).await?), deletes: None, paced_bytes: 0 })
    }

    /// Reads a cold day without the samples that were deleted since its object was written. Also returns the version that this yields.
    /// If nothing is left, it does not read the object, which may be lost.
    pub(super) async fn without_deleted(
        node: &'a StorageHandle,
        local: &LocalShard,
        store: &Store,
        cold: &Arc<ColdDay>,
        pending: PendingDeletes,
    ) -> Result<(Self, DayVersion), ColdError> {
        let (shard, day) = (Arc::clone(&local.shard), Arc::clone(cold));
        // In this order, the deletes include all that have emptied the day.
        let read = move || Some((shard.is_wholly_deleted(day.object.day), shard.cold_deletes(&day)?));
        let (is_wholly_deleted, deletes) = task::blocking(read).await.map_err(ColdError::unavailable)?.ok_or(ColdError::Changed)?;
        let deletes = if pending == PendingDeletes::Keep { deletes.without_pending() } else { deletes };
        if is_wholly_deleted && !deletes.is_empty() {
            return Ok((Self { node, reader: None, deletes: None, paced_bytes: 0 }, deletes.version));
        }
        let (blocks, version) = (Self::open(node, local, store, &cold.object).await?, deletes.version);
        Ok((Self { deletes: Some(deletes).filter(|deletes| !deletes.is_empty()), ..blocks }, version))
    }

    pub(super) fn bytes_read(&self) -> u64 {
        self.reader.as_ref().map_or(0, ObjectReader::bytes_read)
    }

    /// The IDs of all series in the object.
    pub(super) fn series(&self) -> RoaringBitmap {
        self.reader.as_ref().map(|reader| series_of(reader.directory())).unwrap_or_default()
    }

    /// Returns the series of the next blocks. Small blocks come together, because a job pauses after each step.
    pub(super) async fn next(&mut self) -> Result<Option<BlockSeries>, ColdError> {
        let Some(reader) = &mut self.reader else { return Ok(None) };
        let (mut block, mut weight) = (None::<BlockSeries>, 0);
        while weight < STEP_WEIGHT
            && let Some(series) = Box::pin(reader.next_block()).await?
        {
            let weights = series.iter().map(|(.., samples)| SERIES_WEIGHT + samples.ts.len() + Run::Records(&samples.records).weight());
            weight += weights.sum::<usize>();
            block.get_or_insert_default().extend(series);
        }
        let bytes = reader.bytes_read() - self.paced_bytes;
        self.paced_bytes += bytes;
        store::pace(self.node, bytes).await;
        let Some(deletes) = self.deletes.clone() else { return Ok(block) };
        let Some(mut block) = block else { return Ok(None) };
        compute(move || {
            block.iter_mut().for_each(|(_, labels, samples)| deletes.remove_deleted(labels, samples));
            block.retain(|(.., samples)| !samples.ts.is_empty() || !samples.records.is_empty());
            Some(block)
        })
        .await
    }
}

/// The IDs of all series in an object.
pub(super) fn series_of(directory: &DayDirectory) -> RoaringBitmap {
    directory.segments.iter().flatten().flat_map(|block| block.series.iter().copied()).collect()
}
