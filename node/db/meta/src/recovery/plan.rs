//! Decides which groups have lost their majority, and which survivor continues each.

use super::{GroupRecovery, Loss, Remains, ReplicaLog, Restart, Survey};
use crate::state::{MetaState, ReplicaRecord, ReplicaRole, ShardRecord};
use std::collections::{BTreeMap, BTreeSet};

/// What becomes of a group without a majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It continues from the survivor with the newest log.
    Restart {
        /// The survivor.
        restart: Restart,
        /// The term and index of its last entry.
        last: (u64, u64),
        /// Whether it is a voter. A learner may lack any part of the log.
        is_voter: bool,
        /// The time of its last entry, if it is a replica of a shard and its node reports that.
        time_ms: Option<i64>,
    },
    /// No copy survives, so it starts empty.
    Empty,
    /// A surviving replica does not run and may be the best one, so the group is left as it is.
    Postponed {
        /// The store of that replica.
        store: u64,
        /// Why it does not run.
        cause: String,
    },
}

impl Outcome {
    /// What the group loses.
    #[must_use]
    pub fn loss(&self) -> Loss {
        match self {
            Self::Restart { is_voter: true, .. } => Loss::LastWrites,
            Self::Restart { is_voter: false, .. } => Loss::Part,
            Self::Empty => Loss::All,
            Self::Postponed { .. } => Loss::Unknown,
        }
    }

    /// The decision to record for the group of `record`; none if it is postponed.
    #[must_use]
    pub fn decision(&self, record: &ShardRecord) -> Option<GroupRecovery> {
        let restart = match self {
            Self::Restart { restart, .. } => Some(*restart),
            Self::Empty => None,
            Self::Postponed { .. } => return None,
        };
        let replicas = record.replicas.iter().map(|replica| replica.replica).collect();
        Some(GroupRecovery { shard: record.shard, replicas, restart, is_incomplete: self.loss() != Loss::LastWrites, gap_from_ms: None })
    }
}

/// The groups without a majority, by shard.
pub type Plan = BTreeMap<u64, Outcome>;

/// Plans the recovery of all groups. `surveys` has one entry for each surviving store; all other stores count as lost.
#[must_use]
pub fn plan(state: &MetaState, surveys: &BTreeMap<u64, Survey>) -> Plan {
    let logs: BTreeMap<u64, &ReplicaLog> = surveys.values().flat_map(|survey| &survey.logs).map(|log| (log.replica, log)).collect();
    state.records().filter_map(|record| Some((record.shard, outcome(record, surveys, &logs)?))).collect()
}

fn outcome(record: &ShardRecord, surveys: &BTreeMap<u64, Survey>, logs: &BTreeMap<u64, &ReplicaLog>) -> Option<Outcome> {
    let survives = |r: &&ReplicaRecord| !r.is_lost && surveys.get(&r.store).is_some_and(|survey| !survey.broken.contains(&r.replica));
    let survivors: Vec<&ReplicaRecord> = record.replicas.iter().filter(survives).collect();
    if survivors.len() == record.replicas.len() {
        return None;
    }
    let last_of = |replica: &ReplicaRecord| logs.get(&replica.replica).and_then(|log| log.last);
    let copies: Vec<(&ReplicaRecord, &ReplicaLog)> =
        survivors.iter().filter_map(|r| Some((*r, *logs.get(&r.replica)?))).filter(|(_, log)| log.last.is_some()).collect();
    // During a replica change the record lags the logs, so Raft's own election rule decides.
    let can_win = |candidate: &ReplicaLog| {
        let votes = survivors.iter().filter(|r| last_of(r) <= candidate.last).map(|r| r.replica).collect();
        is_voter(candidate) && candidate.voters.iter().all(|voters| is_majority(voters, &votes))
    };
    if copies.iter().any(|(_, log)| can_win(log)) {
        return None;
    }
    let voters = record.replicas.iter().filter(|r| r.role == ReplicaRole::Voter).map(|r| r.replica).collect();
    if copies.is_empty() && is_majority(&voters, &survivors.iter().map(|r| r.replica).collect()) {
        return None;
    }
    let stopped = survivors.iter().find_map(|r| Some((r.store, surveys.get(&r.store)?.stopped.get(&r.replica)?)));
    let unread = || record.replicas.iter().find_map(|r| Some((r.store, surveys.get(&r.store)?.unread.get(&r.replica)?)));
    if let Some((store, cause)) = stopped.or_else(unread) {
        return Some(Outcome::Postponed { store, cause: cause.clone() });
    }
    let candidates: Vec<Candidate> = record.replicas.iter().filter_map(|r| Candidate::of(r, surveys.get(&r.store)?, logs)).collect();
    let Some(&Candidate { last, replica, store, .. }) = candidates.iter().max() else { return Some(Outcome::Empty) };
    Some(Outcome::Restart {
        restart: Restart { replica, store, term: candidates.iter().map(|one| one.term).fold(last.0, u64::max) + 1 },
        last,
        is_voter: candidates.iter().any(|one| one.is_sound && one.is_voter),
        time_ms: surveys.get(&store).and_then(|survey| survey.times_ms.get(&replica)).copied(),
    })
}

/// A replica that could continue its group. The greatest is the best: the newest log holds every committed entry that any other holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// Whether its data has no known fault, apart from a missing end.
    is_sound: bool,
    last: (u64, u64),
    is_running: bool,
    is_voter: bool,
    replica: u64,
    store: u64,
    term: u64,
}

impl Candidate {
    fn of(record: &ReplicaRecord, survey: &Survey, logs: &BTreeMap<u64, &ReplicaLog>) -> Option<Self> {
        let ReplicaRecord { replica, store, role, .. } = *record;
        if let Some(log) = logs.get(&replica) {
            return Some(Self {
                is_sound: true,
                last: log.last?,
                is_running: true,
                is_voter: is_voter(log),
                replica,
                store,
                term: log.term,
            });
        }
        let Remains { term, last, is_cut } = *survey.remains.get(&replica)?;
        Some(Self { is_sound: is_cut, last, is_running: false, is_voter: role == ReplicaRole::Voter, replica, store, term })
    }
}

fn is_voter(log: &ReplicaLog) -> bool {
    log.voters.iter().any(|voters| voters.contains(&log.replica))
}

fn is_majority(voters: &BTreeSet<u64>, votes: &BTreeSet<u64>) -> bool {
    model::is_majority(voters.intersection(votes).count(), voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shard 1 with voters on stores 1 to 3 and a learner on store 4. Each replica has the ID of its store.
    fn moving() -> MetaState {
        let replica = |id| {
            let role = if id == 4 { ReplicaRole::Learner } else { ReplicaRole::Voter };
            ReplicaRecord { replica: id, store: id, role, is_lost: false }
        };
        let record = ShardRecord { shard: 1, workspace: "w".into(), replicas: (1..=4).map(replica).collect(), conf_ver: 2 };
        MetaState { shards: [(1, record)].into_iter().collect(), ..MetaState::default() }
    }

    fn running(store: u64, last: (u64, u64), voters: &[&[u64]]) -> Survey {
        let voters = voters.iter().map(|set| set.iter().copied().collect()).collect();
        let log = ReplicaLog { shard: 1, replica: store, term: 7, last: Some(last), voters, is_leader: false };
        Survey { store, logs: vec![log], ..Survey::default() }
    }

    fn outcome_of(surveys: &[Survey]) -> Option<Outcome> {
        plan(&moving(), &surveys.iter().map(|survey| (survey.store, survey.clone())).collect()).remove(&1)
    }

    fn restart(store: u64, last: (u64, u64), is_voter: bool) -> Option<Outcome> {
        Some(Outcome::Restart { restart: Restart { replica: store, store, term: 8 }, last, is_voter, time_ms: None })
    }

    const OLD: &[u64] = &[1, 2, 3];
    const NEW: &[u64] = &[1, 2, 4];

    #[test]
    fn c12_a_group_that_can_elect_a_leader_is_left_alone() {
        assert_eq!(outcome_of(&[running(1, (5, 9), &[OLD]), running(2, (5, 3), &[OLD])]), None);
        assert_eq!(outcome_of(&[running(1, (5, 9), &[OLD, NEW]), running(4, (5, 10), &[NEW])]), None, "the record lags the logs");
        assert_eq!(outcome_of(&[Survey { store: 1, ..Survey::default() }, Survey { store: 2, ..Survey::default() }]), None, "it is new");
    }

    #[test]
    fn c12_the_newest_log_continues_a_group_without_a_majority() {
        assert_eq!(outcome_of(&[running(3, (5, 9), &[OLD])]), restart(3, (5, 9), true));
        assert_eq!(outcome_of(&[running(3, (4, 99), &[OLD]), running(4, (5, 9), &[OLD])]), restart(4, (5, 9), true), "the term decides");
        let joint = [running(1, (5, 10), &[OLD, NEW]), running(3, (5, 10), &[OLD, NEW])];
        assert_eq!(outcome_of(&joint), restart(3, (5, 10), true), "only the old voters have a majority");
    }

    #[test]
    fn c12_a_learner_alone_counts_as_an_incomplete_copy_and_an_empty_one_as_none() {
        assert_eq!(outcome_of(&[running(4, (5, 2), &[OLD])]), restart(4, (5, 2), false));
        assert_eq!(outcome_of(&[Survey { store: 4, ..Survey::default() }]), Some(Outcome::Empty));
        assert_eq!(outcome_of(&[Survey { store: 5, ..Survey::default() }]), Some(Outcome::Empty));
    }

    #[test]
    fn c12_a_lost_replica_continues_its_group_if_it_has_the_best_data() {
        let lost = |store: u64, last, is_cut| {
            let remains = BTreeMap::from([(store, Remains { term: 7, last, is_cut })]);
            Survey { store, broken: BTreeSet::from([store]), remains, ..Survey::default() }
        };
        assert_eq!(outcome_of(&[lost(1, (5, 7), true), lost(2, (5, 9), true), lost(3, (5, 8), true)]), restart(2, (5, 9), true));
        assert_eq!(outcome_of(&[running(1, (5, 8), &[OLD]), lost(2, (5, 9), true)]), restart(2, (5, 9), true));
        assert_eq!(outcome_of(&[running(1, (5, 9), &[OLD]), lost(2, (5, 9), true)]), restart(1, (5, 9), true));
        assert_eq!(outcome_of(&[running(1, (5, 8), &[OLD]), lost(2, (5, 9), false)]), restart(1, (5, 8), true), "its data has a fault");
        assert_eq!(outcome_of(&[lost(2, (5, 9), false)]), restart(2, (5, 9), false));
        assert_eq!(outcome_of(&[running(1, (5, 8), &[OLD]), running(3, (5, 8), &[OLD]), lost(2, (5, 9), true)]), None);
        let unread = Survey { remains: BTreeMap::new(), unread: BTreeMap::from([(2, "missing_key".into())]), ..lost(2, (5, 9), true) };
        assert_eq!(outcome_of(&[running(1, (5, 8), &[OLD]), unread]), Some(Outcome::Postponed { store: 2, cause: "missing_key".into() }));
    }

    #[test]
    fn c12_a_copy_that_does_not_run_yet_is_waited_for_and_a_damaged_one_is_not() {
        let stopped = Survey { store: 2, stopped: BTreeMap::from([(2, "missing_key".into())]), ..Survey::default() };
        assert_eq!(outcome_of(std::slice::from_ref(&stopped)), Some(Outcome::Postponed { store: 2, cause: "missing_key".into() }));
        assert_eq!(outcome_of(&[running(1, (5, 9), &[OLD]), stopped]), None);
        let damaged = Survey { store: 2, broken: BTreeSet::from([2]), ..Survey::default() };
        assert_eq!(outcome_of(&[running(1, (5, 9), &[OLD]), damaged]), restart(1, (5, 9), true));
    }
}
