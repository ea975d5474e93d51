//! Generated histories of failures, in a cluster that consists of nothing but the models of its nodes.

use super::thresholds::PROBATION_MAX;
use super::*;
use meta::MetaState;
use meta::testing::{founded, workspace};
use model::{ShardId, StoreId, WorkspaceId, is_majority};
use proptest::collection::vec;
use proptest::prelude::*;
use proto::node::PingReply;
use std::sync::Arc;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(500);
/// The time in which the models have followed a change. Links remember ten seconds of pings.
const SETTLING: Duration = Duration::from_secs(16);

/// Nodes are numbered from 0, modulo their count.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Down(usize),
    SlowDisk(usize, u64),
    SlowCpu(usize),
    NoDescriptors(usize),
    Cut(usize, usize),
    Isolated(usize),
}

fn fault() -> impl Strategy<Value = Fault> {
    let node = || 0..60usize;
    prop_oneof![
        node().prop_map(Fault::Down),
        (node(), 1000..20_000u64).prop_map(|(node, delay_ms)| Fault::SlowDisk(node, delay_ms)),
        node().prop_map(Fault::SlowCpu),
        node().prop_map(Fault::NoDescriptors),
        (node(), node()).prop_map(|(one, other)| Fault::Cut(one, other)),
        node().prop_map(Fault::Isolated),
    ]
}

/// Replicas that have no fault of their own.
impl LocalReplicas for ShardProgress {
    fn halted(&self) -> Option<String> {
        None
    }

    fn shard(&self, _: ShardId) -> Option<ShardProgress> {
        Some(*self)
    }

    fn knows_leader(&self, _: ShardId) -> bool {
        !self.is_leaderless
    }

    fn lacks_key(&self, _: &WorkspaceId) -> bool {
        false
    }
}

const SOUND: ShardProgress = ShardProgress { is_recovered: true, is_leaderless: false, limits_version: Some(u64::MAX) };

struct ModelCluster {
    meta: Arc<MetaState>,
    models: Vec<Arc<HealthObservations>>,
    starts: Vec<u64>,
    faults: Vec<Fault>,
    now: Duration,
}

fn store(node: usize) -> StoreId {
    StoreId(node as u64 + 1)
}

impl ModelCluster {
    fn new(nodes: usize) -> Self {
        let mut meta = MetaState { level: meta::FLOOR, ..founded(&vec![""; nodes]) };
        workspace(&mut meta, WorkspaceId::DEFAULT, 2);
        workspace(&mut meta, WorkspaceId::SYSTEM, 1);
        let models = vec![Arc::default(); nodes];
        let mut cluster = Self { meta: Arc::new(meta), models, starts: vec![0; nodes], faults: Vec::new(), now: Duration::ZERO };
        cluster.run(&[], SETTLING);
        cluster
    }

    fn nodes(&self) -> std::ops::Range<usize> {
        0..self.models.len()
    }

    fn is_up(&self, node: usize) -> bool {
        !self.faults.iter().any(|fault| matches!(fault, Fault::Down(down) if down % self.models.len() == node))
    }

    fn are_linked(&self, one: usize, other: usize) -> bool {
        let is_end = |node: &usize| [one, other].contains(&(node % self.models.len()));
        let cuts = |fault: &Fault| match fault {
            Fault::Down(node) | Fault::Isolated(node) => is_end(node),
            Fault::Cut(a, b) => is_end(a) && is_end(b) && a % self.models.len() != b % self.models.len(),
            _ => false,
        };
        one == other || !self.faults.iter().any(cuts)
    }

    fn delays(&self, node: usize) -> Report {
        let mut report = Report::default();
        let is_hit = |hit: usize| hit % self.models.len() == node;
        for fault in &self.faults {
            match *fault {
                Fault::SlowDisk(hit, delay_ms) if is_hit(hit) => report.sync = Duration::from_millis(delay_ms),
                Fault::SlowCpu(hit) if is_hit(hit) => report.schedule = Duration::from_millis(300),
                Fault::NoDescriptors(hit) if is_hit(hit) => report.lacks_descriptors = true,
                _ => {}
            }
        }
        report
    }

    fn health(&self, node: usize) -> HealthSnapshot {
        let seen = Arc::clone(&self.models[node]);
        HealthSnapshot { store: store(node), own: OwnState::default(), seen, meta: Arc::clone(&self.meta), now: self.now }
    }

    fn run(&mut self, faults: &[Fault], time: Duration) {
        self.faults = faults.to_vec();
        (0..time.as_millis() / TICK.as_millis()).for_each(|_| self.tick());
    }

    fn tick(&mut self) {
        self.now += TICK;
        let now = self.now;
        for node in self.nodes() {
            if !self.is_up(node) {
                self.models[node] = Arc::default();
                self.starts[node] += 1;
                continue;
            }
            let others: Vec<usize> = self.nodes().filter(|other| *other != node).collect();
            for &other in &others {
                let reply = self.are_linked(node, other).then(|| self.reply(other));
                let model = Arc::make_mut(&mut self.models[node]);
                match reply {
                    Some(reply) => model.note_reply(reply, Duration::from_millis(1), now),
                    None => model.note_lost_ping(store(other), now),
                }
            }
            let report = self.delays(node);
            let others = others.into_iter().map(store).collect();
            let round = Round { store: store(node), others, meta: &self.meta, heartbeat: Duration::from_millis(250), now };
            Arc::make_mut(&mut self.models[node]).note_round(report, &round);
        }
    }

    fn reply(&self, node: usize) -> PingReply {
        let health = self.health(node);
        let progress = Some(health.report().into());
        PingReply { store_id: store(node).0, started: self.starts[node], unfit: !health.is_fit(), progress, ..PingReply::default() }
    }

    /// Whether a majority of the nodes have no fault, and reach each other.
    fn has_sound_majority(&self) -> bool {
        (0..1u32 << self.models.len()).any(|bits| {
            let members = || self.nodes().filter(move |node| bits & (1 << node) != 0);
            let is_sound = |node| self.is_up(node) && self.delays(node) == Report::default();
            is_majority(members().count(), self.models.len())
                && members().all(|node| is_sound(node) && members().all(|other| self.are_linked(node, other)))
        })
    }

    /// Whether a node is ready, and a majority would follow it.
    fn can_serve_and_lead(&self, node: usize) -> bool {
        let follows = |other: &usize| self.is_up(*other) && self.are_linked(node, *other) && !self.health(*other).should_avoid(store(node));
        self.is_up(node)
            && self.health(node).not_ready(&SOUND).is_none()
            && is_majority(self.nodes().filter(follows).count(), self.models.len())
    }

    /// Each node's readiness, and whom it reads from.
    fn results(&self) -> Vec<(bool, Vec<bool>)> {
        let result = |health: HealthSnapshot| {
            (health.not_ready(&SOUND).is_none(), self.nodes().map(|other| health.may_read_from(store(other))).collect())
        };
        self.nodes().filter(|node| self.is_up(*node)).map(|node| result(self.health(node))).collect()
    }
}

/// A cluster after up to six sets of faults, each of which has lasted up to 20 s.
fn history() -> impl Strategy<Value = (usize, Vec<(Vec<Fault>, u32)>)> {
    (1..=5usize, vec((vec(fault(), 0..3), 1..40u32), 0..6))
}

fn after(nodes: usize, phases: &[(Vec<Fault>, u32)]) -> ModelCluster {
    let mut cluster = ModelCluster::new(nodes);
    phases.iter().for_each(|(faults, ticks)| cluster.run(faults, TICK * *ticks));
    cluster
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn a_sound_majority_has_a_ready_node_that_may_lead((nodes, phases) in history(), faults in vec(fault(), 0..4)) {
        let mut cluster = after(nodes, &phases);
        cluster.run(&faults, SETTLING);
        prop_assert!(!cluster.has_sound_majority() || cluster.nodes().any(|node| cluster.can_serve_and_lead(node)));
    }

    #[test]
    fn nothing_oscillates_while_the_faults_stay_the_same((nodes, phases) in history(), faults in vec(fault(), 0..4)) {
        let mut cluster = after(nodes, &phases);
        cluster.run(&faults, SETTLING);
        let settled = cluster.results();
        for _ in 0..60 {
            cluster.tick();
            prop_assert_eq!(&cluster.results(), &settled);
        }
    }

    #[test]
    fn every_exclusion_ends_after_its_cause((nodes, phases) in history()) {
        let mut cluster = after(nodes, &phases);
        cluster.run(&[], SETTLING);
        prop_assert!(cluster.results().into_iter().all(|(is_ready, readable)| is_ready && !readable.contains(&false)));
        cluster.now += PROBATION_MAX;
        cluster.run(&[], TICK * 4);
        for health in cluster.nodes().map(|node| cluster.health(node)) {
            prop_assert!(health.is_fit() && health.nodes_at_fault().is_empty() && health.missing_majority(ShardId::META).is_none());
            for other in cluster.nodes().map(store) {
                prop_assert!(health.may_take_work(other) && health.may_keep_targets(other) && health.candidacy(other) == Candidacy::Fit);
            }
        }
    }

    #[test]
    fn one_faulty_node_is_excluded_and_costs_the_others_nothing(nodes in 3..=5usize, fault in fault()) {
        let mut cluster = ModelCluster::new(nodes);
        let blamed = match fault {
            Fault::Cut(one, other) if one % nodes == other % nodes => return Ok(()),
            Fault::Cut(one, other) => (one % nodes).max(other % nodes),
            Fault::Down(node) | Fault::SlowDisk(node, _) | Fault::SlowCpu(node) | Fault::NoDescriptors(node) | Fault::Isolated(node) => {
                node % nodes
            }
        };
        let innocent: Vec<usize> = cluster.nodes().filter(|node| *node != blamed).collect();
        for _ in 0..SETTLING.as_millis() / TICK.as_millis() {
            cluster.run(&[fault], TICK);
            prop_assert!(innocent.iter().all(|node| cluster.can_serve_and_lead(*node) && cluster.health(*node).is_fit()));
        }
        for health in innocent.iter().map(|node| cluster.health(*node)) {
            prop_assert!(!health.may_read_from(store(blamed)) && !health.may_take_work(store(blamed)));
            prop_assert_eq!(health.candidacy(store(blamed)), Candidacy::Excluded);
        }
    }
}

#[test]
fn a_silent_node_loses_each_use_at_its_threshold() {
    let mut cluster = ModelCluster::new(3);
    let last_seen = cluster.now;
    let mut lost_after_ms = |has_use: fn(&HealthSnapshot) -> bool| {
        let has_lost = |ms: &u64| {
            cluster.now = last_seen + Duration::from_millis(ms + 1);
            !has_use(&cluster.health(0))
        };
        (0..20_000).step_by(100).find(has_lost)
    };
    assert_eq!(lost_after_ms(|health| health.is_current(store(1))), Some(1000));
    assert_eq!(lost_after_ms(|health| health.may_read_from(store(1))), Some(1500));
    assert_eq!(lost_after_ms(|health| !health.is_unresponsive(store(1), Duration::ZERO)), Some(1500));
    assert_eq!(lost_after_ms(|health| health.candidacy(store(1)) == Candidacy::Fit), Some(2000));
    assert_eq!(lost_after_ms(|health| health.missing_majority(ShardId::META).is_none()), Some(2000));
    assert_eq!(lost_after_ms(|health| health.may_keep_targets(store(1))), Some(3000));
    assert_eq!(lost_after_ms(|health| health.may_take_work(store(1))), Some(5000));
    assert_eq!(lost_after_ms(|health| health.lost_majority(ShardId::META).is_none()), Some(8000));
}

#[test]
fn a_node_waits_for_its_replicas_unless_its_disk_keeps_them_from_catching_up() {
    let mut health = ModelCluster::new(3).health(0);
    let behind = ShardProgress { is_recovered: false, limits_version: None, ..SOUND };
    let availability = health.availability(&health.meta, [].into());
    assert!(matches!(health.not_ready(&behind), Some(NotReady::NotRecovered(_))));
    assert!(matches!(health.not_ready(&ShardProgress { is_recovered: true, ..behind }), Some(NotReady::NotConfigured(_))));
    assert!(matches!(health.lagging_replica(&availability, &behind), Some(NotReady::Lagging(_))));
    health.own.is_reserve_spent = true;
    assert_eq!([health.not_ready(&behind), health.lagging_replica(&availability, &behind)], [None, None]);
    assert!(matches!(health.not_ready(&ShardProgress { is_leaderless: true, ..SOUND }), Some(NotReady::NoLeader(_))));
    health.own.is_stopping = true;
    assert_eq!(health.not_ready(&SOUND), Some(NotReady::Stopping));
}
