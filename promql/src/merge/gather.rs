//! The shares of all shards become one, and the root is computed of it.

use super::rounds::Earlier;
use crate::annotations::Annotations;
use crate::budget::{Budget, Reservation};
use crate::error::EvalError;
use crate::eval::Evaluator;
use crate::eval::aggregate::Partial;
use crate::eval::block::Block;
use crate::eval::import::Import;
use crate::eval::labels::differ_in_type;
use crate::frame::{Done, Failure, Frame, Piece};
use crate::plan::NodeId;
use crate::plan::explain::JoinAtShards;
use crate::plan::fragment::{Distributed, Entry, Fragment, Merge};
use crate::plan::residence::Pass;
use crate::source::{GatheredSource, RawSeries, SelectId, SeriesSource, histogram_bytes, histogram_samples};
use crate::stats::{Seen, Stats};
use crate::value::{QueryOutput, Series, Value};
use model::Labels;
use std::collections::HashMap;
use std::sync::Arc;

/// Takes the answers of all shards in any order. States are merged as they come, so that they take the room of one shard's.
#[derive(Debug)]
pub struct Gather {
    shares: Vec<Share>,
    failure: Option<Failure>,
    annotations: Annotations,
    stats: Stats,
    /// What all shards looked at for each export.
    seen: Vec<Seen>,
    budget: Budget,
    held: Vec<Reservation>,
    moved: Moved,
    large_reads: Vec<u64>,
    /// What earlier rounds looked at for the sides of joins, by the aggregations above them.
    seen_before: Vec<(NodeId, Seen)>,
    joins: Vec<JoinAtShards>,
}

/// What has come in this pass of the series that are spread over shards.
#[derive(Debug, Default)]
struct Moved {
    parts: Vec<MovedPart>,
    held: Vec<Reservation>,
    /// The lowest hash at which a shard ended early.
    narrowed_to: Option<u64>,
    /// The most that one shard sent.
    answer_bytes_max: u64,
}

/// Moved series of one read of the fragment.
#[derive(Debug)]
struct MovedPart {
    select: SelectId,
    series: Vec<Arc<RawSeries>>,
    /// The placement hash of each series.
    hashes: Vec<u64>,
}

/// What an evaluation collects beside its value.
#[derive(Debug)]
pub(super) struct Beside {
    annotations: Annotations,
    stats: Stats,
    /// The most samples that one shard held at a time.
    shard_samples_peak: u64,
    joins: Vec<JoinAtShards>,
}

/// What has come of one export.
#[derive(Debug)]
enum Share {
    Rows(Vec<Block>, Merge),
    States(Partial),
    Samples(Vec<Arc<RawSeries>>),
}

impl Share {
    fn has_mixed_types(&self) -> bool {
        match self {
            Self::Rows(blocks, _) => differ_in_type(blocks.iter().flat_map(|block| &block.series).map(|meta| &meta.labels)),
            Self::Samples(series) => differ_in_type(series.iter().map(|one| &one.labels)),
            Self::States(_) => false,
        }
    }
}

impl Gather {
    /// Nothing yet.
    #[must_use]
    pub fn new(distributed: &Distributed, budget: &Budget) -> Self {
        let share = |export: &_| match distributed.fragment.merge_of(*export) {
            Merge::States => Share::States(Partial::default()),
            Merge::Samples => Share::Samples(Vec::new()),
            merge => Share::Rows(Vec::new(), merge),
        };
        Self {
            shares: distributed.fragment.exports.iter().map(share).collect(),
            failure: None,
            annotations: Annotations::default(),
            stats: Stats::default(),
            seen: vec![Seen::default(); distributed.fragment.exports.len()],
            budget: budget.clone(),
            held: Vec::new(),
            moved: Moved::default(),
            large_reads: Vec::new(),
            seen_before: Vec::new(),
            joins: distributed.joins_at_shards(),
        }
    }

    /// Takes the whole answer of one shard.
    ///
    /// # Errors
    /// The last frame is missing, or what has come would take more memory than the query may. That a shard could not compute its
    /// share is told at the end, so that of several errors the same is told whichever came first.
    pub fn add(&mut self, answer: Vec<Frame>) -> Result<(), EvalError> {
        if !answer.last().is_some_and(Frame::is_last) {
            return Err(EvalError::BadAnswer { detail: "it has no end".to_owned() });
        }
        let earlier_parts = self.moved.parts.len();
        for frame in answer {
            self.take(frame.0)?;
        }
        let moved_bytes = self.moved.parts[earlier_parts..].iter().flat_map(|part| &part.series).map(|one| one.moved_bytes()).sum();
        self.moved.answer_bytes_max = self.moved.answer_bytes_max.max(moved_bytes);
        Ok(())
    }

    fn take(&mut self, piece: Piece) -> Result<(), EvalError> {
        match piece {
            Piece::Rows { export, block } => match self.shares.get_mut(export) {
                Some(Share::Rows(blocks, _)) => blocks.push(block.account(&self.budget)?),
                _ => return Err(misplaced()),
            },
            Piece::States { export, groups, states } => match self.shares.get_mut(export) {
                Some(Share::States(partial)) => partial.merge(groups, states, &self.budget)?,
                _ => return Err(misplaced()),
            },
            Piece::Samples { export, series } => match self.shares.get_mut(export) {
                Some(Share::Samples(all)) => {
                    let bytes: usize = series.iter().map(|one| one.heap_bytes()).sum();
                    self.held.push(self.budget.reserve(0, bytes as u64)?);
                    all.extend(series);
                }
                _ => return Err(misplaced()),
            },
            Piece::Moved { select, series, hashes } => {
                self.moved.held.push(self.budget.reserve(0, series.iter().map(|one| one.moved_bytes()).sum())?);
                self.moved.parts.push(MovedPart { select, series, hashes });
            }
            Piece::Narrowed { last_hash } => {
                self.moved.narrowed_to = Some(self.moved.narrowed_to.map_or(last_hash, |to| to.min(last_hash)))
            }
            Piece::Large { series } => {
                self.large_reads.resize(series.len(), 0);
                self.large_reads.iter_mut().zip(series).for_each(|(all, series)| *all = all.saturating_add(series));
            }
            Piece::Done(done) => {
                let Done { annotations, stats, seen } = *done;
                let grown: usize = self.seen.iter().zip(&seen).map(|(all, seen)| seen.steps().saturating_sub(all.steps())).sum();
                self.held.push(self.budget.reserve(0, grown as u64 * Seen::STEP_BYTES)?);
                self.seen.iter_mut().zip(&seen).for_each(|(all, seen)| all.grow_and_merge(seen));
                self.note(annotations, &stats, stats.samples_peak);
            }
            Piece::Failed(failure) => {
                self.failure = Some(match self.failure.take() {
                    Some(known) => known.first(*failure),
                    None => *failure,
                });
            }
        }
        Ok(())
    }

    /// Starts with what an earlier round found out beside the side of a join.
    pub(super) fn include(&mut self, Earlier { aggregation, beside, seen, .. }: &Earlier) {
        self.note(beside.annotations.clone(), &beside.stats, beside.shard_samples_peak);
        self.seen_before.push((*aggregation, seen.clone()));
        self.joins.extend(&beside.joins);
    }

    fn note(&mut self, annotations: Annotations, stats: &Stats, shard_samples_peak: u64) {
        self.annotations.merge(annotations);
        self.stats.series_read += stats.series_read;
        self.stats.samples_read += stats.samples_read;
        self.stats.samples_peak = self.stats.samples_peak.max(shard_samples_peak);
    }

    /// The first error of a shard so far.
    pub(super) fn failure(&self) -> Option<&EvalError> {
        self.failure.as_ref().map(|failure| &failure.error)
    }

    /// The sizes of the guarded reads, added over the shards that found one too large.
    pub(super) fn large_reads(&self) -> &[u64] {
        &self.large_reads
    }

    /// Computes the share of the moved series of a pass, whose samples have all come. Returns the next pass, if there is one.
    pub(super) fn end_pass(&mut self, fragment: &Fragment, pass: Option<Pass>) -> Result<Option<Pass>, EvalError> {
        let Moved { parts, held: _held, narrowed_to, answer_bytes_max } = std::mem::take(&mut self.moved);
        let last_hash = pass.map_or(u64::MAX, |pass| narrowed_to.unwrap_or(u64::MAX).clamp(pass.first_hash, pass.last_hash));
        if !parts.is_empty() {
            // Another shard may lack the series beyond.
            let complete = |MovedPart { select, mut series, hashes }| {
                let mut hashes = hashes.into_iter();
                series.retain(|_| hashes.next().is_none_or(|hash| hash <= last_hash));
                (select, series)
            };
            let empty = fragment.selects().iter().map(|select| (select.id, Vec::new()));
            let (source, budget) = (GatheredSource::of_shared(parts.into_iter().map(complete).chain(empty)), self.budget.clone());
            let fragment = Fragment { guards: Vec::new(), ..fragment.clone() };
            fragment.execute(&source, &budget, &mut |frame| self.take(frame.0))?;
        }
        Ok(pass.and_then(|pass| pass.next(last_hash, answer_bytes_max)))
    }

    /// Computes the root of the plan. CPU-bound. `query` is the text that was parsed, for the positions of annotations.
    ///
    /// # Errors
    /// A shard failed, the budget ended, or the data does not fit the query (duplicate series and the like).
    pub fn finish(self, distributed: &Distributed, query: &str) -> Result<QueryOutput, EvalError> {
        self.finish_steps(distributed).map(|part| part.output(query))
    }

    /// As [`Self::finish`], where `distributed` is of some steps of a query.
    ///
    /// # Errors
    /// As [`Self::finish`].
    pub fn finish_steps(self, distributed: &Distributed) -> Result<Steps, EvalError> {
        let (value, Beside { annotations, stats, shard_samples_peak, joins }) = self.evaluate(distributed, |evaluator| evaluator.run())?;
        Ok(Steps { value, annotations, stats, shard_samples_peak, joins })
    }

    /// Calls `run` with an evaluator of the root that has the shares of all shards.
    pub(super) fn evaluate<T>(
        mut self,
        distributed: &Distributed,
        run: impl FnOnce(&mut Evaluator<'_>) -> Result<T, EvalError>,
    ) -> Result<(T, Beside), EvalError> {
        self.end_pass(&distributed.fragment, None)?;
        if let Some(failure) = self.failure {
            return Err(failure.error);
        }
        let root = &distributed.root;
        // Everything is in memory here, so little is gained by finding out which of the reads are mixed.
        let is_mixed = distributed.entries != [Entry::Node(root.root)] && self.shares.iter().any(Share::has_mixed_types);
        let root = root.with_mixed_reads(root.selects.iter().filter(|_| is_mixed).map(|select| select.id).collect());
        let (mut imports, mut seen_at_shards) = (HashMap::new(), self.seen_before.into_iter().collect::<HashMap<NodeId, Seen>>());
        for (seen, entry) in self.seen.into_iter().zip(&distributed.entries) {
            if let Entry::Node(node) = entry {
                seen_at_shards.entry(*node).or_default().grow_and_merge(&seen);
            }
        }
        let mut samples: Vec<(SelectId, Vec<Arc<RawSeries>>)> = Vec::new();
        for (share, entry) in self.shares.into_iter().zip(&distributed.entries) {
            match (share, entry) {
                (Share::Samples(series), Entry::Select(select)) => samples.push((*select, series)),
                (Share::Rows(blocks, merge), Entry::Node(node)) => {
                    imports.insert(*node, Import::Rows { blocks, merge });
                }
                (Share::States(partial), Entry::Node(node)) => {
                    imports.insert(*node, Import::States(partial));
                }
                _ => return Err(misplaced()),
            }
        }
        let source = GatheredSource::of_shared(samples);
        let _running = self.budget.workers().enter();
        let mut evaluator = Evaluator::new(&root, &source, &self.budget);
        evaluator.imports = imports;
        evaluator.seen_at_shards = seen_at_shards;
        evaluator.annotations = self.annotations;
        let value = run(&mut evaluator)?;
        let (annotations, of_root) = evaluator.finish();
        // What the root read, shards read before.
        let mut stats = Stats { series_read: self.stats.series_read, samples_read: self.stats.samples_read, ..of_root };
        (stats.samples_peak, stats.bytes_peak) = self.budget.peak();
        Ok((value, Beside { annotations, stats, shard_samples_peak: self.stats.samples_peak, joins: self.joins }))
    }
}

/// The value of a query at some of its steps, and what was told beside it.
#[derive(Debug)]
pub struct Steps {
    value: Value,
    annotations: Annotations,
    stats: Stats,
    /// The most samples that one shard held at a time.
    shard_samples_peak: u64,
    joins: Vec<JoinAtShards>,
}

impl Steps {
    /// The joins that shards computed.
    #[must_use]
    pub fn joins(&self) -> &[JoinAtShards] {
        &self.joins
    }

    /// Adds the value at later steps of the same query.
    pub fn append(&mut self, later: Self) {
        self.annotations.merge(later.annotations);
        self.joins.extend(later.joins);
        self.stats.series_read = self.stats.series_read.max(later.stats.series_read);
        self.stats.samples_read += later.stats.samples_read;
        self.stats.samples_queryable += later.stats.samples_queryable;
        self.stats.samples_per_step.extend(later.stats.samples_per_step);
        self.stats.samples_read_per_step.extend(later.stats.samples_read_per_step);
        self.stats.samples_peak = self.stats.samples_peak.max(later.stats.samples_peak);
        self.stats.bytes_peak = self.stats.bytes_peak.max(later.stats.bytes_peak);
        self.shard_samples_peak = self.shard_samples_peak.max(later.shard_samples_peak);
        let (Value::Matrix(series), Value::Matrix(more)) = (&mut self.value, later.value) else { return };
        let mut places: HashMap<Labels, usize> = series.iter().enumerate().map(|(i, one)| (one.labels.clone(), i)).collect();
        for one in more {
            match places.get(&one.labels) {
                Some(at) => {
                    // Spare capacity would be memory that no budget counts.
                    series[*at].points.reserve_exact(one.points.len());
                    series[*at].points.extend(one.points);
                    series[*at].histograms.extend(one.histograms);
                }
                None => {
                    places.insert(one.labels.clone(), series.len());
                    series.push(one);
                }
            }
        }
        series.sort_by(|a, b| a.labels.cmp(&b.labels));
    }

    /// The lowest sample limit under which the evaluation succeeds, at the root and at every shard.
    #[must_use]
    pub fn samples_needed(&self) -> u64 {
        self.stats.samples_peak.max(self.shard_samples_peak)
    }

    /// As how many samples the value counts toward the sample limit.
    #[must_use]
    pub fn samples(&self) -> u64 {
        let Value::Matrix(series) = &self.value else { return 0 };
        let samples = |one: &Series| one.points.len() as u64 + one.histograms.iter().map(|(_, h)| histogram_samples(h)).sum::<u64>();
        series.iter().map(samples).sum()
    }

    /// Bytes that the value takes.
    #[must_use]
    pub fn heap_bytes(&self) -> u64 {
        let Value::Matrix(series) = &self.value else { return 0 };
        let histograms = |one: &Series| one.histograms.iter().map(|(_, h)| histogram_bytes(h)).sum::<usize>();
        let bytes = |one: &Series| size_of::<Series>() + one.labels.heap_bytes() + one.points.len() * 16 + histograms(one);
        series.iter().map(bytes).sum::<usize>() as u64
    }

    /// The whole answer. `query` is the text that was parsed, for the positions of annotations.
    #[must_use]
    pub fn output(self, query: &str) -> QueryOutput {
        let (warnings, infos) = self.annotations.render(query);
        QueryOutput { value: self.value, warnings, infos, stats: self.stats }
    }
}

fn misplaced() -> EvalError {
    EvalError::BadAnswer { detail: "a frame is of another kind than its export".to_owned() }
}

impl Distributed {
    /// Evaluates in this process, each source a shard.
    ///
    /// # Errors
    /// As [`Gather::finish`].
    pub fn evaluate(&self, query: &str, shards: &[&dyn SeriesSource], budget: &Budget) -> Result<QueryOutput, EvalError> {
        let mut gather = Gather::new(self, budget);
        if !self.fragment.is_empty() {
            for shard in shards {
                let mut answer = Vec::new();
                self.fragment.execute(*shard, budget, &mut |frame| {
                    answer.push(frame);
                    Ok(())
                })?;
                gather.add(answer)?;
            }
        }
        gather.finish(self, query)
    }
}
