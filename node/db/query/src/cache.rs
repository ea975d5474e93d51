//! Results of range queries, kept in slices of time.
//!
//! A range query is cut into slices of one or more days (UTC); every step stays where it was. Of each slice a run of steps is kept
//! with the log entries of each shard that it includes. Before a kept run is used, all shards are asked behind a read barrier which
//! spans of time were written since: what was touched is evaluated again. So an answer is what it would be without the cache, also
//! after late, out-of-order and backfilled samples, and nothing is too young to be kept: of what is still being written the steps
//! before the newest span stay.
//!
//! ```text
//! range --cut---> kept runs, still true --------------------+
//!                 missing runs --Upstream::evaluate--> keep -+--> answer, which shares the kept runs
//! ```
//!
//! What no kept run helps is evaluated as a whole, without a round to all shards before: the shards tell with their answers which
//! entries these include. Not kept: results that were quick to evaluate; queries whose value depends on the bounds of the range
//! (`eligible`, `Plan::can_be_cached`); answers with errors.
//!
//! The cache changes no error or warning. The whole range is evaluated whenever the pieces cannot show what it would give: their
//! annotations cannot be joined, one of them fails, a metric has several types, or together they may exceed the sample limit.

mod annotate;
mod eligible;
mod extent;
mod keep;
mod pieces;
mod store;
#[cfg(test)]
mod tests;

use crate::engine::QueryError;
use crate::metrics;
use crate::result::QueryResult;
use extent::{Extent, Run};
use futures::future::try_join;
use model::Timestamp;
use pieces::{Missing, assemble, evaluate, missing};
use promql::EvalError;
use promql::ast::Expr;
use promql::plan::{Plan, QueryParams};
use promql::value::QueryOutput;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use storage::read::changes::{ShardChanges, Versions, first_change, hull, versions};
use store::{Kept, Key, Store};
use tokio::time::Instant;
use tsdb::TimeRange;

const DAY_MS: i64 = 86_400_000;
/// A slice spans at least this many steps, because each slice has its own copy of the labels.
const SLICE_STEPS_MIN: i64 = 24;
/// A range is shorter than this many slices, because each slice may need its own evaluation.
const SLICES_MAX: i64 = 32;
/// The widest slice is 2 to this power in days, which is 45 years.
const DOUBLINGS_MAX: u32 = 14;
/// Ranges that are further from 1970 are not cached, so that the bounds of slices cannot overflow.
const TIME_MS_MAX: u64 = 1 << 60;

/// What was evaluated.
#[derive(Clone, Debug)]
pub struct Evaluated {
    /// The answer.
    pub output: QueryOutput,
    /// Entries of each shard that it is known to include.
    pub versions: Versions,
    /// The lowest sample limit under which the evaluation succeeds.
    pub samples_needed: u64,
}

/// What the cache needs of the cluster.
pub trait Upstream: Sync {
    /// The ranges of time from which an evaluation of the steps between two times reads.
    ///
    /// # Errors
    /// The query cannot be planned.
    fn reads(&self, first_ms: Timestamp, last_ms: Timestamp) -> Result<Vec<TimeRange>, QueryError>;

    /// What was written into a range, of every shard that may hold samples of it.
    ///
    /// # Errors
    /// A shard did not answer.
    fn changes(&self, range: TimeRange) -> impl Future<Output = Result<Vec<ShardChanges>, QueryError>> + Send;

    /// Whether each of [`Plan::reads_of_one_type`] has one type and unit in the whole range.
    ///
    /// # Errors
    /// A shard did not answer.
    fn has_uniform_types(&self) -> impl Future<Output = Result<bool, QueryError>> + Send;

    /// Evaluates the steps between two times, after everything that [`Upstream::changes`] told of.
    ///
    /// # Errors
    /// See [`QueryError`].
    fn evaluate(&self, first_ms: Timestamp, last_ms: Timestamp) -> impl Future<Output = Result<Evaluated, QueryError>> + Send;

    /// Runs work that is too long for a reactor's thread elsewhere.
    ///
    /// # Errors
    /// It was not done.
    fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = Result<T, QueryError>> + Send;
}

/// A range query, as the cache sees it.
#[derive(Clone, Debug)]
pub struct Ask {
    /// Whose series.
    pub workspace: Arc<str>,
    /// The key minted with the workspace.
    pub placement_key: u64,
    /// Revision of the shard map that is read.
    pub map_revision: u64,
    /// The query as it was written, and before it which series it may read if those are not all.
    pub text: Arc<str>,
    /// When and how it is evaluated.
    pub params: QueryParams,
    /// The samples that it may hold at a time.
    pub samples_max: u64,
    /// How far before its first step it reads, in milliseconds.
    pub looks_back_ms: i64,
}

/// The results that are kept on a node.
#[derive(Debug)]
pub struct ResultCache {
    store: Arc<Store>,
    time_min: Duration,
}

/// The part of a query in one slice of time.
#[derive(Debug)]
struct Slice {
    key: Key,
    run: Run,
    kept: Option<Arc<Extent>>,
}

impl ResultCache {
    /// A cache of at most `bytes_max`, 0 keeps nothing, for queries whose evaluation takes `time_min`.
    #[must_use]
    pub fn new(bytes_max: u64, time_min: Duration) -> Self {
        Self { store: Arc::new(Store::new(bytes_max)), time_min }
    }

    /// Whether a query can gain anything from the cache.
    #[must_use]
    pub fn takes(&self, expr: &Expr, plan: &Plan) -> bool {
        !self.store.is_off() && plan.can_be_cached() && eligible::is_eligible(expr)
    }

    /// Answers a query that [`ResultCache::takes`].
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn answer<U: Upstream>(&self, ask: &Ask, upstream: &U) -> Result<QueryResult, QueryError> {
        let QueryParams { start_ms, end_ms, step_ms, .. } = ask.params;
        let known = self.store.get(&key(ask, None));
        // With a longer look back, each slice would read most of what the others read.
        let width_ms = slice_width_ms(&ask.params).filter(|width_ms| ask.looks_back_ms <= *width_ms);
        let Some(width_ms) = width_ms.filter(|_| !matches!(known, Some(Kept::Whole))) else {
            return evaluate_whole(ask, upstream).await;
        };
        let whole = Run { first_ms: start_ms, last_ms: end_ms - (end_ms - start_ms) % step_ms };
        let mut slices = self.slices(ask, whole, width_ms);
        if slices.iter().all(|slice| slice.kept.is_none()) && !matches!(known, Some(Kept::Cut)) {
            return self.first(ask, upstream, slices).await;
        }
        let (as_of, is_uniform) = try_join(self.validate(upstream, &mut slices, step_ms), upstream.has_uniform_types()).await?;
        if !is_uniform {
            return evaluate_whole(ask, upstream).await;
        }
        // One evaluation holds about as many samples as its pieces together, or fewer. Only it can tell whether they are too many.
        let kept_samples: u64 = slices.iter().filter_map(|slice| slice.kept.as_ref()).map(|extent| extent.samples_needed).sum();
        if kept_samples > ask.samples_max {
            return self.first(ask, upstream, slices).await;
        }
        let missing = missing(&slices, step_ms);
        let evaluated = match evaluate(upstream, &missing).await {
            // Another piece may fail in an earlier operator.
            Err(QueryError::Eval(error)) if !is_about_resources(&error) => return evaluate_whole(ask, upstream).await,
            evaluated => evaluated?,
        };
        let is_within_limit = kept_samples + evaluated.iter().map(|run| run.samples_needed).sum::<u64>() <= ask.samples_max;
        if !is_within_limit && kept_samples > 0 {
            drop(evaluated);
            return self.first(ask, upstream, slices).await;
        }
        let Some(result) = assemble(&slices, &missing, &evaluated).filter(|_| is_within_limit) else {
            drop(evaluated);
            let result = evaluate_whole(ask, upstream).await?;
            self.store.put(key(ask, None), Kept::Whole);
            metrics::count_query_cache("whole", 1);
            return Ok(result);
        };
        count(&slices, &missing);
        for (missing, evaluated) in missing.iter().zip(evaluated) {
            self.keep(upstream, &slices[missing.slice], evaluated, as_of.as_ref(), step_ms).await?;
        }
        Ok(result)
    }

    /// Answers a query without what is kept, and keeps the answer if it was not quick.
    async fn first<U: Upstream>(&self, ask: &Ask, upstream: &U, slices: Vec<Slice>) -> Result<QueryResult, QueryError> {
        let began = Instant::now();
        let evaluated = upstream.evaluate(ask.params.start_ms, ask.params.end_ms).await?;
        if began.elapsed() < self.time_min {
            return Ok(evaluated.output.into());
        }
        metrics::count_query_cache("miss", slices.len() as u64);
        self.keep_first(ask, upstream, slices, evaluated).await
    }

    fn slices(&self, ask: &Ask, whole: Run, width_ms: i64) -> Vec<Slice> {
        let step_ms = ask.params.step_ms;
        let mut slices = Vec::new();
        let mut first_ms = whole.first_ms;
        while first_ms <= whole.last_ms {
            let start_ms = first_ms - first_ms.rem_euclid(width_ms);
            let end_ms = start_ms + width_ms - 1;
            let last_ms = whole.last_ms.min(end_ms - (end_ms - first_ms) % step_ms);
            let run = Run { first_ms, last_ms };
            let key = key(ask, Some((start_ms, end_ms)));
            let kept = match self.store.get(&key) {
                Some(Kept::Extent(extent)) if extent.is_of_use(run, step_ms) => Some(extent),
                _ => None,
            };
            slices.push(Slice { key, run, kept });
            first_ms = last_ms + step_ms;
        }
        slices
    }

    /// Leaves of the kept extents what still holds; answers as of which entries, if any was kept.
    async fn validate<U: Upstream>(&self, upstream: &U, slices: &mut [Slice], step_ms: i64) -> Result<Option<Versions>, QueryError> {
        if slices.iter().all(|slice| slice.kept.is_none()) {
            return Ok(None);
        }
        let mut reads = Vec::with_capacity(slices.len());
        for slice in slices.iter() {
            let run = slice.kept.as_ref().map(|extent| extent.run);
            reads.push(run.map(|run| upstream.reads(run.first_ms, run.last_ms)).transpose()?.unwrap_or_default());
        }
        let changes = upstream.changes(hull(reads.iter().flatten().copied())).await?;
        let as_of = versions(&changes);
        for (slice, reads) in slices.iter_mut().zip(reads) {
            let Some(extent) = slice.kept.take() else { continue };
            let Some(changed_ms) = first_change(&changes, &reads, &extent.versions) else {
                slice.kept = Some(extent);
                continue;
            };
            match shortened(upstream, &changes, &extent, &reads, changed_ms, step_ms)? {
                Some(run) => {
                    let left = Arc::new(Extent { run, versions: as_of.clone(), ..(*extent).clone() });
                    self.store.put(slice.key.clone(), Kept::Extent(Arc::clone(&left)));
                    slice.kept = Some(left).filter(|left| left.is_of_use(slice.run, step_ms));
                }
                None => self.store.remove(&slice.key),
            }
        }
        Ok(Some(as_of))
    }
}

async fn evaluate_whole<U: Upstream>(ask: &Ask, upstream: &U) -> Result<QueryResult, QueryError> {
    Ok(upstream.evaluate(ask.params.start_ms, ask.params.end_ms).await?.output.into())
}

/// Whether an error is about a limit, a deadline or storage, so that a longer range would not do better.
fn is_about_resources(error: &EvalError) -> bool {
    use EvalError as E;
    matches!(error, E::TooManySamples | E::TooManyBytes { .. } | E::TimedOut | E::Cancelled | E::Source(_))
}

/// Returns the width of the slices of a query: a power of two in days. It stays the same while the range moves.
fn slice_width_ms(params: &QueryParams) -> Option<i64> {
    let QueryParams { start_ms, end_ms, step_ms, .. } = *params;
    if start_ms.unsigned_abs().max(end_ms.unsigned_abs()) > TIME_MS_MAX {
        return None;
    }
    let is_enough = |width_ms: &i64| width_ms / step_ms >= SLICE_STEPS_MIN && (end_ms - start_ms) / width_ms < SLICES_MAX;
    (0..=DOUBLINGS_MAX).map(|doublings| DAY_MS << doublings).find(is_enough)
}

/// The steps of an extent that read nothing that was written at `changed_ms` or later, if there are any.
fn shortened<U: Upstream>(
    upstream: &U,
    changes: &[ShardChanges],
    extent: &Extent,
    reads: &[TimeRange],
    changed_ms: Timestamp,
    step_ms: i64,
) -> Result<Option<Run>, QueryError> {
    let Run { first_ms, last_ms } = extent.run;
    let newest_read = reads.iter().map(|range| range.to_ms).max().unwrap_or(changed_ms);
    let cut_ms = last_ms.saturating_sub(newest_read.saturating_sub(changed_ms).saturating_add(1));
    // Annotations belong to the extent as a whole.
    if extent.is_annotated() || cut_ms < first_ms {
        return Ok(None);
    }
    let left = Run { first_ms, last_ms: cut_ms - (cut_ms - first_ms) % step_ms };
    let reads = upstream.reads(left.first_ms, left.last_ms)?;
    Ok(first_change(changes, &reads, &extent.versions).is_none().then_some(left))
}

fn key(ask: &Ask, slice: Option<(Timestamp, Timestamp)>) -> Key {
    let params = &ask.params;
    Key {
        workspace: Arc::clone(&ask.workspace),
        placement_key: ask.placement_key,
        map_revision: ask.map_revision,
        text: Arc::clone(&ask.text),
        step_ms: params.step_ms,
        phase_ms: params.start_ms.rem_euclid(params.step_ms),
        lookback_ms: params.lookback_ms,
        subquery_step_ms: params.subquery_step_ms,
        use_start_timestamps: params.use_start_timestamps,
        slice,
    }
}

fn count(slices: &[Slice], missing: &[Missing]) {
    let (mut hits, mut partial, mut misses) = (0, 0, 0);
    for (i, slice) in slices.iter().enumerate() {
        match (slice.kept.is_some(), missing.iter().any(|m| m.slice == i)) {
            (true, false) => hits += 1,
            (true, true) => partial += 1,
            (false, _) => misses += 1,
        }
    }
    metrics::count_query_cache("hit", hits);
    metrics::count_query_cache("partial", partial);
    metrics::count_query_cache("miss", misses);
}
