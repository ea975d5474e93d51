//! What every replica does, whether or not it leads: it reports the damage that its reads have met, and rebuilds damaged indexes.

use super::blocks::Blocks;
use super::rpc::{self, Request};
use super::{ColdError, store};
use crate::StorageHandle;
use crate::shard::LocalShard;
use base::task;
use std::sync::Arc;
use std::time::Duration;

const ROUND: Duration = Duration::from_secs(1);
/// Damaged indexes are looked for in one of this many rounds.
const REPAIR_ROUNDS: u64 = 5;
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until dropped.
pub(super) async fn run(node: &Arc<StorageHandle>) {
    for round in 1_u64.. {
        tokio::time::sleep(ROUND).await;
        for local in node.shards().all() {
            Box::pin(report_suspects(node, &local)).await;
            if round % REPAIR_ROUNDS == 0
                && !local.shard.cold().days.is_empty()
                && !local.shard.damaged_days().is_empty()
                && let Err(error) = Box::pin(repair(node, &local)).await
            {
                tracing::error!(shard = %local.id, %error, "cannot rebuild the index of a cold day");
            }
        }
    }
}

/// Passes the objects in which reads have met damage on to the leader. If that fails, the next such read tries again.
async fn report_suspects(node: &Arc<StorageHandle>, local: &LocalShard) {
    if local.cold.lock().to_read.is_empty() {
        return;
    }
    let Some((_, leader)) = local.group.status().leader.filter(|(_, store)| *store != node.cluster().store_id()) else { return };
    let stems = std::mem::take(&mut local.cold.lock().to_read).into_keys().collect();
    if let Err(error) = rpc::call(node, leader, Request::Suspect { shard: local.id.0, stems }, REPORT_TIMEOUT).await {
        tracing::debug!(shard = %local.id, %error, "cannot report damaged cold objects to the leader");
    }
}

/// Rebuilds the damaged indexes of cold days from the series IDs in the directories of their objects. Returns the first error.
async fn repair(node: &StorageHandle, local: &LocalShard) -> Result<(), ColdError> {
    let (shard, mut outcome) = (Arc::clone(&local.shard), Ok(()));
    for cold in task::blocking(move || shard.cold_days_without_index()).await.map_err(ColdError::unavailable)? {
        let store = store(node).await?;
        let series = match Blocks::open(node, local, &store, &cold.object).await {
            Ok(blocks) => blocks.series(),
            Err(error) => {
                outcome = outcome.and(Err(error));
                continue;
            }
        };
        let shard = Arc::clone(&local.shard);
        task::blocking(move || shard.repair_cold_index(&cold, series)).await.map_err(ColdError::unavailable)?;
    }
    outcome
}
