//! Tells the series that are new to a workspace from those that are only new to a shard (`invariants.md` C9).
//!
//! A series that resharding moves, or that was evicted early, looks new to its shard. Before the leader proposes a part that a limit could
//! affect, it asks the shards that may have had these series.

use crate::LimitsHandle;
use crate::series::is_limited;
use base::task;
use bytes::Bytes;
use cluster::peers::{header, request};
use futures::FutureExt;
use futures::future::try_join_all;
use model::{ShardId, StoreId, Timestamp};
use proto::node::{RecentSeriesReply, RecentSeriesRequest};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage::read::fragment_service::{KnownMap, ready};
use storage::shard::LocalShard;
use storage::shard::desk::ACTIVE_MS;
use storage::shard::runner::{Lookup, QueuedWrite};
use tokio::time::Instant;
use tsdb::entry::RulesVersion;

/// How long one replica may take to answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A shard has not said which series it has. The write must be retried.
#[derive(Debug, thiserror::Error)]
#[error("shard {shard} cannot tell which series are active: {reason}")]
pub struct LookupError {
    shard: ShardId,
    reason: String,
}

/// Finds the rows of `part` whose series are active in the workspace but not in the shard. `None` if that cannot matter.
///
/// # Errors
/// See [`LookupError`].
pub async fn look_up(node: &LimitsHandle, local: &LocalShard, part: &QueuedWrite) -> Result<Option<Lookup>, LookupError> {
    let has_limits = || node.cluster().meta().workspace(local.workspace.as_str()).is_some_and(|workspace| is_limited(&workspace.record));
    let may_reject = local.allowance.may_reject(part.rows.len()) || has_limits();
    if !may_reject || local.shard.rules_version() < RulesVersion::V3 || !local.group.is_leader() {
        return Ok(None);
    }
    let early_evictions = local.shard.early_evictions();
    let since_ms = node.cluster().time().latest().saturating_sub(ACTIVE_MS);
    let lookups = local.shard.possibly_continuing(part.generation, &part.rows, since_ms).into_iter().map(|(shard, rows)| async move {
        let series = encode(rows.iter().map(|(_, fp128)| *fp128));
        // Boxed, because every write would otherwise carry the state of an RPC.
        let recent: BTreeSet<u128> = decode(&ask(node, shard, series, since_ms).boxed().await?).collect();
        Ok::<_, LookupError>(rows.into_iter().filter(|(_, fp128)| recent.contains(fp128)).map(|(ordinal, _)| ordinal).collect::<Vec<_>>())
    });
    let continuing = try_join_all(lookups).await?.into_iter().flatten().collect();
    Ok(Some(Lookup { continuing, early_evictions }))
}

/// Asks the replicas of `shard` in turn, the local one first, until one answers.
async fn ask(node: &LimitsHandle, shard: ShardId, series: Bytes, since_ms: Timestamp) -> Result<Bytes, LookupError> {
    let asked = RecentSeriesRequest {
        header: Some(header(&node.cluster().cluster_id(), node.cluster().store_id().0, TIMEOUT)),
        shard: shard.0,
        since_ms,
        series,
    };
    let error = match serve(node, &asked, TIMEOUT).await {
        Ok(reply) => return Ok(reply.series),
        Err(error) => error,
    };
    let stores: Vec<StoreId> =
        node.cluster().meta().get().shards.get(&shard.0).map(|record| record.voting_stores().collect()).unwrap_or_default();
    let others = node.cluster().others();
    for store in stores {
        let Some(mut client) = others.get(&store).and_then(|address| node.cluster().peers().client(address).ok()) else { continue };
        if let Some(Ok(reply)) = node.cluster().while_heard(store, client.recent_series(request(asked.clone(), TIMEOUT))).await {
            return Ok(reply.into_inner().series);
        }
    }
    Err(error)
}

/// Answers from the local replica, behind a read barrier.
///
/// # Errors
/// See [`LookupError`].
pub async fn serve(node: &LimitsHandle, asked: &RecentSeriesRequest, left: Duration) -> Result<RecentSeriesReply, LookupError> {
    let shard = ShardId(asked.shard);
    let failed = |reason: String| LookupError { shard, reason };
    let local = node.storage().answering(shard).ok_or_else(|| failed("no replica answers".to_owned()))?;
    ready(node.storage(), &local, KnownMap::ANY, Instant::now() + left).await.map_err(|error| failed(error.to_string()))?;
    let (replica, series, since_ms) = (Arc::clone(&local.shard), decode(&asked.series).collect::<Vec<_>>(), asked.since_ms);
    let found = task::blocking(move || replica.written_since(&series, since_ms)).await.map_err(|error| failed(error.to_string()))?;
    Ok(RecentSeriesReply { series: encode(found.map_err(|error| failed(error.to_string()))?) })
}

fn encode(hashes: impl IntoIterator<Item = u128>) -> Bytes {
    hashes.into_iter().flat_map(u128::to_le_bytes).collect()
}

fn decode(bytes: &[u8]) -> impl Iterator<Item = u128> {
    bytes.as_chunks::<16>().0.iter().copied().map(u128::from_le_bytes)
}
