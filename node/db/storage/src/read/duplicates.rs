//! Finds the series that resharding has left in the heads of several shards.

use super::fragment_service::{Found, ReadError, ReadKind, ReadSpec};
use super::scatter::read_shards;
use crate::StorageHandle;
use meta::state::WorkspaceRecord;
use model::{ShardId, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::time::Instant;
use tsdb::duplicates::Duplicates;

/// Time after the end of the sample windows by which a shard has evicted the series that moved away.
const EVICTION_MS: i64 = 6 * 3_600_000;

/// Returns the series that each shard must leave out of `count`, which is charged for the memory.
pub(super) async fn find(
    node: &StorageHandle,
    workspace: &WorkspaceRecord,
    count: &ReadSpec,
    deadline: Instant,
    cancelled: &Arc<AtomicBool>,
) -> Result<BTreeMap<ShardId, Duplicates>, ReadError> {
    let kept_ms = workspace.limits.late_window_ms.max(workspace.limits.out_of_order_window_ms).saturating_add(EVICTION_MS);
    let is_recent =
        matches!(&*workspace.generations, [.., _, newest] if newest.from_ms > node.cluster().time().latest().saturating_sub(kept_ms));
    if !is_recent {
        return Ok(BTreeMap::new());
    }
    let spec = ReadSpec { memory: count.memory.clone(), ..ReadSpec::new(ReadKind::MovedSeries, count.start_ms, Timestamp::MAX) };
    let lists = read_shards(node, workspace, spec, deadline, cancelled).await?;
    let compare = move || {
        Duplicates::find(lists.iter().filter_map(|found| if let Found::Cardinality(list) = found { Some(list.as_slice()) } else { None }))
    };
    let shard = ShardId(workspace.current_shards().first().copied().unwrap_or_default());
    let found = node.cluster().compute(compare).await.map_err(|error| ReadError::Unavailable { shard, reason: error.to_string() })?;
    found.map_err(|error| ReadError::BadAnswer { shard, reason: error.to_string() })
}
