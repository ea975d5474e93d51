//! A query that takes several rounds, for its joins or its moved series, answers as one shard does and within the same memory.

use crate::harness::{divided, fingerprint, in_generations, placed};
use crate::invariance;
use crate::joins::{self, distributed, series};
use model::{Generation, Labels};
use promql::{
    Budget, Distributed, EvalError, Fragment, Frame, MemorySource, Next, QueryOutput, QueryParams, RawSeries, Residence, Rounds,
    SeriesSource, Spread,
};
use proptest::prelude::*;

const MINUTE_MS: i64 = 60_000;
const JOIN: &str = "sum by (team) (m * on (pod) group_left (team) info)";
pub(crate) const SPREAD: Spread = Spread { shards: 4, remote_shards: 0, is_frugal: false };

/// Shards that talk in bytes.
pub(crate) struct Cluster<'a> {
    pub(crate) shards: Vec<&'a dyn SeriesSource>,
    pub(crate) list: &'a [Generation],
    pub(crate) key: u64,
}

pub(crate) struct Evaluated {
    pub(crate) output: Result<QueryOutput, EvalError>,
    rounds: usize,
    broadcasts: usize,
    request_bytes_max: usize,
}

impl<'a> Cluster<'a> {
    fn new(shards: &'a [MemorySource], list: &'a [Generation], key: u64) -> Self {
        Self { shards: shards.iter().map(|shard| shard as _).collect(), list, key }
    }

    /// The root and the shards share `budget`, as on one node.
    pub(crate) fn evaluate(&self, distributed: Distributed, text: &str, spread: Spread, budget: &Budget) -> Evaluated {
        let mut evaluated = Evaluated { output: Err(EvalError::Cancelled), rounds: 0, broadcasts: 0, request_bytes_max: 0 };
        let mut next = Ok(Next::Ask(Box::new(Rounds::new(distributed, Some(spread), budget))));
        evaluated.output = loop {
            match next {
                Ok(Next::Ask(mut rounds)) => next = self.ask(&mut rounds, budget, &mut evaluated).and_then(|()| rounds.advance()),
                Ok(Next::Done(steps)) => {
                    evaluated.broadcasts = steps.joins().iter().filter(|join| join.is_broadcast).count();
                    break Ok(steps.output(text));
                }
                Err(error) => break Err(error),
            }
        };
        evaluated
    }

    fn ask(&self, rounds: &mut Rounds, budget: &Budget, evaluated: &mut Evaluated) -> Result<(), EvalError> {
        let request = rounds.distributed().fragment().encode();
        let fragment = Fragment::decode(&request).expect("a fragment");
        evaluated.rounds += 1;
        evaluated.request_bytes_max = evaluated.request_bytes_max.max(request.len());
        assert!(evaluated.rounds < 1_000, "the rounds end");
        let Some((after_ms, to_ms)) = fragment.time_range() else { return Ok(()) };
        let residence = Residence::between(self.list, self.key, after_ms, to_ms);
        for shard in &self.shards {
            let mut answer = Vec::new();
            let take = &mut |frame: Frame| {
                answer.push(Frame::decode(&frame.encode(), &fragment, &Budget::default()).expect("a frame"));
                Ok(())
            };
            match &residence {
                Some(residence) => fragment.execute_resident(*shard, residence, rounds.pass(), budget, take)?,
                None => fragment.execute(*shard, budget, take)?,
            }
            rounds.add(answer)?;
        }
        Ok(())
    }
}

fn times(is_range: bool) -> QueryParams {
    if is_range { QueryParams::range(2 * MINUTE_MS, 15 * MINUTE_MS, 70_000) } else { QueryParams::instant(9 * MINUTE_MS) }
}

/// Joins, also beside, above and inside other operators.
fn joins() -> impl Strategy<Value = String> {
    let around = prop::sample::select(vec![
        "#1",
        "#1",
        "#1 / on () group_left () sum(#2)",
        "#1 or #2",
        "topk(1, #1)",
        "absent(#1)",
        "max_over_time((#1)[3m:1m])",
        "max_over_time((#1)[1s:1h] @ 300)",
        "sum(m * on (pod) group_left () (#1))",
        "count(m unless on (pod) (#1)) + scalar(#2)",
    ]);
    (around, joins::query(), joins::query()).prop_map(|(around, first, second)| around.replace("#1", &first).replace("#2", &second))
}

fn resharded() -> impl Strategy<Value = ([u64; 3], [i64; 2], u64)> {
    let sizes = prop::sample::select(vec![[3, 3, 3], [8, 8, 8], [1, 2, 2], [2, 3, 5], [5, 2, 4]]);
    let from_ms = (0..16_i64, 1..6_i64).prop_map(|(minute, minutes)| [minute * MINUTE_MS, (minute + minutes) * MINUTE_MS]);
    (sizes, from_ms, any::<u64>())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_500))]

    #[test]
    fn c15_joins_at_the_shards_and_passes_give_the_answer_of_one_shard(
        (text, series) in prop_oneof![3 => (joins(), joins::data()), 1 => (invariance::query(), invariance::data())],
        (sizes, from_ms, key) in resharded(),
        // The more shards there are said to be, the fewer moved series fit into a pass.
        shards in prop::sample::select(vec![4, 1 << 17, 1 << 30]),
        (is_range, task_cost) in (any::<bool>(), 0..400_usize),
    ) {
        let (plan, budget) = (distributed(&text, times(is_range)), divided(&Budget::default(), task_cost));
        let one = fingerprint(plan.evaluate(&text, &[&MemorySource::new(series.clone())], &budget));
        let (list, sources) = in_generations(&series, sizes, from_ms, key);
        let evaluated = Cluster::new(&sources, &list, key).evaluate(plan, &text, Spread { shards, is_frugal: true, ..SPREAD }, &budget);
        prop_assert_eq!(fingerprint(evaluated.output), one, "{}", text);
        prop_assert!(budget.reserve(promql::budget::SAMPLES_MAX_DEFAULT, promql::budget::BYTES_MAX_DEFAULT).is_ok(), "all memory is released");
    }
}

/// Containers of pods. Every other pod moves to another team after eight minutes.
fn site(pods: usize, containers: usize) -> Vec<RawSeries> {
    let many =
        (0..pods * containers).map(|i| series(&[("__name__", "m"), ("pod", &(i % pods).to_string()), ("cpu", &i.to_string())], !0, 1.0));
    let info = |pod: usize, team: &str, minutes: u16| {
        let mut one = series(&[("__name__", "info"), ("pod", &pod.to_string()), ("team", team), ("uid", &"u".repeat(200))], minutes, 0.0);
        one.values.fill(1.0);
        one.values[8..].iter_mut().take(usize::from(minutes == 0x1ff)).for_each(|value| *value = model::sample::stale_nan());
        one
    };
    let infos =
        (0..pods).flat_map(|pod| if pod % 2 == 0 { vec![info(pod, "x", !0)] } else { vec![info(pod, "x", 0x1ff), info(pod, "y", 0xff00)] });
    many.chain(infos).collect()
}

#[test]
fn c15_a_large_join_answers_on_many_shards_within_the_limits_of_one() {
    let (series, params) = (site(200, 100), QueryParams::range(0, 15 * MINUTE_MS, MINUTE_MS));
    let (whole, shards) = (MemorySource::new(series.clone()), placed(&series, 8, 7));
    for text in [JOIN, "sum(m and on (pod) info{team=\"y\"})", "count(m unless on (pod) info{team=\"y\"})"] {
        let (general, small) = (distributed(text, params), Budget::new(3_500, 1 << 20));
        let one = fingerprint(general.for_one_shard().unwrap().evaluate(text, &[&whole], &small));
        assert_eq!(one, fingerprint(general.evaluate(text, &[&whole], &Budget::default())));
        assert!(general.evaluate(text, &[&whole], &small).is_err(), "the rows of {text} do not fit");
        let evaluated = Cluster::new(&shards, &[], 7).evaluate(general, text, Spread { remote_shards: 5, ..SPREAD }, &small);
        assert_eq!((fingerprint(evaluated.output), evaluated.rounds, evaluated.broadcasts), (one, 3, 1));
        assert!(evaluated.request_bytes_max < 300 * 40, "only the labels of the join are sent, and a constant once");
    }
}

#[test]
fn the_sizes_of_its_sides_decide_where_a_join_runs() {
    let chosen = |series: Vec<RawSeries>, remote_shards| {
        let (plan, shards, budget) = (distributed(JOIN, times(true)), placed(&series, 4, 7), Budget::default());
        let one = fingerprint(plan.evaluate(JOIN, &[&MemorySource::new(series)], &budget));
        let evaluated = Cluster::new(&shards, &[], 7).evaluate(plan, JOIN, Spread { remote_shards, ..SPREAD }, &budget);
        assert_eq!(fingerprint(evaluated.output), one);
        (evaluated.rounds, evaluated.broadcasts)
    };
    assert_eq!(chosen(site(100, 4), 4), (1, 0), "a small join takes no more rounds");
    assert_eq!(chosen(site(2_000, 1), 0), (3, 1), "shards on the asked node share a side of any size");
    assert_eq!(chosen(site(2_000, 1), 4), (3, 0), "a large side is not sent to other nodes");
    let mut ambiguous = site(100, 40);
    ambiguous.push(series(&[("__name__", "m"), ("pod", "0"), ("cpu", "0"), ("team", "z")], !0, 1.0));
    assert_eq!(chosen(ambiguous, 0), (4, 0), "only the root can see that results collide");
}

#[test]
fn c8_moved_series_that_do_not_fit_at_once_come_in_passes() {
    let times: Vec<i64> = (0..2_000).map(|i| i * 15_000).collect();
    let one = |i: usize| {
        let labels = Labels::from_pairs([("__name__", "m"), ("i", &*i.to_string())]);
        RawSeries::floats(labels, times.clone(), times.iter().map(|t| (*t as f64).sin() + i as f64).collect())
    };
    let series: Vec<RawSeries> = (0..600).map(one).collect();
    let (text, small) = ("sum(avg_over_time(m[30d]))", Budget::new(1_000, 4 << 20));
    let plan = distributed(text, QueryParams::instant(30_000_000));
    let whole = plan.evaluate(text, &[&MemorySource::new(series.clone())], &small);
    let (list, shards) = in_generations(&series, [4, 8, 8], [29_000_000, 40_000_000], 7);
    let evaluated = Cluster::new(&shards, &list, 7).evaluate(plan, text, Spread { shards: 8, ..SPREAD }, &small);
    assert_eq!(evaluated.output.as_ref().unwrap().stats.samples_read, whole.as_ref().unwrap().stats.samples_read);
    assert_eq!(fingerprint(evaluated.output), fingerprint(whole));
    // Each of four shards has 2.4 MB of them, and sends up to 128 KiB at a time.
    assert!((19..80).contains(&evaluated.rounds), "{}", evaluated.rounds);
}

#[test]
fn explain_shows_where_a_join_ran() {
    let (series, general, budget) = (site(10, 200), distributed(JOIN, times(false)), Budget::default());
    let shown = |distributed: Distributed, spread: Option<Spread>| {
        let (mut rounds, whole) = (Box::new(Rounds::new(distributed, spread, &budget)), [MemorySource::new(series.clone())]);
        let mut evaluated = Evaluated { output: Err(EvalError::Cancelled), rounds: 0, broadcasts: 0, request_bytes_max: 0 };
        let sum = loop {
            Cluster::new(&whole, &[], 7).ask(&mut rounds, &budget, &mut evaluated).unwrap();
            match rounds.advance().unwrap() {
                Next::Ask(next) => rounds = next,
                Next::Done(steps) => break general.explain(JOIN, steps.joins()),
            }
        };
        let join = &sum.inputs[0];
        (sum.merge, join.site, join.join, join.inputs[0].merge, join.inputs[1].merge)
    };
    assert_eq!(shown(general.clone(), None), (None, "root", None, Some("series"), Some("series")));
    assert_eq!(shown(general.clone(), Some(SPREAD)), (Some("exact states"), "shards", Some("broadcast"), None, Some("series")));
    assert_eq!(shown(general.for_one_shard().unwrap(), None), (Some("exact states"), "shards", Some("local"), None, None));
}
