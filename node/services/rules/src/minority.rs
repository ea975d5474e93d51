//! Keeps the alerts of a workspace going while its control group cannot commit, for lack of a majority or of disk space.
//!
//! One node with a replica of the group runs the rule evaluator and Alertmanager on a copy of the state. It proposes nothing. When the
//! group works again, the copy falls silent and hands over what it has fired and sent.
//!
//! | Module | Responsibility |
//! |---|---|
//! | This one | When a node acts, and for how long |
//! | `copy` | The state in memory, and what may leave it |
//! | `isolation` | Whether the node has lost its network rather than its peers |
//! | `handover` | How the leader of the group takes over |

mod copy;
pub(crate) mod handover;
mod isolation;

pub(crate) use copy::StateCopy;

use crate::evaluator::{FALLBACK_AFTER_MS, Failures};
use crate::group::{self, Leader, WorkspaceState};
use crate::{ImportedHistory, RulesHandle};
use db_client::Unwritable;
use db_client::leadership::LocalReplicas;
use db_client::thresholds::MISSING_AFTER;
use futures::future::{BoxFuture, join_all};
use meta::MetaState;
use meta::state::WorkspaceRecord;
use model::time::millis;
use model::{ReplicaId, ShardId, StoreId, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

const ROUND: Duration = Duration::from_secs(1);
/// How long a round waits for the leader of a group.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);
/// Of the nodes with a replica that reach each other, each waits this much longer than the one with the next lower ID.
const TURN_MS: i64 = 3000;
/// A process that has stood still for longer counts as restarted, because its rules and silences may be old.
const STANDSTILL_MS_MAX: i64 = 600_000;

/// A control group of which this node has a replica, or a copy.
#[derive(Debug)]
struct WatchedGroup {
    id: ShardId,
    /// The replica on this node, once it has had everything that the group has committed.
    current: Option<ReplicaId>,
    /// Since when the group has not had a working leader.
    stalled_since_ms: Option<Timestamp>,
    failures: Failures,
}

/// Returns a note for the status while this node acts for control groups.
#[must_use]
pub fn note(node: &RulesHandle) -> Option<String> {
    let count = node.copies.list().iter().filter(|leader| leader.may_notify()).count();
    let text = || format!("this node evaluates and sends the alerts of {count} of the workspaces on its own; a restart of it ends that");
    (count > 0).then(text)
}

/// Watches the control groups. Runs until dropped.
pub fn run(node: Arc<RulesHandle>, replicas: Arc<dyn LocalReplicas<WorkspaceState>>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (mut groups, mut last_ms) = (BTreeMap::<ShardId, WatchedGroup>::new(), node.local.clock().now_ms());
        let mut survey = isolation::Survey::default();
        loop {
            tokio::time::sleep_until(base::ticks::next(ROUND)).await;
            let (meta, now_ms) = (node.metadata.view().get(), node.local.clock().now_ms());
            let has_stood_still = now_ms - std::mem::replace(&mut last_ms, now_ms) > STANDSTILL_MS_MAX;
            let may_act = !has_stood_still && may_act(&node, &meta);
            node.copies.0.lock().retain(|id, leader| {
                if !may_act || meta.workspaces.get(id).is_none_or(|workspace| workspace.state_key() != leader.state_key()) {
                    leader.ended().cancel();
                }
                !leader.ended().is_cancelled()
            });
            let copies = node.copies.list();
            let control_groups = meta.shards.values().filter(|record| record.is_control_group()).map(|record| ShardId(record.shard));
            let has_replica = |group: &ShardId| meta.replica_on(*group, node.local.store_id()).is_some();
            let mut before = std::mem::take(&mut groups);
            before.retain(|_, _| !has_stood_still);
            for id in control_groups.filter(has_replica).chain(copies.iter().map(|leader| leader.group())) {
                let unknown = WatchedGroup { id, current: None, stalled_since_ms: None, failures: Failures::default() };
                groups.entry(id).or_insert_with(|| before.remove(&id).unwrap_or(unknown));
            }
            let causes = node.peers.unwritable_shards(&meta);
            let cause_of = |group: ShardId| causes.get(&group.0).copied().filter(|cause| *cause != Unwritable::NoLeader);
            join_all(groups.values_mut().map(|group| group.observe(&node, &*replicas, cause_of(group.id)))).await;
            for (leader, copy) in copies.iter().filter_map(|leader| Some((leader, leader.copy()?))) {
                let is_stalled = groups.get(&leader.group()).is_some_and(|group| group.stalled_since_ms.is_some());
                // The next copy is made from the replica, which has what was handed over, and what the group has added since.
                if is_stalled && copy.is_handed_over.load(Ordering::Relaxed) {
                    leader.ended().cancel();
                } else {
                    copy.set_silent(!is_stalled);
                }
            }
            let mut made = Vec::new();
            for group in groups.values_mut().filter(|_| may_act) {
                let Some(cause) = cause_of(group.id) else { continue };
                made.extend(Box::pin(group.make_copies(&node, &*replicas, &meta, cause)).await);
            }
            // The first slots must know whether the node is cut off.
            Box::pin(survey.update(&node, !made.is_empty())).await;
            for leader in made {
                group::start(&node, &leader);
                group::spawn(&node, "handover of alerts", &leader, attend(Arc::clone(&node), Arc::clone(&leader)));
            }
        }
    })
}

/// Below the level, the leader of a group could not take over from a copy.
fn may_act(node: &RulesHandle, meta: &MetaState) -> bool {
    let store = node.local.store_id();
    let is_member = meta.stores.contains_key(&store.0) && !meta.is_draining(store);
    let has_history = *node.imported_history.borrow() == ImportedHistory::Complete;
    is_member && has_history && !node.local.is_paused() && meta.level >= meta::LEVEL_MINORITY_ALERTS
}

/// Returns the reachable nodes that have a replica of a group, which can include this one.
fn reachable_holders(node: &RulesHandle, group: ShardId) -> Vec<StoreId> {
    let (meta, health) = (node.metadata.view().get(), node.peers.health());
    let stores = meta.record(group).into_iter().flat_map(|record| &record.replicas).map(|replica| StoreId(replica.store));
    stores.filter(|store| health.is_reachable(*store)).collect()
}

impl WatchedGroup {
    /// Only a leader ends a stall. A node that answers pings for a moment, as in a crash loop, does not.
    async fn observe(&mut self, node: &RulesHandle, replicas: &dyn LocalReplicas<WorkspaceState>, cause: Option<Unwritable>) {
        let replica = node.metadata.view().get().replica_on(self.id, node.local.store_id()).map(|record| ReplicaId(record.replica));
        self.current = self.current.filter(|current| Some(*current) == replica);
        if cause.is_some() {
            self.stalled_since_ms.get_or_insert(node.metadata.time().latest() - millis(MISSING_AFTER));
        } else if self.stalled_since_ms.is_some() && node.peers.has_leader(self.id, BARRIER_TIMEOUT).await {
            self.stalled_since_ms = None;
        }
        if self.current.is_none()
            && cause != Some(Unwritable::NoMajority)
            && replicas.catch_up(self.id, Instant::now() + BARRIER_TIMEOUT).await
        {
            self.current = replica;
        }
    }

    /// Registers a copy for each workspace with rules that has none, if that is due and no other node acts for the group.
    async fn make_copies(
        &mut self,
        node: &Arc<RulesHandle>,
        replicas: &dyn LocalReplicas<WorkspaceState>,
        meta: &MetaState,
        cause: Unwritable,
    ) -> Vec<Arc<Leader>> {
        let (own, now_ms, mut others) = (node.local.store_id(), node.metadata.time().latest(), reachable_holders(node, self.id));
        others.retain(|store| *store != own);
        let Some(start_ms) = self.stalled_since_ms else { return Vec::new() };
        let due_ms = (self.failures.note(start_ms, now_ms) + FALLBACK_AFTER_MS).max(start_ms + millis(MISSING_AFTER));
        if self.current.is_none() || now_ms < due_ms + TURN_MS * others.iter().filter(|store| **store < own).count() as i64 {
            return Vec::new();
        }
        let has_rules = |workspace: &&WorkspaceRecord| workspace.control_group == Some(self.id.0) && !workspace.service.rules.is_empty();
        let mut lacking: Vec<&WorkspaceRecord> = meta.workspaces.values().filter(has_rules).collect();
        lacking.retain(|workspace| node.copies.get(&workspace.id).is_none());
        let Some(first) = lacking.first() else { return Vec::new() };
        if handover::has_copy(node, &others, &first.id, ROUND).await {
            return Vec::new();
        }
        let mut made = Vec::new();
        replicas.read(self.id, &mut |group| {
            for workspace in &lacking {
                let (key, empty) = (workspace.state_key(), WorkspaceState::default());
                let origin = copy::Origin { workspace: workspace.id.clone(), group: self.id, start_ms, cause };
                let copy = StateCopy::new(node, origin, key.clone(), group.workspaces.get(&key).unwrap_or(&empty));
                made.push(Arc::new(Leader::of_copy(workspace, Arc::new(copy))));
            }
        });
        if !made.is_empty() {
            tracing::warn!(group = %self.id, workspaces = made.len(), ?cause, "a control group cannot commit, so this node sends its alerts");
        }
        node.copies.0.lock().extend(made.iter().map(|leader| (leader.workspace().to_owned(), Arc::clone(leader))));
        made
    }
}

/// Reports an isolation while the copy speaks, and hands over while it is silent. Ends the copy when it is no longer needed.
async fn attend(node: Arc<RulesHandle>, leader: Arc<Leader>) {
    let Some(copy) = leader.copy() else { return };
    let (mut report, mut progress) = (isolation::Report::default(), handover::Progress::default());
    loop {
        Box::pin(report.update(&node, &leader, copy)).await;
        if copy.is_silent() && Box::pin(progress.advance(&node, &leader, copy)).await {
            tracing::info!(workspace = leader.workspace(), "the control group has taken over the alerts from this node");
            break;
        }
        tokio::time::sleep_until(base::ticks::next(ROUND)).await;
    }
    leader.ended().cancel();
}
