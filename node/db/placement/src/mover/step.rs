//! The next step that brings a group's membership to its record: a pure function.

use crate::handover::Heir;
use meta::state::{ReplicaChange, ReplicaRecord, ReplicaRole, ShardRecord};
use model::planted::{self, Bug};
use model::{ReplicaId, StoreId};
use raft::GroupStatus;
use std::collections::BTreeSet;

/// Entries that a replica may lag when a new membership relies on it.
const LAG_MAX: u64 = 1000;

/// What a group's leader does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Wait until the last membership entry is committed.
    Commit,
    /// Have a replica take the log.
    AddLearner(ReplicaId, StoreId),
    /// Wait until these replicas respond and have the log.
    CatchUp(BTreeSet<ReplicaId>),
    /// Give leadership to a replica that stays.
    HandOver(Heir),
    /// Make these the voters.
    ChangeVoters(BTreeSet<ReplicaId>),
    /// Remove learners that are not to vote.
    RemoveLearners(BTreeSet<ReplicaId>),
    /// Tell the meta group that the change of the record at `conf_ver` is done.
    Finish { voters: BTreeSet<ReplicaId>, conf_ver: u64 },
}

impl Step {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Commit => "commit",
            Self::AddLearner(..) => "add_learner",
            Self::CatchUp(_) => "catch_up",
            Self::HandOver(_) => "hand_over",
            Self::ChangeVoters(_) => "change_voters",
            Self::RemoveLearners(_) => "remove_learners",
            Self::Finish { .. } => "finish",
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self, Self::Commit | Self::CatchUp(_))
    }
}

/// What the leader knows about the other members, beside their logs.
#[derive(Clone, Debug)]
pub(super) struct Peers {
    /// Members that respond.
    pub(super) live: BTreeSet<ReplicaId>,
    /// Voters that could lead.
    pub(super) heirs: Vec<Heir>,
}

/// The next step for the leader with `status`. Returns none if no change is in progress and the membership matches the record.
pub(super) fn next_step(record: &ShardRecord, change: Option<&ReplicaChange>, status: &GroupStatus, peers: &Peers) -> Option<Step> {
    if status.is_membership_pending && !planted::is(Bug::FinishUncommitted) {
        return Some(Step::Commit);
    }
    let goal = goal(record, change, status);
    if status.is_joint {
        return Some(Step::ChangeVoters(goal));
    }
    let strays: BTreeSet<ReplicaId> = status.learners.keys().filter(|replica| !goal.contains(replica)).copied().collect();
    if !strays.is_empty() {
        return Some(Step::RemoveLearners(strays));
    }
    if status.voters.keys().eq(&goal) {
        return change.map(|_| Step::Finish { voters: goal, conf_ver: record.conf_ver });
    }
    let is_member = |replica: &ReplicaId| status.voters.contains_key(replica) || status.learners.contains_key(replica);
    if let Some(missing) = record.replicas.iter().find(|r| goal.contains(&ReplicaId(r.replica)) && !is_member(&ReplicaId(r.replica))) {
        return Some(Step::AddLearner(ReplicaId(missing.replica), StoreId(missing.store)));
    }
    let last = status.last_log_index.unwrap_or(0);
    // One that was not heard of since this replica leads may lack everything.
    let has_log = |replica: &ReplicaId| status.matched.get(replica).copied().flatten().is_some_and(|at| last.saturating_sub(at) <= LAG_MAX);
    let is_ready = |replica: &ReplicaId| *replica == status.replica || peers.live.contains(replica) && has_log(replica);
    let behind: BTreeSet<ReplicaId> = goal.iter().filter(|replica| !is_ready(replica)).copied().collect();
    // A joint entry cannot be withdrawn, and it stops the group until a majority of the new voters has it.
    if !model::is_majority(goal.len().saturating_sub(behind.len()), goal.len())
        || behind.iter().any(|replica| status.learners.contains_key(replica))
    {
        return Some(Step::CatchUp(behind));
    }
    let heirs = peers.heirs.iter().filter(|heir| goal.contains(&heir.replica) && is_ready(&heir.replica));
    Some(match heirs.min_by_key(|heir| heir.lag) {
        Some(heir) if !goal.contains(&status.replica) => Step::HandOver(*heir),
        _ => Step::ChangeVoters(goal),
    })
}

/// The voters to aim for: those that `change` asks for, or those of the record.
fn goal(record: &ShardRecord, change: Option<&ReplicaChange>, status: &GroupStatus) -> BTreeSet<ReplicaId> {
    let ids = |counts: &dyn Fn(&ReplicaRecord) -> bool| -> BTreeSet<ReplicaId> {
        record.replicas.iter().filter(|r| counts(r)).map(|r| ReplicaId(r.replica)).collect()
    };
    let recorded = ids(&|r| r.role == ReplicaRole::Voter);
    let Some(change) = change else { return recorded };
    let wanted = ids(&|r| !change.remove.contains(&r.replica));
    // Once its joint membership is written, a change goes through even if it is cancelled. A joint membership that an earlier change left
    // behind is resolved first.
    let goes_through = if status.is_joint {
        wanted.iter().all(|replica| status.voters.contains_key(replica))
    } else {
        !change.is_cancelled || status.voters.keys().eq(&wanted)
    };
    if goes_through { wanted } else { recorded }
}
