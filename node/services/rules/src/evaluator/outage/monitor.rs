//! Watches, on every node, when each workspace cannot be written.

use super::{MEMORY_MS, Outage};
use crate::RulesHandle;
use futures::future::BoxFuture;
use model::Timestamp;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

const ROUND_MS: i64 = 1000;
/// A shorter interruption counts as a failover.
const OUTAGE_MS_MIN: i64 = 4000;

/// The observations of this node.
#[derive(Debug, Default)]
pub(crate) struct WriteMonitor(Mutex<WriteHistories>);

#[derive(Debug, Default)]
struct WriteHistories {
    observed_ms: Timestamp,
    workspaces: BTreeMap<String, WriteHistory>,
}

/// Any time without an observation counts as an outage, so this covers the time before the start of the process, and its pauses.
#[derive(Debug)]
struct WriteHistory {
    writable_ms: Timestamp,
    ended: Vec<Outage>,
}

impl WriteHistory {
    fn ongoing(&self, now_ms: Timestamp) -> Option<Outage> {
        let start_ms = self.writable_ms - model::time::millis(db_client::thresholds::MISSING_AFTER);
        (now_ms - self.writable_ms > OUTAGE_MS_MIN).then_some(Outage { start_ms, end_ms: Outage::ONGOING })
    }

    fn note_writable(&mut self, now_ms: Timestamp) {
        self.ended.extend(self.ongoing(now_ms).map(|outage| Outage { end_ms: now_ms, ..outage }));
        self.ended.retain(|outage| (now_ms - MEMORY_MS..=now_ms + OUTAGE_MS_MIN).contains(&outage.end_ms));
        Outage::join(&mut self.ended);
        self.writable_ms = now_ms;
    }
}

impl WriteHistories {
    fn observe(&mut self, node: &RulesHandle) {
        let Ok(now_ms) = node.metadata.time().estimate() else { return };
        if (0..ROUND_MS / 2).contains(&(now_ms - self.observed_ms)) {
            return;
        }
        self.observed_ms = now_ms;
        let meta = node.metadata.view().get();
        let unwritable = node.peers.unwritable_shards(&meta);
        self.workspaces.retain(|id, _| meta.workspaces.contains_key(id));
        for workspace in meta.workspaces.values() {
            let unobserved = WriteHistory { writable_ms: workspace.created_ms, ended: Vec::new() };
            let history = self.workspaces.entry(workspace.id.clone()).or_insert(unobserved);
            let generation = workspace.generations.iter().rfind(|generation| generation.from_ms <= now_ms);
            if !generation.is_some_and(|generation| generation.shards.iter().any(|shard| unwritable.contains(shard))) {
                history.note_writable(now_ms);
            }
        }
    }
}

/// Returns the recent times for which this node cannot confirm that a workspace and the sources of its rules took writes.
pub(crate) fn outages(node: &RulesHandle, workspace: &str) -> Vec<Outage> {
    outages_within(node, workspace, 0)
}

/// As [`outages`], for another node. Nodes notice an outage at slightly different times, so this includes one that is about to count.
pub(crate) fn outages_for_peer(node: &RulesHandle, workspace: &str) -> Vec<Outage> {
    outages_within(node, workspace, OUTAGE_MS_MIN - ROUND_MS)
}

fn outages_within(node: &RulesHandle, workspace: &str, ahead_ms: i64) -> Vec<Outage> {
    let mut histories = node.write_monitor.0.lock();
    histories.observe(node);
    let meta = node.metadata.view().get();
    let Some(record) = meta.workspaces.get(workspace).filter(|_| histories.workspaces.contains_key(workspace)) else {
        return vec![Outage { start_ms: 0, end_ms: Outage::ONGOING }];
    };
    let time = node.metadata.time();
    let now_ms = time.estimate().unwrap_or_else(|_| time.latest()) + ahead_ms;
    let read = record.service.readable_sources().into_iter().chain([workspace]).filter_map(|id| histories.workspaces.get(id));
    let mut outages = read.flat_map(|history| history.ended.iter().copied().chain(history.ongoing(now_ms))).collect();
    Outage::join(&mut outages);
    outages
}

/// Completes when an outage has begun that `known` lacks.
pub(crate) async fn interrupted(node: &RulesHandle, workspace: &str, known: &[Outage]) {
    let newest_start = |outages: &[Outage]| outages.last().map(|outage| outage.start_ms);
    while newest_start(&outages(node, workspace)) <= newest_start(known) {
        tokio::time::sleep(model::time::duration(ROUND_MS)).await;
    }
}

/// Observes until it is dropped.
pub fn run_monitor(node: Arc<RulesHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            node.write_monitor.0.lock().observe(&node);
            tokio::time::sleep_until(base::ticks::next(model::time::duration(ROUND_MS))).await;
        }
    })
}
