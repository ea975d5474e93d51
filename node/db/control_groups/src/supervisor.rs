//! Starts and stops the leader of each workspace as the leadership of control groups changes.

use crate::checkpoints::replicas;
use crate::machine::Machines;
use crate::term::RaftTerm;
use cluster::{ClusterHandle, meta_client};
use db_client::CallError;
use db_client::leadership::{Leader, Leaders, Leadership, Term};
use db_client::state::State;
use meta::clock::is_ahead;
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaState};
use model::{ReplicaId, ShardId};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often the supervisor looks for new leaderships.
const INTERVAL: Duration = Duration::from_millis(250);
/// The longest time before a workspace is started again after a panic.
const RESTART_INTERVAL: Duration = Duration::from_secs(5);
/// The pause before another attempt to step the time of workspaces back.
const STEP_BACK_RETRY: Duration = Duration::from_secs(1);

type Start<L> = Box<dyn Fn(&Arc<L>) + Send + Sync>;

/// What [`run_leaders`] works with.
pub struct Parts<L: Leader> {
    /// The Raft groups, the meta state and the cluster time.
    pub cluster: Arc<ClusterHandle>,
    /// The state machines that the storage layer has opened.
    pub machines: Machines<L::State>,
    /// Receives the leaders.
    pub leaders: Arc<Leaders<L>>,
    /// Starts the tasks of a new leader. They must stop at [`Leadership::ended`].
    pub start: Start<L>,
}

impl<L: Leader> fmt::Debug for Parts<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts").finish_non_exhaustive()
    }
}

/// Follows the leadership of this node's control groups. Runs until dropped.
pub async fn run_leaders<L: Leader>(parts: Parts<L>) {
    let parts = Arc::new(parts);
    let mut started: BTreeSet<(ReplicaId, u64)> = BTreeSet::new();
    let mut rounds = base::ticks::interval(INTERVAL);
    loop {
        rounds.tick().await;
        let mut leading = BTreeSet::new();
        for (group, machine) in replicas(&parts.cluster, &parts.machines) {
            let status = group.status();
            if !status.is_leader {
                continue;
            }
            leading.insert((status.replica, status.term));
            if !started.contains(&(status.replica, status.term)) {
                let term = RaftTerm {
                    group,
                    machine,
                    number: status.term,
                    time: Arc::clone(parts.cluster.time()),
                    meta: parts.cluster.meta().clone(),
                };
                parts.cluster.tasks().spawn("control group leader", lead(Arc::clone(&parts), term));
            }
        }
        started = leading;
    }
}

/// Runs the workspaces of a control group until the term ends.
async fn lead<L: Leader>(parts: Arc<Parts<L>>, term: RaftTerm<L::State>) {
    let ended = CancellationToken::new();
    let _end = ended.clone().drop_guard();
    tokio::select! {
        () = end_of(&term) => {}
        () = run_workspaces(&parts, &term, &ended) => {}
    }
    parts.leaders.0.lock().retain(|_, leader| (leader.group(), leader.term()) != (term.group.shard(), term.number));
}

async fn end_of<S: State>(term: &RaftTerm<S>) {
    let mut changes = term.group.watch();
    // The watched status can lag behind, so it only triggers a look at the current one.
    loop {
        let status = term.group.status();
        if !status.is_leader || status.term != term.number || changes.changed().await.is_err() {
            return;
        }
    }
}

async fn run_workspaces<L: Leader>(parts: &Parts<L>, term: &RaftTerm<L::State>, ended: &CancellationToken) {
    while term.confirm().await.is_err() {
        tokio::time::sleep(INTERVAL).await;
    }
    let group = term.group.shard();
    let mut changes = parts.cluster.meta().watch();
    let mut recorded_ms = None;
    loop {
        let meta = changes.newest();
        // The timers of a leader are useless once the clocks have gone back.
        let before_ms = std::mem::replace(&mut recorded_ms, meta.clock.map(|clock| clock.now_ms));
        let is_back = before_ms.zip(recorded_ms).is_some_and(|(before_ms, now_ms)| is_ahead(before_ms, now_ms));
        let assigned = || meta.workspaces.values().filter(|record| record.control_group == Some(group.0));
        let keys: BTreeSet<String> = assigned().map(WorkspaceRecord::state_key).collect();
        stop(parts, group, |key| is_back || !keys.contains(key));
        let is_in_step = step_back(parts, term).await.is_ok();
        for workspace in assigned() {
            start(parts, term, workspace, ended);
        }
        // A failed attempt is repeated in the next round.
        remove_deleted(parts, term, &meta).await;
        let pause = if is_in_step { RESTART_INTERVAL } else { STEP_BACK_RETRY };
        if tokio::time::timeout(pause, changes.changed()).await == Ok(false) {
            return;
        }
        forget_panicked(parts, term).await;
    }
}

/// Forgets the workspaces whose tasks have panicked, so that they are started again.
async fn forget_panicked<L: Leader>(parts: &Parts<L>, term: &RaftTerm<L::State>) {
    let has_panicked = |leader: &L| leader.group() == term.group.shard() && leader.ended().is_cancelled();
    let is_any = parts.leaders.0.lock().values().any(|leader| has_panicked(leader));
    // The barrier applies what their tasks had committed.
    if is_any && term.confirm().await.is_ok() {
        for (workspace, _) in parts.leaders.0.lock().extract_if(.., |_, leader| has_panicked(leader)) {
            tracing::warn!(workspace, "restarting the rules and the Alertmanager of the workspace");
        }
    }
}

/// Stops the workspaces that `is_stopped` selects by their state keys.
fn stop<L: Leader>(parts: &Parts<L>, group: ShardId, is_stopped: impl Fn(&str) -> bool) {
    let mut leaders = parts.leaders.0.lock();
    let stopped = leaders.extract_if(.., |_, leader| leader.group() == group && is_stopped(leader.state_key()));
    stopped.for_each(|(_, leader)| leader.ended().cancel());
}

/// Stops the workspaces whose time is ahead of the clocks, and steps their time back.
async fn step_back<L: Leader>(parts: &Parts<L>, term: &RaftTerm<L::State>) -> Result<(), CallError> {
    let now_ms = parts.cluster.time().now().map_err(CallError::unavailable)?;
    let is_ahead = |state: &L::State| parts.cluster.meta().steps_back(state.time_ms(), now_ms);
    let ahead: Vec<String> = term.applied().workspaces.iter().filter(|(_, state)| is_ahead(state)).map(|(id, _)| id.clone()).collect();
    for workspace in ahead {
        stop(parts, term.group.shard(), |id| id == workspace);
        term.propose(&workspace, L::State::STEP_BACK).await?;
    }
    Ok(())
}

fn start<L: Leader>(parts: &Parts<L>, term: &RaftTerm<L::State>, workspace: &WorkspaceRecord, ended: &CancellationToken) {
    let mut leaders = parts.leaders.0.lock();
    if leaders.get(&workspace.id).is_some_and(|leader| leader.term() >= term.number) {
        return;
    }
    let leader = Arc::new(L::from(Leadership::new(workspace, Arc::new(term.clone()), ended.child_token())));
    leaders.insert(workspace.id.clone(), Arc::clone(&leader));
    drop(leaders);
    (parts.start)(&leader);
}

/// Removes the state of workspaces that are erased, and then frees the IDs of the deleted ones. A hidden workspace keeps its state.
async fn remove_deleted<L: Leader>(parts: &Parts<L>, term: &RaftTerm<L::State>, meta: &MetaState) {
    let group = term.group.shard().0;
    let kept = |meta: &MetaState| -> BTreeSet<String> {
        meta.stored_workspaces().filter(|record| record.control_group == Some(group)).map(WorkspaceRecord::state_key).collect()
    };
    let known = kept(meta);
    let mut suspects: BTreeSet<String> = term.applied().workspaces.keys().filter(|key| !known.contains(*key)).cloned().collect();
    let blocked: BTreeSet<&String> = meta.deleting.iter().filter(|(_, holder)| **holder == group).map(|(id, _)| id).collect();
    suspects.extend(blocked.iter().copied().cloned());
    if suspects.is_empty() {
        return;
    }
    // This node's view may be older than the workspace.
    let Ok(newest) = meta_client::newest(&parts.cluster).await else { return };
    let known = kept(&newest);
    for workspace in &suspects {
        if !known.contains(workspace)
            && let Err(error) = term.propose(workspace, L::State::REMOVE).await
        {
            tracing::debug!(workspace, %error, "cannot remove the alerting state of a deleted workspace");
        } else if blocked.contains(workspace)
            && let Err(error) = meta_client::propose(&parts.cluster, MetaCommand::FinishDeletion { id: workspace.clone(), group }).await
        {
            tracing::debug!(workspace, %error, "cannot free the ID of a deleted workspace");
        }
    }
}
