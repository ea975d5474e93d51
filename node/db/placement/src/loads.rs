//! The load of shards, as their leaders report it. The leader of the meta group uses it to place leaders and replicas, and to reshard
//! workspaces (`invariants.md` C8).
//!
//! The history is kept in memory. Every replica of the meta group gathers it, so that a new leader need not start over.

mod disk;
mod shard_count;
mod window;

pub use shard_count::Thresholds;

use super::planner::{Cost, Disk, current_costs};
use super::scaler;
use crate::{PlacementHandle, metrics};
use cluster::meta_client::propose;
use cluster::peers::{header, request};
use disk::DiskHistory;
use futures::future::{BoxFuture, join_all};
use meta::placement::{initial_replicas, kept_stores, replication_target, room};
use meta::state::{MetaState, ReplicaRole, ScaleReason, ShardRecord, WorkspaceRecord};
use meta::{MetaCommand, MetaResponse};
use model::{ShardId, StoreId};
use proto::node::{LoadsReply, LoadsRequest, SeenLoad, ShardLoad};
use shard_count::SeriesGrowth;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::shard::LocalShard;
use tokio::time::MissedTickBehavior;
use window::Window;

/// How often leaders are asked.
const ROUND: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(3);
/// Time over which rates are averaged, exponentially.
const MEMORY: Duration = Duration::from_secs(60);
/// The same where replicas move by it: each copies a shard.
const LONG_MEMORY: Duration = Duration::from_secs(600);
/// Time for which loads are gathered before replicas move by them: a new leader of the meta group must not undo what the last one saw more of.
const GATHERED_MIN: Duration = Duration::from_secs(30);
/// Samples a second that take as much of a processor as the heartbeats of a replica that has nothing to do: 0.4 ms, at 0.75 µs a sample.
const SAMPLES_PER_REPLICA: f64 = 500.0;
/// Series in memory that take as much of it as such a replica: 180 KiB.
const SERIES_PER_REPLICA: f64 = 200.0;
/// Leaders that move in one round at most.
const MOVES_MAX: usize = 4;
/// Time between two moves of one shard's leader.
const COOL_DOWN: Duration = Duration::from_secs(60);
/// Samples a second that every store may lead more than the mean.
const SLACK: f64 = 1000.0;
/// The part of its own rate by which moving a leader must relieve the busiest store. Each move interrupts the writes of its shard.
const RELIEF_MIN: f64 = 0.1;

/// What is known of one shard.
#[derive(Clone, Debug, Default)]
struct Known {
    /// Samples accepted when it was asked last, and when that was.
    last: (u64, Duration),
    /// Samples a second of late.
    rate: f64,
    /// The same over a longer time, as a sum and how much weight it has so far.
    long: (f64, f64),
    /// Bytes stored.
    bytes: u64,
    /// Series in the head.
    series: u64,
    /// Series in the head that are active and have not moved to another shard.
    active_series: u64,
    /// Series that it has recently refused for lack of memory.
    refused_series: u64,
    growth: SeriesGrowth,
    /// Series IDs that it has assigned.
    series_ids: u64,
    /// Samples accepted during the period that resharding averages over.
    window: Window,
    /// The store that reported last.
    leader: Option<u64>,
    /// When its leader was moved last.
    moved: Option<Duration>,
}

/// What shards have to do. Times are the monotonic clock's.
#[derive(Clone, Debug, Default)]
pub struct Loads {
    shards: BTreeMap<u64, Known>,
    /// The disk of each store.
    disks: BTreeMap<u64, DiskHistory>,
    /// When the first shard was heard of.
    since: Option<Duration>,
}

impl Loads {
    /// Records the report of a shard's leader. `window` is the period that resharding averages over.
    pub fn note(&mut self, load: &ShardLoad, at: Duration, window: Duration) {
        let ShardLoad { shard, samples, series, bytes, active_series, series_ids, .. } = *load;
        self.since.get_or_insert(at);
        let known = self.shards.entry(shard).or_insert_with(|| Known { last: (samples, at), ..Known::default() });
        // A leader that lags in applying counts less than the one before it.
        let gained = samples.saturating_sub(known.last.0) as f64;
        let passed = at.saturating_sub(known.last.1).as_secs_f64();
        if passed > 0.0 {
            let weight = (-passed / MEMORY.as_secs_f64()).exp();
            known.rate = known.rate * weight + gained / passed * (1.0 - weight);
            let weight = (-passed / LONG_MEMORY.as_secs_f64()).exp();
            known.long = (known.long.0 * weight + gained / passed * (1.0 - weight), known.long.1 * weight + 1.0 - weight);
        }
        known.last = (samples.max(known.last.0), at);
        known.window.record(at, known.last.0, window);
        (known.series, known.bytes, known.series_ids) = (series, bytes, series_ids);
        known.active_series = active_series.map_or(series, |active| active.min(series));
        known.refused_series = load.refused_series;
        known.growth.record(at, known.active_series.saturating_add(known.refused_series));
    }

    /// Records which store has reported the load of a shard.
    pub(crate) fn note_leader(&mut self, shard: u64, store: StoreId) {
        self.shards.entry(shard).and_modify(|known| known.leader = Some(store.0));
    }

    /// Records the disks that stores have reported, after the loads of the same round. Forgets stores that no longer exist.
    pub(crate) fn note_disks(&mut self, state: &MetaState, replies: &[(StoreId, LoadsReply)], at: Duration) {
        let held = current_costs(state, |shard| Cost { work: 0.0, bytes: self.shards.get(&shard).map_or(0, |known| known.bytes) });
        for (store, reply) in replies.iter().filter(|(_, reply)| reply.disk_size_bytes > 0) {
            let other_bytes = reply.disk_used_bytes as f64 - held.get(&store.0).map_or(0.0, |cost| cost.bytes as f64);
            self.disks.entry(store.0).or_default().record(Disk { size_bytes: reply.disk_size_bytes as f64, other_bytes }, at);
        }
        self.disks.retain(|store, _| state.stores.contains_key(store));
    }

    /// The disk of each store that has reported one.
    pub(crate) fn disks(&self) -> BTreeMap<u64, Disk> {
        self.disks.iter().filter_map(|(store, history)| Some((*store, history.settled()?))).collect()
    }

    /// The store that last reported to lead each shard.
    pub(crate) fn leaders(&self) -> BTreeMap<u64, u64> {
        self.shards.iter().filter_map(|(shard, known)| Some((*shard, known.leader?))).collect()
    }

    /// What a replica of each shard takes of its store; none before loads were gathered for long enough. A shard that nobody has counted yet has
    /// nothing to do.
    #[must_use]
    pub fn costs(&self, state: &MetaState, now: Duration) -> Option<BTreeMap<u64, Cost>> {
        self.since.filter(|since| now.saturating_sub(*since) >= GATHERED_MIN)?;
        let cost = |shard: &u64| {
            let Some(known) = self.shards.get(shard) else { return Cost { work: 1.0, bytes: 0 } };
            let rate = if known.long.1 > 0.0 { known.long.0 / known.long.1 } else { 0.0 };
            Cost { work: 1.0 + rate / SAMPLES_PER_REPLICA + known.series as f64 / SERIES_PER_REPLICA, bytes: known.bytes }
        };
        Some(state.shards.keys().map(|shard| (*shard, cost(shard))).collect())
    }

    /// What is known of all shards, for other nodes to show.
    pub(crate) fn seen(&self) -> Vec<SeenLoad> {
        let seen = |(shard, known): (&u64, &Known)| SeenLoad { shard: *shard, samples_per_second: known.rate, series: known.series };
        self.shards.iter().map(seen).collect()
    }

    /// Forgets shards that are gone.
    pub fn retain(&mut self, exists: impl Fn(u64) -> bool) {
        self.shards.retain(|shard, _| exists(*shard));
    }

    fn rate(&self, shard: u64) -> f64 {
        self.shards.get(&shard).map_or(0.0, |known| known.rate)
    }

    /// Leaders to move, so that no store leads much more than the others: shard and store. Notes them as moved.
    pub fn leader_moves(&mut self, state: &MetaState, is_ready: impl Fn(u64) -> bool, now: Duration) -> Vec<(u64, u64)> {
        let mut led: BTreeMap<u64, f64> = state.stores.keys().filter(|store| is_ready(**store)).map(|store| (*store, 0.0)).collect();
        let mut leaders: BTreeMap<u64, u64> = BTreeMap::new();
        for record in state.shards.values() {
            let Some(leader) = record.replicas.first() else { continue };
            leaders.insert(record.shard, leader.store);
            if let Some(sum) = led.get_mut(&leader.store) {
                *sum += self.rate(record.shard);
            }
        }
        let mut moves = Vec::new();
        let mean = led.values().sum::<f64>() / led.len().max(1) as f64;
        while moves.len() < MOVES_MAX {
            let Some((most, most_led)) = led.iter().max_by(|a, b| a.1.total_cmp(b.1)).map(|(store, sum)| (*store, *sum)) else { break };
            if most_led <= mean * 1.1 + SLACK {
                break;
            }
            let candidates = state.shards.values().filter(|record| leaders.get(&record.shard) == Some(&most));
            let best = candidates.filter_map(|record| self.relief(record, most_led, &led, state, now)).max_by(|a, b| a.2.total_cmp(&b.2));
            let Some((shard, to, _)) = best else { break };
            let rate = self.rate(shard);
            *led.entry(most).or_default() -= rate;
            *led.entry(to).or_default() += rate;
            leaders.insert(shard, to);
            if let Some(known) = self.shards.get_mut(&shard) {
                known.moved = Some(now);
            }
            moves.push((shard, to));
        }
        moves
    }

    /// Where a shard's leader would best go and how much that takes off the larger of the two stores; none if that is too little.
    fn relief(
        &self,
        record: &ShardRecord,
        most_led: f64,
        led: &BTreeMap<u64, f64>,
        state: &MetaState,
        now: Duration,
    ) -> Option<(u64, u64, f64)> {
        let known = self.shards.get(&record.shard)?;
        if known.moved.is_some_and(|moved| now.saturating_sub(moved) < COOL_DOWN) || state.changes.contains_key(&record.shard) {
            return None;
        }
        let others = record.replicas.iter().skip(1).filter(|r| r.role == ReplicaRole::Voter && !r.is_lost);
        let (to, least) = others.filter_map(|r| Some((r.store, *led.get(&r.store)?))).min_by(|a, b| a.1.total_cmp(&b.1))?;
        let relief = most_led - (least + known.rate).max(most_led - known.rate);
        (relief > known.rate * RELIEF_MIN).then_some((record.shard, to, relief))
    }

    /// Returns the current shards of a workspace that have assigned at least `ids_max` series IDs.
    #[must_use]
    pub fn exhausted_shards(&self, workspace: &WorkspaceRecord, ids_max: u64) -> Vec<u64> {
        let is_exhausted = |shard: &u64| self.shards.get(shard).is_some_and(|known| known.series_ids >= ids_max);
        workspace.current_shards().iter().copied().filter(is_exhausted).collect()
    }

    /// Discards the load history of a workspace, because its shards change.
    pub fn begin_again(&mut self, workspace: &WorkspaceRecord) {
        for shard in workspace.current_shards() {
            if let Some(known) = self.shards.get_mut(shard) {
                known.window.clear();
            }
        }
    }
}

/// What this node counts of the shards that it leads, and, if it leads the meta group, what it has seen of all.
#[must_use]
pub fn own(node: &PlacementHandle) -> LoadsReply {
    let load = |local: Arc<LocalShard>| {
        let status = local.group.status();
        let (samples, series) = status.is_leader.then(|| local.shard.live_load())?;
        let (active_series, series_ids) = (Some(local.shard.active_series()), local.shard.stats().series);
        Some(ShardLoad {
            shard: local.id.0,
            samples,
            series,
            bytes: local.shard.stored_bytes(),
            term: status.term,
            active_series,
            series_ids,
            refused_series: local.shard.refused_series(),
        })
    };
    let meta_term = node.cluster().meta_leader_term();
    let seen = if meta_term.is_some() { node.seen_loads() } else { Vec::new() };
    let state = node.cluster().meta().get();
    let control_groups = state.shards.values().filter(|record| record.is_control_group()).filter_map(|record| {
        let status = node.cluster().groups().group(ShardId(record.shard))?.status();
        status.is_leader.then(|| ShardLoad { shard: record.shard, term: status.term, ..ShardLoad::default() })
    });
    let disk = node.cluster().disk_state().usage();
    LoadsReply {
        shards: node.storage().shards().all().into_iter().filter_map(load).chain(control_groups).collect(),
        meta_term: meta_term.unwrap_or(0),
        seen,
        disk_size_bytes: disk.size_bytes,
        disk_used_bytes: disk.used_bytes,
    }
}

/// What the nodes that answer within `patience` count, this one included, by store. Those that were silent of late are not asked.
pub fn of_all(node: &Arc<PlacementHandle>, patience: Duration) -> BoxFuture<'_, Vec<(StoreId, LoadsReply)>> {
    Box::pin(async move {
        let answering = node.cluster().others().into_iter().filter(|(store, _)| node.cluster().health().is_reachable(*store));
        let asked = answering.map(|(store, address)| async move {
            let mut client = node.cluster().peers().client(&address).ok()?;
            let message = LoadsRequest { header: Some(header(&node.cluster().cluster_id(), node.cluster().store_id().0, patience)) };
            let reply = tokio::time::timeout(patience, client.loads(request(message, patience))).await.ok()?.ok()?;
            Some((store, reply.into_inner()))
        });
        join_all(asked).await.into_iter().flatten().chain([(node.cluster().store_id(), own(node))]).collect()
    })
}

/// Gathers loads while this node has a replica of the meta group, and acts on them while it leads that group. Runs until dropped.
pub fn run(node: Arc<PlacementHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = tokio::time::interval(ROUND);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            rounds.tick().await;
            match node.cluster().groups().group(ShardId::META) {
                Some(_) => gather(&node).await,
                None => node.clear_loads(),
            }
            if !node.cluster().leads_meta_group() {
                metrics::set_cluster([0; 5]);
                continue;
            }
            let meta = node.cluster().meta().get();
            show(&node, &meta);
            if let Err(error) = act(&node, &meta).await {
                tracing::debug!(%error, "cannot balance the load");
            }
            scaler::retire(&node, &meta).await;
        }
    })
}

async fn gather(node: &Arc<PlacementHandle>) {
    let replies = of_all(node, TIMEOUT).await;
    let window = node.cluster().config().cluster.scale_lead * scaler::LEADS_BETWEEN;
    node.record_loads(&replies, window);
}

/// Sets the gauges of what the leader of the meta group watches over.
fn show(node: &PlacementHandle, meta: &MetaState) {
    let below = node.cluster().availability(meta).groups_below_target(meta);
    let silent = meta.stores.keys().filter(|store| !node.cluster().health().is_reachable(StoreId(**store))).count();
    let pending = meta.workspaces.values().filter(|workspace| workspace.pending.is_some()).count();
    let draining = meta.stores.values().filter(|store| store.is_draining).count();
    metrics::set_cluster([below, meta.changes.len(), silent, pending, draining]);
}

/// The number of shards below which no workspace shrinks by itself, and to which a smaller one grows at its first overload.
fn shards_min(meta: &MetaState, initial_shards: u32) -> usize {
    replication_target(kept_stores(meta)).max(initial_shards as usize)
}

async fn act(node: &Arc<PlacementHandle>, meta: &MetaState) -> Result<(), cluster::meta_client::MetaError> {
    let now = node.cluster().clock().monotonic();
    let is_ready =
        |store: u64| node.cluster().health().is_reachable(StoreId(store)) && !meta.stores.get(&store).is_none_or(|s| s.is_draining);
    let moves = node.plan_leader_moves(meta, is_ready, now);
    for (shard, store) in moves {
        tracing::info!(shard, store, "moving a leader to a less loaded store");
        propose(node.cluster(), MetaCommand::PreferLeader { shard, store }).await?;
    }
    let config = &node.cluster().config().cluster;
    let added_max = room(meta) / initial_replicas(meta).max(1);
    for workspace in meta.workspaces.values() {
        let thresholds = Thresholds {
            samples: config.scale_samples as f64,
            series: config.scale_series as f64,
            over: config.scale_lead * scaler::LEADS_BETWEEN,
            shards_min: shards_min(meta, config.initial_shards),
            stores: kept_stores(meta),
            added_max,
        };
        if !scaler::may_begin(workspace, node.cluster().time().latest(), config.scale_lead) {
            continue;
        }
        let wanted = node.wanted_shards(workspace, thresholds, now);
        let replace = node.exhausted_shards(workspace, config.scale_series_ids);
        let same = u32::try_from(workspace.current_shards().len()).ok().filter(|_| !replace.is_empty());
        let Some(shards) = wanted.or(same) else { continue };
        let begun = scaler::begin_replacing(node.limits(), &workspace.id, shards, replace, ScaleReason::Load).await;
        match begun {
            Ok(MetaResponse::Workspace { .. }) => tracing::info!(workspace = workspace.id, shards, "resharding started"),
            Ok(answer) => tracing::warn!(workspace = workspace.id, shards, %answer, "resharding refused"),
            Err(error) => tracing::warn!(workspace = workspace.id, shards, %error, "resharding postponed"),
        }
        node.restart_load_history(workspace);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
