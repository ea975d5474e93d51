//! Shares each node's memory for series among the workspaces, by dynamic thresholds.
//!
//! A workspace may add series while it uses less than ten times the memory that is still free. A lone workspace can therefore take most of
//! the pool, several large ones stop at the same size, and some memory always remains for the smaller ones. The rule needs no list of
//! workspaces and no history.
//!
//! Each node measures its own replicas. The measurements of followers reach the leader of their shard through the exchange in
//! [`crate::series`], and the leader admits new series by the least room.

mod reports;
#[cfg(test)]
mod tests;

pub(crate) use reports::{Reports, accept, follower_rooms, is_resharding, moving};

use crate::LimitsHandle;
use futures::future::BoxFuture;
use meta::LEVEL_WRITE_RULES_V3;
use meta::state::MetaState;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage::metrics::set_series_memory_ratio;
use storage::shard::LocalShard;
use storage::shard::allowance::Measurement;
use storage::shard::desk::MOVING_MS;
use tokio::time::Instant;
use tsdb::shard::SeriesMemory;

const INTERVAL: Duration = Duration::from_millis(500);
/// How long after a start the replicas of a workspace wait for each other's replay before they are measured.
const REPLAY_WAIT: Duration = Duration::from_secs(30);
/// A workspace may use this many times the free memory.
const THRESHOLD_FACTOR: u64 = 10;
/// Room of less than one in this many of the bytes in use counts as none, so that a workspace reaches its limit in a few steps.
const ROOM_MIN_FRACTION: u64 = 32;
/// A workspace has a reserve until it uses one in this many of the bytes of the largest one.
const RESERVE_FRACTION: u64 = 8;
/// Lower ratios are not published, so that a thousand small workspaces add no series to `system`.
const PUBLISHED_RATIO_MIN: f64 = 0.25;

/// The memory for series on one node.
#[derive(Clone, Copy, Debug)]
struct Pool {
    bytes: u64,
    used: SeriesMemory,
    /// The bytes of the largest workspace.
    largest_bytes: u64,
}

impl Pool {
    fn new(bytes: u64, workspaces: &[SeriesMemory]) -> Self {
        let largest_bytes = workspaces.iter().map(SeriesMemory::bytes).max().unwrap_or(0);
        Self { bytes, used: total(workspaces.iter().copied()), largest_bytes }
    }

    /// Returns the room of a workspace that uses `used_bytes`.
    fn measure(&self, used_bytes: u64) -> Measurement {
        let room_in = |free: u64| free.saturating_mul(THRESHOLD_FACTOR).saturating_sub(used_bytes) / (THRESHOLD_FACTOR + 1);
        let free = self.bytes.saturating_sub(self.used.bytes());
        // The samples of existing series are never refused, and can fill the pool. That must not stop a small workspace.
        let free_of_labels = self.bytes.saturating_sub(self.used.label_bytes);
        let reserve = room_in(free_of_labels).min((self.largest_bytes / RESERVE_FRACTION).saturating_sub(used_bytes));
        let room_bytes = Some(room_in(free).max(reserve)).filter(|room| *room >= used_bytes / ROOM_MIN_FRACTION).unwrap_or(0);
        Measurement { used_bytes, room_bytes, is_reserved: reserve > 0 && free < self.bytes / RESERVE_FRACTION }
    }
}

fn total(parts: impl Iterator<Item = SeriesMemory>) -> SeriesMemory {
    parts.fold(SeriesMemory::default(), |sum, part| SeriesMemory {
        label_bytes: sum.label_bytes + part.label_bytes,
        sample_bytes: sum.sample_bytes + part.sample_bytes,
    })
}

/// Measures the replicas of this node twice a second, until dropped.
pub fn run(node: Arc<LimitsHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = base::ticks::interval(INTERVAL);
        let mut published = BTreeSet::<String>::new();
        let (started, mut before_moves) = (Instant::now(), BTreeMap::new());
        loop {
            rounds.tick().await;
            let meta = node.cluster().meta().get();
            if meta.level < LEVEL_WRITE_RULES_V3 {
                continue;
            }
            let ratios = measure(&node, &meta, &mut before_moves, started.elapsed() < REPLAY_WAIT);
            published.iter().filter(|id| !ratios.contains_key(*id)).for_each(|id| set_series_memory_ratio(id, 0.0));
            ratios.iter().for_each(|(id, ratio)| set_series_memory_ratio(id, *ratio));
            published = ratios.into_keys().collect();
        }
    })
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
        let generations = workspace.generations.iter().chain(workspace.pending.as_ref().map(|pending| &pending.generation));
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
    let common = Pool::new(node.cluster().shares().heads, &least);
    let mut ratios = BTreeMap::new();
    for (at, (id, replicas)) in by_workspace.into_iter().enumerate() {
        let with_own_most = || [&least[..at], &most[at..=at], &least[at + 1..]].concat();
        let pool = if least[at] == most[at] { common } else { Pool::new(common.bytes, &with_own_most()) };
        let Measurement { used_bytes, room_bytes, is_reserved } = pool.measure(most[at].bytes());
        let is_replaying = is_starting && replicas.iter().any(|(local, _)| replaying.contains(&local.id));
        // New series spread evenly over the shards of the current generation.
        let current = meta.workspaces.get(id).map_or(&[][..], |workspace| workspace.current_shards());
        let shards = replicas.iter().filter(|(local, _)| current.contains(&local.id.0)).count().max(1) as u64;
        for (local, memory) in replicas.into_iter().filter(|(local, _)| !is_replaying && !replaying.contains(&local.id)) {
            local.allowance.set_local(Measurement { used_bytes: memory.bytes(), room_bytes: room_bytes / shards, is_reserved });
        }
        let ratio = if room_bytes == 0 { 1.0 } else { used_bytes as f64 / (used_bytes + room_bytes) as f64 };
        if ratio >= PUBLISHED_RATIO_MIN {
            ratios.insert(id.to_owned(), ratio);
        }
    }
    ratios
}
