//! Reads of recent time, which skip the series that have ended (`invariants.md` C13).

use super::*;
use std::collections::BTreeSet;

const MINUTE: i64 = 60_000;

#[derive(Clone, Debug)]
enum Event {
    Common(Action),
    /// So many minutes pass, in which the series from this number on are scraped.
    Pods {
        first: u32,
        minutes: i64,
    },
    /// Evicts the series without a sample in so many minutes.
    EvictEarly(i64),
    Snapshot,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => action().prop_map(Event::Common),
        3 => prop_oneof![Just(Action::Checkpoint), Just(Action::Evict)].prop_map(Event::Common),
        4 => (0..12u32, 1..100i64).prop_map(|(first, minutes)| Event::Pods { first, minutes }),
        3 => (0..30i64).prop_map(Event::EvictEarly),
        1 => Just(Event::Snapshot),
    ]
}

impl Story {
    fn happen(&mut self, event: Event) {
        let now_ms = self.model.now_ms;
        match event {
            Event::Common(action) => self.play(action),
            Event::Pods { first, minutes } => {
                self.model.now_ms += minutes * MINUTE;
                let times = (1..=2 * minutes).map(|step| now_ms + step * 30_000);
                self.write(&times.flat_map(|t| (first..first + 3).map(move |n| (series(n), t, (t % 7919) as f64))).collect::<Vec<_>>());
            }
            Event::EvictEarly(minutes) => {
                for _ in 0..2 {
                    self.replica().apply(entry::evict_before(now_ms, now_ms - minutes * MINUTE));
                    self.play(Action::Checkpoint);
                }
            }
            Event::Snapshot => {
                self.play(Action::Checkpoint);
                self.replica().reinstall();
            }
        }
    }

    fn with_budgets() -> Self {
        let mut story = Self::new();
        story.replica().apply(entry::set_budgets(&entry::Budgets { version: 1, active_ms: 2 * HOUR, ..entry::Budgets::default() }));
        story
    }
}

/// The series that each listing returns, by their instances.
fn listings(view: &crate::view::ReadView, matchers: &[Matcher], range: TimeRange) -> [BTreeSet<String>; 3] {
    let instances = |labels: Vec<Labels>| labels.iter().map(|labels| labels.get("instance").unwrap().to_owned()).collect();
    let sorted = std::cell::RefCell::new(Vec::new());
    view.sorted_ids(&[matchers.to_vec()], range, usize::MAX, |labels| {
        Some(labels).inspect(|labels| sorted.borrow_mut().push(labels.clone()))
    })
    .unwrap();
    let values = view.label_values("instance", matchers, range, 0).unwrap().into_iter().collect();
    [instances(view.series(matchers, range, 0).unwrap()), values, instances(sorted.into_inner())]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 300, ..ProptestConfig::default() })]

    /// The view is older than the last event, unless that has replaced the data.
    #[test]
    fn c13_no_reader_of_recent_time_omits_a_sample_or_a_series(events in vec((event(), 0..400 * MINUTE, 0..200 * MINUTE), 1..40)) {
        let mut story = Story::with_budgets();
        for (event, ago_ms, length_ms) in events {
            let only_evicts = matches!(event, Event::EvictEarly(_) | Event::Common(Action::Evict | Action::Checkpoint));
            let older = only_evicts.then(|| story.replica().shard.read_view());
            story.happen(event);
            let (now_ms, view) = (story.model.now_ms, older.unwrap_or_else(|| story.replica().shard.read_view()));
            story.happen(Event::Common(Action::Evict));
            for after_ms in [now_ms - MINUTE, now_ms - ago_ms / 20, now_ms - ago_ms] {
                for range in [now_ms, after_ms + length_ms].map(|to_ms| TimeRange { after_ms, to_ms }) {
                    let expected = story.model.contents(range);
                    prop_assert_eq!(&contents_of(&view, &[], range), &expected);
                    assert_newest(&view, &[], range);
                    let instances: BTreeSet<_> = expected.keys().map(|name| story.model.series[name].0.get("instance").unwrap().to_owned()).collect();
                    for matchers in [vec![], vec![Matcher::new("instance", MatchOp::Regex, "host.*").unwrap()]] {
                        prop_assert!(listings(&view, &matchers, range).iter().all(|listed| listed.is_superset(&instances)), "{range:?}");
                        prop_assert!(instances.is_empty() || view.label_names(&matchers, range, 0).unwrap().len() == 2);
                    }
                }
            }
        }
    }

    #[test]
    fn c13_series_that_ended_before_a_recent_range_are_not_listed(
        lives in vec((10..90i64, prop::option::of(0..30i64)), 1..12),
        ago_ms in 0..300 * MINUTE,
    ) {
        let mut story = Story::with_budgets();
        for (first, (minutes, early)) in (0..).step_by(3).zip(lives) {
            story.happen(Event::Pods { first, minutes });
            story.tell([Action::Evict, Action::Checkpoint, Action::Evict]);
            early.into_iter().for_each(|minutes| story.happen(Event::EvictEarly(minutes)));
        }
        let range = TimeRange { after_ms: story.model.now_ms - ago_ms, to_ms: story.model.now_ms };
        let is_alive = |(.., newest_ms): &&(Labels, _, i64)| *newest_ms > range.after_ms - MINUTE;
        let alive: BTreeSet<_> = story.model.series.values().filter(is_alive).map(|(labels, ..)| labels.get("instance").unwrap().to_owned()).collect();
        let view = story.replica().shard.read_view();
        prop_assert!(listings(&view, &[], range).iter().all(|listed| listed.is_subset(&alive)));
        prop_assert!(view.selection(&[[]], range).unwrap().series() <= alive.len());
    }
}
