use super::import::{imports, mixed_run};
use super::records::record_rows;
use super::thinned::assert_thinned;
use super::*;
use crate::entry::{Budget, Budgets, LabelSetBudget, Twin};
use crate::store::Step;
use model::{MatchOp, WindowRow};
use proptest::collection::vec;
use proptest::prelude::*;

#[derive(Clone, Debug)]
enum Action {
    /// (series, milliseconds before entry time, value)
    Write(Vec<(u32, i64, u8)>),
    /// (series, milliseconds before entry time, form and value): histograms, floats with starts, stale markers, exemplars, metadata.
    Records(Vec<(u32, i64, u8)>),
    /// (which of two clusters and three senders, (series, milliseconds before entry time, value))
    Twin(u8, Vec<(u32, i64, u8)>),
    /// A run of in-order samples, enough to seal chunks.
    Run(u32, u16),
    /// (series, steps of 15 s before entry time at which the samples end, samples, form)
    Import(Vec<(u32, i64, i64, u8)>),
    /// The last request again, as a router's retry.
    Repeat,
    Advance(i64),
    Evict,
    /// (out-of-order window, late window, retention)
    Limits(i64, i64, i64),
    /// (share of all series, of each metric, of label sets); 0 is none
    Budgets(u64, u64, u64),
    /// An entry that changes the rules version or the HA failover timeout.
    Rules(Bytes),
    Checkpoint,
    CrashAt(usize),
    /// (kind of selector, milliseconds before entry time of the first and the last deleted sample)
    Delete(u8, i64, i64),
    DropDay,
    /// Deletes all samples of some series, and has a leader that has carried that out forget them.
    Forget(u8),
    CleanUp,
    /// A clean-up that stops at a step.
    CleanUpCrashAt(Step),
    Snapshot,
    Rewrite,
    Clean,
    /// A rewrite that stops at a step.
    RewriteCrashAt(usize),
    Restart,
}

fn ago() -> impl Strategy<Value = i64> {
    prop_oneof![4 => 0i64..60_000, 2 => 0i64..HOUR * 2, 1 => 0i64..30 * HOUR, 1 => -700_000i64..0]
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        6 => vec((0u32..12, ago(), 0u8..3), 1..12).prop_map(Action::Write),
        6 => vec((0u32..8, ago(), 0u8..12), 1..12).prop_map(Action::Records),
        4 => (0u32..6, 50u16..300).prop_map(|(series, n)| Action::Run(series, n)),
        6 => (0u8..6, vec((0u32..8, 0i64..60_000, 0u8..12), 1..6)).prop_map(|(sender, rows)| Action::Twin(sender, rows)),
        8 => vec((0u32..14, prop_oneof![-50i64..4, 0i64..600, 0i64..20_000], 1i64..600, 0u8..5), 1..4).prop_map(Action::Import),
        2 => Just(Action::Repeat),
        2 => (1i64..5 * HOUR).prop_map(Action::Advance),
        4 => (1i64..40_000).prop_map(Action::Advance),
        1 => (5 * HOUR..60 * HOUR).prop_map(Action::Advance),
        2 => Just(Action::Evict),
        1 => (0i64..2 * HOUR, HOUR..30 * HOUR, 30 * HOUR..100 * HOUR).prop_map(|(w, late, kept)| Action::Limits(w, late, kept)),
        2 => (0u64..12, 0u64..5, 0u64..5).prop_map(|(series, metric, set)| Action::Budgets(series, metric, set)),
        2 => Just(Action::Rules(entry::enable_version(RulesVersion::NEWEST))),
        1 => proptest::option::of(1000u32..100_000).prop_map(|ms| Action::Rules(entry::set_ha_failover_timeout(ms))),
        3 => Just(Action::Checkpoint),
        2 => (0..Step::CHECKPOINT.len()).prop_map(Action::CrashAt),
        3 => (0u8..4, 0i64..30 * HOUR, -HOUR..30 * HOUR).prop_map(|(kind, from, to)| Action::Delete(kind, from.max(to), from.min(to))),
        1 => Just(Action::DropDay),
        3 => (0u8..4).prop_map(Action::Forget),
        2 => Just(Action::CleanUp),
        2 => prop::sample::select(vec![Step::BeforeFlip, Step::Flip, Step::Records]).prop_map(Action::CleanUpCrashAt),
        1 => Just(Action::Snapshot),
        2 => Just(Action::Rewrite),
        1 => Just(Action::Clean),
        2 => (0..Step::CHECKPOINT.len()).prop_map(Action::RewriteCrashAt),
        1 => Just(Action::Restart),
    ]
}

fn selector(kind: u8) -> Vec<Matcher> {
    match kind {
        0 => vec![Matcher::equal("__name__", "up")],
        1 => vec![Matcher::new("instance", MatchOp::Regex, "host-(1|4|7)").unwrap()],
        2 => vec![Matcher::new("instance", MatchOp::NotEqual, "host-2").unwrap()],
        _ => vec![Matcher::equal("instance", "host-3")],
    }
}

fn sender(n: u8) -> Origin<'static> {
    Origin::Twin(Twin { cluster: ["x", "y"][n as usize / 3 % 2], replica: ["a", "b", "c"][n as usize % 3] })
}

/// Budgets of all kinds.
fn budgets(version: u64, series: u64, metric: u64, set: u64) -> Budgets {
    let budget = |share: u64| (share > 0).then_some(Budget { limit: 3 * share, share });
    let of = |matchers, budget| LabelSetBudget { matchers, budget };
    let label_sets = vec![of(selector(3), None), of(selector(0), budget(set)), of(Vec::new(), budget(set))];
    let active_ms = (1 + series as i64 % 3) * HOUR;
    Budgets { version, active_ms, series: budget(series), metric: budget(metric), metrics: BTreeMap::new(), label_sets }
}

struct Story {
    replica: Option<Replica>,
    now_ms: i64,
    batch: u128,
    version: u64,
    last: Vec<(Labels, i64, f64)>,
    responses: Vec<Bytes>,
}

impl Story {
    fn new() -> Self {
        Self { replica: Some(Replica::new()), now_ms: T0, batch: 0, version: 0, last: Vec::new(), responses: vec![Bytes::new(); 2] }
    }

    fn replica(&mut self) -> &mut Replica {
        self.replica.as_mut().unwrap()
    }

    fn apply(&mut self, payload: Bytes) {
        let response = self.replica().apply(payload);
        self.responses.push(response);
    }

    fn write(&mut self, rows: &[(Labels, i64, f64)]) {
        self.batch += 1;
        self.last = rows.to_vec();
        self.send();
    }

    fn send(&mut self) {
        let rows = self.last.clone();
        let (now_ms, batch) = (self.now_ms, self.batch);
        let payload = self.replica().entry(now_ms, batch, &rows);
        self.apply(payload);
    }

    fn set_budgets(&mut self, series: u64, metric: u64, set: u64) {
        self.version += 1;
        self.apply(entry::set_budgets(&budgets(self.version, series, metric, set)));
    }

    fn import(&mut self, runs: Vec<(u32, i64, i64, u8)>) {
        self.batch += 1;
        let run = |(n, ago, samples, form)| (series(n), mixed_run(self.now_ms - ago * 15_000i64, samples, form));
        let runs: Vec<_> = runs.into_iter().map(run).collect();
        imports(self.now_ms, self.batch, &runs).into_iter().for_each(|payload| self.apply(payload));
    }

    fn write_from(&mut self, from: u8, rows: Vec<(u32, i64, u8)>) {
        self.batch += 1;
        let rows: Vec<_> = rows.into_iter().map(|(n, ago, form)| (n, self.now_ms - ago, form)).collect();
        let (now_ms, batch) = (self.now_ms, self.batch);
        let payload = self.replica().entry_by(sender(from), now_ms, batch, &record_rows(&rows));
        self.apply(payload);
    }

    fn forget(&mut self, kind: u8) {
        self.apply(life::delete(i64::MIN, i64::MAX, selector(kind)));
        let leader = self.replica().full_replay();
        leader.shard.clean_tombstones(&AtomicBool::new(false)).unwrap();
        leader.forget_entry().into_iter().for_each(|payload| self.apply(payload));
    }

    fn crash_clean_up(&mut self, step: Step) {
        self.replica().shard.checkpoint().unwrap();
        self.replica().faults.stop_after(step);
        // It stops only if something is due.
        let _ = self.replica().shard.clean_up(u64::MAX, &AtomicBool::new(false));
        self.restart();
    }

    fn restart(&mut self) {
        self.replica = self.replica.take().map(Replica::restart);
    }

    fn play(&mut self, action: Action) {
        match action {
            Action::Write(rows) => {
                let now_ms = self.now_ms;
                let rows: Vec<_> = rows.into_iter().map(|(n, ago, value)| (series(n), now_ms - ago, f64::from(value))).collect();
                self.write(&rows);
            }
            Action::Records(rows) => {
                self.batch += 1;
                let rows: Vec<_> = rows.into_iter().map(|(n, ago, form)| (n, self.now_ms - ago, form)).collect();
                let (now_ms, batch) = (self.now_ms, self.batch);
                let payload = self.replica().entry_of(now_ms, batch, &record_rows(&rows));
                self.apply(payload);
            }
            Action::Twin(from, rows) => self.write_from(from, rows),
            Action::Run(n, samples) => {
                let from = self.now_ms;
                self.now_ms += i64::from(samples) * 15_000;
                let rows: Vec<_> = (1..=i64::from(samples)).map(|i| (series(n), from + i * 15_000, (i * 3) as f64)).collect();
                self.write(&rows);
            }
            Action::Import(runs) => self.import(runs),
            Action::Repeat => self.send(),
            Action::Advance(by) => {
                self.now_ms += by;
                self.apply(entry::tick(self.now_ms));
            }
            Action::Evict => self.apply(entry::evict_idle(self.now_ms)),
            Action::Limits(out_of_order_window_ms, late_window_ms, retention_ms) => {
                self.version += 1;
                let limits = Limits { version: self.version, out_of_order_window_ms, late_window_ms, retention_ms, ..Limits::default() };
                self.apply(entry::set_limits(&limits));
            }
            Action::Budgets(series, metric, set) => self.set_budgets(series, metric, set),
            Action::Rules(payload) => self.apply(payload),
            Action::Checkpoint => {
                self.replica().shard.checkpoint().unwrap();
            }
            Action::CrashAt(step) => {
                // A checkpoint without anything new writes nothing.
                self.apply(entry::tick(self.now_ms));
                self.replica().faults.stop_after(Step::CHECKPOINT[step]);
                assert!(self.replica().shard.checkpoint().is_err());
                self.restart();
            }
            Action::Delete(kind, from, to) => self.apply(life::delete(self.now_ms - from, self.now_ms - to, selector(kind))),
            Action::DropDay => self.apply(entry::drop_day(self.now_ms, self.now_ms)),
            Action::Forget(kind) => self.forget(kind),
            Action::CleanUp => self.replica().clean_up(),
            Action::CleanUpCrashAt(step) => self.crash_clean_up(step),
            Action::Snapshot => self.replica().reinstall(),
            Action::Rewrite => {
                self.replica().shard.rewrite_due(true, &AtomicBool::new(false)).unwrap();
            }
            Action::Clean => self.replica().shard.clean_tombstones(&AtomicBool::new(false)).unwrap(),
            Action::RewriteCrashAt(step) => {
                self.replica().shard.checkpoint().unwrap();
                self.replica().faults.stop_after(Step::CHECKPOINT[step]);
                // It stops only if something is due.
                let _ = self.replica().shard.rewrite_due(true, &AtomicBool::new(false));
                self.restart();
            }
            Action::Restart => self.restart(),
        }
    }
}

/// A thousand writes around everything the story touched, one part each, judged but compared only by their answers.
fn probes(now_ms: i64, replica: &Replica) -> Vec<Bytes> {
    (0..1000u32)
        .map(|n| {
            let ago = i64::from(n * 7919 % 1000) * i64::from(n * 7919 % 1000) * 120;
            let rows = [(series(n % 14), now_ms - ago, f64::from(n % 3)), (series(n % 5), T0 + i64::from(n) * 15_000, f64::from(n * 3))];
            if n % 50 == 1 {
                return replica.entry_by(sender((n / 50) as u8), now_ms, 1 << 64 | u128::from(n), &encode_rows(&rows));
            }
            if n % 3 == 0 {
                let rows = [(n % 8, now_ms - ago, (n % 12) as u8), (n % 5, T0 + i64::from(n) * 15_000, (n % 7) as u8)];
                return replica.entry_of(now_ms, 1 << 64 | u128::from(n), &record_rows(&rows));
            }
            replica.entry(now_ms, 1 << 64 | u128::from(n), &rows)
        })
        .collect()
}

fn compare(mut crashed: Replica, now_ms: i64, responses: &[Bytes]) {
    let mut full = Replica::blank();
    let answers: Vec<Bytes> = crashed.log.clone().into_iter().map(|payload| full.apply(payload)).collect();
    for (index, (once, again)) in responses.iter().zip(&answers).enumerate().skip(2) {
        assert_eq!(once, again, "verdict of entry {index}");
    }
    let counted = |replica: &Replica| replica.shard.replicated.lock().meter.clone();
    assert_eq!(counted(&crashed), counted(&full), "whatever left a head, active series are the same");
    let elections = crashed.shard.replicated.lock().elections.clone();
    assert_eq!(elections, full.shard.replicated.lock().elections);
    assert_eq!(crashed.shard.live_load().0, full.shard.live_load().0);
    assert_eq!(crashed.contents(&[]), full.contents(&[]));
    assert_eq!(others_of(&crashed.shard), others_of(&full.shard));
    assert_eq!(crashed.shard.digest().unwrap(), full.shard.digest().unwrap());
    let windows = WindowRow { first_end_ms: now_ms - HOUR, step_ms: HOUR, steps: 2, range_ms: 20 * HOUR };
    assert_thinned(&crashed.shard.read_view(), TimeRange::ALL, &[windows]);
    // The full replay holds every series in its head unless it was told to evict: its proposals name them by id.
    for payload in probes(now_ms, &full) {
        let (of_full, of_crashed) = (full.apply(payload.clone()), crashed.apply(payload));
        assert_eq!(ApplyResponse::decode(&of_crashed).unwrap(), ApplyResponse::decode(&of_full).unwrap());
    }
    let runs: Vec<_> = (0..15).map(|n| (series(n), mixed_run(now_ms - i64::from(n % 4) * 6 * HOUR, 700, (n % 5) as u8))).collect();
    for payload in imports(now_ms, 1 << 65, &runs) {
        assert_eq!(crashed.apply(payload.clone()), full.apply(payload));
    }
    assert_eq!(counted(&crashed), counted(&full));
    assert_eq!(crashed.shard.digest().unwrap(), full.shard.digest().unwrap());
    let (a, b) = (crashed.shard.stats(), full.shard.stats());
    assert_eq!((a.series, a.samples, a.min_ms, a.max_ms), (b.series, b.samples, b.min_ms, b.max_ms));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn c2_restore_plus_replay_equals_full_replay_at_every_crash_point(actions in vec(action(), 1..40)) {
        let mut story = Story::new();
        for action in actions {
            story.play(action);
        }
        story.restart();
        let now_ms = story.now_ms;
        compare(story.replica.take().unwrap(), now_ms, &story.responses);
    }
}

#[test]
fn c2_series_whose_samples_are_all_gone_differ_in_nothing_that_is_read() {
    let mut story = Story::new();
    for action in [
        Action::Write(vec![(7, 0, 0)]),
        Action::Advance(35 * HOUR),
        Action::Limits(0, HOUR, 30 * HOUR),
        Action::Records(vec![(4, 7087, 8), (2, 47_048, 2), (5, 28_913, 1), (3, 55_581, 11), (6, -579_518, 9), (6, 21_415, 11)]),
        Action::Delete(2, 14 * HOUR, -HOUR),
        Action::DropDay,
        Action::RewriteCrashAt(1),
        Action::Evict,
    ] {
        story.play(action);
    }
    story.restart();
    let now_ms = story.now_ms;
    compare(story.replica.take().unwrap(), now_ms, &story.responses);
}

#[test]
fn c2_what_a_series_was_before_a_dropped_day_decides_nothing() {
    let mut story = Story::new();
    for action in [
        Action::Records(vec![(1, 0, 2)]),
        Action::Limits(0, HOUR, 30 * HOUR),
        Action::Advance(80 * HOUR),
        Action::Evict,
        Action::DropDay,
        Action::Checkpoint,
        Action::Evict,
    ] {
        story.play(action);
    }
    assert_eq!(story.replica().shard.stats().active_series, 0, "only a replica with checkpoints lets it go");
    // A stale marker is one of histograms only behind a histogram.
    story.play(Action::Records(vec![(1, 0, 6)]));
    let now_ms = story.now_ms;
    compare(story.replica.take().unwrap(), now_ms, &story.responses);
}

#[test]
fn c2_checkpoint_holds_everything_a_replay_needs() {
    for step in Step::CHECKPOINT {
        let mut story = Story::new();
        for n in 0..4 {
            story.play(Action::Run(n, 130));
        }
        story.play(Action::Write(vec![(1, 30 * 60_000, 9), (2, 31 * 60_000, 9)]));
        story.play(Action::Records((0..48).map(|n| (n % 8, i64::from(n / 12) * 20_003, (n % 12) as u8)).collect()));
        story.play(Action::Import((0..10).map(|n| (n, 400, 600, (n % 5) as u8)).collect()));
        story.play(Action::Checkpoint);
        story.play(Action::Run(1, 130));
        story.play(Action::Import((0..12).map(|n| (n, i64::from(n) * 100, 600, (n % 4) as u8)).collect()));
        story.play(Action::Write(vec![(7, 0, 1), (1, 20_001, 1)]));
        story.play(Action::Records((0..24).map(|n| (n % 8, i64::from(n / 12) * 30_001, (n % 12) as u8)).collect()));
        story.replica().faults.stop_after(step);
        assert!(story.replica().shard.checkpoint().is_err());
        story.restart();
        let now_ms = story.now_ms;
        compare(story.replica.take().unwrap(), now_ms, &story.responses);
    }
}

#[test]
fn c4_forgotten_series_return_under_the_same_new_ids_whatever_step_was_the_last() {
    let checkpoints = (0..Step::CHECKPOINT.len()).map(|step| vec![Action::CrashAt(step)]);
    let clean_ups = [Step::BeforeFlip, Step::Flip, Step::Records].map(|step| vec![Action::Clean, Action::CleanUpCrashAt(step)]);
    for crash in checkpoints.chain(clean_ups).chain([vec![Action::Checkpoint, Action::Snapshot]]) {
        let mut story = Story::new();
        let evicted = [Action::Advance(5 * HOUR), Action::Evict, Action::Checkpoint, Action::Evict, Action::Checkpoint];
        [Action::Budgets(9, 4, 4), Action::Run(0, 130), Action::Run(1, 130), Action::Run(3, 9)].into_iter().for_each(|a| story.play(a));
        evicted.into_iter().for_each(|action| story.play(action));
        // A replay must find the old ID for this write, although the crashed checkpoint has stored the new one.
        [Action::Run(0, 9), Action::Forget(0), Action::Run(0, 130)].into_iter().for_each(|action| story.play(action));
        assert_eq!(story.replica().shard.stats().series, 4);
        crash.into_iter().chain([Action::Run(3, 9), Action::Clean, Action::CleanUp]).for_each(|action| story.play(action));
        assert_eq!(story.replica().shard.stats().series, 5);
        assert!(story.replica().shard.store().view().listed_series().iter().all(|sid| sid != 0 && sid != 2));
        let now_ms = story.now_ms;
        compare(story.replica.take().unwrap(), now_ms, &story.responses);
    }
}

#[test]
fn c10_whom_a_shard_follows_is_in_its_checkpoint_and_its_log_alone() {
    let twin = |from| Action::Twin(from, vec![(1, 0, 8), (2, 5, 10)]);
    for crash in [Action::Restart, Action::CrashAt(0), Action::CrashAt(Step::CHECKPOINT.len() - 1)] {
        let mut story = Story::new();
        let before = [twin(1), twin(0), twin(5), Action::Advance(20_000), twin(1), Action::Checkpoint, Action::Advance(9_999), twin(3)];
        before.into_iter().for_each(|action| story.play(action));
        story.play(crash);
        [twin(0), Action::Advance(20_001), twin(2), twin(1)].into_iter().for_each(|action| story.play(action));
        let verdicts: Vec<_> = story.responses.iter().skip(2).flat_map(|r| ApplyResponse::decode(r).unwrap().parts).collect();
        let is_taken: Vec<_> = verdicts.iter().map(|verdict| verdict.deduplicated == 0).collect();
        assert_eq!(is_taken, [true, false, true, true, false, false, true, false]);
        let now_ms = story.now_ms;
        compare(story.replica.take().unwrap(), now_ms, &story.responses);
    }
}

#[test]
fn c1_verdicts_do_not_depend_on_checkpoints_and_evictions() {
    let mut lazy = Story::new();
    let mut eager = Story::new();
    for round in 0..12i64 {
        let mut actions = vec![Action::Run((round % 3) as u32, 140), Action::Advance(4 * HOUR), Action::Evict];
        actions.push(Action::Write((0..8).map(|n| (n, i64::from(n) * HOUR / 2 + round, (n % 3) as u8)).collect()));
        actions.push(Action::Write((0..8).map(|n| (n, i64::from(n) * HOUR / 2 + round, 1)).collect()));
        for action in actions {
            lazy.play(action.clone());
            eager.play(Action::Checkpoint);
            eager.play(action);
            eager.play(Action::Checkpoint);
        }
    }
    for action in [Action::Advance(40 * HOUR), Action::Evict, Action::Evict] {
        lazy.play(action.clone());
        eager.play(Action::Checkpoint);
        eager.play(action);
    }
    let decode = |story: &Story| -> Vec<_> { story.responses.iter().skip(2).map(|r| ApplyResponse::decode(r).unwrap()).collect() };
    assert_eq!(decode(&lazy), decode(&eager));
    let (lazy, eager) = (lazy.replica.unwrap(), eager.replica.unwrap());
    assert_eq!((lazy.shard.stats().active_series, eager.shard.stats().active_series), (7, 0), "only the eager one could evict");
    assert_eq!(lazy.contents(&[]), eager.contents(&[]));
}

#[test]
fn c1_imports_do_not_depend_on_checkpoints_evictions_and_rewrites() {
    let (mut lazy, mut eager) = (Story::new(), Story::new());
    for round in 0..6i64 {
        let import =
            |shift: i64| Action::Import((0..6).map(|n| (n, 2000 * i64::from(n % 3) + shift, 520, ((round + shift) % 5) as u8)).collect());
        let delete = Action::Delete((round % 4) as u8, 12 * HOUR, round * HOUR);
        for action in [import(0), Action::Run(1, 140), import(301), delete, import(150), Action::Advance(5 * HOUR), Action::Evict] {
            lazy.play(action.clone());
            eager.play(action);
            eager.play(if round % 2 == 0 { Action::Checkpoint } else { Action::Clean });
            eager.play(Action::Rewrite);
        }
    }
    assert_eq!(lazy.responses, eager.responses);
    assert!(eager.replica().shard.series_in_head() < lazy.replica().shard.series_in_head(), "only the eager one could evict");
    let now_ms = eager.now_ms;
    compare(eager.replica.take().unwrap(), now_ms, &lazy.responses);
}

#[test]
fn c2_apply_goes_on_while_a_checkpoint_is_written() {
    let mut replica = Replica::new();
    for n in 0..300i64 {
        replica.write(T0 + n * 1000, n as u128, &(0..20).map(|s| (series(s), T0 + n * 1000, 1.0)).collect::<Vec<_>>());
    }
    let shard = Arc::clone(&replica.shard);
    let worker = std::thread::spawn(move || (0..6).map(|_| shard.checkpoint().unwrap().unwrap()).collect::<Vec<_>>());
    for n in 300..900i64 {
        replica.write(T0 + n * 1000, n as u128, &(0..20).map(|s| (series(s), T0 + n * 1000, 1.0)).collect::<Vec<_>>());
    }
    let points = worker.join().unwrap();
    assert!(points.is_sorted());
    let expected = replica.contents(&[]);
    assert!(expected.values().all(|samples| samples.len() == 900));
    assert_eq!(replica.restart().contents(&[]), expected);
}

#[test]
fn c3_snapshot_of_one_replica_makes_another_the_same() {
    let mut story = Story::new();
    for round in 0..6 {
        story.play(Action::Run(round % 3, 250));
        story.play(Action::Write(vec![(round + 3, 60_000, 1), (round % 3, 100_001, 2)]));
        story.play(Action::Records((0..24).map(|n| (n % 8, i64::from(n / 12) * 30_001, (n % 12) as u8)).collect()));
        story.play(Action::Evict);
        story.play(Action::Checkpoint);
    }
    story.play(Action::Run(1, 40));
    let mut sender = story.replica.take().unwrap();
    let mut receiver = Replica::new();
    receiver.write(T0, 1, &[(series(50), T0, 1.0)]);
    let reader = receiver.shard.read_view();

    let mut export = sender.shard.store().export();
    let meta = crate::store::ExportMeta::decode(&export.meta().encode()).unwrap();
    let mut staging = receiver.shard.store().stage(meta).unwrap();
    while let Some(block) = export.next_block().unwrap() {
        staging.write(&block).unwrap();
    }
    receiver.shard.reload(staging.finish().unwrap().install().unwrap()).unwrap();

    assert!(matches!(reader.select(&[], TimeRange::ALL, |_| ControlFlow::Continue(())), Err(crate::view::ReadError::Replaced)));
    drop((reader, export));
    assert_eq!(receiver.shard.applied(), sender.shard.durable().map(|(point, _)| point));
    let from = receiver.shard.applied().unwrap().index + 1;
    for (index, payload) in sender.log.iter().enumerate().skip(from as usize) {
        receiver.shard.apply(point(index as u64), payload).unwrap();
    }
    receiver.log = sender.log.clone();
    assert_eq!(receiver.contents(&[]), sender.contents(&[]));
    assert_eq!(others_of(&receiver.shard), others_of(&sender.shard));
    assert_eq!(receiver.shard.digest().unwrap(), sender.shard.digest().unwrap());
    for payload in probes(story.now_ms, &sender) {
        assert_eq!(receiver.apply(payload.clone()), sender.apply(payload));
    }
    receiver.shard.checkpoint().unwrap();
    let expected = receiver.contents(&[]);
    assert_eq!(receiver.restart().contents(&[]), expected);
}

#[test]
fn c2_a_shard_continues_after_a_checkpoint_that_the_database_refused() {
    let mut replica = Replica::new();
    replica.write(T0, 1, &[(series(0), T0 - 1000, 1.0)]);
    let log_bytes = replica.shard.log_bytes_since_checkpoint();
    *replica.faults.refuses_writes.lock() = true;
    assert!(replica.shard.checkpoint().is_err());
    assert_eq!((replica.shard.log_bytes_since_checkpoint(), replica.db.failed_commit()), (log_bytes, None));
    *replica.faults.refuses_writes.lock() = false;
    replica.write(T0, 2, &[(series(0), T0, 2.0), (series(1), T0, 3.0)]);
    assert_eq!(replica.shard.checkpoint().unwrap(), Some(point(replica.log.len() as u64 - 1)));
    let expected = replica.full_replay().contents(&[]);
    assert_eq!((expected.len(), replica.restart().contents(&[])), (2, expected.clone()));
}
