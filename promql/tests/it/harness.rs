//! What the tests of rules share.

use model::hash::{jump_hash, placement_hash};
use model::{Generation, Matcher, ShardId};
use promql::parse::{Options, parse_with};
use promql::script::{Settings, run};
use promql::{
    Budget, Distributed, EvalError, Fragment, Frame, Gather, MemorySource, Plan, QueryOutput, QueryParams, RawSeries, Residence, Select,
    SelectId, SeriesSource, Steps, Workers,
};
use proptest::prelude::*;

/// Runs a script with names dropped at once, as the server does, and at the end of queries; both must answer as it expects.
pub(crate) fn check(script: &str) {
    check_eager(script);
    check_delayed(script);
}

/// Runs a script with names dropped by each operator.
pub(crate) fn check_eager(script: &str) {
    check_with(script, Settings { delayed_name_removal: false, ..Settings::prometheus() });
}

/// Runs a script with names dropped at the end of queries.
pub(crate) fn check_delayed(script: &str) {
    check_with(script, Settings::prometheus());
}

/// Runs a script; all of it must be answered as it expects.
pub(crate) fn check_with(script: &str, settings: Settings<'_>) {
    let report = run(script, settings).expect("a script");
    assert_eq!(report.failures, [], "wrong answers");
    assert!(report.evals > 0);
}

/// Evaluates one query.
pub(crate) fn evaluate(query: &str, params: QueryParams, source: &MemorySource, budget: &Budget) -> Result<QueryOutput, EvalError> {
    let expr = parse_with(query, Options::ALL).expect(query);
    Plan::new(&expr, params).expect(query).evaluate(query, source, budget)
}

/// The whole answer, floats in the digits that tell them apart.
pub(crate) fn fingerprint(answer: Result<QueryOutput, EvalError>) -> String {
    match answer {
        Err(error) => format!("error {error}"),
        Ok(QueryOutput { value, warnings, infos, stats }) => format!("{value:?} {warnings:?} {infos:?} {:?}", stats.samples_per_step),
    }
}

/// Whether two evaluations that look at the operators in different orders agree: of several errors each may tell another.
pub(crate) fn agree(a: &str, b: &str) -> bool {
    a == b || (a.starts_with("error ") && b.starts_with("error "))
}

/// As [`agree`] where one evaluation was of parts of the steps: each counts anew which buckets it repaired for all steps or for windows that
/// overlap.
pub(crate) fn agree_in_parts(a: &str, b: &str) -> bool {
    let uncounted = |text: &str| -> String {
        // `…, over 12 samples from 1970-… to 1970-… (1:43)`
        let (first, rest) = text.split_once(" samples from ").unwrap_or((text, ""));
        let rest = rest.split(" samples from ").map(|piece| piece.trim_start_matches(|c| c != '('));
        [first].into_iter().chain(rest).map(|piece| piece.trim_end_matches(char::is_numeric)).collect()
    };
    a == b || agree(&uncounted(a), &uncounted(b))
}

/// The answer of shards that talk in bytes.
pub(crate) fn over_the_wire(
    distributed: &Distributed,
    text: &str,
    shards: &[MemorySource],
    budget: &Budget,
) -> Result<QueryOutput, EvalError> {
    within_over_the_wire(distributed, &[], text, shards, budget)
}

/// The same of shards that read only series within `sets`.
pub(crate) fn within_over_the_wire(
    distributed: &Distributed,
    sets: &[Vec<Matcher>],
    text: &str,
    shards: &[MemorySource],
    budget: &Budget,
) -> Result<QueryOutput, EvalError> {
    let mut gather = Gather::new(distributed, budget);
    ask(&mut gather, &distributed.fragment().within(sets), shards, None, budget)?;
    gather.finish(distributed, text)
}

/// Adds what shards answer to a fragment, all of it in bytes; where series have moved, what they answer of those that stay, and the others.
pub(crate) fn ask<'s>(
    gather: &mut Gather,
    fragment: &Fragment,
    shards: impl IntoIterator<Item = &'s MemorySource>,
    residence: Option<&Residence>,
    budget: &Budget,
) -> Result<(), EvalError> {
    let fragment = &Fragment::decode(&fragment.encode()).expect("a fragment reads what it wrote");
    for shard in shards {
        let mut answer = Vec::new();
        let take = &mut |frame: Frame| {
            answer.push(Frame::decode(&frame.encode(), fragment, budget).expect("a frame reads what it wrote"));
            Ok(())
        };
        match residence {
            Some(residence) => fragment.execute_resident(shard, residence, None, budget, take)?,
            None => fragment.execute(shard, budget, take)?,
        }
        gather.add(answer)?;
    }
    Ok(())
}

/// The steps of a plan over one shard.
pub(crate) fn steps_of(plan: Plan, source: &MemorySource, budget: &Budget) -> Result<Steps, EvalError> {
    let distributed = Distributed::new(plan);
    let mut gather = Gather::new(&distributed, budget);
    let mut answer = Vec::new();
    distributed.fragment().execute(source, budget, &mut |frame| {
        answer.push(frame);
        Ok(())
    })?;
    gather.add(answer)?;
    gather.finish_steps(&distributed)
}

/// The budget with three cores and tasks so small that a few series are divided.
pub(crate) fn divided(budget: &Budget, task_cost: usize) -> Budget {
    budget.clone().with_workers(Workers::new(3).with_task_cost(task_cost))
}

/// The answer is the same with all operators in one place, over one shard, and over several, whether those talk in bytes or not.
pub(crate) fn check_shards(plan: Plan, text: &str, series: &[RawSeries], key: u64, budget: &Budget) -> Result<(), TestCaseError> {
    let all = MemorySource::new(series.to_vec());
    let whole = fingerprint(Distributed::raw(plan.clone()).evaluate(text, &[&all], budget));
    let distributed = Distributed::new(plan);
    let one = fingerprint(distributed.evaluate(text, &[&all], budget));
    prop_assert!(agree(&whole, &one), "{}\n{}\n{}", text, whole, one);
    prop_assert_eq!(&one, &fingerprint(distributed.evaluate(text, &[&all], &divided(budget, key as usize % 400))), "{} in parts", text);
    if let Some(better) = distributed.for_one_shard() {
        let pushed = fingerprint(over_the_wire(&better, text, std::slice::from_ref(&all), &divided(budget, key as usize % 400)));
        prop_assert!(agree(&one, &pushed), "{} on one shard\n{}\n{}", text, one, pushed);
    }
    for shards in [2, 3, 7] {
        let sources = placed(series, shards, key);
        let here: Vec<&dyn SeriesSource> = sources.iter().map(|source| source as _).collect();
        prop_assert_eq!(&one, &fingerprint(distributed.evaluate(text, &here, budget)), "{} over {} shards", text, shards);
        prop_assert_eq!(&one, &fingerprint(over_the_wire(&distributed, text, &sources, budget)), "{} over {} shards", text, shards);
    }
    Ok(())
}

/// The series of each shard, placed as a cluster places them.
pub(crate) fn placed(series: &[RawSeries], shards: u32, key: u64) -> Vec<MemorySource> {
    let mut of_shards = vec![Vec::new(); shards as usize];
    for one in series {
        of_shards[jump_hash(placement_hash(&one.labels, key), shards) as usize].push(one.clone());
    }
    of_shards.into_iter().map(MemorySource::new).collect()
}

/// Shards of three generations, the second and the third from `from_ms` on, and what each holds.
pub(crate) fn in_generations(series: &[RawSeries], sizes: [u64; 3], from_ms: [i64; 2], key: u64) -> (Vec<Generation>, Vec<MemorySource>) {
    let shards = |size: u64| (0..size).map(ShardId).collect::<Vec<_>>();
    let generation = |(number, (from_ms, size))| Generation { generation: number, rev: number, from_ms, shards: shards(size) };
    let list = (1..).zip([i64::MIN, from_ms[0], from_ms[1]].into_iter().zip(sizes)).map(generation).collect();
    let mut held = vec![Vec::new(); sizes.into_iter().max().unwrap_or(1) as usize];
    let ends_ms = [i64::MIN, from_ms[0] - 1, from_ms[1] - 1, i64::MAX];
    for one in series {
        for (size, span) in sizes.into_iter().zip(ends_ms.windows(2)) {
            held[jump_hash(placement_hash(&one.labels, key), size as u32) as usize].push(one.view().between(span[0], span[1]).to_raw());
        }
    }
    (list, held.into_iter().map(MemorySource::new).collect())
}

/// All series of a source.
pub(crate) fn all_series(source: &MemorySource) -> Vec<RawSeries> {
    let everything =
        Select { id: SelectId(0), matchers: Vec::new(), within: Vec::new(), start_ms: i64::MIN, end_ms: i64::MAX, newest_only: false };
    source.select(&everything, None).expect("memory can be read").series.iter().map(|series| RawSeries::clone(series)).collect()
}

/// Runs a script over one shard and over three that talk in bytes.
pub(crate) fn check_sharded(script: &str, delayed_name_removal: bool) {
    let evaluate = |plan: &Plan, text: &str, source: &MemorySource, budget: &Budget| {
        over_the_wire(&Distributed::new(plan.clone()), text, &placed(&all_series(source), 3, 42), budget)
    };
    let settings = Settings { delayed_name_removal, ..Settings::prometheus() };
    check_with(script, settings);
    check_with(script, Settings { evaluate: &evaluate, ..settings });
}
