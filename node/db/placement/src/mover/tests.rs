use super::*;
use crate::handover::Heir;
use meta::state::{ChangeReason, ReplicaChange, ReplicaRecord, ReplicaRole, ShardRecord};
use model::StoreId;

fn record(voters: &[(u64, u64)], learners: &[(u64, u64)]) -> ShardRecord {
    let with = |role| move |(replica, store): &(u64, u64)| ReplicaRecord { replica: *replica, store: *store, role, is_lost: false };
    let voters = voters.iter().map(with(ReplicaRole::Voter));
    let replicas = voters.chain(learners.iter().map(with(ReplicaRole::Learner))).collect();
    ShardRecord { shard: 7, workspace: "w".into(), replicas, conf_ver: 2 }
}

fn change(add: &[u64], remove: &[u64]) -> ReplicaChange {
    ReplicaChange { shard: 7, add: add.into(), remove: remove.into(), reason: ChangeReason::Asked, began_ms: 1, is_cancelled: false }
}

fn ids(replicas: &[u64]) -> BTreeSet<ReplicaId> {
    replicas.iter().copied().map(ReplicaId).collect()
}

/// The leader's view: replica 1 leads, every log is as long as the leader's unless told.
fn status(voters: &[u64], learners: &[u64], behind: &[u64]) -> GroupStatus {
    let members = |ids: &[u64]| ids.iter().map(|id| (ReplicaId(*id), StoreId(*id))).collect();
    let matched = voters.iter().chain(learners).map(|id| (ReplicaId(*id), Some(if behind.contains(id) { 10 } else { 5000 }))).collect();
    GroupStatus {
        replica: ReplicaId(1),
        is_leader: true,
        last_log_index: Some(5000),
        voters: members(voters),
        learners: members(learners),
        matched,
        ..GroupStatus::default()
    }
}

fn heir(replica: u64) -> Heir {
    Heir { replica: ReplicaId(replica), store: StoreId(replica), lag: 0, is_unfit: false }
}

/// All members but the `dead` ones respond. The nodes of these still count as reachable, so they are among the heirs.
fn peers(status: &GroupStatus, dead: &[u64]) -> Peers {
    let live = status.voters.keys().chain(status.learners.keys()).filter(|replica| !dead.contains(&replica.0)).copied().collect();
    Peers { live, heirs: status.voters.keys().filter(|replica| **replica != status.replica).map(|replica| heir(replica.0)).collect() }
}

fn step_without(dead: &[u64], record: &ShardRecord, change: &ReplicaChange, status: &GroupStatus) -> Step {
    next_step(record, Some(change), status, &peers(status, dead)).unwrap()
}

fn step(record: &ShardRecord, change: &ReplicaChange, status: &GroupStatus) -> Step {
    step_without(&[], record, change, status)
}

fn finish(voters: &[u64]) -> Step {
    Step::Finish { voters: ids(voters), conf_ver: 2 }
}

#[test]
fn a_replica_joins_catches_up_and_then_all_change_at_once() {
    let record = record(&[(1, 1), (2, 2), (3, 3)], &[(9, 4)]);
    let change = change(&[9], &[3]);
    let next = |status: &GroupStatus| step(&record, &change, status);
    assert_eq!(next(&status(&[1, 2, 3], &[], &[])), Step::AddLearner(ReplicaId(9), StoreId(4)));
    assert_eq!(next(&status(&[1, 2, 3], &[9], &[9])), Step::CatchUp(ids(&[9])));
    let mut unheard = GroupStatus { last_log_index: Some(7), ..status(&[1, 2, 3], &[9], &[]) };
    unheard.matched.insert(ReplicaId(9), None);
    assert_eq!(next(&unheard), Step::CatchUp(ids(&[9])), "however short the log is, a node that does not answer has none of it");
    assert_eq!(next(&status(&[1, 2, 3], &[9], &[])), Step::ChangeVoters(ids(&[1, 2, 9])));
    let joint = GroupStatus { is_joint: true, ..status(&[1, 2, 3, 9], &[], &[9]) };
    assert_eq!(next(&joint), Step::ChangeVoters(ids(&[1, 2, 9])), "whoever leads then completes it");
    assert_eq!(next(&status(&[1, 2, 9], &[], &[])), finish(&[1, 2, 9]));
}

#[test]
fn a_leader_that_goes_hands_over_first_if_anybody_stays() {
    let moved = record(&[(1, 1), (2, 2), (3, 3)], &[(9, 4)]);
    assert_eq!(step(&moved, &change(&[9], &[1]), &status(&[1, 2, 3], &[9], &[2])), Step::HandOver(heir(3)));
    let alone = record(&[(1, 1)], &[(9, 4)]);
    assert_eq!(step(&alone, &change(&[9], &[1]), &status(&[1], &[9], &[])), Step::ChangeVoters(ids(&[9])));
}

#[test]
fn a_cancelled_change_is_undone_unless_it_has_gone_through() {
    let record = record(&[(1, 1), (2, 2), (3, 3)], &[(9, 4)]);
    let cancelled = ReplicaChange { is_cancelled: true, ..change(&[9], &[3]) };
    let next = |status: &GroupStatus| step(&record, &cancelled, status);
    assert_eq!(next(&status(&[1, 2, 3], &[9], &[9])), Step::RemoveLearners(ids(&[9])));
    assert_eq!(next(&status(&[1, 2, 3], &[], &[])), finish(&[1, 2, 3]));
    let joint = GroupStatus { is_joint: true, ..status(&[1, 2, 3, 9], &[], &[]) };
    assert_eq!(next(&joint), Step::ChangeVoters(ids(&[1, 2, 9])));
    assert_eq!(next(&status(&[1, 2, 9], &[], &[])), finish(&[1, 2, 9]));
}

#[test]
fn one_replica_becomes_three_and_three_become_one_in_one_step_each() {
    let grown = record(&[(1, 1)], &[(8, 2), (9, 3)]);
    let grow = change(&[8, 9], &[]);
    assert_eq!(step(&grown, &grow, &status(&[1], &[8], &[])), Step::AddLearner(ReplicaId(9), StoreId(3)));
    assert_eq!(step(&grown, &grow, &status(&[1], &[8, 9], &[])), Step::ChangeVoters(ids(&[1, 8, 9])));
    let shrunk = record(&[(1, 1), (8, 2), (9, 3)], &[]);
    assert_eq!(step(&shrunk, &change(&[], &[8, 9]), &status(&[1, 8, 9], &[], &[])), Step::ChangeVoters(ids(&[1])));
}

#[test]
fn a_leader_that_goes_does_not_hand_over_to_a_voter_that_just_died() {
    let (moved, change, status) = (record(&[(1, 1), (2, 2), (3, 3)], &[(9, 4)]), change(&[9], &[1]), status(&[1, 2, 3], &[9], &[]));
    assert_eq!(step_without(&[2], &moved, &change, &status), Step::HandOver(heir(3)));
    assert_eq!(step_without(&[3], &moved, &change, &status), Step::HandOver(heir(2)));
}

#[test]
fn c12_voters_change_only_if_the_new_ones_and_a_majority_respond() {
    let (three, all) = (record(&[(1, 1), (2, 2), (3, 3)], &[]), status(&[1, 2, 3], &[], &[]));
    assert_eq!(step_without(&[3], &three, &change(&[], &[3]), &all), Step::ChangeVoters(ids(&[1, 2])));
    assert_eq!(step_without(&[2], &three, &change(&[], &[3]), &all), Step::CatchUp(ids(&[2])));
    assert_eq!(step(&three, &change(&[], &[3]), &status(&[1, 2, 3], &[], &[2])), Step::CatchUp(ids(&[2])));
    let (moved, caught_up) = (record(&[(1, 1), (2, 2), (3, 3)], &[(9, 4)]), status(&[1, 2, 3], &[9], &[]));
    assert_eq!(step_without(&[9], &moved, &change(&[9], &[3]), &caught_up), Step::CatchUp(ids(&[9])));
    assert_eq!(step_without(&[2], &moved, &change(&[9], &[3]), &caught_up), Step::ChangeVoters(ids(&[1, 2, 9])));
}

#[test]
fn c12_a_change_finishes_only_on_the_committed_membership() {
    let (moved, change) = (record(&[(1, 1)], &[(9, 4)]), change(&[9], &[1]));
    let pending = |voters: &[u64]| GroupStatus { is_membership_pending: true, ..status(voters, &[], &[]) };
    assert_eq!(step(&moved, &change, &pending(&[9])), Step::Commit);
    assert_eq!(step(&moved, &change, &status(&[9], &[], &[])), finish(&[9]));
    assert_eq!(step(&moved, &ReplicaChange { is_cancelled: true, ..change }, &pending(&[1])), Step::Commit);
}

#[test]
fn a_membership_that_differs_from_its_record_is_brought_back_to_it() {
    let settled = record(&[(1, 1), (2, 2), (3, 3)], &[]);
    let next = |status: &GroupStatus| next_step(&settled, None, status, &peers(status, &[9]));
    assert_eq!(next(&status(&[1, 2, 3], &[], &[])), None);
    let joint = GroupStatus { is_joint: true, ..status(&[1, 2, 3, 9], &[], &[]) };
    assert_eq!(next(&joint), Some(Step::ChangeVoters(ids(&[1, 2, 3]))));
    assert_eq!(next(&status(&[1, 2, 3], &[9], &[])), Some(Step::RemoveLearners(ids(&[9]))));
    assert_eq!(next(&status(&[1, 2, 9], &[], &[])), Some(Step::AddLearner(ReplicaId(3), StoreId(3))));
    assert_eq!(next(&status(&[1, 2, 9], &[3], &[])), Some(Step::ChangeVoters(ids(&[1, 2, 3]))));
    let moved_again = record(&[(1, 1), (2, 2), (3, 3)], &[(10, 4)]);
    assert_eq!(step(&moved_again, &change(&[10], &[3]), &joint), Step::ChangeVoters(ids(&[1, 2, 3])), "before the next move");
}
