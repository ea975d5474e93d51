//! Reads that leave out samples which no window parts, against reads of everything.

use super::life::delete;
use super::*;
use crate::store::PartKind;
use crate::view::{ReadView, SelectedSeries};
use model::sample::stale_nan;
use model::{Gist, Thinning, WindowRow};
use proptest::collection::vec;
use proptest::prelude::*;

/// Nothing but the ends; where values fall, or change; the extremes; falls and extremes together.
const ASKED: [(bool, bool, bool, bool); 6] = [
    (false, false, false, false),
    (true, false, false, false),
    (false, true, false, false),
    (false, false, true, false),
    (false, false, false, true),
    (true, false, true, true),
];
static RUNNING: AtomicBool = AtomicBool::new(false);

/// What functions that ask for `gist` compute of the values of a window, as bits.
fn answers(gist: Gist, values: &[f64]) -> Vec<u64> {
    let pairs = || values.windows(2).map(|pair| (pair[0], pair[1]));
    let best = |is_better: fn(&f64, &f64) -> bool| {
        let numbers = values.iter().copied().filter(|v| !v.is_nan());
        numbers.reduce(|best, v| if is_better(&v, &best) { v } else { best }).unwrap_or(f64::NAN)
    };
    let (first, last) = (values[0], values[values.len() - 1]);
    let mut answers = vec![first, last];
    if gist.falls {
        let resets: Vec<f64> = pairs().filter(|(before, v)| v < before).map(|(before, _)| before).collect();
        answers.extend([resets.iter().fold(last - first, |grown, before| grown + before), resets.len() as f64]);
    }
    if gist.changes {
        answers.push(pairs().filter(|(before, v)| before != v && !(before.is_nan() && v.is_nan())).count() as f64);
    }
    answers.extend(gist.min.then(|| best(f64::lt)));
    answers.extend(gist.max.then(|| best(f64::gt)));
    answers.into_iter().map(f64::to_bits).collect()
}

/// Of each window the number of samples, the times of the first and the last, and the answers.
fn windows_of(series: SelectedSeries<'_>, thinning: &Thinning) -> Vec<(usize, [i64; 2], Vec<u64>)> {
    let SelectedSeries { timestamps, values, places, .. } = series;
    let ends =
        thinning.windows.iter().flat_map(|row| (0..row.steps as i64).map(|step| (row.first_end_ms + step * row.step_ms, row.range_ms)));
    let windows = ends.filter_map(|(end_ms, range_ms)| {
        let from = timestamps.partition_point(|t| *t <= end_ms - range_ms);
        let to = timestamps.partition_point(|t| *t <= end_ms);
        let count = if places.is_empty() { to - from } else { (places[to] - places[from]) as usize };
        let ends = [*timestamps[from..to].first()?, *timestamps[from..to].last()?];
        Some((count, ends, answers(thinning.gist, &values[from..to])))
    });
    windows.collect()
}

/// Asserts that functions over these windows answer alike whatever is left out for them; gives the number of samples that were, for each
/// of [`ASKED`].
pub(super) fn assert_thinned(view: &ReadView, range: TimeRange, windows: &[WindowRow]) -> [usize; 6] {
    ASKED.map(|(falls, changes, min, max)| {
        let thinning = Thinning { gist: Gist { falls, changes, min, max }, windows: windows.to_vec() };
        let (mut whole, mut thinned, mut missing) = (Vec::new(), Vec::new(), 0);
        let seen = |series: SelectedSeries<'_>| {
            let others = format!("{} {:?} {:?}", series.labels, series.histograms, series.start_timestamps);
            (series.sid, others, series.sample_count(), windows_of(series, &thinning))
        };
        let read = view.select(&[], range, |series| {
            whole.push(seen(series));
            ControlFlow::Continue(())
        });
        let thinned_read = view.select_thinned(&[], range, &thinning, |series| {
            missing += series.sample_count() - series.timestamps.len() - series.histograms.len();
            thinned.push(seen(series));
            ControlFlow::Continue(())
        });
        read.expect("everything can be read");
        thinned_read.expect("a few samples can be read");
        assert_eq!(thinned, whole, "{thinning:?} {range:?}");
        missing
    })
}

/// One window that ends at `end_ms` and goes back to the beginning.
fn everything_before(end_ms: i64) -> WindowRow {
    WindowRow { first_end_ms: end_ms, step_ms: 0, steps: 1, range_ms: end_ms }
}

#[test]
fn pages_that_nothing_parts_are_not_decoded() {
    const EACH: usize = 480 - 2;
    let mut replica = Replica::new();
    replica.apply(limits(1, 24 * HOUR, 24 * HOUR));
    let from = (T0.div_euclid(24 * HOUR) + 1) * 24 * HOUR;
    let rows: Vec<_> = (0..8 * 480).flat_map(|i| (0..2).map(move |n| (series(n), from + i * 15_000, (i * 3) as f64))).collect();
    let now = from + 16 * HOUR;
    assert_eq!(replica.write(now, 1, &rows).accepted, 2 * 8 * 480);
    let missing = |replica: &Replica, windows: &[WindowRow]| assert_thinned(&replica.shard.read_view(), TimeRange::ALL, windows);
    let all = [everything_before(now)];
    assert_eq!(missing(&replica, &all), [0; 6], "the head is decoded");
    replica.shard.checkpoint().unwrap();
    let pages = |kept: usize| 2 * 8 * (480 - kept);
    assert_eq!(missing(&replica, &all), [pages(2), pages(2), 0, pages(3), pages(3), pages(4)], "only constants do not change");
    // Edges of windows in two pages, in one more, and in all.
    let few = WindowRow { range_ms: 5 * HOUR, ..everything_before(now - HOUR) };
    assert_eq!(missing(&replica, &[few])[0], 2 * 6 * EACH);
    assert_eq!(missing(&replica, &[few, everything_before(from + HOUR)])[0], 2 * 5 * EACH);
    assert_eq!(missing(&replica, &[WindowRow { steps: 100, step_ms: HOUR, ..everything_before(from) }])[0], 0);
    // A read that begins within a page.
    let range = TimeRange { after_ms: from + HOUR, to_ms: now };
    assert_eq!(assert_thinned(&replica.shard.read_view(), range, &all)[0], 2 * 7 * EACH);
    // A sample of the head, and a delete, each in a page of the first series.
    assert_eq!(replica.write(now, 2, &[(series(0), from + 5 * HOUR + 1, 1e6)]).accepted, 1);
    assert_eq!(missing(&replica, &all)[0], 2 * 8 * EACH - EACH);
    replica.apply(delete(from + 9 * HOUR, from + 9 * HOUR, vec![Matcher::equal("instance", "host-0")]));
    assert_eq!(missing(&replica, &all)[0], 2 * 8 * EACH - 2 * EACH);
    // Beside a histogram a series comes whole.
    let rows = records::record_rows(&[(1, now + 1_000, 1), (1, now + 2_000, 2), (1, now + 3_000, 3), (1, now + 4_000, 4)]);
    replica.write_rows(now + 4_000, 3, &rows);
    assert_eq!(missing(&replica, &[everything_before(now + HOUR)])[0], 8 * EACH - 2 * EACH);
}

#[test]
fn pages_of_a_day_that_is_over_are_read_again_where_they_are_needed_after_all() {
    const EACH: usize = 960 - 2;
    let mut replica = Replica::new();
    replica.apply(limits(1, 20 * HOUR, 20 * HOUR));
    let from = (T0.div_euclid(24 * HOUR) + 1) * 24 * HOUR;
    let rows: Vec<_> = (0..4 * 960).flat_map(|i| (0..3).map(move |n| (series(n), from + i * 15_000, (i * 3) as f64))).collect();
    assert_eq!(replica.write(from + 16 * HOUR, 1, &rows).accepted, 3 * 4 * 960);
    let now = from + 46 * HOUR;
    let store = |replica: &mut Replica, now: i64| {
        replica.apply(entry::evict_idle(now));
        replica.shard.checkpoint().unwrap();
    };
    store(&mut replica, now);
    while replica.shard.rewrite_due(false, &RUNNING).unwrap().is_some() {}
    assert!(replica.shard.store().view().parts().iter().any(|part| part.kind == PartKind::Day));
    let missing = |replica: &Replica| assert_thinned(&replica.shard.read_view(), TimeRange::ALL, &[everything_before(now)])[0];
    assert_eq!(missing(&replica), 3 * 4 * EACH);

    // A sample that comes late lies among those of one page: first in the head, then in a part of its own.
    replica.apply(limits(2, 48 * HOUR, 48 * HOUR));
    assert_eq!(replica.write(now, 2, &[(series(1), from + 5 * HOUR + 1, 1e6)]).accepted, 1);
    assert_eq!(missing(&replica), (3 * 4 - 1) * EACH);
    let later = from + 70 * HOUR;
    store(&mut replica, later);
    assert_eq!(missing(&replica), (3 * 4 - 1) * EACH);

    // Beside histograms a series comes whole, wherever they are.
    let rows = records::record_rows(&[(2, later + 1_000, 1), (2, later + 2_000, 2), (2, later + 3_000, 3)]);
    assert_eq!(replica.write_rows(later + 3_000, 3, &rows).accepted, 3);
    assert_eq!(missing(&replica), (2 * 4 - 1) * EACH);
    for _ in 0..2 {
        store(&mut replica, later + 100 * HOUR);
    }
    assert_eq!(replica.shard.series_in_head(), 0);
    assert_eq!(missing(&replica), (2 * 4 - 1) * EACH);
}

#[test]
fn samples_between_short_windows_are_left_out_and_no_stale_marker_stands_for_them() {
    let mut replica = Replica::new();
    replica.apply(limits(1, 20 * HOUR, 20 * HOUR));
    let from = (T0.div_euclid(24 * HOUR) + 1) * 24 * HOUR;
    let value = |n: u32, i: i64| if n == 1 && i % 2 == 1 { stale_nan() } else { (i * 7919 % 100) as f64 };
    let rows: Vec<_> = (0..4 * 960).flat_map(|i| (0..2).map(move |n| (series(n), from + i * 15_000, value(n, i)))).collect();
    assert_eq!(replica.write(from + 16 * HOUR, 1, &rows).accepted, 2 * 4 * 960);
    let hourly = WindowRow { first_end_ms: from + HOUR / 2, step_ms: HOUR, steps: 16, range_ms: 300_000 };
    let overlapping = WindowRow { first_end_ms: hourly.first_end_ms + 30_000, ..hourly };
    let check = |replica: &Replica, pages: usize| {
        let view = replica.shard.read_view();
        // Each window is followed by a gap, and each page begins with one.
        let missing = |in_window: usize| [2 * (4 * 960 - 16 * (in_window + 1) - pages); 6];
        assert_eq!(assert_thinned(&view, TimeRange::ALL, &[hourly]), missing(20));
        assert_eq!(assert_thinned(&view, TimeRange::ALL, &[overlapping, hourly]), missing(22));
        let thinning = Thinning { gist: Gist::default(), windows: vec![hourly] };
        let read = view.select_thinned(&[], TimeRange::ALL, &thinning, |series| {
            assert!(series.values.iter().zip(series.places.windows(2)).all(|(value, pair)| !value.is_nan() || pair[1] == pair[0] + 1));
            ControlFlow::Continue(())
        });
        read.unwrap();
    };
    replica.apply(entry::evict_idle(from + 46 * HOUR));
    replica.shard.checkpoint().unwrap();
    check(&replica, 8);
    while replica.shard.rewrite_due(false, &RUNNING).unwrap().is_some() {}
    check(&replica, 4);
}

/// What happens to a shard with a few series.
#[derive(Clone, Debug)]
enum Event {
    /// So many samples, 15 s apart, that go on in a way.
    Run(u16, u8),
    /// (series, samples before the newest, value)
    Late(Vec<(u32, i64, u8)>),
    /// First and last deleted sample, counted back from the newest.
    Delete(i64, i64),
    Checkpoint,
    Rewrite,
    Evict,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        8 => (1u16..900, 0u8..8).prop_map(|(count, kind)| Event::Run(count, kind)),
        2 => vec((0u32..3, 0i64..2_000, 0u8..3), 1..4).prop_map(Event::Late),
        1 => (0i64..3_000, 0i64..300).prop_map(|(ago, length)| Event::Delete(ago + length, ago)),
        5 => Just(Event::Checkpoint),
        3 => Just(Event::Rewrite),
        1 => Just(Event::Evict),
    ]
}

/// The next value of a series.
fn next(kind: u8, i: i64, before: f64) -> f64 {
    match kind {
        0 | 1 => before + (i % 7) as f64 / 10.0,
        2 => before,
        3 if i % 97 == 50 => 0.0,
        3 => before + 1.0,
        4 => (i * 7919 % 100) as f64,
        5 => before + (i as f64).sqrt(),
        6 => [0.0, -0.0, 0.3, 0.1f64.sqrt()][(i * 31 % 4) as usize],
        _ => [stale_nan(), f64::INFINITY, f64::NAN].get((i % 200) as usize).copied().unwrap_or(i as f64),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, max_shrink_iters: 300, ..ProptestConfig::default() })]

    #[test]
    fn windows_answer_alike_whatever_is_left_out_for_them(
        events in vec(event(), 2..14),
        windows in vec((0i64..40_000, 0i64..30_000, 1usize..6, 1i64..30_000), 4),
        (after, to) in (0i64..20_000, -5_000i64..1_000),
    ) {
        let mut replica = Replica::new();
        replica.apply(limits(1, 10 * HOUR, 10 * HOUR));
        let (mut now, mut before) = (T0, [0.0_f64; 3]);
        for (batch, event) in (1u128..).zip(events) {
            match event {
                Event::Run(count, kind) => {
                    let mut rows = Vec::new();
                    for i in 0..i64::from(count) {
                        now += 15_000;
                        for (n, before) in before.iter_mut().enumerate() {
                            // The last one misses samples now and then, so that it has times of its own.
                            if n < 2 || i % 50 != 7 {
                                *before = next((kind + n as u8) % 8, i, if before.is_finite() { *before } else { 1.0 });
                                rows.push((series(n as u32), now, *before));
                            }
                        }
                    }
                    replica.write(now, batch, &rows);
                }
                Event::Late(rows) => {
                    let rows: Vec<_> = rows.into_iter().map(|(n, ago, value)| (series(n), now - ago * 15_000 - 7, f64::from(value))).collect();
                    replica.write(now, batch, &rows);
                }
                Event::Delete(from, to) => {
                    replica.apply(delete(now - from * 15_000, now - to * 15_000, vec![Matcher::equal("instance", "host-1")]));
                }
                Event::Checkpoint => drop(replica.shard.checkpoint().unwrap()),
                Event::Rewrite => drop(replica.shard.rewrite_due(true, &RUNNING).unwrap()),
                Event::Evict => drop(replica.apply(entry::evict_idle(now))),
            }
        }
        let view = replica.shard.read_view();
        let rows: Vec<WindowRow> = windows
            .into_iter()
            .map(|(ago, step, steps, range)| WindowRow {
                first_end_ms: now - ago * 3_000,
                step_ms: step * 3_000,
                steps,
                range_ms: range * 6_000,
            })
            .collect();
        for row in &rows {
            assert_thinned(&view, TimeRange::ALL, &[*row]);
            let short = WindowRow { step_ms: row.step_ms / 10, steps: 10 * row.steps, range_ms: 1 + row.range_ms / 500, ..*row };
            assert_thinned(&view, TimeRange::ALL, &[short]);
            // What a query reads: from the first window's start to the last one's end.
            let last_end_ms = row.first_end_ms + (row.steps as i64 - 1) * row.step_ms;
            assert_thinned(&view, TimeRange { after_ms: row.first_end_ms - row.range_ms, to_ms: last_end_ms }, &[*row]);
        }
        assert_thinned(&view, TimeRange { after_ms: T0 + after * 1_000, to_ms: (now + to * 1_000).max(T0 + after * 1_000) }, &rows[..2]);
    }
}
