//! Reads a cold day for a backup, without the cache and at the rate of background transfers.

use super::blocks::{Blocks, PendingDeletes};
use super::object::BlockSeries;
use super::{ColdError, store};
use crate::StorageHandle;
use crate::shard::LocalShard;
use futures::future::BoxFuture;
use std::sync::Arc;
use tsdb::cold::ColdDay;

/// A read of all samples of a cold day that have not been deleted.
#[derive(Debug)]
pub struct DayReader<'a> {
    node: &'a StorageHandle,
    local: &'a LocalShard,
    cold: &'a ColdDay,
    blocks: Blocks<'a>,
}

impl<'a> DayReader<'a> {
    /// Reads the directory of the day's object.
    ///
    /// # Errors
    /// The store failed, the object is damaged, or the day has another object by now.
    pub fn open(node: &'a StorageHandle, local: &'a LocalShard, cold: &'a Arc<ColdDay>) -> BoxFuture<'a, Result<Self, ColdError>> {
        Box::pin(async move {
            let opened = Blocks::without_deleted(node, local, &store(node).await?, cold, PendingDeletes::Omit).await;
            Ok(Self { node, local, cold, blocks: confirm_damage(node, local, cold, opened).await?.0 })
        })
    }

    /// Returns the series of the next blocks, or `None` after the last one.
    ///
    /// # Errors
    /// The store failed, or the object is damaged.
    pub fn next_block(&mut self) -> BoxFuture<'_, Result<Option<BlockSeries>, ColdError>> {
        Box::pin(async move {
            let block = self.blocks.next().await;
            confirm_damage(self.node, self.local, self.cold, block).await
        })
    }
}

/// Lets an error count as damage only if the store is still the cluster's, and has the leader check an object that cannot be read.
async fn confirm_damage<T>(node: &StorageHandle, local: &LocalShard, cold: &ColdDay, read: Result<T, ColdError>) -> Result<T, ColdError> {
    if read.as_ref().is_err_and(|error| error.is_read_of(&cold.object.stem)) {
        store::check(node).await?;
        local.cold.suspect(&cold.object.stem);
    }
    read
}
