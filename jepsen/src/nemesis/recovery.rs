//! The stopwatch: how long until the cluster is itself again after a heal that no other fault disturbs.

use super::{Fault, Nemesis};
use crate::check::Breach;
use crate::client::admin::{by_group, has_caught_up, highest};
use crate::util::history::{NO_LEADER, NOT_READY, RECOVERED};
use crate::workloads::load;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// How long a heal is watched: as long as replicas may take.
pub(super) const RECOVERY_MAX: Duration = Duration::from_secs(GOALS_MS[2] / 1000);
const RECOVERY_POLL: Duration = Duration::from_millis(50);
const CAUGHT_UP_POLL: Duration = Duration::from_millis(250);

/// A cluster that is left alone for so long after a heal must have leaders and take writes.
pub const LEFT_ALONE: Duration = Duration::from_secs(15);
/// What a heal may take (I14), milliseconds: until leaders are known, writes are taken, replicas are equal. The soak judges it by the 99th percentile.
pub const GOALS_MS: [u64; 3] = [3000, 5000, 60_000];

/// How long one heal took to show, milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct Recovery {
    /// What was healed last.
    pub fault: Fault,
    /// Until every node that no procedure held knew a leader of each of its groups.
    pub leader_ms: u64,
    /// Until every node that was hit said ready.
    pub ready_ms: u64,
    /// Until every node that was hit had acknowledged a write begun after the heal.
    pub write_ms: u64,
    /// Until every replica had applied what was committed anywhere when writes were back; none if another fault came first.
    pub equal_ms: Option<u64>,
    /// For how long no other fault came.
    pub watched_ms: u64,
}

impl Recovery {
    /// In words, if it took longer than it may.
    #[must_use]
    pub fn exceeds(&self) -> Option<String> {
        let took = [self.leader_ms, self.write_ms, self.equal_ms.unwrap_or(self.watched_ms)];
        let Self { fault, leader_ms, ready_ms, write_ms, equal_ms, .. } = self;
        took.iter().zip(GOALS_MS).any(|(took, goal)| *took > goal).then(|| {
            format!("{fault:?}: leaders after {leader_ms} ms, ready after {ready_ms} ms, writes after {write_ms} ms, replicas equal after {equal_ms:?} ms")
        })
    }
}

impl Nemesis {
    /// Waits until leaders are known, the nodes are ready and take writes, and replicas are equal; another fault in between makes a figure
    /// worthless, so it is dropped.
    pub(super) async fn measure(self: &Arc<Self>, fault: Fault, hit: &[usize]) {
        let (epoch, began) = (self.injected.load(Ordering::SeqCst), Instant::now());
        let hit: Vec<usize> = hit.iter().copied().filter(|node| self.is_at_hand(*node)).collect();
        if hit.is_empty() {
            return;
        }
        let disturbed = || began.elapsed() >= RECOVERY_MAX || self.injected.load(Ordering::SeqCst) != epoch;
        let ready = async {
            let mut slowest = Duration::ZERO;
            for node in &hit {
                slowest = slowest.max(self.first_ready(*node, began, &disturbed).await?);
            }
            Some(slowest)
        };
        let write = async {
            let mut slowest = Duration::ZERO;
            for node in &hit {
                slowest = load::canary(&self.shared, *node, &disturbed).await.then(|| began.elapsed())?.max(slowest);
            }
            Some(slowest)
        };
        let (leader, ready, write) = tokio::join!(self.first_led(began, &disturbed), ready, write);
        let (Some(leader), Some(ready), Some(write)) = (leader, ready, write) else {
            // A destructive procedure may hold the node down, beside which no other fault counts.
            if began.elapsed() >= LEFT_ALONE && self.fragile.available_permits() > 0 {
                self.shared.findings.note(Breach::NotRecovered, fault as u64, 3, || {
                    format!("{:?} after {fault:?} was healed: leaders {leader:?}, ready {ready:?}, writes {write:?}", began.elapsed())
                });
            }
            return;
        };
        let equal = self.first_equal(began, &disturbed).await;
        if equal.is_none() && began.elapsed() >= RECOVERY_MAX && self.fragile.available_permits() > 0 {
            self.shared.findings.note(Breach::NotRecovered, fault as u64, 4, || {
                format!("{:?} after {fault:?} was healed not every replica has what was committed", began.elapsed())
            });
        }
        let ms = |d: Duration| d.as_millis() as u64;
        let recovery = Recovery {
            fault,
            leader_ms: ms(leader),
            ready_ms: ms(ready),
            write_ms: ms(write),
            equal_ms: equal.map(ms),
            watched_ms: ms(began.elapsed()),
        };
        self.record(self.shared.history.now_us(), RECOVERED, json!({ "how": format!("{recovery:?}") }));
        self.log.lock().recoveries_ms.push(recovery);
    }

    async fn first_ready(&self, node: usize, began: Instant, give_up: &impl Fn() -> bool) -> Option<Duration> {
        let mut told = String::new();
        while !give_up() {
            let Err(why) = self.shared.client.ready(node).await else { return Some(began.elapsed()) };
            if why != told {
                self.record(self.shared.history.now_us(), NOT_READY, json!({ "node": node + 1, "why": why }));
                told = why;
            }
            tokio::time::sleep(RECOVERY_POLL).await;
        }
        None
    }

    /// Groups that were founded after the heal count too: the history tells which were waited for.
    async fn first_led(&self, began: Instant, give_up: &impl Fn() -> bool) -> Option<Duration> {
        for node in 0..self.cluster.specs().len() {
            let mut told = Vec::new();
            while self.is_at_hand(node) {
                match self.shared.client.status(node).await.map(|status| status.leaderless) {
                    Ok(groups) if groups.is_empty() => break,
                    Ok(groups) if groups != told => {
                        self.record(self.shared.history.now_us(), NO_LEADER, json!({ "node": node + 1, "groups": groups }));
                        told = groups;
                    }
                    Ok(_) | Err(_) => {}
                }
                if give_up() {
                    return None;
                }
                tokio::time::sleep(RECOVERY_POLL).await;
            }
        }
        Some(began.elapsed())
    }

    async fn first_equal(&self, began: Instant, give_up: &impl Fn() -> bool) -> Option<Duration> {
        let mut committed = None;
        while !give_up() {
            if committed.is_none() {
                committed = self.gauges("flotilla_raft_commit_index").await.map(|nodes| highest(&nodes));
            }
            let applied = self.applied_by_holders().await;
            if committed.iter().zip(&applied).any(|(committed, applied)| has_caught_up(committed, applied)) {
                return Some(began.elapsed());
            }
            tokio::time::sleep(CAUGHT_UP_POLL).await;
        }
        None
    }

    /// What each node applied of the groups that it votes in: what a new replica still copies is none of its fault.
    async fn applied_by_holders(&self) -> Option<Vec<BTreeMap<u64, u64>>> {
        let mut all = self.gauges("flotilla_raft_applied_index").await?;
        let Some(shards) = self.shared.client.shards().await else { return Some(all) };
        for (node, applied) in all.iter_mut().enumerate() {
            if !self.is_at_hand(node) {
                continue;
            }
            let store = self.store_of(node).await?;
            applied.retain(|group, _| shards.iter().any(|shard| shard.id == *group && shard.voters.contains(&store)));
        }
        Some(all)
    }

    /// Whether a node is neither held by a procedure, which may take it down for long, nor new to the cluster.
    fn is_at_hand(&self, node: usize) -> bool {
        self.busy[node].available_permits() > 0 && !self.joining[node].load(Ordering::SeqCst)
    }

    /// A gauge of all groups from all nodes that are at hand; none if one does not answer.
    async fn gauges(&self, name: &str) -> Option<Vec<BTreeMap<u64, u64>>> {
        let mut all = Vec::new();
        for node in 0..self.cluster.specs().len() {
            let told = self.shared.client.metrics(node).await;
            all.push(if self.is_at_hand(node) { by_group(&told.ok()?, name) } else { BTreeMap::new() });
        }
        Some(all)
    }
}
