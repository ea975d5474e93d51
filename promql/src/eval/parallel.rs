//! Evaluates operators that look at one series at a time on several threads.
//!
//! The series of the selector below them are divided into ranges, and each range gets an evaluator of its own. Results come in the order of
//! the ranges. If a range fails, the calling thread evaluates again alone, so errors and limits do not depend on the number of threads.

use super::block::{Block, row_bytes};
use super::function::Function;
use super::labels::is_unique_without_name;
use super::{Evaluator, Sink};
use crate::annotations::Annotations;
use crate::ast::ValueType;
use crate::error::EvalError;
use crate::plan::{NodeId, NodeKind, Plan, RangeInput};
use crate::source::{GatheredSource, Needs, RawSeries, SelectId, SourceError, Split};
use crate::stats::Seen;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

/// Operators above a selector that one thread evaluates together.
const OPERATORS_MAX: usize = 32;
/// The scrape interval that cost estimates assume.
const INTERVAL_MS: u64 = 15_000;
/// The cost of finding a series and handling its labels, in samples.
pub(crate) const SERIES_COST: usize = 64;
/// Each task opens its own iterators in storage, so more tasks would only add overhead.
const TASKS_PER_CORE_MAX: usize = 32;
/// Long series that share a task if every core still gets one. Storage reads neighbors together, and they reuse buffers and timestamps.
const NEIGHBORS_MAX: usize = 16;
/// Such a task costs at most as much as this many ordinary ones.
const NEIGHBOR_TASKS_MAX: usize = 128;
/// Results that wait for the next operator take about this much memory, and at most a sixteenth of the query's.
const ROUND_BYTES: usize = 32 << 20;
/// Tasks for each core in one round, so that the threads finish at about the same time.
const ROUND_TASKS_PER_CORE: usize = 4;

/// Some of the series of a selector. The evaluator reads these in place of all.
#[derive(Clone)]
pub(crate) struct Part<'p> {
    pub(super) select: SelectId,
    pub(super) split: Arc<Split<'p>>,
    pub(super) positions: Range<usize>,
    pub(super) needs: Arc<Needs>,
    /// Whether the series are in memory, where they were counted when they were read.
    pub(super) is_kept: bool,
}

impl Part<'_> {
    fn tasks(&self, per_task: usize) -> usize {
        self.positions.len().div_ceil(per_task)
    }

    fn of_task(&self, task: usize, per_task: usize) -> Self {
        let start = self.positions.start + task * per_task;
        Self { positions: start..self.positions.end.min(start + per_task), ..self.clone() }
    }
}

/// What an evaluator collects beside its results.
#[derive(Default)]
struct Collected {
    annotations: Annotations,
    seen: Seen,
    series_read: u64,
    samples_read: u64,
}

impl Collected {
    fn add(&mut self, evaluator: Evaluator<'_>) {
        self.annotations.merge(evaluator.annotations);
        self.seen.grow_and_merge(&evaluator.seen);
        self.series_read += evaluator.stats.series_read;
        self.samples_read += evaluator.stats.samples_read;
    }
}

/// Returns whether evaluating again on one thread cannot change the outcome.
fn is_final(error: &EvalError) -> bool {
    matches!(error, EvalError::Cancelled | EvalError::TimedOut | EvalError::Source(_))
}

impl<'p> Evaluator<'p> {
    /// Returns all series below `id`, if each series of `id` depends on only one of them and the source can divide them.
    pub(super) fn whole_input(&mut self, id: NodeId) -> Result<Option<Part<'p>>, EvalError> {
        let needs = self.needs.take_if(|(node, _)| *node == id).map(|(_, needs)| needs);
        let Some(select) = self.part.is_none().then(|| self.selector_below(id)).flatten() else { return Ok(None) };
        let is_kept = self.kept.contains_key(&select) || self.read.contains_key(&select);
        let split = if is_kept { Some(Split::of_series(self.read(select)?)) } else { self.source.split(self.plan.select(select))? };
        let needs = Arc::new(needs.unwrap_or_default());
        Ok(split.map(|split| Part { select, positions: 0..split.series, split: Arc::new(split), needs, is_kept }))
    }

    /// Returns the selector on whose series those of `id` depend one by one, if this evaluator reads it.
    pub(super) fn selector_below(&self, mut id: NodeId) -> Option<SelectId> {
        for _ in 0..OPERATORS_MAX {
            if self.imports.contains_key(&id) || self.segments.contains_key(&id) {
                return None;
            }
            match self.node(id).kind {
                NodeKind::Vector { select, .. } | NodeKind::Matrix { input: RangeInput::Select(select), .. } => return Some(select),
                _ => id = only_input(self.plan, id)?,
            }
        }
        None
    }

    fn series_per_task(&self, id: Option<NodeId>, select: SelectId, series: usize) -> usize {
        let (select, workers) = (self.plan.select(select), self.budget.workers());
        let samples = if select.newest_only { 1 } else { select.end_ms.abs_diff(select.start_ms) / INTERVAL_MS };
        let steps = id.map_or(0, |id| self.node(id).grid.steps);
        let cost = usize::try_from(samples).unwrap_or(usize::MAX).saturating_add(steps).saturating_add(SERIES_COST);
        let neighbors = workers.items_per_task(cost.div_ceil(NEIGHBOR_TASKS_MAX)).min(NEIGHBORS_MAX);
        let tasks = series.div_ceil(neighbors).max(1).next_multiple_of(workers.cores());
        workers.items_per_task(cost).max(series.div_ceil(tasks)).max(series / (workers.cores() * TASKS_PER_CORE_MAX))
    }

    /// Returns a function that creates the evaluator for a part on any thread.
    fn forks(&self) -> impl Fn(Part<'p>) -> Self + Sync + use<'p> {
        static NO_SERIES: LazyLock<GatheredSource> = LazyLock::new(GatheredSource::default);
        let (plan, budget, steps, tile_bytes, names_unread) =
            (self.plan, self.budget, self.seen.steps(), self.tile_bytes, self.names_unread);
        let (thinnings, ordered) = (Arc::clone(&self.thinnings), Arc::clone(&self.ordered));
        move |part| Self {
            seen: Seen::new(steps),
            part: Some(part),
            tile_bytes,
            names_unread,
            ..Self::with(plan, &*NO_SERIES, budget, Arc::clone(&thinnings), Arc::clone(&ordered))
        }
    }

    fn absorb(&mut self, collected: Collected) {
        self.annotations.merge(collected.annotations);
        self.seen.merge(&collected.seen);
        self.stats.series_read += collected.series_read;
        self.stats.samples_read += collected.samples_read;
    }

    /// Runs `work` on this thread, with `part` in place of all series of its selector.
    fn with_part<T>(&mut self, part: Part<'p>, work: impl FnOnce(&mut Self) -> T) -> T {
        self.part = Some(part);
        let outcome = work(self);
        self.part = None;
        outcome
    }

    /// Calls `work`, which streams `input` into a state, for each part of the series. Returns the states of all threads.
    pub(crate) fn fold_input<S: Default + Send>(
        &mut self,
        input: NodeId,
        work: impl Fn(&mut Self, &mut S) -> Result<(), EvalError> + Sync,
    ) -> Result<Vec<S>, EvalError> {
        let alone = |evaluator: &mut Self| {
            let mut state = S::default();
            work(evaluator, &mut state).map(|()| vec![state])
        };
        let Some(all) = self.whole_input(input)? else { return alone(self) };
        let per_task = self.series_per_task(Some(input), all.select, all.positions.len());
        let select = all.select;
        let states = if all.tasks(per_task) > 1 { self.fold_tasks(&all, per_task, &work)? } else { None };
        let states = match states {
            Some(states) => states,
            None => self.with_part(all, alone)?,
        };
        self.let_go(select);
        Ok(states)
    }

    /// As [`Self::fold_input`], but returns `None` if the series cannot be divided or `work` fails. `input` can then be evaluated again.
    pub(crate) fn try_fold_input<S: Default + Send>(
        &mut self,
        input: NodeId,
        work: impl Fn(&mut Self, &mut S) -> Result<(), EvalError> + Sync,
    ) -> Result<Option<Vec<S>>, EvalError> {
        let Some(all) = self.whole_input(input)? else { return Ok(None) };
        let per_task = self.series_per_task(Some(input), all.select, all.positions.len());
        Ok(self.fold_tasks(&all, per_task, &work)?.inspect(|_| self.let_go(all.select)))
    }

    /// Gives each task an evaluator of its own. Returns `None`, and keeps nothing of them, after an error that is not final.
    fn fold_tasks<S: Default + Send>(
        &mut self,
        all: &Part<'p>,
        per_task: usize,
        work: &(impl Fn(&mut Self, &mut S) -> Result<(), EvalError> + Sync),
    ) -> Result<Option<Vec<S>>, EvalError> {
        let fork = self.forks();
        let outcome = self.budget.workers().fold(all.tasks(per_task), |(state, collected): &mut (S, Collected), task| {
            let mut evaluator = fork(all.of_task(task, per_task));
            work(&mut evaluator, state).map(|()| collected.add(evaluator))
        });
        let (states, collected): (Vec<S>, Vec<Collected>) = match outcome {
            Ok(states) => states.into_iter().unzip(),
            Err(error) if is_final(&error) => return Err(error),
            Err(_) => return Ok(None),
        };
        collected.into_iter().for_each(|collected| self.absorb(collected));
        Ok(Some(states))
    }

    /// Streams `id`, whose input is `all`. The threads work in rounds, and `sink` takes the results of each round in order.
    pub(super) fn stream_parts(&mut self, id: NodeId, mut all: Part<'p>, sink: Sink<'_, 'p>) -> Result<(), EvalError> {
        let (select, workers) = (all.select, self.budget.workers());
        let round_bytes = ROUND_BYTES.min(usize::try_from(self.budget.bytes_max() / 16).unwrap_or(usize::MAX));
        let per_round = round_bytes / row_bytes(self.node(id).grid.steps);
        let per_task = self.series_per_task(Some(id), select, all.positions.len());
        let is_divided = all.positions.len() > per_task && (2..=per_round).contains(&workers.cores());
        let per_task = per_task.min(per_round / (workers.cores() * ROUND_TASKS_PER_CORE)).max(1);
        while is_divided && !all.positions.is_empty() {
            let round = all.of_task(0, per_round);
            let results = match self.round(id, &round, per_task, round_bytes) {
                Ok(results) => results,
                Err(error) if is_final(&error) => return Err(error),
                Err(_) => break,
            };
            all.positions.start = round.positions.end;
            for (blocks, collected) in results {
                self.absorb(collected);
                blocks.into_iter().try_for_each(|block| sink(self, block))?;
            }
        }
        if !is_divided || !all.positions.is_empty() {
            self.with_part(all, |evaluator| evaluator.compute(id, sink))?;
        }
        self.let_go(select);
        Ok(())
    }

    fn round(&self, id: NodeId, round: &Part<'p>, per_task: usize, round_bytes: usize) -> Result<Vec<(Vec<Block>, Collected)>, EvalError> {
        let (fork, bytes) = (self.forks(), AtomicUsize::new(0));
        self.budget.workers().map(round.tasks(per_task), |task| {
            let (mut evaluator, mut blocks, mut collected) = (fork(round.of_task(task, per_task)), Vec::new(), Collected::default());
            evaluator.stream(id, &mut |evaluator, mut block| {
                block.shrink();
                // Native histograms make rows much larger than estimated.
                if bytes.fetch_add(block.heap_bytes(), Ordering::Relaxed) > 2 * round_bytes {
                    return Err(EvalError::TooManyBytes { limit_bytes: round_bytes as u64 });
                }
                blocks.push(block.hold(evaluator.budget)?);
                Ok(())
            })?;
            collected.add(evaluator);
            Ok((blocks, collected))
        })
    }

    /// Reads all series of a selector into memory, sorted by labels.
    pub(super) fn read_all(&self, id: SelectId) -> Result<Vec<Arc<RawSeries>>, EvalError> {
        let (select, thinning, budget) = (self.plan.select(id), self.thinnings.get(&id), self.budget);
        let Some(split) = self.source.split(select)? else { return Ok(self.source.select(select, thinning)?.series) };
        let per_task = self.series_per_task(None, id, split.series);
        let parts = budget.workers().map(split.series.div_ceil(per_task), |task| {
            let (mut series, mut held) = (Vec::new(), Vec::new());
            let positions = task * per_task..split.series.min((task + 1) * per_task);
            (split.visit)(positions, thinning, &Needs::default(), &mut |one| {
                budget.check()?;
                let one = one.to_raw();
                held.push(budget.reserve(0, one.heap_bytes() as u64)?);
                series.push(Arc::new(one));
                Ok(())
            })?;
            series.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
            Ok::<_, EvalError>((series, held))
        });
        let parts = parts.map_err(|error| match error {
            EvalError::Source(SourceError::Refused(error)) => *error,
            error => error,
        })?;
        let mut all: Vec<Arc<RawSeries>> = parts.into_iter().flat_map(|(series, _)| series).collect();
        // The stable sort merges the sorted runs.
        all.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok(all)
    }
}

/// Returns the input of an operator that maps each series to at most one, without comparing it with others.
pub(super) fn only_input(plan: &Plan, id: NodeId) -> Option<NodeId> {
    use Function as F;
    let kind = &plan.node(id).kind;
    let (input, keeps_name) = match kind {
        NodeKind::StepInvariant(input) => (*input, true),
        NodeKind::Matrix { input: RangeInput::Subquery(input), .. } if plan.node(*input).grid.steps > 0 => (*input, true),
        NodeKind::Negate(input) => (*input, false),
        NodeKind::Call { function: F::Range(function), args } => (*args.get(function.range_argument())?, function.keeps_name()),
        NodeKind::Call {
            function: F::Math(_) | F::Clamp { .. } | F::Round | F::Date(_) | F::Timestamp | F::HistogramStatistic(_),
            args,
        } => (*args.first()?, false),
        NodeKind::Binary { op, left, right, matching: None, return_bool } => {
            (if plan.node(*left).value_type == ValueType::Scalar { *right } else { *left }, op.is_comparison() && !return_bool)
        }
        _ => return None,
    };
    let is_unique = keeps_name || plan.params.delayed_name_removal || is_unique_without_name(plan, input);
    let is_series = matches!(plan.node(input).value_type, ValueType::Vector | ValueType::Matrix);
    let others_are_constant = kind.children().into_iter().all(|child| child == input || is_constant(plan, child, OPERATORS_MAX));
    (is_series && is_unique && others_are_constant).then_some(input)
}

fn is_constant(plan: &Plan, id: NodeId, depth: usize) -> bool {
    let kind = &plan.node(id).kind;
    depth > 0 && kind.select().is_none() && kind.children().into_iter().all(|child| is_constant(plan, child, depth - 1))
}
