//! Retention by size, for a cluster of one node: drops the oldest days until the rest fits.
//!
//! The size is that of the parts and the log, and not that of the files. RocksDB frees space only later, and each look at the files in the
//! meantime would cost another day.

use crate::StorageHandle;
use crate::shard::{LocalShard, keeper};
use cluster::time::NoTime;
use meta::retention::DAY_MS;
use model::{Timestamp, WorkspaceId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Samples of this age are never dropped. Prometheus keeps as much in its head, and rules need them.
const PROTECTED_MS: i64 = 3 * 3_600_000;

/// Why a size limit is not applied.
#[derive(Debug, thiserror::Error)]
pub enum SizeRetentionError {
    /// Each node would need another cutoff.
    #[error("the cluster has more than one node")]
    SeveralNodes,
    /// The oldest days take no local space.
    #[error("the cluster has a cold store")]
    ColdStore,
    /// The node does not know the other nodes and the cold store yet.
    #[error("the cluster's metadata is not loaded yet")]
    NotLoaded,
    /// The age of a day is not known.
    #[error(transparent)]
    NoTime(#[from] NoTime),
    /// A shard has not taken the entry.
    #[error(transparent)]
    Propose(#[from] raft::ProposeError),
}

/// What a workspace and the node's own metrics take.
#[derive(Debug)]
pub struct StoredSize {
    /// The bytes of parts, by the start of their day.
    pub days: BTreeMap<Timestamp, u64>,
    /// The log since the last checkpoints.
    pub log_bytes: u64,
}

impl StoredSize {
    /// Measures the replicas on this node. O(parts).
    #[must_use]
    pub fn of(node: &StorageHandle, workspace: &str) -> Self {
        let shards = shards(node, workspace);
        let log_bytes = shards.iter().map(|local| local.shard.log_bytes_since_checkpoint()).sum();
        let mut size = Self { days: BTreeMap::new(), log_bytes };
        for (day, bytes) in shards.iter().flat_map(|local| local.shard.bytes_by_day()) {
            *size.days.entry(day.first_ms()).or_default() += bytes;
        }
        size
    }

    /// The size that the limit applies to.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.log_bytes + self.days.values().sum::<u64>()
    }

    /// Returns the end of the last day that has to be dropped, if there is one.
    fn cutoff_ms(&self, limit_bytes: u64, now_ms: Timestamp) -> Option<Timestamp> {
        let mut left_bytes = self.bytes();
        let mut cutoff_ms = None;
        for (start_ms, bytes) in self.days.range(..=now_ms.saturating_sub(PROTECTED_MS + DAY_MS)) {
            if left_bytes > limit_bytes {
                left_bytes -= bytes;
                cutoff_ms = Some(start_ms + DAY_MS);
            }
        }
        cutoff_ms
    }
}

fn shards(node: &StorageHandle, workspace: &str) -> Vec<Arc<LocalShard>> {
    node.shards().all().into_iter().filter(|local| [workspace, WorkspaceId::SYSTEM].contains(&local.workspace.as_str())).collect()
}

/// Checks that a size limit has an effect in this cluster.
///
/// # Errors
/// Why it has none.
pub fn check_applies(meta: &meta::MetaState) -> Result<(), SizeRetentionError> {
    if meta.stores.len() > 1 {
        Err(SizeRetentionError::SeveralNodes)
    } else if meta.cold.is_some() {
        Err(SizeRetentionError::ColdStore)
    } else if meta.is_at_floor() {
        Ok(())
    } else {
        Err(SizeRetentionError::NotLoaded)
    }
}

/// Drops the fewest days with which [`StoredSize`] fits into the limit, and returns the end of the last one.
///
/// # Errors
/// See [`SizeRetentionError`]. Some shards may have dropped their days.
pub async fn enforce(node: &StorageHandle, workspace: &str, limit_bytes: u64) -> Result<Option<Timestamp>, SizeRetentionError> {
    check_applies(&node.cluster().meta().get())?;
    // The size decides what is dropped, so a provisional time is good enough. A wrong one only ends the protection of the last hours.
    let now_ms = node.cluster().time().now()?;
    let shards = shards(node, workspace);
    let is_old = |oldest_ms: Timestamp| oldest_ms - oldest_ms.rem_euclid(DAY_MS) + DAY_MS + PROTECTED_MS <= now_ms;
    if StoredSize::of(node, workspace).bytes() <= limit_bytes
        || !shards.iter().filter_map(|local| local.shard.oldest_sample_ms()).any(is_old)
    {
        return Ok(None);
    }
    // Samples take far less space in parts than in the log, so a checkpoint may be enough.
    for local in &shards {
        keeper::checkpoint(local).await;
    }
    let Some(cutoff_ms) = StoredSize::of(node, workspace).cutoff_ms(limit_bytes, now_ms) else { return Ok(None) };
    for local in &shards {
        local.group.propose(tsdb::entry::drop_day_early(now_ms, cutoff_ms), None).await?;
    }
    Ok(Some(cutoff_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_fewest_days_are_dropped_and_no_recent_sample(
            days in prop::collection::btree_map((0i64..12).prop_map(|day| day * DAY_MS), 1u64..100, 0..10),
            log_bytes in 0u64..50,
            limit_bytes in 0u64..600,
            now_ms in 8 * DAY_MS..13 * DAY_MS,
        ) {
            let size = StoredSize { days, log_bytes };
            let left = |cutoff_ms: i64| log_bytes + size.days.range(cutoff_ms..).map(|(_, bytes)| bytes).sum::<u64>();
            let allowed: Vec<i64> = (0..14).map(|day| day * DAY_MS).filter(|ms| *ms <= now_ms - PROTECTED_MS).collect();
            let best_ms = allowed.iter().find(|ms| left(**ms) <= limit_bytes).or(allowed.last()).unwrap();
            let cutoff_ms = size.cutoff_ms(limit_bytes, now_ms).unwrap_or(0);
            prop_assert!(cutoff_ms <= *best_ms);
            prop_assert_eq!(left(cutoff_ms), left(*best_ms));
        }
    }
}
