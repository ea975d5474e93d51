//! Retention rules against a model: the meta state and a real shard, under a clock that the test moves.

use super::*;
use meta::cost_plan::{PlannedMetric, PlannedMetrics};
use meta::retention::{DAY_MS, GRACE_MS, RetentionRule, StoredMatcher};
use meta::{MetaResponse, testing};
use model::hash::Identifier;
use model::seal::Seal;
use model::{Generation, Labels, LogPoint, MatchOp, Matcher, ReplicaId, ShardId, WorkspaceId};
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::atomic::AtomicBool;
use tsdb::chunk::PageCoder;
use tsdb::entry::{self, Delete};
use tsdb::import::{BatchWriter, Run};
use tsdb::store::Day;
use tsdb::store::faults::FaultPlan;
use tsdb::{Db, DbOptions, Shard, ShardConfig, ShardIdentity, TimeRange};

const HOUR_MS: i64 = 3_600_000;
const START_MS: i64 = 20_000 * DAY_MS + 12 * HOUR_MS;
const JOBS: [&str; 3] = ["a", "b", "c"];
const PATTERNS: [&str; 3] = ["a", "a|b", "b"];

fn rule(pattern: &str, days: u32) -> RetentionRule {
    let matcher = Matcher::new("job", MatchOp::Regex, pattern).unwrap();
    RetentionRule {
        selector: format!("{{{matcher}}}"),
        matchers: vec![StoredMatcher::from(&matcher)],
        days,
        cost_plan: PlannedMetrics::new(),
    }
}

struct World {
    _folder: tempfile::TempDir,
    shard: Arc<Shard>,
    meta: MetaState,
    index: u64,
    now_ms: i64,
    /// The model: (job, timestamp) of every sample that should be there.
    samples: BTreeSet<(String, i64)>,
}

impl World {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let options = DbOptions { path: folder.path().into(), memory_bytes: 8 << 20, seal: Seal::identity(), faults: FaultPlan::default() };
        let identity = ShardIdentity { shard: ShardId(1), replica: ReplicaId(1), workspace: WorkspaceId::new("w") };
        let shard = Shard::open(Db::open(options).unwrap().create_shard(identity).unwrap(), ShardConfig::default()).unwrap();
        let mut meta = testing::founded(&[""]);
        let limits = meta::state::Limits {
            version: 0,
            out_of_order_window_ms: HOUR_MS,
            late_window_ms: 3 * HOUR_MS,
            retention_ms: 150 * DAY_MS,
            exemplars_max: 0,
        };
        meta.apply(MetaCommand::CreateWorkspace {
            id: "w".to_owned(),
            alias: None,
            placement_key: 1,
            wrapped_key: None,
            kms_key_arn: None,
            shards: 1,
            limits,
            tags: BTreeMap::new(),
            client_token: None,
            now_ms: START_MS,
        });
        let mut world = Self { _folder: folder, shard, meta, index: 0, now_ms: START_MS, samples: BTreeSet::new() };
        world.apply(&entry::open(1, &[Generation { generation: 1, rev: 1, from_ms: i64::MIN, shards: vec![ShardId(1)] }]));
        world
    }

    fn apply(&mut self, payload: &[u8]) {
        self.index += 1;
        self.shard.apply(LogPoint { term: 1, leader: ReplicaId(1), index: self.index }, payload).unwrap();
    }

    fn serve(&mut self, command: ServiceCommand) -> MetaResponse {
        self.meta.apply(MetaCommand::Serve { id: "w".to_owned(), command, token: None, now_ms: self.now_ms })
    }

    fn put(&mut self, rules: Vec<RetentionRule>) {
        self.serve(ServiceCommand::PutRetentionRules { rules });
    }

    fn records(&self) -> Vec<RetentionRecord> {
        self.meta.workspaces["w"].service.retention_rules.clone()
    }

    /// The shortest rule that matches a job, in days.
    fn days_of(&self, job: &str) -> Option<i64> {
        let matches = |record: &&RetentionRecord| record.rule.selector.split(['"', '|']).any(|word| word == job);
        self.records().iter().filter(matches).map(|record| i64::from(record.rule.days)).min()
    }

    /// Imports a sample of each job whose rules admit it, as the router would.
    fn import(&mut self, t: i64) {
        let mut writer = BatchWriter::new(Day::of(t).unwrap());
        for job in JOBS {
            if self.days_of(job).is_some_and(|days| t < self.now_ms - days * DAY_MS) {
                continue;
            }
            let (labels, mut encoded) = (Labels::from_pairs([("__name__", "m"), ("job", job)]), Vec::new());
            labels.iter().for_each(|(name, value)| tsdb::rows::push_label(&mut encoded, name.as_bytes(), value.as_bytes()));
            writer.add(&mut PageCoder::default(), Identifier::new(1).identify(&labels), &encoded, Run::Floats(&[t], &[1.0]));
            self.samples.insert((job.to_owned(), t));
        }
        for batch in writer.finish() {
            self.apply(&entry::import(self.now_ms, u128::from(self.index), 1, &batch));
        }
    }

    /// Moves the clock and does what [`run`] does. Returns the number of deletes.
    fn advance(&mut self, by_ms: i64) -> usize {
        self.now_ms += by_ms;
        self.meta.apply(MetaCommand::ReportTime { store_id: 1, now_ms: self.now_ms, synced: None });
        self.apply(&entry::evict_idle(self.now_ms));
        let mut deletes = 0;
        for record in self.records() {
            let Some((first_ms, last_ms)) = due(&self.meta, &self.meta.workspaces["w"], &record, self.now_ms) else { continue };
            let delete = Delete { known_revision: 1, first_ms, last_ms, matcher_sets: vec![record.rule.compile().unwrap()] };
            self.apply(&entry::delete(&delete).unwrap());
            self.serve(ServiceCommand::AdvanceRetention { from: record, deleted_before_ms: last_ms + 1 });
            deletes += 1;
        }
        deletes
    }

    /// Removes from the model the days that ended more than the rule's time and an hour ago.
    fn expire_model(&mut self) {
        let is_kept = |(job, t): &&(String, i64)| {
            self.days_of(job).is_none_or(|days| (t / DAY_MS + 1) * DAY_MS + days * DAY_MS + HOUR_MS > self.now_ms)
        };
        self.samples = self.samples.iter().filter(is_kept).cloned().collect();
    }

    fn stored(&self) -> BTreeSet<(String, i64)> {
        let mut found = BTreeSet::new();
        let read = self.shard.read_view().select(&[], TimeRange::ALL, |series| {
            let (_, job) = series.labels.iter().last().unwrap();
            found.extend(series.timestamps.iter().map(|t| (job.to_owned(), *t)));
            ControlFlow::Continue(())
        });
        read.unwrap();
        found
    }

    fn rewrite_all(&self) -> usize {
        self.shard.checkpoint().unwrap();
        std::iter::from_fn(|| self.shard.rewrite_due(false, &AtomicBool::new(false)).unwrap()).count()
    }
}

#[test]
fn a_rule_deletes_once_a_day_and_rewrites_only_the_newly_expired_day() {
    let mut world = World::new();
    (1..=10).for_each(|days| world.import(START_MS - days * DAY_MS));
    world.advance(HOUR_MS);
    assert_eq!(world.rewrite_all(), 10);
    world.put(vec![rule("a", 5)]);
    assert_eq!(world.advance(GRACE_MS - 1), 0);
    assert_eq!(world.advance(1), 1);
    // A day is rewritten 24 hours after its delete.
    for rewrites in [5, 1, 1, 1] {
        assert_eq!((0..4).map(|_| world.advance(6 * HOUR_MS)).sum::<usize>(), 1);
        assert_eq!(world.rewrite_all(), rewrites);
        world.expire_model();
        assert_eq!(world.stored(), world.samples);
    }
    assert_eq!(world.samples.len(), 21);
}

#[test]
fn a_generated_rule_deletes_only_after_a_day_and_not_if_it_is_cancelled() {
    let generated = |job| RetentionRule { cost_plan: [("m".to_owned(), PlannedMetric::default())].into(), ..rule(job, 5) };
    let mut world = World::new();
    world.import(START_MS - 9 * DAY_MS);
    world.put(vec![generated("a"), generated("b")]);
    assert_eq!(world.advance(DAY_MS - 1), 0);
    world.put(vec![generated("a")]);
    assert_eq!(world.advance(GRACE_MS), 0);
    assert_eq!(world.advance(1), 1);
    assert_eq!(world.stored().into_iter().map(|(job, _)| job).collect::<Vec<_>>(), ["b", "c"]);
}

#[test]
fn a_late_window_longer_than_the_rule_widens_the_delete() {
    let record = RetentionRecord { rule: rule("a", 1), set_ms: 0, deleted_before_ms: Some(10 * DAY_MS) };
    let limits = World::new().meta.workspaces["w"].limits;
    let due = |late_window_ms| record.due(&meta::state::Limits { late_window_ms, ..limits }, 12 * DAY_MS + HOUR_MS);
    assert_eq!(due(DAY_MS), Some((10 * DAY_MS, 11 * DAY_MS - 1)));
    assert_eq!(due(2 * DAY_MS + 1), Some((8 * DAY_MS, 11 * DAY_MS - 1)));
}

#[test]
fn progress_of_a_rule_that_changed_meanwhile_is_not_recorded() {
    let mut world = World::new();
    world.put(vec![rule("a", 1)]);
    let from = world.records().remove(0);
    world.put(vec![rule("a", 9)]);
    let response = world.serve(ServiceCommand::AdvanceRetention { from, deleted_before_ms: START_MS });
    assert!(matches!(response, MetaResponse::Missing { .. }), "{response:?}");
    assert_eq!(world.records()[0].deleted_before_ms, None);
}

#[derive(Clone, Debug)]
enum Action {
    /// Days of the rule for each of [`PATTERNS`], if there is one.
    Set(Vec<Option<u32>>),
    /// Hours ago.
    Import(i64),
    /// Hours.
    Advance(i64),
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        2 => vec(proptest::option::of(1u32..6), 3).prop_map(Action::Set),
        5 => (0i64..150).prop_map(Action::Import),
        4 => (1i64..50).prop_map(Action::Advance),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn the_shortest_matching_rule_wins_while_rules_change_and_history_is_imported(actions in vec(action(), 1..50)) {
        let mut world = World::new();
        for action in actions {
            match action {
                Action::Set(days) => {
                    let rules = PATTERNS.iter().zip(days).filter_map(|(pattern, days)| Some(rule(pattern, days?))).collect();
                    world.put(rules);
                }
                Action::Import(hours) => world.import(world.now_ms - hours * HOUR_MS),
                Action::Advance(hours) => {
                    world.advance(hours * HOUR_MS);
                    world.expire_model();
                }
            }
            prop_assert_eq!(&world.stored(), &world.samples);
        }
    }
}
