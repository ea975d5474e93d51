//! Keeps the heads of a node within their pool, by writing samples to disk early.
//!
//! No sample of an admitted series is refused for memory. So a node that fills up first flushes its sealed chunks, and then seals and
//! flushes the longest open ones.

use super::LocalShard;
use super::keeper::checkpoint;
use crate::StorageHandle;
use crate::charges::series_pool_bytes;
use base::task;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A flush is worth its cost once one in this many of the pool's bytes is sealed.
const FLUSH_FRACTION: u64 = 16;
/// One step seals at most one series for this many bytes of the pool. Until its flush, a sealed chunk takes about a tenth of that.
const POOL_BYTES_PER_SEALED_SERIES: u64 = 2048;
/// The pause after a search for long chunks that found too few.
const SEARCH_PAUSE: Duration = Duration::from_secs(10);

/// The state between two rounds.
#[derive(Debug, Default)]
pub(super) struct HeadKeeper {
    paused_until: Option<Instant>,
}

impl HeadKeeper {
    /// Frees what can be freed. If the heads still take more than is set aside for them, new series wait.
    pub(super) async fn keep_within(&mut self, node: &StorageHandle) {
        let pool_bytes = series_pool_bytes(node);
        let mut shards = node.shards().all();
        // Also those that are being rewritten: rewrites may follow one another for long, and the head would grow all the while.
        shards.retain(|local| node.keys().seal.serves_workspace(&local.workspace));
        if head_bytes(node) >= pool_bytes || node.query_memory().is_awaited() {
            flush_fullest(&shards, pool_bytes).await;
        }
        if self.paused_until.is_none_or(|until| Instant::now() >= until) && has_long_chunks(node, pool_bytes) {
            let is_worthwhile = flush_long_chunks(node, shards, pool_bytes).await;
            self.paused_until = (!is_worthwhile).then(|| Instant::now() + SEARCH_PAUSE);
        }
        // The ledger sets aside twice what the series borrow.
        let bytes_max = 2 * pool_bytes - node.cluster().shares().heads;
        let bytes = head_bytes(node);
        if node.head_room().look(bytes, bytes_max) {
            tracing::warn!(is_full = !node.head_room().is_left(), bytes, share = pool_bytes, "memory for new series");
        }
    }
}

fn head_bytes(node: &StorageHandle) -> u64 {
    node.shards().all().iter().map(|local| local.shard.head_bytes()).sum()
}

async fn flush_fullest(shards: &[Arc<LocalShard>], pool_bytes: u64) {
    let is_due = shards.iter().map(|local| local.shard.unflushed_bytes()).sum::<u64>() >= pool_bytes / FLUSH_FRACTION;
    if let Some(fullest) = shards.iter().max_by_key(|local| local.shard.unflushed_bytes()).filter(|_| is_due) {
        checkpoint(fullest).await;
    }
}

/// Whether open chunks take half of the pool. A little more would cause refusals of new series.
fn has_long_chunks(node: &StorageHandle, pool_bytes: u64) -> bool {
    node.shards().all().iter().map(|local| local.shard.series_memory().sample_bytes).sum::<u64>() > pool_bytes / 2
}

/// Seals and flushes long chunks, beginning with the shard that has most. Returns whether that freed enough to go on at once.
async fn flush_long_chunks(node: &StorageHandle, mut shards: Vec<Arc<LocalShard>>, pool_bytes: u64) -> bool {
    shards.sort_by_cached_key(|local| Reverse(local.shard.series_memory().sample_bytes));
    let mut freed_bytes = 0;
    for local in shards {
        let shard = Arc::clone(&local.shard);
        let sealing = task::background(move || shard.seal_long_chunks(pool_bytes / POOL_BYTES_PER_SEALED_SERIES));
        // This fails only while the node stops.
        let sealed_bytes = sealing.await.unwrap_or(0);
        if sealed_bytes > 0 {
            checkpoint(&local).await;
        }
        freed_bytes += sealed_bytes;
        if freed_bytes >= pool_bytes / FLUSH_FRACTION && !has_long_chunks(node, pool_bytes) {
            break;
        }
    }
    freed_bytes >= pool_bytes / FLUSH_FRACTION
}
