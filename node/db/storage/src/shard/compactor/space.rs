//! Frees the disk space of expired, deleted and replaced data. This also runs on a full disk and for hibernating shards.

use super::{PAUSE_AFTER_ERROR, StopOnDrop};
use crate::StorageHandle;
use crate::shard::LocalShard;
use base::task;
use model::ShardId;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::time::Instant;
use tsdb::db::Allowance;
use tsdb::error::StoreError;

/// What the compactor remembers between rounds.
#[derive(Debug, Default)]
pub(super) struct Space {
    /// Shards whose dead space was measured since the start.
    measured: HashSet<ShardId>,
    /// Shards that are skipped after an error, and until when.
    paused: HashMap<ShardId, Instant>,
    /// Whether the files of the Raft log may hold purged entries with the labels of forgotten series.
    is_log_due: bool,
}

impl Space {
    /// Does one round, and returns whether it freed something.
    pub(super) async fn free(&mut self, node: &Arc<StorageHandle>) -> bool {
        self.measured.retain(|shard| node.shards().get(*shard).is_some());
        self.paused.retain(|_, until| *until > Instant::now());
        // The other half is for the log and for checkpoints.
        let room_bytes = node.cluster().disk_state().free_bytes() / 2;
        let is_ready =
            |local: &Arc<LocalShard>| !self.paused.contains_key(&local.id) && node.keys().seal.serves_workspace(&local.workspace);
        let shards: Vec<_> = node.shards().all().into_iter().filter(is_ready).collect();
        let shards: Vec<_> = shards.into_iter().map(|local| (self.measured.insert(local.id), local)).collect();
        let allowance = Allowance { is_idle: node.is_idle(), room_bytes };
        let stop = StopOnDrop(Arc::default());
        let _alone = node.acquire_rewrite_permit().await;
        let (of, flag) = (Arc::clone(node), Arc::clone(&stop.0));
        let round = task::background(move || {
            let cleaned: Vec<_> = shards.iter().map(|(is_new, local)| (local.id, clean_up(local, *is_new, room_bytes, &flag))).collect();
            (cleaned, of.db().reclaim().and_then(|()| of.db().free_space(allowance)))
        });
        let Ok((cleaned, freed)) = round.await.inspect_err(|error| tracing::warn!(%error, "freeing disk space aborted")) else {
            return false;
        };
        for (shard, outcome) in cleaned {
            match outcome {
                Ok(has_deleted_series) => self.is_log_due |= has_deleted_series,
                Err(StoreError::Cancelled | StoreError::Retired) => {}
                Err(error) => {
                    tracing::warn!(%shard, %error, "cannot free series without samples");
                    self.paused.insert(shard, Instant::now() + PAUSE_AFTER_ERROR);
                }
            }
        }
        if self.is_log_due && allowance.is_idle && node.cluster().groups().log_bytes() <= room_bytes {
            self.is_log_due = false;
            if let Err(error) = node.cluster().groups().rewrite_log().await {
                tracing::error!(%error, "cannot reclaim the space of purged log entries");
            }
        }
        freed.inspect_err(|error| tracing::warn!(%error, "cannot reclaim the space of deleted parts")).unwrap_or(false)
    }
}

/// Frees what one replica no longer needs, and returns whether it deleted series records. Blocks.
fn clean_up(local: &LocalShard, is_new: bool, room_bytes: u64, stop: &AtomicBool) -> Result<bool, StoreError> {
    let shard = &local.shard;
    if is_new {
        shard.store().look_for_dead_space()?;
    }
    // A repair may still need any series, and the compactor continues here once it is done.
    if !shard.damaged_days().is_empty() {
        return Ok(false);
    }
    let has_deleted_series = shard.clean_up(room_bytes, stop)?;
    if shard.wants_series_search() && local.group.is_leader() {
        shard.search_empty_series()?;
    }
    Ok(has_deleted_series)
}
