//! Reads an object for a background job, at the configured rate.

use super::leader::compute;
use super::object::{BlockSeries, ObjectReader};
use super::{ColdError, keys_for, store};
use crate::StorageHandle;
use crate::shard::LocalShard;
use objects::Store;
use std::sync::Arc;
use tsdb::cold::{ColdDay, ColdObject};

/// A paced read of one object.
#[derive(Debug)]
pub(super) struct Blocks<'a> {
    node: &'a StorageHandle,
    local: &'a LocalShard,
    reader: ObjectReader,
    paced_bytes: u64,
}

impl<'a> Blocks<'a> {
    pub(super) async fn open(node: &'a StorageHandle, local: &'a LocalShard, store: &Store, object: &ColdObject) -> Result<Self, ColdError> {
        let reader = Box::pin(ObjectReader::open(store, &keys_for(node, local, object.key)?, object)).await?;
        Ok(Self { node, local, reader, paced_bytes: 0 })
    }

    pub(super) fn bytes_read(&self) -> u64 {
        self.reader.bytes_read()
    }

    /// The next block, as it is stored.
    pub(super) async fn next(&mut self) -> Result<Option<BlockSeries>, ColdError> {
        let block = Box::pin(self.reader.next_block()).await?;
        let bytes = self.bytes_read() - self.paced_bytes;
        self.paced_bytes += bytes;
        store::pace(self.node, bytes).await;
        Ok(block)
    }

    /// The next block of the object of `cold`, without the samples that were deleted since it was written.
    pub(super) async fn next_without_deleted(&mut self, cold: &Arc<ColdDay>) -> Result<Option<BlockSeries>, ColdError> {
        let Some(mut block) = self.next().await? else { return Ok(None) };
        let (shard, cold) = (Arc::clone(&self.local.shard), Arc::clone(cold));
        compute(move || {
            block.iter_mut().for_each(|(_, labels, samples)| shard.remove_deleted(&cold, labels, samples));
            block.retain(|(.., samples)| !samples.ts.is_empty() || !samples.records.is_empty());
            Some(block)
        })
        .await
    }
}
