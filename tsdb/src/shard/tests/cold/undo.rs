//! Deletes that are undone or become final, against a model that keeps every write.

use super::random::{Action, Story, Work, work};
use super::*;
use crate::entry::{Delete, Settlement};
use crate::store::StoredPart;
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
    /// Damages a part of a replica and repairs its day. The event happens meanwhile.
    Repair {
        at: usize,
        part: Index,
        meanwhile: Option<Box<Event>>,
    },
    Other(Action),
}

fn deletion() -> impl Strategy<Value = Event> {
    let delete = (0..=SERIES, 0..3i64, 0..3i64, 0..5i64, prop::bool::weighted(0.85));
    delete.prop_map(|(series, a, b, first_step, is_undoable)| Event::Delete { series, days: a.min(b)..=a.max(b), first_step, is_undoable })
}

fn event() -> impl Strategy<Value = Event> {
    let write = (0..SERIES, 0..3i64, vec(0..4i64, 1..4), prop::bool::weighted(0.2));
    let maintenance = prop_oneof![
        12 => (0usize..3, work()).prop_map(|(at, work)| Action::Work(at, work)),
        3 => Just(Action::CoolAll),
        3 => any::<Index>().prop_map(Action::Upload),
        3 => any::<Index>().prop_map(Action::Update),
        1 => (any::<Index>(), 0usize..4).prop_map(|(day, entries)| Action::Thaw(day, entries)),
        4 => (1usize..5).prop_map(|entries| Action::Deliver(entries, false)),
        1 => Just(Action::Advance(4 * HOUR)),
        2 => Just(Action::Evict),
        1 => Just(Action::Forget),
    ];
    let finalize = any::<Index>().prop_map(|removal| Event::Settle { removal, is_undone: false });
    let meanwhile = prop::option::of(prop_oneof![deletion(), finalize].prop_map(Box::new));
    prop_oneof![
        4 => write.prop_map(|(series, days, steps, has_start)| Event::Write { series, days, steps, has_start }),
        4 => deletion(),
        3 => (any::<Index>(), prop::bool::weighted(0.6)).prop_map(|(removal, is_undone)| Event::Settle { removal, is_undone }),
        1 => (0usize..2, any::<Index>(), meanwhile).prop_map(|(at, part, meanwhile)| Event::Repair { at, part, meanwhile }),
        12 => maintenance.prop_map(Event::Other),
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
    fn new(rules: RulesVersion) -> Self {
        let mut story = Story::empty();
        story.world.apply(&entry::enable_version(rules));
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

    fn repair(&mut self, at: usize, choose: impl FnOnce(&[StoredPart]) -> Option<StoredPart>, meanwhile: Option<Event>) {
        let [shard, other] = [at, ALL_LOCAL].map(|at| Arc::clone(&self.story.world.replicas[at].shard));
        shard.checkpoint().unwrap();
        let parts: Vec<StoredPart> = shard.store().view().parts().iter().filter(|part| part.kind.has_samples()).copied().collect();
        let Some(part) = choose(&parts).filter(|_| shard.rules_version() >= RulesVersion::V7) else { return };
        damage(&shard, &part);
        assert_eq!((scrub(&shard), shard.must_repair_wait(part.day)), (1, false));
        let repair = shard.begin_repair(part.day).unwrap();
        meanwhile.into_iter().for_each(|event| self.act(event));
        for pass in &repair.passes {
            let mut sent = Vec::new();
            let read = other.read_view().before_pending_deletes(pass.log_index).select(&pass.matchers, pass.range, |series| {
                sent.push(RepairSeries { labels: series.labels.clone(), samples: series.samples() });
                ControlFlow::Continue(())
            });
            read.unwrap();
            shard.add_repaired(&repair, pass, sent).unwrap();
        }
        shard.finish_repair(&repair).unwrap();
    }

    fn play(&mut self, event: Event) {
        self.act(event);
        self.check();
    }

    /// Deletes a series on a day so that it can be undone, and returns the ID.
    fn delete(&mut self, series: u32, days: i64) -> u64 {
        self.play(Event::Delete { series, days: days..=days, first_step: 4, is_undoable: true });
        *self.pending.last().unwrap()
    }

    fn act(&mut self, event: Event) {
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
            Event::Repair { at, part, meanwhile } => {
                self.repair(at, |parts| (!parts.is_empty()).then(|| *part.get(parts)), meanwhile.map(|event| *event));
            }
            Event::Other(action) => self.story.play(action),
        }
    }

    fn check(&self) {
        let world = &self.story.world;
        for at in [LEADER, FOLLOWER, ALL_LOCAL] {
            let view = world.view(at, |view| view.cold_needs(&[[]], TimeRange::ALL));
            assert_eq!(contents_of(&view, &[], TimeRange::ALL), self.expected(), "replica {at}");
            assert_newest(&view, &[], TimeRange::ALL);
        }
        world.check();
        assert_eq!(world.leader().digest().unwrap(), world.replicas[FOLLOWER].shard.digest().unwrap());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn c14_an_undo_brings_back_exactly_what_was_not_written_again(
        events in vec(event(), 20..70),
        upgrade_at in prop_oneof![2 => Just(0), 1 => 0..70usize],
        undoes_the_rest: bool,
    ) {
        let mut story = UndoStory::new(RulesVersion::V6);
        for (at, event) in events.into_iter().enumerate() {
            if at == upgrade_at {
                story.story.world.apply(&entry::enable_version(RulesVersion::V7));
            }
            story.play(event);
        }
        story.play(Event::Other(Action::Abandon));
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
    let mut story = UndoStory::new(RulesVersion::V6);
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

const YESTERDAY: Day = Day(OLD.0 + 2);

#[test]
fn c14_cooling_and_repair_wait_for_a_pending_delete_during_an_upgrade() {
    let mut story = UndoStory::new(RulesVersion::V6);
    let removal = story.delete(0, 1);
    story.delete(7, 0);
    let leader = Arc::clone(story.story.world.leader());
    assert_eq!([Day(YESTERDAY.0 + 1), YESTERDAY].map(|day| leader.must_repair_wait(day)), [false, true]);
    assert_eq!(leader.object_version(YESTERDAY), None);
    story.settle(removal, false);
    assert!(!leader.must_repair_wait(YESTERDAY) && leader.object_version(YESTERDAY).is_some());
}

#[test]
fn c14_a_repair_keeps_apart_what_was_written_before_and_after_each_pending_delete() {
    for undone in 0..4 {
        let mut story = UndoStory::new(RulesVersion::V7);
        let first = story.delete(0, 1);
        story.write(0, 1, &[2, 0], false);
        let second = story.delete(SERIES, 1);
        story.write(0, 1, &[3], false);
        story.story.play(Action::Work(LEADER, Work::CleanTombstones));
        story.repair(LEADER, |parts| parts.iter().find(|part| part.day == YESTERDAY).copied(), None);
        story.check();
        for (bit, removal) in [(2, second), (1, first)] {
            story.settle(removal, undone & bit != 0);
            story.check();
        }
        story.play(Event::Other(Action::Settle));
    }
}

#[test]
fn c14_deletes_neither_delay_nor_end_an_upload_and_can_be_undone_after_it() {
    let mut story = UndoStory::new(RulesVersion::V7);
    story.story.world.advance(DAY_MS);
    let before = story.delete(0, 1);
    let world = &mut story.story.world;
    assert!(world.leader().days_to_cool(world.now_ms(), world.now_ms()).iter().any(|(day, _)| *day == YESTERDAY));
    let cooled = world.prepare_cooling(YESTERDAY);
    let during = story.delete(1, 1);
    // The object has a series that becomes empty before the upload ends.
    story.play(Event::Delete { series: 2, days: 0..=2, first_step: 4, is_undoable: false });
    for action in [Action::Work(LEADER, Work::CleanTombstones), Action::Forget, Action::Work(FOLLOWER, Work::Checkpoint)] {
        story.play(Event::Other(action));
    }
    story.story.world.restart(FOLLOWER);
    story.story.world.apply_cold(&cooled);
    assert_eq!(story.story.world.leader().cold().days[&YESTERDAY].object.samples, 9);
    story.play(Event::Other(Action::Work(LEADER, Work::CleanUp)));
    for removal in [before, during] {
        story.settle(removal, true);
        story.check();
    }
    story.play(Event::Other(Action::Settle));
    assert_eq!(story.story.world.leader().cold().days[&YESTERDAY].object.samples, 6);
}

#[test]
fn c14_a_day_that_was_written_after_a_delete_cools_when_that_delete_has_ended() {
    let mut story = UndoStory::new(RulesVersion::V7);
    let first = story.delete(0, 1);
    story.write(0, 1, &[2], false);
    story.delete(1, 1);
    assert_eq!(story.story.world.leader().object_version(YESTERDAY), None);
    story.settle(first, false);
    story.story.world.cool(YESTERDAY);
    assert_eq!(story.story.world.leader().cold().days[&YESTERDAY].object.samples, 7);
    story.check();
}

#[test]
fn c14_an_object_is_replaced_once_the_deletes_have_ended_that_were_pending_beside_a_final_one() {
    let mut story = UndoStory::new(RulesVersion::V7);
    story.story.world.cool(YESTERDAY);
    let due = |story: &UndoStory| story.story.world.leader().cold_days_with_deletes().into_iter().find(|day| day.is_due);
    let first = story.delete(0, 1);
    let second = story.delete(1, 1);
    story.settle(first, false);
    let third = story.delete(2, 1);
    assert_eq!(due(&story), None);
    story.settle(second, false);
    let outdated = due(&story).unwrap();
    let payload = story.story.world.prepare_update(outdated);
    story.story.world.apply_cold(&payload);
    assert_eq!((story.story.world.leader().cold().days[&YESTERDAY].object.samples, due(&story)), (3, None));
    story.settle(third, true);
    story.check();
}
