//! Shares each node's memory for series among the workspaces, by the rules of `pool`.
//!
//! Each node measures its own replicas. The measurements of followers reach the leader of their shard through the exchange in
//! [`crate::series`], and the leader admits new series by the least room.

mod pool;
mod reports;
#[cfg(test)]
mod tests;

pub(crate) use reports::{Reports, accept, follower_rooms, is_resharding, moving};

use crate::LimitsHandle;
use futures::future::BoxFuture;
use meta::state::MetaState;
use pool::{Marks, Pool, Usage, total};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage::metrics::set_series_memory_ratio;
use storage::shard::LocalShard;
use storage::shard::allowance::{Measurement, Room};
use storage::shard::desk::MOVING_MS;
use tokio::time::Instant;
use tsdb::shard::SeriesMemory;

const INTERVAL: Duration = Duration::from_millis(500);
/// How long after a start the replicas of a workspace wait for each other's replay before they are measured.
const REPLAY_WAIT: Duration = Duration::from_secs(30);
/// Lower ratios are not published, so that a thousand small workspaces add no series to `system`.
const PUBLISHED_RATIO_MIN: f64 = 0.25;

/// Measures the replicas of this node twice a second, until dropped.
pub fn run(node: Arc<LimitsHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = base::ticks::interval(INTERVAL);
        let mut published = BTreeSet::<String>::new();
        let started = Instant::now();
        let mut before_moves = BTreeMap::new();
        let mut marks = Marks::default();
        loop {
            rounds.tick().await;
            storage::charges::update(node.storage());
            let meta = node.cluster().meta().get();
            // Shares that are computed without the workspaces and their shards would be wrong.
            if !meta.is_at_floor() {
                continue;
            }
            let ratios = measure(&node, &meta, &mut before_moves, &mut marks, started.elapsed() < REPLAY_WAIT);
            published.iter().filter(|id| !ratios.contains_key(*id)).for_each(|id| set_series_memory_ratio(id, 0.0));
            ratios.iter().for_each(|(id, ratio)| set_series_memory_ratio(id, *ratio));
            published = ratios.into_keys().collect();
            watch_growth(&node).await;
        }
    })
}

/// Lets the replicas that are short of memory follow the growth of their series. Followers do so too, because they may come to lead.
async fn watch_growth(node: &LimitsHandle) {
    let now_ms = node.cluster().time().latest();
    let mut due = node.storage().shards().all();
    due.retain(|local| local.is_recovered() && local.allowance.needs_census(&local.shard, now_ms));
    if due.is_empty() {
        return;
    }
    let census = move || due.iter().for_each(|local| local.allowance.take_census(&local.shard, now_ms));
    if let Err(error) = base::task::blocking(census).await {
        tracing::error!(%error, "cannot examine the growth of series");
    }
}

/// Returns the memory of a workspace before its series began to move, while they move or are about to. `kept` is the previous result,
/// and `ages_ms` are the ages of its generations. A move that follows another at once keeps it, because series may be in two heads.
fn before_move(kept: Option<SeriesMemory>, used: SeriesMemory, mut ages_ms: impl Iterator<Item = i64> + Clone) -> Option<SeriesMemory> {
    let is_moving = ages_ms.clone().any(|age_ms| (0..MOVING_MS).contains(&age_ms));
    kept.filter(|_| is_moving).or_else(|| ages_ms.any(|age_ms| age_ms < 0).then_some(used))
}

/// Gives each replica its room. Returns the used part of the fair share for the workspaces where it is worth publishing.
///
/// `before_moves` keeps the results of [`before_move`].
fn measure(
    node: &LimitsHandle,
    meta: &MetaState,
    before_moves: &mut BTreeMap<String, SeriesMemory>,
    marks: &mut Marks,
    is_starting: bool,
) -> BTreeMap<String, f64> {
    let replicas = node.storage().shards().all();
    // Read before the memory, so that no replica gets a measurement from the middle of its replay.
    let replaying: BTreeSet<_> = replicas.iter().filter(|local| !local.is_recovered()).map(|local| local.id).collect();
    let mut by_workspace = BTreeMap::<&str, Vec<(&LocalShard, SeriesMemory)>>::new();
    for local in &replicas {
        by_workspace.entry(local.workspace.as_str()).or_default().push((local.as_ref(), local.shard.series_memory()));
    }
    let used: Vec<_> = by_workspace.values().map(|replicas| total(replicas.iter().map(|(_, memory)| *memory))).collect();
    let now_ms = node.cluster().time().latest();
    before_moves.retain(|id, _| meta.workspaces.contains_key(id));
    for (id, used) in by_workspace.keys().zip(&used) {
        let Some(workspace) = meta.workspaces.get(*id) else { continue };
        let generations = workspace.generations.iter().chain(workspace.next_generation());
        let ages_ms = generations.map(|generation| now_ms.saturating_sub(generation.from_ms));
        let before = before_move(before_moves.remove(*id), *used, ages_ms);
        before_moves.extend(before.map(|before| ((*id).to_owned(), before)));
    }
    // A moving series is in two heads for a while, or in none. The other workspaces are not charged for the second copy, and the
    // workspace's own new series do not take the room of the missing one.
    let bounds = by_workspace.keys().zip(used).map(|(id, used)| {
        let before = before_moves.get(*id).copied().unwrap_or(used);
        if before.bytes() < used.bytes() { (before, used) } else { (used, before) }
    });
    let (least, most): (Vec<_>, Vec<_>) = bounds.unzip();
    marks.retain(|id| by_workspace.contains_key(id));
    let mut usages = Vec::with_capacity(least.len());
    for ((id, replicas), memory) in by_workspace.iter().zip(&least) {
        let is_settled = !replicas.iter().any(|(local, _)| replaying.contains(&local.id));
        usages.push(marks.usage(id, *memory, is_settled.then_some(replicas.len())));
    }
    let common = Pool::new(storage::charges::series_pool_bytes(node.storage()), &usages);
    let mut ratios = BTreeMap::new();
    for (at, (id, replicas)) in by_workspace.into_iter().enumerate() {
        let usage = Usage { memory: most[at], ..usages[at] };
        let with_own_most = || [&usages[..at], &[usage][..], &usages[at + 1..]].concat();
        let pool = if least[at] == most[at] { common } else { Pool::new(common.bytes, &with_own_most()) };
        let Measurement { room, is_reserved, .. } = pool.measure(usage);
        if pool.has_regular_room(usage) {
            marks.set(id, least[at]);
        }
        let is_replaying = is_starting && replicas.iter().any(|(local, _)| replaying.contains(&local.id));
        // New series spread evenly over the shards of the current generation.
        let current = meta.workspaces.get(id).map_or(&[][..], |workspace| workspace.current_shards());
        let shards = replicas.iter().filter(|(local, _)| current.contains(&local.id.0)).count().max(1) as u64;
        let store = node.cluster().store_id().0;
        let of_shard = Room { bytes: room.bytes / shards, overdraft_bytes: room.overdraft_bytes / shards, store, ..room };
        for (local, used) in replicas.into_iter().filter(|(local, _)| !is_replaying && !replaying.contains(&local.id)) {
            local.allowance.set_local(Measurement { used, room: of_shard, is_reserved });
            local.shard.limit_metadata(local.allowance.capacity_bytes());
        }
        let used_bytes = usage.memory.bytes();
        let ratio = if room.bytes == 0 { 1.0 } else { used_bytes as f64 / (used_bytes + room.bytes) as f64 };
        if ratio >= PUBLISHED_RATIO_MIN {
            ratios.insert(id.to_owned(), ratio);
        }
    }
    ratios
}
