//! Decides which observations of the leader's node were outages of the workspace, and replicates those.

#[cfg(test)]
mod tests;

use super::{MEMORY_MS, Outage, Recovery, monitor};
use crate::RulesHandle;
use crate::evaluator::commit::propose;
use crate::evaluator::state::{Command, State};
use crate::group::{Leader, outages_seen_by};
use db_client::CallError;
use futures::future::join_all;
use meta::LEVEL_OUTAGES;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout of a question to another node, and the pause between two about an ongoing outage.
const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// An outage that ends further in the future was recorded before the clocks went back.
const AHEAD_MS_MAX: i64 = 10_000;
/// Shorter than any rolling restart, so that some node has seen all the time since the outages were last settled.
const SETTLE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct OutageRecord {
    /// The observations of this node that were last compared with those of the others, and when.
    observed: Vec<Outage>,
    compared_at: Option<Instant>,
    ended: Vec<Outage>,
    ongoing: Option<Outage>,
}

impl Recovery {
    /// Adds an outage that the monitors may have missed.
    pub(crate) async fn add(&self, outage: Outage) {
        self.record.lock().await.ended.push(outage);
    }

    /// Returns the recent outages in order. `observed` are those of this node's monitor.
    pub(crate) async fn outages(&self, node: &Arc<RulesHandle>, leader: &Leader, observed: &[Outage]) -> Result<Vec<Outage>, CallError> {
        let mut record = self.record.lock().await;
        let had_outages = !record.ended.is_empty() || record.ongoing.is_some();
        let is_ongoing = observed.last().is_some_and(|outage| outage.end_ms == Outage::ONGOING);
        if record.observed != observed || (is_ongoing && record.compared_at.is_none_or(|at| at.elapsed() >= ASK_INTERVAL)) {
            let mut confirmed = confirm(node, leader, observed, record.ongoing).await;
            record.ongoing = confirmed.pop_if(|outage| outage.end_ms == Outage::ONGOING);
            record.ended.extend(confirmed);
            record.observed = observed.to_vec();
            record.compared_at = Some(Instant::now());
        }
        let now_ms = leader.now()?;
        let stored = leader.read(|state| state.evaluator.outages.clone());
        record.ended.extend(&stored);
        record.ended.retain(|outage| (now_ms - MEMORY_MS..=now_ms + AHEAD_MS_MAX).contains(&outage.end_ms));
        Outage::join(&mut record.ended);
        if record.ended != stored && node.metadata.view().get().level >= LEVEL_OUTAGES {
            propose(leader, Command::SetOutages(record.ended.clone())).await?;
        }
        let mut outages = record.ended.iter().copied().chain(record.ongoing).collect();
        Outage::join(&mut outages);
        if had_outages && outages.is_empty() {
            *self.catalog.lock().await = None;
            self.surveys.clear();
            self.gaps.lock().clear();
        }
        Ok(outages)
    }

    /// Replicates that there has been no further outage until now. `outages` is the result of [`Self::outages`] for `observed`.
    ///
    /// Cursors imply this, but stand still while a slot waits. Nodes forget their observations when they restart, so a rolling restart
    /// would then look like a continuation of the outage.
    pub(crate) async fn settle(
        &self,
        node: &RulesHandle,
        leader: &Leader,
        observed: &[Outage],
        outages: &[Outage],
    ) -> Result<(), CallError> {
        // The time is read first, so that the monitor reports any pause of the process before it.
        let now_ms = leader.now()?;
        let is_complete = node.metadata.view().get().level >= LEVEL_OUTAGES
            && observed.iter().all(|outage| outage.end_ms != Outage::ONGOING)
            && monitor::outages(node, leader.workspace()) == observed
            && leader.read(|state| state.evaluator.outages == outages);
        if is_complete && self.take_turn_to_settle() {
            propose(leader, Command::SettleOutages(now_ms)).await?;
        }
        Ok(())
    }

    /// Returns true once in each [`SETTLE_INTERVAL`], however many groups wait.
    fn take_turn_to_settle(&self) -> bool {
        let mut settled_at = self.settled_at.lock();
        let is_due = settled_at.is_none_or(|at| at.elapsed() >= SETTLE_INTERVAL);
        if is_due {
            *settled_at = Some(Instant::now());
        }
        is_due
    }
}

/// Removes the times that are already known, and those in which another node saw that the workspace took writes. The restart or the
/// isolation of the leader's own node is therefore no outage.
async fn confirm(node: &Arc<RulesHandle>, leader: &Leader, observed: &[Outage], ongoing: Option<Outage>) -> Vec<Outage> {
    let suspected = leader.read(|state| suspected_outages(&state.evaluator, observed, ongoing));
    if suspected.is_empty() {
        return suspected;
    }
    let witnesses = node.peers.others().into_keys().filter(|store| !node.peers.is_silent_for(*store, ASK_INTERVAL));
    // A node of an earlier release answers with an error.
    let answers = join_all(witnesses.map(|store| outages_seen_by(node, store, leader.workspace(), ASK_INTERVAL))).await;
    answers.into_iter().flatten().fold(suspected, |common, seen| intersection(&common, &seen))
}

/// Returns the parts of the observations about which the replicated state says nothing.
fn suspected_outages(state: &State, observed: &[Outage], ongoing: Option<Outage>) -> Vec<Outage> {
    let Some(known_ms) = state.outages_known_until_ms() else { return Vec::new() };
    // Groups with a query offset pass the start of an outage while it lasts.
    let start_ms = ongoing.map_or(known_ms, |outage| outage.start_ms.min(known_ms));
    intersection(observed, &[Outage { start_ms, end_ms: Outage::ONGOING }])
}

fn intersection(left: &[Outage], right: &[Outage]) -> Vec<Outage> {
    let common = |a: Outage, b: Outage| Outage { start_ms: a.start_ms.max(b.start_ms), end_ms: a.end_ms.min(b.end_ms) };
    left.iter().flat_map(|a| right.iter().map(move |b| common(*a, *b))).filter(|outage| outage.start_ms < outage.end_ms).collect()
}
