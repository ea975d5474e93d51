//! Everything that can happen to a shard with cold days, in random order.

use super::*;
use crate::store::Step;
use model::MatchOp;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::VecDeque;

/// What a replica does without its log.
#[derive(Clone, Copy, Debug)]
pub(super) enum Work {
    Checkpoint,
    Rewrite,
    CleanTombstones,
    CleanUp,
    Restart,
    Snapshot,
    /// A checkpoint, or the release of cold days after it, that ends at a step.
    Crash {
        in_release: bool,
        step: usize,
    },
}

#[derive(Clone, Debug)]
pub(super) enum Action {
    /// (series, milliseconds before entry time, form)
    Write(Vec<(u32, i64, u8)>),
    /// A series at its newest timestamp, or so many steps before.
    WriteAgain(u32, i64, u8),
    /// Runs of (series, milliseconds before entry time, samples, form), and whether cold days thaw for them.
    Import(Vec<(u32, i64, i64, u8)>, bool),
    /// The kind of matchers, and an interval in milliseconds before entry time.
    Delete(u8, i64, i64),
    Advance(i64),
    StepBack(i64),
    WideWindows(bool),
    DropDay,
    Evict,
    Forget,
    RotateKey,
    /// Cools all days that are due.
    CoolAll,
    /// Uploads a day that is due or cold, and queues the last entry.
    Upload(Index),
    Abandon,
    /// Queues the entry that updates a day with deletes.
    Update(Index),
    /// Queues the entries of a thaw, and applies so many of them. Those that were queued before stay.
    Thaw(Index, usize),
    /// Applies so many queued entries, after it has lost the first if that is true.
    Deliver(usize, bool),
    /// Applies an earlier entry about cold days again.
    Repeat(Index),
    RemoveGarbage,
    Work(usize, Work),
    /// Checks the view that was held, and holds a new one if there was none.
    HoldView,
    /// A replica, and a range in milliseconds before entry time.
    Read(usize, i64, i64),
    Settle,
}

pub(super) fn work() -> impl Strategy<Value = Work> {
    prop_oneof![
        6 => Just(Work::Checkpoint),
        2 => Just(Work::Rewrite),
        3 => Just(Work::CleanTombstones),
        2 => Just(Work::CleanUp),
        1 => Just(Work::Restart),
        1 => Just(Work::Snapshot),
        2 => (any::<bool>(), 0..Step::CHECKPOINT.len()).prop_map(|(in_release, step)| Work::Crash { in_release, step }),
    ]
}

fn action() -> impl Strategy<Value = Action> {
    let past = || 0..5 * DAY_MS;
    let ago = prop_oneof![2 => 0..90_000i64, 2 => 0..4 * HOUR, 1 => past()];
    let interval = || prop_oneof![2 => (past(), past()), 1 => Just((0, 2 * KEPT_MS))].prop_map(|(a, b)| (a.max(b), a.min(b)));
    prop_oneof![
        4 => vec((0u32..8, ago, 0u8..4), 1..8).prop_map(Action::Write),
        3 => (0u32..8, 0i64..3, 0u8..4).prop_map(|(n, steps, form)| Action::WriteAgain(n, steps, form)),
        5 => (vec((0u32..8, past(), 1i64..40, 0u8..5), 1..4), any::<bool>()).prop_map(|(runs, thaws)| Action::Import(runs, thaws)),
        6 => (0u8..10, interval()).prop_map(|(kind, (from, to))| Action::Delete(kind, from, to)),
        2 => (HOUR..30 * HOUR).prop_map(Action::Advance),
        1 => (HOUR..60 * HOUR).prop_map(Action::StepBack),
        1 => any::<bool>().prop_map(Action::WideWindows),
        1 => Just(Action::DropDay),
        4 => Just(Action::Evict),
        2 => Just(Action::Forget),
        1 => Just(Action::RotateKey),
        4 => Just(Action::CoolAll),
        3 => any::<Index>().prop_map(Action::Upload),
        1 => Just(Action::Abandon),
        3 => any::<Index>().prop_map(Action::Update),
        4 => (any::<Index>(), 0usize..6).prop_map(|(day, entries)| Action::Thaw(day, entries)),
        7 => (1usize..9, prop::bool::weighted(0.25)).prop_map(|(entries, is_lost)| Action::Deliver(entries, is_lost)),
        2 => any::<Index>().prop_map(Action::Repeat),
        1 => Just(Action::RemoveGarbage),
        // The follower lags with its checkpoints.
        18 => (prop_oneof![4 => Just(LEADER), 2 => Just(FOLLOWER), 1 => Just(ALL_LOCAL)], work()).prop_map(|(at, work)| Action::Work(at, work)),
        1 => Just(Action::HoldView),
        3 => (0usize..2, interval()).prop_map(|(at, (from, to))| Action::Read(at, from + 1, to)),
        1 => Just(Action::Settle),
    ]
}

pub(super) struct Story {
    /// A view of the leader, with what it had when it was opened.
    held: Option<(ReadView, SeriesSamples)>,
    pub(super) world: World,
    queue: VecDeque<Bytes>,
    delivered: Vec<Bytes>,
    /// The newest timestamp that was sent of each series.
    newest_ms: BTreeMap<u32, i64>,
}

impl Story {
    pub(super) fn empty() -> Self {
        Self { held: None, world: World::new(), queue: VecDeque::new(), delivered: Vec::new(), newest_ms: BTreeMap::new() }
    }

    /// Four old days, on each of which another series ends.
    fn new() -> Self {
        let mut story = Self::empty();
        for days in 1..5 {
            story.play(Action::Import((0..days + 2).map(|n| (n, i64::from(days) * DAY_MS, 12, n as u8 % 5)).collect(), false));
        }
        story
    }

    /// Samples at multiples of 15 s, so that they often collide.
    fn run(&mut self, n: u32, last_ms: i64, samples: i64, form: u8) -> Vec<Record> {
        let last_ms = last_ms - last_ms % 15_000;
        self.newest_ms.entry(n).and_modify(|newest| *newest = last_ms.max(*newest)).or_insert(last_ms);
        mixed_run(last_ms, samples, form)
    }

    pub(super) fn play(&mut self, action: Action) {
        let now_ms = self.world.now_ms();
        match action {
            Action::Write(rows) => {
                let rows: Vec<_> =
                    rows.into_iter().map(|(n, ago, form)| (series(n), self.run(n, now_ms - ago, 1, form).remove(0))).collect();
                if let Some(day) = self.world.write(&rows).cold_day.filter(|_| rows.len() % 2 == 0) {
                    self.world.thaw(day);
                    self.world.write(&rows);
                }
            }
            Action::WriteAgain(n, steps, form) => {
                let t = self.newest_ms.get(&n).map_or(now_ms, |newest| newest - steps * 15_000);
                self.play(Action::Write(vec![(n, now_ms - t, form); 2]));
            }
            Action::Import(runs, thaws) => {
                let runs: Vec<_> =
                    runs.into_iter().map(|(n, ago, samples, form)| (series(n), self.run(n, now_ms - ago, samples, form))).collect();
                let cold_days = self.world.import(&runs);
                if thaws && !cold_days.is_empty() {
                    cold_days.into_iter().for_each(|day| self.world.thaw(day));
                    assert_eq!(self.world.import(&runs), []);
                }
            }
            Action::Delete(kind, from, to) => {
                let matcher = match kind {
                    8 => Matcher::equal("__name__", "up"),
                    9 => Matcher::new("instance", MatchOp::NotRegex, "host-(0|7)").unwrap(),
                    n => Matcher::equal("instance", format!("host-{n}")),
                };
                self.world.apply(&delete(now_ms - from, now_ms - to, vec![matcher]));
            }
            Action::Advance(by_ms) => self.world.advance(by_ms),
            Action::StepBack(by_ms) => drop(self.world.apply(&entry::step_back(now_ms - by_ms))),
            Action::WideWindows(true) => self.world.set_windows(70 * HOUR, 100 * HOUR),
            Action::WideWindows(false) => self.world.set_windows(HOUR, 3 * HOUR),
            Action::DropDay => drop(self.world.apply(&entry::drop_day(now_ms, now_ms))),
            Action::Evict => drop(self.world.apply(&entry::evict_idle(now_ms))),
            Action::Forget => self.world.forget(),
            Action::RotateKey => self.world.rotate_key(),
            Action::Work(at, work) => self.work(at, work),
            Action::HoldView if self.held.is_some() => self.release_view(),
            Action::HoldView => {
                let view = self.world.view(LEADER, |view| view.cold_needs(&[[]], TimeRange::ALL));
                let contents = contents_of(&view, &[], TimeRange::ALL);
                self.held = Some((view, contents));
            }
            Action::Read(at, from, to) => self.world.check_reads(at, TimeRange { after_ms: now_ms - from, to_ms: now_ms - to }),
            Action::Settle => {
                self.release_view();
                self.world.settle();
            }
            other => self.lead(&other),
        }
    }

    /// Does what the leader does for the cold tier.
    fn lead(&mut self, action: &Action) {
        let (now_ms, cold) = (self.world.now_ms(), self.world.leader().cold());
        let due = self.world.leader().days_to_cool(now_ms, now_ms + HOUR).into_iter().map(|(day, _)| day);
        let pick = |index: &Index, days: Vec<Day>| (!days.is_empty()).then(|| *index.get(&days));
        match action {
            Action::CoolAll => due.for_each(|day| self.world.cool(day)),
            Action::Upload(index) => {
                let replaceable = cold.days.keys().copied().filter(|day| self.world.leader().object_version(*day).is_some());
                if let Some(day) = pick(index, due.chain(replaceable).collect()) {
                    self.queue.push_front(self.world.prepare_cooling(day));
                }
            }
            Action::Abandon => cold.upload.iter().for_each(|upload| self.world.apply_cold(&entry::cold_abandon(now_ms, &upload.stem))),
            Action::Update(index) => {
                let outdated = self.world.leader().cold_days_with_deletes();
                if !outdated.is_empty() {
                    self.queue.push_front(self.world.prepare_update(*index.get(&outdated)));
                }
            }
            Action::Thaw(index, entries) => {
                if let Some(day) = pick(index, cold.days.keys().copied().collect()) {
                    self.world.prepare_thaw(day).into_iter().rev().for_each(|payload| self.queue.push_front(payload));
                    self.lead(&Action::Deliver(*entries, false));
                }
            }
            Action::Deliver(entries, is_lost) => {
                for payload in self.queue.drain(..self.queue.len().min(*entries)).skip(usize::from(*is_lost)) {
                    self.world.apply_cold(&payload);
                    self.delivered.push(payload);
                }
            }
            Action::Repeat(index) if !self.delivered.is_empty() => self.world.apply_cold(index.get::<Bytes>(&self.delivered)),
            Action::RemoveGarbage => self.world.remove_garbage(),
            _ => {}
        }
    }

    fn work(&mut self, at: usize, work: Work) {
        if at == LEADER && matches!(work, Work::Restart | Work::Snapshot | Work::Crash { .. }) {
            self.release_view();
        }
        let replica = &self.world.replicas[at];
        match work {
            Work::Checkpoint => drop(replica.shard.checkpoint().unwrap()),
            Work::Rewrite => while replica.shard.rewrite_due(true, &RUNNING).unwrap().is_some() {},
            Work::CleanTombstones => {
                let cleaned = replica.shard.clean_tombstones(&RUNNING);
                assert!(matches!(cleaned, Ok(()) | Err(StoreError::ColdDeletes { .. })), "{cleaned:?}");
            }
            Work::CleanUp => replica.clean_up(),
            Work::Snapshot if at != ALL_LOCAL => self.world.install_snapshot(at),
            Work::Restart | Work::Snapshot => self.world.restart(at),
            Work::Crash { in_release, step } => {
                if in_release {
                    // A view of the previous checkpoint puts the release off.
                    let _view = replica.shard.store().view();
                    replica.shard.checkpoint().unwrap();
                }
                replica.faults.stop_after(Step::CHECKPOINT[step]);
                let stopped = if in_release { replica.shard.clean_up(0, &RUNNING).map(drop) } else { replica.shard.checkpoint().map(drop) };
                assert!(matches!(stopped, Ok(()) | Err(StoreError::Stopped(_))), "{stopped:?}");
                self.world.restart(at);
            }
        }
    }

    /// Drops the view that is held. It must still have every sample that it had.
    fn release_view(&mut self) {
        let Some((view, before)) = self.held.take() else { return };
        let now = contents_of(&view, &[], TimeRange::ALL);
        assert!(before.iter().all(|(name, samples)| samples.iter().all(|(t, _)| now[name].iter().any(|(other, _)| t == other))));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn c1_replicas_with_cold_days_answer_as_a_shard_that_keeps_everything(actions in vec(action(), 20..90)) {
        let mut story = Story::new();
        for action in actions.into_iter().chain([Action::Settle, Action::Read(LEADER, 2 * KEPT_MS, -5 * DAY_MS)]) {
            story.play(action);
            story.world.check();
        }
    }
}

#[test]
fn c14_tombstones_are_cleaned_after_a_view_has_kept_a_forgotten_series() {
    let (mut story, delete) = (Story::new(), |n| Action::Delete(n, 2 * KEPT_MS, 0));
    for action in [delete(0), Action::Work(LEADER, Work::CleanTombstones), Action::HoldView, Action::Forget, delete(1)] {
        story.play(action);
    }
    assert!(story.world.leader().removals.cleanup.lock().has_series_in_head());
    story.play(Action::Settle);
    story.world.check();
}

type SeriesSamples = BTreeMap<String, Vec<(i64, u64)>>;
