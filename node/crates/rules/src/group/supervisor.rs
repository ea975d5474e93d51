//! Starts and stops the rule evaluator and the Alertmanager of each workspace as the leadership of control groups changes.

use super::CallError;
use super::checkpoints::replicas;
use super::leader::{Leader, Term};
use super::state::Command;
use crate::{RulesHandle, alertmanager, evaluator};
use cluster::meta_client;
use meta::clock::is_ahead;
use meta::{MetaCommand, MetaState};
use model::{ReplicaId, ShardId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often the supervisor looks for new leaderships.
const INTERVAL: Duration = Duration::from_millis(200);
/// The longest time before a workspace is started again after a panic.
const RESTART_INTERVAL: Duration = Duration::from_secs(5);
/// The pause before another attempt to step the time of workspaces back.
const STEP_BACK_RETRY: Duration = Duration::from_secs(1);

/// Follows the leadership of this node's control groups. Runs until dropped.
pub async fn run_leaders(node: Arc<RulesHandle>) {
    let mut started: BTreeSet<(ReplicaId, u64)> = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let mut leading = BTreeSet::new();
        for (group, machine) in replicas(&node) {
            let status = group.status();
            if !status.is_leader {
                continue;
            }
            leading.insert((status.replica, status.term));
            if !started.contains(&(status.replica, status.term)) {
                let term = Term { group, machine, number: status.term, time: Arc::clone(node.time()), meta: node.meta().clone() };
                node.tasks().spawn("control group leader", lead(Arc::clone(&node), term));
            }
        }
        started = leading;
    }
}

/// Runs the workspaces of a control group until the term ends.
async fn lead(node: Arc<RulesHandle>, term: Term) {
    let ended = CancellationToken::new();
    let _end = ended.clone().drop_guard();
    tokio::select! {
        () = end_of(&term) => {}
        () = run_workspaces(&node, &term, &ended) => {}
    }
    node.workspace_leaders().lock().retain(|_, leader| (leader.group(), leader.term()) != (term.group.shard(), term.number));
}

async fn end_of(term: &Term) {
    let mut changes = term.group.watch();
    // The watched status can lag behind, so it only triggers a look at the current one.
    loop {
        let status = term.group.status();
        if !status.is_leader || status.term != term.number || changes.changed().await.is_err() {
            return;
        }
    }
}

async fn run_workspaces(node: &Arc<RulesHandle>, term: &Term, ended: &CancellationToken) {
    while term.confirm().await.is_err() {
        tokio::time::sleep(INTERVAL).await;
    }
    let group = term.group.shard();
    let mut changes = node.meta().watch();
    let mut recorded_ms = None;
    loop {
        let meta = changes.newest();
        // The timers of a leader are useless once the clocks have gone back.
        let before_ms = std::mem::replace(&mut recorded_ms, meta.clock.map(|clock| clock.now_ms));
        let is_back = before_ms.zip(recorded_ms).is_some_and(|(before_ms, now_ms)| is_ahead(before_ms, now_ms));
        stop(node, group, |workspace| is_back || !is_assigned(&meta, workspace, group));
        let is_in_step = step_back(node, term).await.is_ok();
        for workspace in meta.workspaces.keys().filter(|id| is_assigned(&meta, id, group)) {
            start(node, term, workspace, ended);
        }
        // A failed attempt is repeated in the next round.
        remove_deleted(node, term, &meta).await;
        let pause = if is_in_step { RESTART_INTERVAL } else { STEP_BACK_RETRY };
        if tokio::time::timeout(pause, changes.changed()).await == Ok(false) {
            return;
        }
        forget_panicked(node, term).await;
    }
}

/// Forgets the workspaces whose tasks have panicked, so that they are started again.
async fn forget_panicked(node: &RulesHandle, term: &Term) {
    let has_panicked = |leader: &Leader| leader.group() == term.group.shard() && leader.ended().is_cancelled();
    let is_any = node.workspace_leaders().lock().values().any(|leader| has_panicked(leader));
    // The barrier applies what their tasks had committed.
    if is_any && term.confirm().await.is_ok() {
        for (workspace, _) in node.workspace_leaders().lock().extract_if(.., |_, leader| has_panicked(leader)) {
            tracing::warn!(workspace, "restarting the rules and the Alertmanager of the workspace");
        }
    }
}

fn stop(node: &RulesHandle, group: ShardId, is_stopped: impl Fn(&str) -> bool) {
    let mut leaders = node.workspace_leaders().lock();
    let stopped = leaders.extract_if(.., |workspace, leader| leader.group() == group && is_stopped(workspace));
    stopped.for_each(|(_, leader)| leader.ended().cancel());
}

/// Stops the workspaces whose time is ahead of the clocks, and steps their time back.
async fn step_back(node: &RulesHandle, term: &Term) -> Result<(), CallError> {
    let now_ms = node.time().now().map_err(CallError::unavailable)?;
    let ahead: Vec<String> = term.machine.read(|group| {
        group.workspaces.iter().filter(|(_, state)| node.meta().steps_back(state.time_ms, now_ms)).map(|(id, _)| id.clone()).collect()
    });
    for workspace in ahead {
        stop(node, term.group.shard(), |id| id == workspace);
        term.propose::<()>(&workspace, Command::StepBack).await?;
    }
    Ok(())
}

fn is_assigned(meta: &MetaState, workspace: &str, group: ShardId) -> bool {
    meta.workspaces.get(workspace).is_some_and(|record| record.control_group == Some(group.0))
}

fn start(node: &Arc<RulesHandle>, term: &Term, workspace: &str, ended: &CancellationToken) {
    let mut leaders = node.workspace_leaders().lock();
    if leaders.get(workspace).is_some_and(|leader| leader.term() >= term.number) {
        return;
    }
    let leader = Arc::new(Leader::new(workspace.to_owned(), term.clone(), ended.child_token()));
    leaders.insert(workspace.to_owned(), Arc::clone(&leader));
    drop(leaders);
    spawn(node, "rule evaluator", &leader, evaluator::run(Arc::clone(node), Arc::clone(&leader)));
    spawn(node, "alertmanager log", &leader, alertmanager::log_failures(Arc::clone(node), Arc::clone(&leader)));
    spawn(node, "alertmanager", &leader, alertmanager::run(Arc::clone(node), Arc::clone(&leader)));
}

fn spawn(node: &RulesHandle, name: &'static str, leader: &Leader, work: impl Future<Output = ()> + Send + 'static) {
    let ended = leader.ended().clone();
    leader.spawn(node.tasks(), name, async move {
        ended.run_until_cancelled(work).await;
    });
}

/// Removes the state of workspaces that no longer exist, and then frees their IDs.
async fn remove_deleted(node: &RulesHandle, term: &Term, meta: &MetaState) {
    let is_gone = |meta: &MetaState, id: &str| !is_assigned(meta, id, term.group.shard());
    let mut suspects: BTreeSet<String> =
        term.machine.read(|state| state.workspaces.keys().filter(|id| is_gone(meta, id)).cloned().collect());
    let group = term.group.shard().0;
    let blocked: BTreeSet<&String> = meta.deleting.iter().filter(|(_, holder)| **holder == group).map(|(id, _)| id).collect();
    suspects.extend(blocked.iter().copied().cloned());
    if suspects.is_empty() {
        return;
    }
    // This node's view may be older than the workspace.
    let Ok(newest) = meta_client::newest(node).await else { return };
    for workspace in suspects.iter().filter(|id| is_gone(&newest, id)) {
        if let Err(error) = term.propose::<()>(workspace, Command::RemoveWorkspace).await {
            tracing::debug!(workspace, %error, "cannot remove the alerting state of a deleted workspace");
        } else if blocked.contains(workspace)
            && let Err(error) = meta_client::propose(node, MetaCommand::FinishDeletion { id: workspace.clone(), group }).await
        {
            tracing::debug!(workspace, %error, "cannot free the ID of a deleted workspace");
        }
    }
}
