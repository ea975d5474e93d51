//! What a node watches about itself: free disk space, its clock, and whether leadership is where the meta group prefers it.

use crate::exclusion::Exclusion;
use crate::handover::{hand_over, heirs};
use crate::{PlacementHandle, metrics};
use base::task;
use cluster::disk::DiskUsage;
use futures::future::{BoxFuture, join_all};
use model::{ShardId, StoreId};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const ROUND: Duration = Duration::from_secs(1);
/// Time between two transfers of one shard's leadership.
const COOL_DOWN: Duration = Duration::from_secs(10);
/// How long a node that stops tries to give its leaderships away, and how much longer for each of its groups.
const GIVE_AWAY_MAX: Duration = Duration::from_secs(2);
const GIVE_AWAY_PER_GROUP: Duration = Duration::from_millis(5);
/// Transfers at the same time. Hundreds at once would not all end in time.
const TRANSFERS_MAX: usize = 32;

/// Brings leadership to where the meta group prefers it, and away from here while this node is not fit to lead. Runs until dropped.
pub fn leadership(node: Arc<PlacementHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = base::ticks::interval(ROUND);
        let mut transferred: HashMap<ShardId, Instant> = HashMap::new();
        let mut leads_since: HashMap<ShardId, Instant> = HashMap::new();
        // A transfer that fails leaves its group without a leader, and suggests an overloaded node.
        let mut failed: Option<Instant> = None;
        loop {
            rounds.tick().await;
            if !node.cluster().is_fit() {
                hand_over_all(&node).await;
                continue;
            }
            // A transfer holds up the writes of its group for several syncs. Balance is not worth that while syncs are slow.
            if node.cluster().groups().sync_delay() >= node.cluster().config().cluster.heartbeat {
                continue;
            }
            transferred.retain(|_, at| at.elapsed() < COOL_DOWN);
            leads_since.retain(|shard, _| node.cluster().groups().group(*shard).is_some());
            for group in node.cluster().groups().list() {
                if !group.is_leader() {
                    leads_since.remove(&group.shard());
                    continue;
                }
                // Another leader would begin the copy again.
                if group.is_copying() {
                    continue;
                }
                let status = group.status();
                // Whoever handed it over just now may be the one that should lead, and be stopping.
                let since = *leads_since.entry(status.shard).or_insert_with(Instant::now);
                let is_cooling = transferred.get(&status.shard).max(failed.as_ref()).is_some_and(|at| at.elapsed() < COOL_DOWN);
                let Some(preferred) = preferred_leader(&node, status.shard).filter(|_| since.elapsed() >= COOL_DOWN && !is_cooling) else {
                    continue;
                };
                if let Some(heir) =
                    heirs(&node, &status).find(|heir| heir.store == preferred && !node.cluster().health().is_opening(preferred))
                {
                    transferred.insert(status.shard, Instant::now());
                    if !hand_over(&node, &group, heir).await {
                        failed = Some(Instant::now());
                    }
                }
            }
        }
    })
}

/// Hands over every leadership that somebody else can take, each to the voter that lacks least; tells whether there was any. Groups that
/// are in use go first.
async fn hand_over_all(node: &PlacementHandle) -> bool {
    let mut groups = node.cluster().groups().list();
    groups.retain(raft::Group::is_leader);
    groups.sort_by_cached_key(raft::Group::is_asleep);
    let mut given: BTreeMap<StoreId, usize> = BTreeMap::new();
    for batch in groups.chunks(TRANSFERS_MAX) {
        let transfers = batch.iter().filter_map(|group| {
            let heir = heirs(node, &group.status()).min_by_key(|heir| (heir.is_unfit, heir.lag, given.get(&heir.store).copied()))?;
            *given.entry(heir.store).or_default() += 1;
            Some(hand_over(node, group, heir))
        });
        let transfers: Vec<_> = transfers.collect();
        join_all(transfers).await;
    }
    !given.is_empty()
}

/// The store that should lead, unless it is this one.
fn preferred_leader(node: &PlacementHandle, shard: ShardId) -> Option<StoreId> {
    let meta = node.cluster().meta().get();
    let goes = |replica: u64| meta.changes.get(&shard.0).is_some_and(|change| change.remove.contains(&replica));
    meta.shards
        .get(&shard.0)?
        .replicas
        .first()
        .filter(|r| !goes(r.replica))
        .map(|r| StoreId(r.store))
        .filter(|s| *s != node.cluster().store_id())
}

/// Gives away every leadership that another replica can take, before this node stops: each to the voter that has most of the log, which
/// openraft waits for. Returns when nothing is led here that others could lead, or after two to eight seconds.
pub fn give_away(node: &PlacementHandle) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let all = async { while hand_over_all(node).await {} };
        let groups = u32::try_from(node.cluster().groups().list().len()).unwrap_or(u32::MAX);
        let _ = tokio::time::timeout(GIVE_AWAY_MAX + GIVE_AWAY_PER_GROUP * groups, all).await;
    })
}

/// Lets idle groups hibernate, wakes those whose leader's node is silent, impaired or restarted, and excludes impaired nodes from
/// leadership. Runs until dropped.
pub fn hibernation(node: Arc<PlacementHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = base::ticks::interval(ROUND);
        let mut known: BTreeMap<StoreId, u64> = BTreeMap::new();
        let mut exclusion = Exclusion::default();
        loop {
            rounds.tick().await;
            exclusion.round(&node);
            let impaired = node.cluster().health().impaired();
            let starts = node.cluster().health().process_starts();
            let is_new = |store: &StoreId| starts.get(store) != known.get(store);
            let silent = node.cluster().others().into_keys().filter(|store| is_new(store) || !node.cluster().health().is_present(*store));
            node.cluster().groups().hibernate(silent.chain(impaired.into_keys()).collect()).await;
            known = starts;
        }
    })
}

/// Watches the free disk space until dropped.
pub fn disk(node: Arc<PlacementHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = base::ticks::interval(ROUND);
        loop {
            rounds.tick().await;
            let data = node.cluster().config().node.data.clone();
            // A file system may take its time to answer, a slow or remote one most of all.
            let stat = task::blocking(move || rustix::fs::statvfs(&data)).await;
            let reserve_bytes = node.cluster().config().storage.min_free_bytes;
            let Ok(Ok(volume)) = stat else {
                node.cluster().disk_state().record(u64::MAX, reserve_bytes);
                continue;
            };
            let free_bytes = volume.f_bavail.saturating_mul(volume.f_frsize);
            // Without a reserve, disk space has no effect on placement.
            if reserve_bytes > 0 {
                let used_bytes = volume.f_blocks.saturating_sub(volume.f_bfree).saturating_mul(volume.f_frsize);
                node.cluster().disk_state().set_usage(DiskUsage { size_bytes: used_bytes.saturating_add(free_bytes), used_bytes });
            }
            // A file system that makes inodes as it needs them reports none at all.
            let free_inodes = (volume.f_files > 0).then_some(volume.f_favail);
            let usable_bytes = cluster::disk::usable_bytes(free_bytes, free_inodes, reserve_bytes);
            node.cluster().disk_state().set_lacks_inodes(usable_bytes < free_bytes);
            metrics::set_disk(usable_bytes, usable_bytes < reserve_bytes);
            if node.cluster().disk_state().record(usable_bytes, reserve_bytes) {
                if !node.cluster().disk_state().is_full() {
                    tracing::info!(free_bytes, "enough disk space is free again: writes are accepted");
                } else if free_bytes < reserve_bytes {
                    tracing::error!(free_bytes, min_free_bytes = reserve_bytes, "too little free disk space: writes are refused");
                } else {
                    tracing::error!(free_inodes, "too few free inodes: writes are refused");
                }
            }
        }
    })
}
