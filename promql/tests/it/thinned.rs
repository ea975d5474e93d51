//! What a source leaves out because no window parts it changes nothing: neither the answer, nor what is counted.

use crate::harness::{all_series, evaluate, fingerprint, in_generations, over_the_wire};
use crate::joins::distributed;
use crate::promqltest::{SCRIPTS, script};
use crate::rounds::{Cluster, SPREAD};
use model::{Gist, Labels, WindowRow};
use promql::ast::ValueType;
use promql::functions::FUNCTIONS;
use promql::parse::{Options, parse_with};
use promql::script::{Settings, run};
use promql::{
    Budget, Distributed, EvalError, HistogramSample, MemorySource, Plan, QueryOutput, QueryParams, RawSeries, Select, SeriesSet,
    SeriesSource, SeriesView, SourceError, Stats, Thin, Visitor,
};
use proptest::prelude::*;
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// Series in memory as a storage hands them over that keeps pages of so many samples and decodes none in vain.
struct Paged<'a> {
    source: &'a MemorySource,
    samples: usize,
    left_out: Cell<usize>,
}

impl<'a> Paged<'a> {
    fn new(source: &'a MemorySource, samples: usize) -> Self {
        Self { source, samples, left_out: Cell::new(0) }
    }
}

/// What stands for a page, if its values answer what is asked; as a storage that looks at them one by one would tell.
fn gist_of(values: &[f64], asked: Gist) -> Option<Vec<f64>> {
    let best = |is_better: fn(&f64, &f64) -> bool| values.iter().copied().reduce(|best, v| if is_better(&v, &best) { v } else { best });
    let is_told = !values.iter().any(|v| v.is_nan())
        && (!asked.falls || values.is_sorted())
        && (!asked.changes || values.iter().all(|v| *v == values[0]));
    let extremes = [best(f64::lt).filter(|_| asked.min), best(f64::gt).filter(|_| asked.max)];
    let ends = [values.first().copied(), values.last().copied()];
    is_told.then(|| [ends[0], extremes[0], extremes[1], ends[1]].into_iter().flatten().collect())
}

/// Whether one of the windows overlaps `first_ms..=last_ms`.
fn meets(row: &WindowRow, first_ms: i64, last_ms: i64) -> bool {
    (0..row.steps as i64)
        .map(|step| row.first_end_ms + step * row.step_ms)
        .any(|end_ms| first_ms <= end_ms && last_ms > end_ms - row.range_ms)
}

impl Paged<'_> {
    /// A series without what `thin` gives leave to leave out.
    fn thinned(&self, series: SeriesView<'_>, thin: Option<Thin<'_>>) -> RawSeries {
        let Some(thinning) = thin else { return series.to_raw() };
        if !series.histograms.is_empty() || !series.start_timestamps.is_empty() {
            return series.to_raw();
        }
        let mut left = RawSeries { labels: series.labels.clone(), ..RawSeries::default() };
        let mut place = 0;
        for (times, values) in series.timestamps.chunks(self.samples).zip(series.values.chunks(self.samples)) {
            let (count, first_ms, last_ms) = (times.len(), times[0], times[times.len() - 1]);
            match gist_of(values, thinning.gist).filter(|gist| count > gist.len() && thinning.keeps_together(first_ms, last_ms)) {
                Some(gist) => {
                    let kept = gist.len();
                    left.timestamps.extend(times[..kept - 1].iter().chain([&last_ms]));
                    left.values.extend(gist);
                    left.places.extend((place..place + kept as u32 - 1).chain([place + count as u32 - 1]));
                }
                None if !thinning.windows.iter().any(|row| meets(row, first_ms, last_ms)) => {
                    left.timestamps.push(first_ms);
                    left.values.push(-7.0);
                    left.places.push(place);
                }
                None => {
                    left.timestamps.extend(times);
                    left.values.extend(values);
                    left.places.extend(place..place + count as u32);
                }
            }
            place += count as u32;
        }
        left.places.push(place);
        self.left_out.set(self.left_out.get() + series.timestamps.len() - left.timestamps.len());
        left
    }
}

impl SeriesSource for Paged<'_> {
    fn select(&self, select: &Select, thin: Option<Thin<'_>>) -> Result<SeriesSet, SourceError> {
        let whole = self.source.select(select, None)?;
        Ok(SeriesSet { series: whole.series.iter().map(|series| Arc::new(self.thinned(series.view(), thin))).collect() })
    }

    fn visit(&self, select: &Select, thin: Option<Thin<'_>>, visit: Visitor<'_>) -> Result<(), EvalError> {
        self.source.visit(select, None, &mut |series| visit(self.thinned(series, thin).view()))
    }
}

/// The answer with all samples that were counted; room that samples take to which two selectors look depends on how many there are.
fn all_of(answer: Result<QueryOutput, EvalError>) -> (String, Option<Stats>) {
    let stats = answer.as_ref().ok().map(|output| Stats { bytes_peak: 0, ..output.stats.clone() });
    (fingerprint(answer), stats)
}

/// A query that looks at ranges.
fn query() -> impl Strategy<Value = String> {
    let names: Vec<&str> = FUNCTIONS.iter().filter(|one| one.args == [ValueType::Matrix]).map(|one| one.name).collect();
    let moved = prop_oneof![3 => Just(""), 1 => Just(" offset 7s"), 1 => Just(" @ 250"), 1 => Just(" @ end() offset -20s")];
    let call = (prop::sample::select(names), 1..400_u32, moved).prop_map(|(name, s, moved)| format!("{name}(m[{s}s]{moved})"));
    let around = prop_oneof![
        4 => Just("sum by (i) (#)"),
        4 => Just("#"),
        2 => Just("# / max_over_time(m[300s])"),
        2 => Just("# - increase(m[120s] offset 2m)"),
        2 => Just("m > # / 2"),
        1 => Just("max_over_time(#[100s:30s])"),
        1 => Just("# + #"),
        1 => Just("# > 2"),
    ];
    (call, around).prop_map(|(call, around)| around.replace('#', &call))
}

/// Runs of a series: of how many samples, how they go on, and how far apart they are.
fn series() -> impl Strategy<Value = Vec<(i64, f64)>> {
    let run = (1..12_usize, 0..9_u8, prop_oneof![4 => Just(5_000_i64), 1 => 1..40_000_i64]);
    prop::collection::vec(run, 1..12).prop_map(|runs| {
        let (mut t, mut value, mut samples) = (0, 0.0, Vec::new());
        for (count, kind, apart_ms) in runs {
            for i in 0..count {
                t += apart_ms;
                value = match kind {
                    0..=3 => value + 1.5 * i as f64,
                    4 => value,
                    5 if i == 0 => 0.0,
                    5 => value + 0.1,
                    6 => -value,
                    7 => (i as f64).sin(),
                    _ => [f64::NAN, model::sample::stale_nan(), f64::INFINITY, -0.0][i % 4],
                };
                samples.push((t, value));
            }
            if !value.is_finite() {
                value = 3.0;
            }
        }
        samples
    })
}

fn source_of(series: Vec<Vec<(i64, f64)>>) -> MemorySource {
    let one = |(i, samples): (usize, Vec<(i64, f64)>)| {
        let (timestamps, values) = samples.into_iter().unzip();
        RawSeries::floats(Labels::from_pairs([("__name__", "m"), ("i", &*i.to_string())]), timestamps, values)
    };
    MemorySource::new(series.into_iter().enumerate().map(one).collect())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3_000))]

    #[test]
    fn functions_over_windows_answer_alike_whatever_is_left_out_between_their_edges(
        text in query(),
        series in prop::collection::vec(series(), 1..4),
        page in 1..9_usize,
        (start_ms, step_ms, steps) in (0..400_000_i64, prop_oneof![1_000..20_000_i64, 50_000..200_000_i64], 0..6_i64),
    ) {
        let source = source_of(series);
        let expr = parse_with(&text, Options::ALL).expect(&text);
        let params = match steps {
            0 => QueryParams::instant(start_ms),
            _ => QueryParams::range(start_ms, start_ms + steps * step_ms, step_ms),
        };
        let distributed = Distributed::new(Plan::new(&expr, params).expect(&text));
        let paged = Paged::new(&source, page);
        let whole = all_of(distributed.evaluate(&text, &[&source], &Budget::default()));
        prop_assert_eq!(&all_of(distributed.evaluate(&text, &[&paged], &Budget::default())), &whole);
    }

    #[test]
    fn c8_moved_series_answer_alike_whatever_is_left_out_of_their_parts(
        text in query(),
        series in prop::collection::vec(series(), 1..4),
        (page, key, kind_of_last_part) in (1..9_usize, any::<u64>(), 0..4_u8),
        (from_ms, length_ms) in (0..300_000_i64, 1..100_000_i64),
        (start_ms, step_ms, steps) in (0..400_000_i64, 50_000..200_000_i64, 0..4_i64),
    ) {
        let mut series = all_series(&source_of(series));
        // A sender begins to send start times or histograms, which one shard has while another leaves floats out.
        for one in &mut series {
            let last_part = one.timestamps.partition_point(|t| *t < from_ms + length_ms);
            if kind_of_last_part == 0 {
                one.start_timestamps = (0..one.timestamps.len()).map(|i| if i < last_part { 0 } else { from_ms + length_ms - 1 }).collect();
            } else if kind_of_last_part == 1 {
                one.values.truncate(last_part);
                let histogram = |timestamp_ms| HistogramSample { timestamp_ms, start_ms: 0, histogram: Arc::default() };
                one.histograms = one.timestamps.drain(last_part..).map(histogram).collect();
            }
        }
        let times = if steps == 0 { QueryParams::instant(start_ms) } else { QueryParams::range(start_ms, start_ms + steps * step_ms, step_ms) };
        let distributed = distributed(&text, QueryParams { use_start_timestamps: true, ..times });
        let whole = fingerprint(distributed.evaluate(&text, &[&MemorySource::new(series.clone())], &Budget::default()));
        // Some series return to their first shard, whose pages then span the samples of another.
        let (list, shards) = in_generations(&series, [1, 3, 2], [from_ms, from_ms + length_ms], key);
        let paged: Vec<Paged<'_>> = shards.iter().map(|shard| Paged::new(shard, page)).collect();
        let cluster = Cluster { shards: paged.iter().map(|shard| shard as _).collect(), list: &list, key };
        prop_assert_eq!(fingerprint(cluster.evaluate(distributed, &text, SPREAD, &Budget::default()).output), whole, "{}", text);
    }
}

#[test]
fn c8_moved_series_skip_pages() {
    let counter = |n: i64| (1..=1_000).map(|i| (i * 15_000, (i * n) as f64)).collect();
    let (list, shards) = in_generations(&all_series(&source_of((0..20).map(counter).collect())), [1, 2, 2], [7_500_001, 20_000_000], 7);
    let paged: Vec<Paged<'_>> = shards.iter().map(|shard| Paged::new(shard, 100)).collect();
    let (text, params) = ("sum(increase(m[5h]))", QueryParams::instant(15_000_000));
    let cluster = Cluster { shards: paged.iter().map(|shard| shard as _).collect(), list: &list, key: 7 };
    let evaluated = cluster.evaluate(distributed(text, params), text, SPREAD, &Budget::default());
    assert_eq!(evaluated.output.unwrap().stats.samples_read, 20_000);
    // The page before the new generation ends at its edge.
    assert_eq!(paged.iter().map(|shard| shard.left_out.get()).sum::<usize>(), 20 * 9 * 98);
}

#[test]
fn samples_between_the_edges_are_left_out() {
    let counter = |n: i64| (1..=1_000).map(|i| (i * 15_000, (i * n) as f64)).collect();
    let source = source_of(vec![counter(1), counter(2)]);
    let left_out = |text: &str, params: QueryParams| {
        let paged = Paged::new(&source, 100);
        let distributed = Distributed::new(Plan::new(&parse_with(text, Options::ALL).expect(text), params).expect(text));
        let thinned = all_of(distributed.evaluate(text, &[&paged], &Budget::default()));
        assert_eq!(thinned, all_of(evaluate(text, params, &source, &Budget::default())), "{text}");
        assert_eq!(thinned.0, fingerprint(over_the_wire(&distributed, text, std::slice::from_ref(&source), &Budget::default())));
        paged.left_out.get()
    };
    let (instant, hours) = (QueryParams::instant(14_000_000), QueryParams::range(7_200_000, 14_400_000, 3_600_000));
    // Of ten pages the window begins in one and ends in another.
    assert_eq!(left_out("increase(m[3h])", instant), 2 * 8 * 98);
    assert_eq!(left_out("sum(max_over_time(m[3h])) / 2", instant), 2 * 8 * 97);
    assert_eq!(left_out("absent_over_time(m[3h])", instant), 2 * 8 * 98);
    assert_eq!(left_out("rate(m[2h])", hours), 2 * 6 * 98);
    assert_eq!(left_out("changes(m[3h])", instant), 2 * 2 * 99, "every sample is a change, but two pages lie before the window");
    assert_eq!(left_out("sum_over_time(m[3h])", instant), 0);
    assert_eq!(left_out("m[3h]", instant), 0);
    assert_eq!(left_out("increase(m[3h] anchored)", instant), 0);
    // What is read once for two is enough for both.
    assert_eq!(left_out("m / max_over_time(m[3h])", instant), 2 * 8 * 97);
    assert_eq!(left_out("increase(m[1h]) - increase(m[1h] offset 1h)", instant), 2 * 7 * 98);
    assert_eq!(left_out("max_over_time(m[3h]) - min_over_time(m[3h])", instant), 2 * 8 * 96);
    assert_eq!(left_out("max_over_time(m[3h]) - avg_over_time(m[3h])", instant), 0);
    // A selector alone looks at the five minutes before each step.
    assert_eq!(left_out("m", hours), 2 * 7 * 98);
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn prometheus_scripts_answer_alike_whatever_is_left_out() {
    let (queries, thinned) = (Cell::new(0), Cell::new(0));
    let different = RefCell::new(Vec::new());
    let evaluate = |plan: &Plan, text: &str, source: &MemorySource, _: &Budget| -> Result<QueryOutput, EvalError> {
        let distributed = Distributed::new(plan.clone());
        let whole = distributed.evaluate(text, &[source], &Budget::default());
        queries.set(queries.get() + 1);
        for samples in [3, 4, 10] {
            let paged = Paged::new(source, samples);
            let answer = all_of(distributed.evaluate(text, &[&paged], &Budget::default()));
            if answer != all_of(whole.clone()) {
                different.borrow_mut().push(format!("{text}: {answer:?}\ninstead of {:?}", all_of(whole.clone())));
            }
            thinned.set(thinned.get() + usize::from(paged.left_out.get() > 0));
        }
        whole
    };
    for name in SCRIPTS {
        run(&script(name), Settings { evaluate: &evaluate, ..Settings::prometheus() }).expect(name);
    }
    let different = different.into_inner();
    assert!(different.is_empty(), "{} of {} queries:\n{}", different.len(), queries.get(), different.join("\n"));
    assert!(thinned.get() > 100, "only {} of {} queries had samples left out", thinned.get(), queries.get());
}
