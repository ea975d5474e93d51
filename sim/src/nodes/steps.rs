//! Fails one node at a chosen step of bootstrapping a group or moving a replica. Random faults seldom hit these steps, which last milliseconds.

mod case;
mod settled;

pub use case::Case;

use super::control::Control;
use crate::faults::Cluster;
use crate::network::host_of;
use crate::stage::Scenario;
use case::{Failure, Operation, Step, Victim};
use meta::MetaState;
use model::{ReplicaId, ShardId, StoreId, WorkspaceId};
use raft::GroupStatus;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long anything that is waited for may take.
const WAIT_MAX: Duration = Duration::from_secs(45);
/// Half the duration of a failure. A whole one outlasts the timeout of a step in `placement::mover`.
const HALF_FAILURE: Duration = Duration::from_secs(6);
/// Time between two writes, and between two repetitions of a request.
const PAUSE: Duration = Duration::from_millis(250);
/// Workspaces that are created at once on two nodes, so that both get some.
const WORKSPACES: usize = 4;

/// A run in progress. Stores have the IDs of their hosts, because none is replaced.
struct Run<'c> {
    control: &'c mut Control,
    case: Case,
    /// The group that is watched, and the stores that its replica moves between.
    shard: ShardId,
    from: StoreId,
    to: StoreId,
    /// The group's voters before the operation, its leader first.
    voters: Vec<StoreId>,
    /// The version of its record before the operation.
    conf_ver: u64,
    /// The newest meta state that any node has had.
    meta: Arc<MetaState>,
    /// The group's highest commit index, and its sets of voters there.
    committed: (Option<u64>, Vec<BTreeSet<ReplicaId>>),
    reached: Step,
    /// Stores that clients avoid.
    failed: BTreeSet<StoreId>,
    /// The path of a request that is repeated until it has had its effect.
    request: Option<String>,
    next_request_at: Duration,
}

/// Runs a case on a cluster that has started, until the cluster has settled again.
pub(super) fn run(control: &mut Control, case: Case) {
    control.stage.watch.with(|watcher| watcher.trace.line(|| format!("{case:?}")));
    let mut run = Run {
        control,
        case,
        shard: ShardId(u64::MAX),
        from: StoreId(0),
        to: StoreId(0),
        voters: Vec::new(),
        conf_ver: 0,
        meta: Arc::default(),
        committed: (None, Vec::new()),
        reached: Step::Before,
        failed: BTreeSet::new(),
        request: None,
        next_request_at: Duration::ZERO,
    };
    run.settle();
    run.choose_group();
    if case.failure == Failure::Depose {
        run.isolate(run.voters.first().copied().unwrap_or(run.from));
    }
    if case.step > Step::Before {
        run.begin();
        run.until(&format!("step {:?}", case.step), |run| run.reached >= case.step);
    }
    run.fail();
    run.pass(HALF_FAILURE);
    let acknowledged = run.control.requests.oracle.acknowledged_count;
    run.pass(HALF_FAILURE);
    if case.stays_available() && run.control.requests.oracle.acknowledged_count == acknowledged {
        run.control.stage.watch.fail("availability: no write was acknowledged while one node was down".to_owned());
    }
    run.heal();
    run.until("the operation to be recorded", |run| run.reached >= Step::Recorded && run.request.is_none());
    run.settle();
}

impl Run<'_> {
    /// Chooses the group to watch and the stores that take part.
    fn choose_group(&mut self) {
        let meta = Arc::clone(&self.meta);
        let is_bootstrap = self.case.operation.is_bootstrap();
        let default = meta.workspaces.get(WorkspaceId::DEFAULT).and_then(|workspace| workspace.current_shards().first().copied());
        self.shard = default.filter(|_| !is_bootstrap).map_or(ShardId::META, ShardId);
        let leader = self.leader().map(|(store, _)| store);
        let record = meta.record(self.shard);
        self.voters = record.into_iter().flat_map(|record| record.voting_stores()).collect();
        self.voters.sort_by_key(|store| Some(*store) != leader);
        self.conf_ver = record.map_or(0, |record| record.conf_ver);
        let leaving = if self.case.operation == Operation::MoveFollower { self.voters.last() } else { self.voters.first() };
        self.from = leaving.copied().unwrap_or(self.from);
        let is_free = |store: &StoreId| if is_bootstrap { Some(*store) != leader } else { !self.voters.contains(store) };
        self.to = self.control.stores().into_iter().find(is_free).unwrap_or(self.from);
        if is_bootstrap {
            (self.shard, self.conf_ver) = (ShardId(meta.next_shard), 0);
        }
    }

    fn begin(&mut self) {
        let (shard, from, to) = (self.shard, self.from, self.to);
        match self.case.operation {
            Operation::BootstrapSole => (0..WORKSPACES).for_each(|_| self.control.requests.post(from, "/workspaces".to_owned(), "{}")),
            Operation::Bootstrap => self.control.requests.post(from, "/workspaces".to_owned(), "{}"),
            Operation::Shrink => self.repeat(format!("/cluster/nodes/{from}/drain")),
            _ => self.repeat(format!("/cluster/shards/{shard}/move?from={from}&to={to}")),
        }
    }

    fn repeat(&mut self, path: String) {
        (self.request, self.next_request_at) = (Some(path), Duration::ZERO);
    }

    /// Injects the failure, and does what follows it at once.
    fn fail(&mut self) {
        let leader = self.leader().map_or(self.from, |(store, _)| store);
        let victim = match self.case.victim {
            Victim::Leader => leader,
            Victim::Follower => self.voters.iter().copied().find(|store| ![leader, self.from].contains(store)).unwrap_or(leader),
            Victim::Target => self.to,
        };
        self.control.stage.watch.with(|watcher| watcher.trace.line(|| format!("store {victim} fails")));
        match self.case.failure {
            Failure::Stop | Failure::StopAndCancel => {
                self.failed.insert(victim);
                self.control.crash(victim);
            }
            Failure::Isolate | Failure::Depose => self.isolate(victim),
        }
        if self.case.step == Step::Before {
            self.begin();
        }
        if self.case.operation.is_bootstrap() {
            self.until("the new group to be placed", |run| run.reached >= Step::Recorded);
            self.repeat(format!("/cluster/nodes/{victim}/drain"));
            self.until("the drain to begin", |run| run.meta.is_draining(victim));
            self.request = None;
        }
        if matches!(self.case.failure, Failure::StopAndCancel | Failure::Depose) {
            self.repeat(format!("/cluster/operators/{}/cancel", self.shard));
            self.until("the cancellation", |run| run.meta.changes.get(&run.shard.0).is_none_or(|change| change.is_cancelled));
            self.request = None;
        }
        if self.case.failure == Failure::Depose {
            self.heal();
            self.cut_off(&self.voters.iter().skip(1).copied().collect());
        }
    }

    fn isolate(&mut self, store: StoreId) {
        self.cut_off(&BTreeSet::from([store]));
    }

    /// Cuts the links between `side` and all other stores.
    fn cut_off(&mut self, side: &BTreeSet<StoreId>) {
        for other in self.control.stores().into_iter().filter(|other| !side.contains(other)) {
            side.iter().for_each(|store| self.control.stage.sim.partition(host_of(*store), host_of(other)));
        }
        self.failed.extend(side);
    }

    fn heal(&mut self) {
        for store in std::mem::take(&mut self.failed) {
            self.control.start(store);
            for other in self.control.stores().into_iter().filter(|other| *other != store) {
                self.control.stage.sim.repair(host_of(store), host_of(other));
            }
        }
    }

    fn settle(&mut self) {
        let until = self.control.stage.elapsed() + WAIT_MAX;
        while let Some(obstacle) = settled::obstacle(self.control).filter(|_| !self.control.stage.has_failed()) {
            if self.control.stage.elapsed() >= until {
                return self.time_out(&obstacle);
            }
            self.pass(PAUSE);
        }
        self.observe();
    }

    fn pass(&mut self, time: Duration) {
        let until = self.control.stage.elapsed() + time;
        self.until("time to pass", |run| run.control.stage.elapsed() >= until);
    }

    fn until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        let until = self.control.stage.elapsed() + WAIT_MAX;
        while !self.control.stage.has_failed() && !is_done(self) {
            if self.control.stage.elapsed() >= until {
                return self.time_out(what);
            }
            self.tick();
        }
    }

    fn time_out(&self, what: &str) {
        self.control.stage.watch.fail(format!("liveness: after {} s still waiting for {what}", WAIT_MAX.as_secs()));
    }

    fn tick(&mut self) {
        self.control.step();
        self.observe();
        let now = self.control.stage.elapsed();
        self.control.requests.resend(now);
        if now < self.next_request_at {
            return;
        }
        self.next_request_at = now + PAUSE;
        let store = self.control.stores().into_iter().find(|store| !self.failed.contains(store)).unwrap_or(self.from);
        self.control.requests.write(store, now);
        if let Some(path) = self.request.clone() {
            self.control.requests.post(store, path, "");
        }
    }

    fn statuses(&self) -> impl Iterator<Item = (StoreId, GroupStatus)> {
        self.control.stores.iter().filter_map(|(id, store)| Some((*id, store.node()?.cluster().groups().group(self.shard)?.status())))
    }

    fn leader(&self) -> Option<(StoreId, GroupStatus)> {
        self.statuses().filter(|(_, status)| status.is_leader).max_by_key(|(_, status)| status.term)
    }

    /// Notes how far the operation has come, and checks a change that has just finished.
    fn observe(&mut self) {
        let furthest = self.statuses().map(|(_, status)| (status.commit_index, status.replica)).max();
        if let Some((Some(index), replica)) = furthest.filter(|(index, _)| *index > self.committed.0) {
            let voters = self.control.stage.watch.with(|watcher| {
                watcher.world.replica(replica)?.live.entries.range(..=index).rev().find_map(|(_, entry)| entry.voters.clone())
            });
            self.committed = (Some(index), voters.unwrap_or_else(|| self.committed.1.clone()));
        }
        if let Some(newest) = self.control.newest().filter(|newest| newest.revision > self.meta.revision) {
            let was_changing = self.meta.changes.contains_key(&self.shard.0);
            self.meta = newest;
            if was_changing && !self.meta.changes.contains_key(&self.shard.0) {
                self.check_finished();
            }
        }
        let step = self.current_step();
        if self.reached == Step::Before && step > Step::Before {
            self.request = None;
        }
        self.reached = self.reached.max(step);
    }

    /// The nodes of unlisted replicas now destroy them, so the group must not need them.
    fn check_finished(&self) {
        let replicas = self.meta.record(self.shard).into_iter().flat_map(|record| &record.replicas);
        let listed: BTreeSet<ReplicaId> = replicas.map(|replica| ReplicaId(replica.replica)).collect();
        if self.committed.1 != [listed.clone()] {
            let (shard, committed) = (self.shard, &self.committed.1);
            self.control.stage.watch.fail(format!("finished on the committed membership: group {shard} has {committed:?}, not {listed:?}"));
        }
    }

    fn current_step(&self) -> Step {
        let Some(record) = self.meta.record(self.shard).filter(|record| record.conf_ver > self.conf_ver) else { return Step::Before };
        let leader = self.leader().map(|(_, status)| status);
        if self.case.operation.is_bootstrap() {
            let opened = if self.statuses().next().is_some() { Step::Opened } else { Step::Recorded };
            return leader.map_or(opened, |_| Step::Elected);
        }
        match leader {
            _ if record.conf_ver > self.conf_ver + 1 => Step::Finished,
            Some(leader) if leader.is_joint => Step::Joint,
            Some(leader) if !leader.voters.values().any(|store| *store == self.from) => Step::Uniform,
            Some(leader) if !leader.learners.is_empty() => Step::Learner,
            _ => Step::Recorded,
        }
    }
}
