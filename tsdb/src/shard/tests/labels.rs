//! Matchers, names and values over the head and stored days, whatever became of them, against a plain model.

use super::life::{damage, delete, scrub};
use super::*;
use crate::chunk::Samples;
use crate::entry::Budgets;
use crate::store::Day;
use model::MatchOp;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeSet;

const DAY_MS: i64 = 24 * HOUR;
const KEPT: i64 = 4 * DAY_MS;
/// How late any sample may come.
const LATE: i64 = 4 * HOUR;
static RUNNING: AtomicBool = AtomicBool::new(false);
const NAMES: [&str; 5] = ["__name__", "a", "b", "ü", "absent"];
const VALUES: [&str; 8] = ["", "x", "xy", "x|y", "zß", "z", "10", "1"];
const PATTERNS: [&str; 14] =
    ["", "x", "x|xy", "x|", ".*", ".+", "x.*", "z.+", ".*y", "1|10|nothing", "x\\|y", "(x|z)[yß]?", "[^x]*", "zß|z|x|xy|10|1|"];

/// Metric and values of a series.
type Pick = (u8, usize, usize, usize);
/// Name, operator and pattern of a matcher.
type Match = (usize, usize, usize);
/// Matchers, and how long before entry time a range begins and how long it is; none for all time.
type Asked = (Vec<Match>, Option<(i64, i64)>);

fn labels((metric, a, b, u): Pick) -> Labels {
    let metric = format!("metric_{metric}");
    Labels::from_pairs([("__name__", metric.as_str()), ("a", VALUES[a]), ("b", VALUES[b]), ("ü", VALUES[u])])
}

#[derive(Clone, Debug)]
enum Action {
    /// A sample of each series, so long before entry time.
    Write(Vec<Pick>, i64),
    /// Samples of one series, more than a chunk takes.
    Run(Pick),
    Advance(i64),
    /// How long before entry time the first and the last deleted sample are.
    Delete(Vec<Match>, i64, i64),
    /// As the leader finds it due.
    DropDay,
    Evict,
    Checkpoint,
    Rewrite,
    Clean,
    /// A part is damaged, and its day comes back from another replica; what is deleted meanwhile.
    Repair(usize, Vec<Match>),
    /// The shard begins anew from a snapshot.
    Reinstall,
    Restart,
}

fn matcher() -> impl Strategy<Value = Match> {
    (0..NAMES.len(), 0usize..4, 0..PATTERNS.len())
}

fn asked() -> impl Strategy<Value = Asked> {
    (vec(matcher(), 0..4), prop::option::of((0..50 * HOUR, 0..30 * HOUR)))
}

fn action() -> impl Strategy<Value = Action> {
    let one = || (0u8..3, 0..VALUES.len(), 0..VALUES.len(), 0usize..3);
    let ago = prop_oneof![2 => Just(0i64), 1 => 0..LATE];
    let deleted = (vec(matcher(), 1..3), 0..40 * HOUR, prop_oneof![Just(0i64), 0..40 * HOUR]);
    prop_oneof![
        8 => (vec(one(), 1..12), ago).prop_map(|(series, ago)| Action::Write(series, ago)),
        2 => one().prop_map(Action::Run),
        6 => (HOUR..20 * HOUR).prop_map(Action::Advance),
        3 => deleted.prop_map(|(matchers, a, b)| Action::Delete(matchers, a.max(b), a.min(b))),
        1 => Just(Action::DropDay),
        3 => Just(Action::Evict),
        4 => Just(Action::Checkpoint),
        4 => Just(Action::Rewrite),
        1 => Just(Action::Clean),
        1 => (0usize..100, vec(matcher(), 1..3)).prop_map(|(part, matchers)| Action::Repair(part, matchers)),
        1 => Just(Action::Reinstall),
        1 => Just(Action::Restart),
    ]
}

fn compiled(matchers: &[Match]) -> Vec<Matcher> {
    let op = |n: usize| [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex][n];
    matchers.iter().map(|(name, n, pattern)| Matcher::new(NAMES[*name], op(*n), PATTERNS[*pattern]).unwrap()).collect()
}

/// The days that a range meets.
fn whole_days(range: TimeRange) -> TimeRange {
    let begin = |t: i64| t.div_euclid(DAY_MS) * DAY_MS;
    if range == TimeRange::ALL {
        return range;
    }
    TimeRange { after_ms: begin(range.first_ms()) - 1, to_ms: begin(range.to_ms) + DAY_MS - 1 }
}

struct Story {
    replica: Option<Replica>,
    held: BTreeMap<Labels, BTreeSet<i64>>,
    /// When each series had its newest sample, whatever became of that.
    newest: BTreeMap<Labels, i64>,
    /// Times of all samples accepted of the days that are kept, deleted ones included.
    stored: Vec<i64>,
    now_ms: i64,
    batch: u128,
}

impl Story {
    fn new() -> Self {
        let mut replica = Replica::new();
        let limits = Limits { version: 1, out_of_order_window_ms: LATE, late_window_ms: LATE, retention_ms: KEPT, ..Limits::default() };
        replica.apply(entry::set_limits(&limits));
        replica.apply(entry::set_budgets(&Budgets { version: 1, active_ms: 2 * HOUR, ..Budgets::default() }));
        Self { replica: Some(replica), held: BTreeMap::new(), newest: BTreeMap::new(), stored: Vec::new(), now_ms: T0, batch: 0 }
    }

    fn replica(&mut self) -> &mut Replica {
        self.replica.as_mut().unwrap()
    }

    fn write(&mut self, samples: impl Iterator<Item = (Labels, i64)>) {
        self.batch += 1;
        let (now, batch) = (self.now_ms, self.batch);
        let rows: Vec<_> = samples.map(|(labels, t)| (labels, t, 1.0)).collect();
        let verdict = self.replica().write(now, batch, &rows);
        let mut new = 0;
        for (labels, t, _) in rows {
            let newest = self.newest.entry(labels.clone()).or_insert(t);
            *newest = t.max(*newest);
            if self.held.entry(labels).or_default().insert(t) {
                self.stored.push(t);
                new += 1;
            }
        }
        assert_eq!((verdict.accepted, verdict.rejected_total()), (new, 0));
    }

    /// Writes a sample of each series that had one of late: they are in the head, so that nothing is read for it.
    fn write_young(&mut self) {
        self.now_ms += 15_000;
        let now = self.now_ms;
        let young = self.newest.iter().filter(|(_, t)| **t >= now - HOUR);
        let young: Vec<_> = young.map(|(labels, _)| (labels.clone(), now)).collect();
        if !young.is_empty() {
            self.write(young.into_iter());
        }
    }

    fn delete(&mut self, matchers: &[Match], from: i64, to: i64) {
        let (first_ms, last_ms, matchers) = (self.now_ms - from, self.now_ms - to, compiled(matchers));
        self.replica().apply(delete(first_ms, last_ms, matchers.clone()));
        for (labels, samples) in &mut self.held {
            if matchers.iter().all(|m| m.matches_labels(labels)) {
                samples.retain(|t| *t < first_ms || *t > last_ms);
            }
        }
    }

    fn drop_day(&mut self) {
        let now = self.now_ms;
        let before = (now - KEPT).div_euclid(DAY_MS) * DAY_MS;
        let wanted = self.replica().shard.wants_drop_day(now);
        let is_due = self.stored.iter().any(|t| *t < before);
        assert!(wanted == Some(before) || (wanted.is_none() && !is_due), "{wanted:?} before {before}");
        if wanted.is_some() {
            self.replica().apply(entry::drop_day(now, before));
            self.held.values_mut().for_each(|samples| samples.retain(|t| *t >= before));
            self.stored.retain(|t| *t >= before);
        }
    }

    /// Damages a part, and brings its day back by what another replica would send, which holds what the model does.
    fn repair(&mut self, which: usize, deleted: &[Match]) {
        let shard = Arc::clone(&self.replica().shard);
        let parts = shard.store().view().parts().to_vec();
        let Some(part) = parts.get(which % parts.len().max(1)) else { return };
        damage(&shard, part);
        assert_eq!(scrub(&shard), 1);
        match shard.begin_repair(part.day) {
            Some(repair) => {
                self.write_young();
                let sent = self.sent(part.day);
                self.delete(deleted, 10 * HOUR, 0);
                shard.add_repaired(&repair, &repair.passes[0], sent).unwrap();
                shard.finish_repair(&repair).unwrap();
            }
            // An index is made anew from the samples.
            None => drop(shard.rewrite_due(false, &RUNNING).unwrap()),
        }
        assert_eq!(shard.damaged_days(), []);
    }

    fn sent(&self, day: Day) -> Vec<RepairSeries> {
        let of_day = self.held.iter().map(|(labels, samples)| {
            let ts: Vec<i64> = samples.range(day.first_ms()..=day.last_ms()).copied().collect();
            let values = vec![1.0; ts.len()];
            RepairSeries { labels: labels.clone(), samples: Samples { ts, values, records: Vec::new() } }
        });
        of_day.filter(|series| !series.samples.ts.is_empty()).collect()
    }

    fn act(&mut self, action: &Action) {
        let now = self.now_ms;
        match action {
            Action::Write(series, ago) => {
                self.now_ms += 15_000;
                let t = self.now_ms - ago;
                self.write(series.iter().map(|series| (labels(*series), t)));
            }
            Action::Run(series) => {
                self.now_ms += 125 * 15_000;
                self.write((1..=125).map(|i| (labels(*series), now + i * 15_000)));
            }
            Action::Advance(by) => {
                self.now_ms += by;
                self.replica().apply(entry::tick(now + by));
            }
            Action::Delete(matchers, from, to) => self.delete(matchers, *from, *to),
            Action::DropDay => self.drop_day(),
            Action::Evict => drop(self.replica().apply(entry::evict_idle(now))),
            Action::Checkpoint => drop(self.replica().shard.checkpoint().unwrap()),
            Action::Rewrite => while self.replica().shard.rewrite_due(true, &RUNNING).unwrap().is_some() {},
            Action::Clean => {
                let shard = &self.replica().shard;
                shard.clean_tombstones(&RUNNING).unwrap();
                assert!(shard.hidden().0.is_empty(), "nothing is left to hide");
            }
            Action::Repair(part, deleted) => self.repair(*part, deleted),
            Action::Reinstall => self.replica().reinstall(),
            Action::Restart => self.replica = self.replica.take().map(Replica::restart),
        }
        self.held.retain(|_, samples| !samples.is_empty());
    }

    /// The series that match, each with its samples in the range if it has any.
    fn matching(&self, matchers: &[Matcher], range: TimeRange) -> BTreeMap<&Labels, Vec<i64>> {
        let matching = self.held.iter().filter(|(labels, _)| matchers.iter().all(|m| m.matches_labels(labels)));
        let inside = |t: &i64| *t > range.after_ms && *t <= range.to_ms;
        let cut = matching.map(|(labels, samples)| (labels, samples.iter().copied().filter(inside).collect::<Vec<_>>()));
        cut.filter(|(_, samples)| !samples.is_empty()).collect()
    }

    fn check(&mut self, (matchers, span): &Asked) {
        let (shard, matchers) = (Arc::clone(&self.replica().shard), compiled(matchers));
        let now = self.now_ms;
        let range = span.map_or(TimeRange::ALL, |(ago, length)| TimeRange { after_ms: now - ago, to_ms: now - ago + length });
        let (view, expected) = (shard.read_view(), self.matching(&matchers, range));
        let bits = |samples: &[i64]| samples.iter().map(|t| (*t, 1f64.to_bits())).collect::<Vec<_>>();
        let held: BTreeMap<String, _> = expected.iter().map(|(labels, samples)| (labels.to_string(), bits(samples))).collect();
        assert_eq!(contents_of(&view, &matchers, range), held, "{matchers:?} {range:?}");
        assert_newest(&view, &matchers, range);
        check_parts(&view, &matchers, range, &expected);
        // Stored days are indexed as a whole: who has a sample on one may be told of for all of it, and nobody else.
        let found = view.series(&matchers, range, 0).unwrap();
        assert!(found.is_sorted_by(|a, b| a < b), "{found:?}");
        assert!(expected.keys().all(|labels| found.contains(labels)), "{matchers:?} {range:?}: {found:?} without one of {expected:?}");
        let of_days = self.matching(&matchers, whole_days(range));
        assert!(found.iter().all(|labels| of_days.contains_key(labels)), "{matchers:?} {range:?}: {found:?} beyond {of_days:?}");
        check_names(&view, &matchers, range, &found);
        self.check_counts(&shard, &matchers, range);
    }

    /// Compares what is told of young series and of usage.
    fn check_counts(&self, shard: &Arc<Shard>, matchers: &[Matcher], range: TimeRange) {
        assert_eq!(shard.usage().stored, self.stored.len() as u64);
        let after_ms = range.after_ms.max(shard.replicated.lock().ended_before_ms() - 1);
        let young = self.newest.iter().filter(|(_, t)| **t > after_ms && **t <= range.to_ms).map(|(labels, _)| labels);
        let young: Vec<&Labels> = young.filter(|labels| matchers.iter().all(|m| m.matches_labels(labels))).collect();
        let (mut told, of) = shard.read_view().series_sample(&[matchers.to_vec()], range, usize::MAX).unwrap();
        told.sort_unstable();
        assert!(told.iter().eq(young.iter().copied()) && of == told.len() as u64, "{matchers:?} {range:?}: {told:?}, not {young:?}");
    }
}

/// Reads a selection two series at a time and with two label names, and compares that with the model.
fn check_parts(view: &crate::view::ReadView, matchers: &[Matcher], range: TimeRange, expected: &BTreeMap<&Labels, Vec<i64>>) {
    let names = ["__name__".to_owned(), "b".to_owned()];
    let project = |labels: &Labels| names.each_ref().map(|name| labels.get(name).map(str::to_owned));
    let detail = crate::view::Detail { label_names: Some(&names), ..Default::default() };
    let (selection, mut found) = (view.selection(&[matchers, matchers], range).unwrap(), Vec::new());
    for first in (0..selection.series()).step_by(2) {
        let each = |series: crate::view::SelectedSeries<'_>| {
            found.push((project(series.labels), series.timestamps.to_vec()));
            ControlFlow::Continue(())
        };
        view.select_part(&selection, first..first + 2, detail, each).unwrap();
    }
    let mut expected: Vec<_> = expected.iter().map(|(labels, samples)| (project(labels), samples.clone())).collect();
    found.sort_unstable();
    expected.sort_unstable();
    assert_eq!(found, expected, "{matchers:?} {range:?}");
}

/// Compares names and values, and what is cut to a limit, with the series that are `found`.
fn check_names(view: &crate::view::ReadView, matchers: &[Matcher], range: TimeRange, found: &[Labels]) {
    for limit in [0, 1, 3] {
        let cut = if limit == 0 { usize::MAX } else { limit };
        let series = view.series(matchers, range, limit).unwrap();
        assert!(series.iter().eq(found.iter().take(cut)), "{matchers:?} {range:?} limit {limit}: {series:?}");
        let names: BTreeSet<&str> = found.iter().flat_map(|labels| labels.iter()).map(|(name, _)| name).collect();
        let told = view.label_names(matchers, range, limit).unwrap();
        assert!(told.iter().map(String::as_str).eq(names.into_iter().take(cut)), "{matchers:?} {range:?} limit {limit}: {told:?}");
        for name in NAMES {
            let values: BTreeSet<&str> = found.iter().filter_map(|labels| labels.get(name)).collect();
            let told = view.label_values(name, matchers, range, limit).unwrap();
            let is_same = told.iter().map(String::as_str).eq(values.into_iter().take(cut));
            assert!(is_same, "{name} of {matchers:?} {range:?} limit {limit}: {told:?}");
        }
    }
}

/// A sample of one series, and a delete of everything.
fn deleted_series() -> (Action, Action) {
    (Action::Write(vec![(0, 0, 0, 0)], 0), Action::Delete(vec![(0, 1, 0)], 20 * HOUR, 0))
}

#[test]
fn c14_a_deleted_series_is_listed_no_more_once_flushes_of_a_day_that_goes_on_are_merged() {
    let (write, delete) = deleted_series();
    let on_the_next_day = [Action::Advance(2 * HOUR), write.clone(), Action::Advance(5 * HOUR), Action::Evict, Action::Checkpoint];
    let mut story = Story::new();
    for action in on_the_next_day.into_iter().chain([write, delete, Action::Checkpoint, Action::Rewrite]) {
        story.act(&action);
    }
    assert!(story.replica().shard.hidden().0.is_empty(), "the delete is carried out and forgotten");
    story.check(&(vec![], None));
}

#[test]
fn c14_a_deleted_series_is_not_listed_for_later_hours_of_its_day() {
    let (write, delete) = deleted_series();
    let mut story = Story::new();
    for action in [Action::Advance(2 * HOUR), write, delete, Action::Checkpoint, Action::Advance(3 * HOUR)] {
        story.act(&action);
        story.check(&(vec![], Some((2 * HOUR, HOUR))));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn c13_head_and_stored_days_together_find_what_a_model_finds(actions in vec(action(), 1..30), asked in vec(asked(), 4)) {
        let mut story = Story::new();
        for (step, action) in actions.iter().enumerate() {
            story.act(action);
            if step % 4 == 3 {
                story.check(&asked[step / 4 % asked.len()]);
            }
        }
        // The second time what segments found is kept.
        for asked in asked.iter().chain(&asked) {
            story.check(asked);
        }
        story.check(&(vec![], None));
        story.act(&Action::Restart);
        story.act(&Action::Checkpoint);
        for asked in &asked {
            story.check(asked);
        }
    }
}
