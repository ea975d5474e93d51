//! Watches, on every node, when each workspace cannot be written.

use super::{MEMORY_MS, Outage};
use crate::group::Leader;
use crate::{ImportedHistory, RulesHandle};
use db_client::Unwritable;
use futures::future::BoxFuture;
use model::{Timestamp, WorkspaceId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

const ROUND_MS: i64 = 1000;
/// A shorter interruption counts as a failover.
const OUTAGE_MS_MIN: i64 = 4000;

/// Rule groups fall back after their workspace has lacked disk space or a majority for this long.
pub(crate) const FALLBACK_AFTER_MS: i64 = 45_000;

/// Times the wait for a fallback. A shorter pause than that wait, as in a crash loop, does not restart it: rules cannot catch up in it.
#[derive(Debug, Default)]
pub(crate) struct Failures(Option<Range<Timestamp>>);

impl Failures {
    /// Notes a failure that has lasted from `start_ms` to `now_ms`, and returns when the wait began.
    pub(crate) fn note(&mut self, start_ms: Timestamp, now_ms: Timestamp) -> Timestamp {
        let earlier = self.0.take().filter(|earlier| earlier.start <= now_ms && start_ms - earlier.end < FALLBACK_AFTER_MS);
        self.0.insert(earlier.map_or(start_ms, |earlier| earlier.start)..now_ms).start
    }
}

/// An outage that has lasted for so long that rule groups fall back.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stoppage {
    pub(crate) start_ms: Timestamp,
    pub(crate) cause: Unwritable,
}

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
    /// Since when the current outage is known to be for lack of disk space or of a majority.
    stoppage: Option<Stoppage>,
    failures: Failures,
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
        self.stoppage = None;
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
            let unobserved =
                WriteHistory { writable_ms: workspace.created_ms, ended: Vec::new(), stoppage: None, failures: Failures::default() };
            let history = self.workspaces.entry(workspace.id.clone()).or_insert(unobserved);
            let generation = workspace.generations.iter().rfind(|generation| generation.from_ms <= now_ms);
            let causes = || generation.iter().flat_map(|generation| &generation.shards).filter_map(|shard| unwritable.get(shard).copied());
            if let Some(cause) = causes().find(|cause| *cause != Unwritable::NoLeader) {
                let start_ms = history.failures.note(history.stoppage.map_or(now_ms, |stoppage| stoppage.start_ms), now_ms);
                history.stoppage = Some(Stoppage { start_ms, cause });
            } else if causes().next().is_none() {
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

/// Whether a workspace takes no writes because disks are full.
pub(super) fn lacks_space(node: &RulesHandle, workspace: &str) -> bool {
    let stoppage = node.write_monitor.0.lock().workspaces.get(workspace).and_then(|history| history.stoppage);
    stoppage.is_some_and(|stoppage| stoppage.cause == Unwritable::NoDiskSpace)
}

/// Completes when an outage has begun that `known` lacks.
pub(crate) async fn interrupted(node: &RulesHandle, workspace: &str, known: &[Outage]) {
    let newest_start = |outages: &[Outage]| outages.last().map(|outage| outage.start_ms);
    while newest_start(&outages(node, workspace)) <= newest_start(known) {
        tokio::time::sleep(model::time::duration(ROUND_MS)).await;
    }
}

/// Returns the outage for which the groups of a workspace fall back, if the other nodes confirm it. A new leader goes on at once.
///
/// The built-in alerts have [their own way](crate::builtin::fallback).
pub(crate) fn stoppage(node: &RulesHandle, leader: &Leader) -> Option<Stoppage> {
    let start_ms = (*leader.evaluator().recovery.ongoing_since_ms.lock())?;
    if let Some(copy) = leader.copy() {
        return Some(Stoppage { start_ms, cause: copy.origin.cause });
    }
    let seen = node.write_monitor.0.lock().workspaces.get(leader.workspace())?.stoppage?;
    let may_act = leader.workspace() != WorkspaceId::SYSTEM && *node.imported_history.borrow() == ImportedHistory::Complete;
    let now_ms = node.metadata.time().latest();
    let start_ms = leader.read(|state| {
        // Nodes that start one by one lack a majority for a moment. A full disk does not pass so, and a restart does not renew its wait.
        let failing_ms = state.evaluator.oldest_pending_ms().filter(|_| seen.cause == Unwritable::NoDiskSpace);
        let is_due = now_ms - failing_ms.unwrap_or(now_ms).min(seen.start_ms) >= FALLBACK_AFTER_MS;
        let stored_ms = state.evaluator.outages.last().filter(|stored| stored.is_ongoing()).map(|stored| stored.start_ms);
        // A new leader takes the cursors for the start, but those move until the groups fall back.
        let earliest_ms = start_ms - FALLBACK_AFTER_MS - OUTAGE_MS_MIN;
        stored_ms.or_else(|| is_due.then(|| state.evaluator.oldest_pending_ms().unwrap_or(start_ms).clamp(earliest_ms, start_ms)))
    })?;
    (may_act && !node.local.is_paused()).then_some(Stoppage { start_ms, ..seen })
}

/// Completes when the groups of a workspace fall back.
pub(crate) async fn stopped(node: &RulesHandle, leader: &Leader) {
    while stoppage(node, leader).is_none() {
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
