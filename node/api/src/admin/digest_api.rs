//! `digest`: what the replica on this node holds, as a hash. Whoever asks all nodes can tell whether replicas agree.

use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use crate::http::respond;
use axum::response::Response;
use base::task;
use model::ShardId;
use serde_json::json;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// How often a replica is read that is written to meanwhile.
const ATTEMPTS: usize = 3;

/// The digest of a shard's samples on this node, with the last log entry that it covers; of shard 0 that of what this node knows of the
/// cluster, with its number of changes. Replicas that say the same entry must say the same digest. Reads everything that the replica holds.
///
/// # Errors
/// 400 for what is no shard; 404 where this node has no replica of it; 503 while it is written to.
pub async fn answer(node: &Arc<ApiHandle>, shard: &str) -> Result<Response, ApiError> {
    let shard = shard.parse().map(ShardId).map_err(|_| ApiError::bad_data(format_args!("{shard:?} is not a number")))?;
    let (applied, digest) = if shard == ShardId::META {
        let meta = node.cluster().meta().get();
        (meta.revision + meta.time_reports, xxh3_64(&meta.encode()))
    } else if let Some(digest) = node.control_replicas().digest(node.cluster(), shard).await {
        digest
    } else {
        of_samples(node, shard).await?
    };
    let mut data = json!({"shard": shard.0, "node": node.cluster().store_id().0, "applied": applied, "digest": format!("{digest:016x}")});
    if shard == ShardId::META {
        data["bytes"] = json!(node.cluster().meta().get().encode().len());
    }
    Ok(respond::json(json!({"status": "success", "data": data}).to_string().into_bytes()))
}

async fn of_samples(node: &Arc<ApiHandle>, shard: ShardId) -> Result<(u64, u64), ApiError> {
    let missing = || ApiError::new(ErrorType::NotFound, format_args!("no replica of shard {shard} is here"));
    let local = node.storage().shards().get(shard).ok_or_else(missing)?;
    let unavailable = |reason: &dyn std::fmt::Display| ApiError::new(ErrorType::Unavailable, reason);
    // It reads as much as a rewrite: never two of them.
    let _alone = node.storage().acquire_rewrite_permit().await;
    for _ in 0..ATTEMPTS {
        let replica = Arc::clone(&local.shard);
        let settled = task::blocking(move || replica.settled_digest()).await.map_err(|error| unavailable(&error))?;
        if let Some(settled) = settled.inspect_err(|error| local.suspicion.note(error)).map_err(|error| unavailable(&error))? {
            return Ok(settled);
        }
    }
    Err(unavailable(&"the shard is receiving writes"))
}
