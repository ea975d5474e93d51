//! Rebuilds the damaged index of a cold day. Each replica does it for itself, from the series IDs in the directory of the object.

use super::blocks::{Blocks, series_of};
use super::{ColdError, store};
use crate::StorageHandle;
use crate::shard::LocalShard;
use base::task;
use std::sync::Arc;
use std::time::Duration;

const ROUND: Duration = Duration::from_secs(10);

/// Runs until dropped.
pub(super) async fn run(node: &StorageHandle) {
    loop {
        tokio::time::sleep(ROUND).await;
        for local in node.shards().all() {
            if !local.shard.cold().days.is_empty()
                && !local.shard.damaged_days().is_empty()
                && let Err(error) = Box::pin(repair(node, &local)).await
            {
                tracing::error!(shard = %local.id, %error, "cannot rebuild the index of a cold day");
            }
        }
    }
}

async fn repair(node: &StorageHandle, local: &LocalShard) -> Result<(), ColdError> {
    let shard = Arc::clone(&local.shard);
    for cold in task::blocking(move || shard.cold_days_without_index()).await.map_err(ColdError::unavailable)? {
        let store = store(node).await?;
        let (blocks, shard) = (Blocks::open(node, local, &store, &cold.object).await?, Arc::clone(&local.shard));
        let series = series_of(blocks.reader.directory());
        task::blocking(move || shard.repair_cold_index(&cold, series)).await.map_err(ColdError::unavailable)?;
    }
    Ok(())
}
