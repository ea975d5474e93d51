//! Decides which observations of the leader's node were outages of the workspace, and replicates those.

#[cfg(test)]
mod tests;

use super::refusals::RefusalSpan;
use super::{MEMORY_MS, Outage, REPLAY_MS_MAX, Recovery, SILENCE_MS_MAX, WAIT_MS_MAX, monitor};
use crate::RulesHandle;
use crate::evaluator::commit::propose;
use crate::evaluator::state::{Command, State};
use crate::group::{Leader, outages_seen_by};
use crate::minority::StateCopy;
use db_client::CallError;
use futures::future::join_all;
use model::Timestamp;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout of a question to another node, and the pause between two about an ongoing outage.
const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// An outage that ends further in the future was recorded before the clocks went back.
const AHEAD_MS_MAX: i64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct OutageRecord {
    /// The observations of this node that were last compared with those of the others, and when.
    observed: Vec<Outage>,
    compared_at: Option<Instant>,
    ended: Vec<Outage>,
    ongoing: Option<Outage>,
    /// Whether the last result had outages.
    is_recovering: bool,
    /// The last refused write that any node has reported.
    refused_ms: Option<Timestamp>,
}

impl OutageRecord {
    /// Adds the start of `span`, unless it continues earlier refusals or an outage. Those have begun a wait, which is not renewed.
    fn note_refusals(&mut self, span: RefusalSpan, now_ms: Timestamp) {
        let earlier_ms = self.ended.iter().chain(&self.ongoing).map(|outage| outage.end_ms).chain(self.refused_ms).max();
        let is_new = earlier_ms.is_none_or(|earlier_ms| span.first_ms - earlier_ms > SILENCE_MS_MAX);
        if is_new && now_ms - span.first_ms < SILENCE_MS_MAX {
            self.ended.push(Outage { start_ms: span.first_ms, end_ms: span.first_ms });
        }
        self.refused_ms = self.refused_ms.max(Some(span.last_ms)).min(Some(now_ms));
    }
}

impl Recovery {
    /// Adds an outage that the monitors may have missed.
    pub(crate) async fn add(&self, outage: Outage) {
        self.record.lock().await.ended.push(outage);
    }

    /// Takes the report of a node that refuses writes.
    pub(crate) async fn note_refusals(&self, leader: &Leader, span: RefusalSpan) -> Result<(), CallError> {
        let mut record = self.record.lock().await;
        let now_ms = leader.now()?;
        leader.read(|state| record.ended.extend(state.evaluator.outages.iter().filter(|outage| !outage.is_ongoing())));
        record.note_refusals(span, now_ms);
        Outage::join(&mut record.ended);
        Ok(())
    }

    /// Returns in order the outages that can still affect a slot. `observed` are those of this node's monitor.
    pub(crate) async fn outages(&self, node: &Arc<RulesHandle>, leader: &Leader, observed: &[Outage]) -> Result<Vec<Outage>, CallError> {
        if let Some(copy) = leader.copy() {
            return Ok(self.outages_of_copy(leader, copy, observed.last().copied(), leader.now()?));
        }
        let mut record = self.record.lock().await;
        let stored = leader.read(|state| state.evaluator.outages.clone());
        let now_ms = leader.now()?;
        record.ended.extend(&stored);
        record.ended.retain(|outage| (now_ms - MEMORY_MS..=now_ms + AHEAD_MS_MAX).contains(&outage.end_ms));
        let is_ongoing = observed.last().is_some_and(Outage::is_ongoing);
        if record.observed != observed || (is_ongoing && record.compared_at.is_none_or(|at| at.elapsed() >= ASK_INTERVAL)) {
            let mut confirmed = confirm(node, leader, observed, &record).await;
            record.ongoing = confirmed.pop_if(|outage| outage.is_ongoing());
            *self.ongoing_since_ms.lock() = record.ongoing.map(|outage| outage.start_ms);
            record.ended.extend(confirmed);
            record.observed = observed.to_vec();
            record.compared_at = Some(Instant::now());
        }
        Outage::join(&mut record.ended);
        let fallback = monitor::stoppage(node, leader).map(|stoppage| Outage { start_ms: stoppage.start_ms, end_ms: Outage::ONGOING });
        let known = stored.last().copied().filter(Outage::is_ongoing);
        if known.or(fallback).is_some() {
            let mut memory = self.fallback.lock();
            if !std::mem::replace(&mut memory.has_happened, true) && known.is_some() {
                memory.lost_ms = Some(now_ms);
            }
        }
        let current: Vec<Outage> = record.ended.iter().copied().chain(record.ongoing.and(known.or(fallback))).collect();
        if current != stored {
            propose(leader, Command::SetOutages(current)).await?;
        }
        let mut outages = record.ended.iter().copied().chain(record.ongoing).collect();
        Outage::join(&mut outages);
        let oldest_ms = outages.first().and_then(|_| leader.read(|state| state.evaluator.oldest_pending_ms()));
        let since_ms = oldest_ms.unwrap_or(now_ms).min(now_ms - WAIT_MS_MAX) - REPLAY_MS_MAX;
        outages.retain(|outage| outage.end_ms >= since_ms);
        let was_recovering = std::mem::replace(&mut record.is_recovering, !outages.is_empty());
        let backlogs = leader.read(|state| state.evaluator.backlogs.clone());
        if record.is_recovering && !was_recovering {
            *self.surveys.backlogs.lock() = backlogs;
        } else if !record.is_recovering && !backlogs.is_empty() {
            propose(leader, Command::SetBacklogs(Default::default())).await?;
        }
        if was_recovering && !record.is_recovering {
            *self.catalog.lock().await = None;
            self.surveys.clear();
            *self.fallback.lock() = Default::default();
        }
        self.store_fallback(node, leader, record.is_recovering).await?;
        Ok(outages)
    }

    /// Replicates that the groups have fallen back. Nodes that return take leaderships, so the replay often has another leader.
    async fn store_fallback(&self, node: &RulesHandle, leader: &Leader, is_recovering: bool) -> Result<(), CallError> {
        let is_stored = leader.read(|state| state.evaluator.has_fallen_back);
        self.fallback.lock().has_happened |= is_stored && is_recovering;
        let has_happened = self.fallback.lock().has_happened;
        if has_happened != is_stored && node.metadata.view().get().level >= meta::LEVEL_MINORITY_ALERTS {
            propose(leader, Command::SetFallenBack(has_happened)).await?;
        }
        Ok(())
    }

    /// A copy always falls back, so its last outage is ongoing. If the shards of the workspace take writes, that one starts in the far
    /// future, and no series counts as missing.
    fn outages_of_copy(&self, leader: &Leader, copy: &StateCopy, observed: Option<Outage>, now_ms: Timestamp) -> Vec<Outage> {
        let observed = observed.filter(|outage| now_ms - outage.end_ms < if copy.is_silent() { WAIT_MS_MAX } else { SILENCE_MS_MAX });
        let (mut outages, pending_ms) = leader.read(|state| (state.evaluator.outages.clone(), state.evaluator.oldest_pending_ms()));
        outages.retain(|stored| observed.is_some() && !stored.is_ongoing() && stored.end_ms > copy.origin.start_ms - WAIT_MS_MAX);
        // A node that has started during the outage takes all earlier time for a part of it.
        let earliest_ms = pending_ms.unwrap_or(now_ms).min(copy.origin.start_ms) - REPLAY_MS_MAX;
        let start_ms = observed.map_or(Outage::ONGOING, |outage| outage.start_ms.max(earliest_ms));
        outages.push(Outage { start_ms, end_ms: Outage::ONGOING });
        *self.ongoing_since_ms.lock() = Some(start_ms);
        // A sender without a queue leaves a gap.
        let mut memory = self.fallback.lock();
        memory.lost_ms = memory.lost_ms.max(observed.filter(|outage| !outage.is_ongoing()).map(|outage| outage.end_ms));
        outages
    }

    /// Replicates when the lags of targets last shrank, so that a new leader goes on waiting for those backlogs and for no others.
    pub(crate) async fn store_backlogs(&self, leader: &Leader) -> Result<(), CallError> {
        // One group does this for all.
        let Ok(_record) = self.record.try_lock() else { return Ok(()) };
        let known = self.surveys.backlogs.lock().clone();
        let is_newer = leader.read(|state| known.is_newer_than(&state.evaluator.backlogs));
        if is_newer {
            propose(leader, Command::SetBacklogs(known)).await?;
        }
        Ok(())
    }
}

/// Removes the times that are already known, and those in which another node saw that the workspace took writes. The restart or the
/// isolation of the leader's own node is therefore no outage.
async fn confirm(node: &Arc<RulesHandle>, leader: &Leader, observed: &[Outage], record: &OutageRecord) -> Vec<Outage> {
    let suspected = leader.read(|state| suspected_outages(&state.evaluator, observed, record));
    if suspected.is_empty() {
        return suspected;
    }
    let witnesses = node.peers.others().into_keys().filter(|store| node.peers.health().is_current(*store));
    let answers = join_all(witnesses.map(|store| outages_seen_by(node, store, leader.workspace(), ASK_INTERVAL))).await;
    answers.into_iter().flatten().fold(suspected, |common, seen| intersection(&common, &seen))
}

/// Returns the parts of the observations about which the replicated state says nothing. They never extend an outage that has ended, so
/// that a restart does not renew the wait for it.
fn suspected_outages(state: &State, observed: &[Outage], record: &OutageRecord) -> Vec<Outage> {
    // The cursors go on while rules wait. If no earlier outage explains that wait, the previous leader has seen this one begin.
    let is_unexplained = |pending_ms: &Timestamp| record.ended.iter().all(|outage| outage.end_ms + WAIT_MS_MAX < *pending_ms);
    let Some(known_ms) = state.outages_known_until_ms(state.oldest_pending_ms().filter(is_unexplained)) else { return Vec::new() };
    // Groups with a query offset pass the start of an outage while it lasts.
    let start_ms = record.ongoing.map_or(known_ms, |outage| outage.start_ms.min(known_ms));
    let start_ms = record.ended.iter().filter(|outage| !outage.is_refusal()).map(|outage| outage.end_ms + 1).fold(start_ms, i64::max);
    let start_ms = state.outages.last().filter(|stored| stored.is_ongoing()).map_or(start_ms, |stored| stored.start_ms);
    intersection(observed, &[Outage { start_ms, end_ms: Outage::ONGOING }])
}

fn intersection(left: &[Outage], right: &[Outage]) -> Vec<Outage> {
    let common = |a: Outage, b: Outage| Outage { start_ms: a.start_ms.max(b.start_ms), end_ms: a.end_ms.min(b.end_ms) };
    left.iter().flat_map(|a| right.iter().map(move |b| common(*a, *b))).filter(|outage| outage.start_ms < outage.end_ms).collect()
}
