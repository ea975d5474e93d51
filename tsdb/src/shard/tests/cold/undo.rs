//! Deletes that are undone or become final, against a model that keeps every write.

use super::random::{Action, Story, work};
use super::*;
use crate::entry::{Delete, Settlement};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use std::ops::RangeInclusive;

const SERIES: u32 = 3;
const STEP_MS: i64 = 15_000;

#[derive(Clone, Debug)]
enum Event {
    /// Samples of a series, on the day so many days ago. Those of the present day are live writes.
    Write {
        series: u32,
        days: i64,
        steps: Vec<i64>,
        has_start: bool,
    },
    /// `SERIES` selects all series.
    Delete {
        series: u32,
        days: RangeInclusive<i64>,
        first_step: i64,
        is_undoable: bool,
    },
    Settle {
        removal: Index,
        is_undone: bool,
    },
    Other(Action),
}

fn event() -> impl Strategy<Value = Event> {
    let write = (0..SERIES, 0..3i64, vec(0..4i64, 1..4), prop::bool::weighted(0.2));
    let delete = (0..=SERIES, 0..3i64, 0..3i64, 0..5i64, prop::bool::weighted(0.85));
    let maintenance = prop_oneof![
        12 => (0usize..3, work()).prop_map(|(at, work)| Action::Work(at, work)),
        2 => Just(Action::CoolAll),
        1 => any::<Index>().prop_map(Action::Update),
        1 => (any::<Index>(), 0usize..4).prop_map(|(day, entries)| Action::Thaw(day, entries)),
        2 => (1usize..5).prop_map(|entries| Action::Deliver(entries, false)),
        1 => Just(Action::Advance(4 * HOUR)),
        2 => Just(Action::Evict),
        1 => Just(Action::Forget),
    ];
    prop_oneof![
        5 => write.prop_map(|(series, days, steps, has_start)| Event::Write { series, days, steps, has_start }),
        3 => delete.prop_map(|(series, a, b, first_step, is_undoable)| {
            Event::Delete { series, days: a.min(b)..=a.max(b), first_step, is_undoable }
        }),
        3 => (any::<Index>(), prop::bool::weighted(0.7)).prop_map(|(removal, is_undone)| Event::Settle { removal, is_undone }),
        10 => maintenance.prop_map(Event::Other),
    ]
}

/// A sample that was accepted, and the deletes since that cover it and are not undone.
#[derive(Debug)]
struct ModelSample {
    series: u32,
    timestamp_ms: i64,
    value: f64,
    hidden_by: Vec<u64>,
}

struct UndoStory {
    story: Story,
    samples: Vec<ModelSample>,
    pending: Vec<u64>,
}

impl UndoStory {
    fn new() -> Self {
        let mut story = Story::empty();
        story.world.apply(&entry::enable_version(RulesVersion::V6));
        let mut new = Self { story, samples: Vec::new(), pending: Vec::new() };
        for number in 0..3 * SERIES {
            new.write(number % SERIES, (number / SERIES).into(), &[3, 2, 1], false);
        }
        new
    }

    fn expected(&self) -> BTreeMap<String, Vec<(i64, u64)>> {
        let mut visible = BTreeMap::<String, BTreeMap<i64, u64>>::new();
        for sample in self.samples.iter().filter(|sample| sample.hidden_by.is_empty()) {
            visible.entry(series(sample.series).to_string()).or_default().insert(sample.timestamp_ms, sample.value.to_bits());
        }
        visible.into_iter().map(|(name, samples)| (name, samples.into_iter().collect())).collect()
    }

    fn write(&mut self, number: u32, days: i64, steps: &[i64], has_start: bool) {
        let labels = series(number);
        for step in steps {
            let timestamp_ms = T0 - days * DAY_MS - step * STEP_MS;
            let is_absent = self.expected().get(&labels.to_string()).is_none_or(|all| all.iter().all(|(t, _)| *t != timestamp_ms));
            let world = &mut self.story.world;
            let value = world.next_index() as f64;
            let record = Record { timestamp_ms, start_ms: i64::from(has_start), value: Value::Float(value) };
            if world.now_ms() - timestamp_ms < HOUR {
                assert_eq!(world.write(&[(labels.clone(), record)]).accepted, u32::from(is_absent));
            } else {
                let runs = [(labels.clone(), vec![record])];
                for day in world.import(&runs) {
                    world.thaw(day);
                    assert_eq!(world.import(&runs), []);
                }
            }
            self.samples.extend(is_absent.then(|| ModelSample { series: number, timestamp_ms, value, hidden_by: Vec::new() }));
        }
    }

    fn settle(&mut self, removal: u64, is_undone: bool) {
        let (undone, finalized) = [removal].into_iter().partition(|_| is_undone);
        self.story.world.apply(&entry::settle(&Settlement { undone, finalized }));
        self.samples.iter_mut().for_each(|sample| sample.hidden_by.retain(|other| !is_undone || *other != removal));
        self.pending.retain(|other| *other != removal);
    }

    fn play(&mut self, event: Event) {
        match event {
            Event::Write { series, days, steps, has_start } => self.write(series, days, &steps, has_start),
            Event::Delete { series, days, first_step, is_undoable } => {
                let range = T0 - days.end() * DAY_MS - first_step * STEP_MS..=T0 - days.start() * DAY_MS;
                let matchers = if series == SERIES { vec![Matcher::equal("job", "")] } else { host(series) };
                let delete = Delete { known_revision: 1, first_ms: *range.start(), last_ms: *range.end(), matcher_sets: vec![matchers] };
                let removal = self.story.world.next_index();
                let payload = if is_undoable { entry::undoable_delete(removal, &delete) } else { entry::delete(&delete) };
                self.story.world.apply(&payload.unwrap());
                let is_covered = |one: &&mut ModelSample| [one.series, SERIES].contains(&series) && range.contains(&one.timestamp_ms);
                self.samples.iter_mut().filter(is_covered).for_each(|sample| sample.hidden_by.push(removal));
                self.pending.extend(is_undoable.then_some(removal));
            }
            Event::Settle { removal, is_undone } if !self.pending.is_empty() => self.settle(*removal.get(&self.pending), is_undone),
            Event::Settle { .. } => {}
            Event::Other(Action::Advance(_)) if self.story.world.now_ms() > T0 + 2 * DAY_MS => {}
            Event::Other(action) => self.story.play(action),
        }
        self.check();
    }

    fn check(&self) {
        let world = &self.story.world;
        for at in [LEADER, FOLLOWER, ALL_LOCAL] {
            let view = world.view(at, |view| view.cold_needs(&[[]], TimeRange::ALL));
            assert_eq!(contents_of(&view, &[], TimeRange::ALL), self.expected(), "replica {at}");
            assert_newest(&view, &[], TimeRange::ALL);
        }
        world.check();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn c14_an_undo_brings_back_exactly_what_was_not_written_again(events in vec(event(), 20..70), undoes_the_rest: bool) {
        let mut story = UndoStory::new();
        events.into_iter().for_each(|event| story.play(event));
        story.pending.clone().into_iter().for_each(|removal| story.settle(removal, undoes_the_rest));
        // No tombstone is left afterwards, so what is not visible is not stored.
        story.play(Event::Other(Action::Settle));
    }
}

fn retain(world: &mut World, retention_ms: i64, kept_retention_ms: i64) {
    world.apply(&entry::set_limits(&Limits { version: world.next_index(), retention_ms, ..world.leader().limits() }));
    let delay = ExpiryDelay { cold_grace_ms: None, kept_retention_ms };
    while let Some(payload) = world.leader().expiry_entry(world.now_ms(), world.now_ms(), delay) {
        world.apply(&payload);
    }
}

#[test]
fn c14_a_lowered_retention_drops_days_only_when_it_is_final_and_imports_can_fill_them_again() {
    let mut story = UndoStory::new();
    let visible = |world: &World| contents_of(&world.leader().read_view().without_expired(), &[], TimeRange::ALL);
    let is_old = |sample: &ModelSample| sample.timestamp_ms < T0 - 2 * DAY_MS;
    let all = story.expected();
    retain(&mut story.story.world, DAY_MS, KEPT_MS);
    story.story.world.leader().checkpoint().unwrap();
    story.story.world.restart(LEADER);
    let recent = visible(&story.story.world);
    assert!(recent.values().all(|samples| samples.len() == 6), "{recent:?}");
    retain(&mut story.story.world, KEPT_MS, 0);
    assert_eq!(visible(&story.story.world), all);

    // Only the leader removes the parts before the retention is raised.
    story.story.world.replicas[FOLLOWER].shard.checkpoint().unwrap();
    retain(&mut story.story.world, DAY_MS, 0);
    story.story.world.replicas[LEADER].clean_up();
    retain(&mut story.story.world, KEPT_MS, 0);
    story.samples.retain(|sample| !is_old(sample));
    assert_eq!(story.expected(), recent);
    story.check();
    story.play(Event::Write { series: 0, days: 2, steps: vec![2, 4], has_start: false });
    assert_eq!(story.samples.iter().filter(|sample| is_old(sample)).count(), 2);
    story.story.world.restart(LEADER);
    story.play(Event::Other(Action::Settle));
}

#[test]
fn c14_a_repair_waits_for_a_pending_delete_of_its_day() {
    let mut story = UndoStory::new();
    let [today, yesterday] = [T0, T0 - DAY_MS].map(|t| Day::of(t).unwrap());
    story.play(Event::Delete { series: 0, days: 1..=1, first_step: 4, is_undoable: true });
    story.play(Event::Delete { series: 7, days: 0..=0, first_step: 4, is_undoable: true });
    let leader = Arc::clone(story.story.world.leader());
    assert_eq!([today, yesterday].map(|day| leader.hides_undoable(day)), [false, true]);
    story.settle(story.pending[0], false);
    assert!(!leader.hides_undoable(yesterday));
}
