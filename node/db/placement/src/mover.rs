//! Carries out changes of replicas: the leader of each group brings its membership to what the meta group decided.
//!
//! Every step looks at what is and does the next thing; nothing is remembered, so that any other leader can go on from any point.
//! What joins takes the log, or a copy of the shard, before it counts; all who come and go do so in one joint change.

mod step;

use crate::handover;
use crate::{PlacementHandle, metrics};
use cluster::meta_client::{self, MetaError, propose};
use futures::future::BoxFuture;
use meta::{MetaCommand, MetaResponse, MetaState};
use model::planted::{self, Bug};
use model::{ReplicaId, ShardId};
use raft::{BarrierError, Group, GroupStatus, MembershipError, WaitError};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use step::{Peers, Step, next_step};
use tokio::time::Instant;

/// The pause between rounds without work, and after a step that failed.
const ROUND: Duration = Duration::from_millis(250);
/// The pause while a change is making progress or waiting for a replica.
const BUSY_ROUND: Duration = Duration::from_millis(25);
/// How often groups without a change are compared with their records.
const SWEEP: Duration = Duration::from_secs(5);
/// A step that takes longer has no quorum now; the next round looks anew.
const STEP_TIME_MAX: Duration = Duration::from_secs(10);

/// Why a step was not done; it is tried again.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Membership(#[from] MembershipError),
    #[error(transparent)]
    Meta(#[from] MetaError),
    #[error(transparent)]
    Barrier(#[from] BarrierError),
    #[error(transparent)]
    Wait(#[from] WaitError),
    #[error("replica {replica} did not take over the leadership")]
    NotTakenOver { replica: ReplicaId },
}

/// Carries out what concerns the groups that this node leads, until dropped.
pub fn run(node: Arc<PlacementHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (mut changes, mut swept) = (node.cluster().meta().watch(), Instant::now());
        loop {
            let meta = changes.newest();
            let groups = if swept.elapsed() >= SWEEP && !planted::is(Bug::FinishUnconfirmed) {
                swept = Instant::now();
                node.cluster().groups().list()
            } else {
                meta.changes.keys().filter_map(|shard| node.cluster().groups().group(ShardId(*shard))).collect()
            };
            let due = groups.iter().filter(|group| group.is_leader()).filter_map(|group| {
                let status = group.status();
                let step = step_of(&node, &meta, &status, reachable(&node, &status))?;
                Some(carry_on(&node, group, status.term, step))
            });
            let due: Vec<_> = due.collect();
            let went_well = futures::future::join_all(due).await;
            if went_well.is_empty() {
                // Each wait is followed by a pause, so that frequent changes of the meta state cause no busy loop.
                let wait = if meta.changes.is_empty() { SWEEP.saturating_sub(swept.elapsed()) } else { ROUND - BUSY_ROUND };
                let _ = tokio::time::timeout(wait, changes.changed()).await;
            }
            tokio::time::sleep(if went_well.contains(&false) { ROUND } else { BUSY_ROUND }).await;
        }
    })
}

/// The members of a group whose nodes answer.
fn reachable(node: &PlacementHandle, status: &GroupStatus) -> BTreeSet<ReplicaId> {
    let members = status.voters.iter().chain(&status.learners);
    members.filter(|(_, store)| node.cluster().health().is_present(**store)).map(|(replica, _)| *replica).collect()
}

fn step_of(node: &PlacementHandle, meta: &MetaState, status: &GroupStatus, live: BTreeSet<ReplicaId>) -> Option<Step> {
    let peers = Peers { live, heirs: handover::heirs(node, status).collect() };
    next_step(meta.record(status.shard)?, meta.changes.get(&status.shard.0), status, &peers)
}

/// Takes the next step as the leader of `term`, and returns whether it succeeded. `expected` comes from this node's own views, which may
/// be outdated.
async fn carry_on(node: &PlacementHandle, group: &Group, term: u64, expected: Step) -> bool {
    let (shard, mut step) = (group.shard(), expected);
    let reason = node.cluster().meta().get().changes.get(&shard.0).map(|change| tracing::field::debug(change.reason));
    let taken = tokio::time::timeout(STEP_TIME_MAX, async {
        let is_trusted = planted::is(Bug::FinishUnconfirmed) || planted::is(Bug::FinishUncommitted);
        if !step.is_waiting() && !is_trusted {
            let Some(confirmed) = confirmed_step(node, group, term).await? else { return Ok(false) };
            step = confirmed;
        }
        take(node, group, step.clone()).await.map(|()| true)
    })
    .await;
    let outcome = match &taken {
        Ok(Ok(_)) => "taken",
        Ok(Err(_)) => "put_off",
        Err(_) => "unknown",
    };
    match &taken {
        Ok(Ok(false)) => return false,
        Ok(Ok(true)) if step.is_waiting() => {
            tracing::trace!(%shard, step = step.name(), "replica change is waiting");
            return true;
        }
        Ok(Ok(true)) => tracing::info!(%shard, step = step.name(), reason, "replica change step completed"),
        Ok(Err(error)) => tracing::warn!(%shard, step = step.name(), %error, "replica change postponed"),
        Err(_) => tracing::warn!(%shard, step = step.name(), "replica change step timed out"),
    }
    metrics::count_change_step(step.name(), outcome);
    matches!(taken, Ok(Ok(_)))
}

/// Derives the next step from the newest meta state, as a confirmed leader. Returns none if nothing is to be done, or if `term` is over.
///
/// The meta state is read within `term`, and leadership is confirmed afterwards. A leader that finishes a cancelled change therefore follows
/// every leader that missed the cancellation, and their joint entries are either in its log or can never commit.
async fn confirmed_step(node: &PlacementHandle, group: &Group, term: u64) -> Result<Option<Step>, StepError> {
    let meta = meta_client::newest(node.cluster()).await?;
    let index = group.read_barrier().await?;
    group.wait_applied(index, Instant::now() + STEP_TIME_MAX).await?;
    let derive = |live| {
        let status = group.status();
        step_of(node, &meta, &status, live).filter(|_| status.is_leader && status.term == term)
    };
    let mut live = reachable(node, &group.status());
    let step = derive(live.clone());
    // A node that died a moment ago still counts as reachable. These two steps would stop the group if they relied on it.
    match &step {
        Some(Step::ChangeVoters(voters)) => live.retain(|replica| voters.contains(replica)),
        Some(Step::HandOver(_)) => {}
        _ => return Ok(step),
    }
    Ok(derive(group.responding(live).await))
}

async fn take(node: &PlacementHandle, group: &Group, step: Step) -> Result<(), StepError> {
    match step {
        Step::AddLearner(replica, store) => group.add_learner(replica, store).await?,
        Step::Commit | Step::CatchUp(_) => {}
        Step::HandOver(heir) => {
            if !handover::hand_over(node, group, heir).await {
                return Err(StepError::NotTakenOver { replica: heir.replica });
            }
        }
        Step::ChangeVoters(voters) => group.change_membership(voters).await?,
        Step::RemoveLearners(replicas) => group.remove_learners(replicas).await?,
        Step::Finish { voters, conf_ver } => {
            let (shard, voters) = (group.shard(), voters.into_iter().map(|replica| replica.0).collect());
            let finished = propose(node.cluster(), MetaCommand::FinishChange { shard: shard.0, voters, conf_ver: Some(conf_ver) }).await?;
            if let MetaResponse::Conflict { reason, .. } = finished {
                tracing::warn!(%shard, reason, "the meta group rejected the completion of a replica change");
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
