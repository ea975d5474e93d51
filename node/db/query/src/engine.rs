//! Evaluates one plan: cut it, have the shards compute their shares, merge them, evaluate the rest here.

mod round;

use super::admit::TooManyQueries;
use super::ask::ShardStats;
use super::federation::{Federation, Member};
use crate::QueryHandle;
use crate::metric_types::Lookup;
use futures::future::try_join_all;
use meta::LEVEL_QUERY_ROUNDS;
use model::generation::Generation;
use model::time::DisplayDuration;
use model::{Matcher, ShardId};
use promql::ast::Expr;
use promql::budget::Budget;
use promql::error::{EvalError, PlanError};
use promql::plan::{Plan, QueryParams};
use promql::source::{GatheredSource, RawSeries, SelectId};
use promql::value::QueryOutput;
use promql::{Distributed, JoinAtShards, Next, ParseErrors, Residence, Rounds, Spread, Steps};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use storage::read::changes::Versions;
use storage::read::fragment_service::{Found, ReadError, ReadKind, ReadSpec};
use storage::read::memory::{Claim, setting_hint};
use storage::read::scatter::{newer_map, scatter, shards_in_range};
use tokio::time::Instant;

/// Slices of time into which a query that needs too much memory is cut, at most.
const SLICES_MAX: usize = 64;
/// Shards whose missing cold days a partial result names.
const COLD_WARNINGS_MAX: usize = 4;
/// How long before its end a query stops waiting for a shard, at most: that one is silent is told before the query's own time is up.
const SILENCE_TOLD: Duration = Duration::from_secs(1);

/// Why a query has no answer.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The text is no query.
    #[error(transparent)]
    Parse(#[from] ParseErrors),
    /// The query cannot be planned.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// Evaluation stopped.
    #[error("{}{}", .0, setting_hint(.0))]
    Eval(#[from] EvalError),
    /// A shard did not answer.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// No place to run.
    #[error(transparent)]
    TooMany(#[from] TooManyQueries),
    /// Its workspace has used up its rate of queries. The text is AMP's.
    #[error("Rate exceeded")]
    RateExceeded,
    /// It looks at more time than its workspace lets it.
    #[error("the query time range exceeds the limit (query length: {length}, limit: {limit})")]
    TooLong {
        /// How much.
        length: DisplayDuration,
        /// How much it may.
        limit: DisplayDuration,
    },
    /// An operator has blocked it. The text is Mimir's.
    #[error("the request has been blocked by the cluster administrator{}", crate::blocked::reason_suffix(.reason))]
    Blocked {
        /// What the operator gave as the reason. May be empty.
        reason: String,
    },
    /// It reads a time range in which a workspace lacks samples.
    #[error(transparent)]
    Incomplete(#[from] crate::gaps::Incomplete),
    /// The query waited longer than its deadline for a place.
    #[error("query timed out in query queue")]
    QueueTimeout,
    /// The query was cancelled before it had a place.
    #[error("query was canceled in query queue")]
    QueueCancelled,
    /// The evaluation ended without a result: a bug or the node's end.
    #[error("query evaluation was aborted")]
    Aborted,
}

/// One evaluation.
#[derive(Debug)]
pub struct Job<'a> {
    /// The text of the query, for the positions of annotations.
    pub text: &'a str,
    /// The query.
    pub expr: &'a Expr,
    /// What to do.
    pub plan: Plan,
    /// When to give up.
    pub deadline: Instant,
    /// What it may hold.
    pub budget: Budget,
    /// Its part of the node's query memory, which `budget` charges.
    pub memory: Claim,
    /// Samples that it may hold, here and at each shard.
    pub samples_max: u64,
    /// Stops reads and evaluation, here and at the shards, once it is true.
    pub cancelled: Arc<AtomicBool>,
    /// Whether an answer without the samples of shards that cannot be read is better than none. Not heeded where the query asks what
    /// is absent.
    pub partial_response: bool,
}

/// The answer to a query and how it came about.
#[derive(Debug)]
pub struct Answer {
    /// Value, warnings, infos.
    pub output: QueryOutput,
    /// What each shard did, once for each slice of time and each round.
    pub shards: Vec<ShardStats>,
    /// The joins that shards computed.
    pub joins: Vec<JoinAtShards>,
    /// Entries of each shard that it is known to include.
    pub versions: Versions,
    /// Whether samples of some shards are missing, which a warning tells.
    pub is_partial: bool,
    /// The lowest sample limit under which the evaluation succeeds.
    pub samples_needed: u64,
}

/// Until when a query that ends at `deadline` waits for a shard.
#[must_use]
pub fn patience(deadline: Instant) -> Instant {
    deadline - (deadline.saturating_duration_since(Instant::now()) / 16).min(SILENCE_TOLD)
}

/// The budget of a query that holds so many samples at most, and ends at `deadline` or when `cancelled` becomes true.
#[must_use]
pub fn budget(node: &QueryHandle, memory: &Claim, samples_max: u64, deadline: Instant, cancelled: &Arc<AtomicBool>) -> Budget {
    let monotonic_deadline = node.cluster().clock().monotonic() + deadline.saturating_duration_since(Instant::now());
    Budget::with_deadline(samples_max, memory.bytes_max(), Arc::clone(node.cluster().clock()), monotonic_deadline, Arc::clone(cancelled))
        .with_shared_memory(memory.shared())
        .with_workers(node.storage().query_workers().clone())
}

/// Evaluates a query over the series of one workspace, or of several together.
///
/// Dropping the future does not stop what runs on other threads: set the job's flag.
///
/// # Errors
/// See [`QueryError`].
pub async fn evaluate(node: &QueryHandle, workspaces: &Federation, job: Job<'_>) -> Result<Answer, QueryError> {
    // A shard that is silent is no proof that a series is absent.
    let job = Job { partial_response: job.partial_response && !job.plan.tells_absence(), ..job };
    let strict = job.plan.tells_absence().then(|| workspaces.clone().with_stale_reads(false));
    let mut run = Run {
        node,
        members: strict.as_ref().unwrap_or(workspaces).members().to_vec(),
        job: &job,
        shards: Vec::new(),
        versions: Versions::new(),
        missing: BTreeSet::new(),
        cold_warnings: BTreeMap::new(),
        asked: BTreeSet::new(),
        is_spread: false,
        is_frugal: false,
    };
    let plan = &job.plan;
    let (mut slices, mut joins) = (1, Vec::new());
    let (samples_needed, mut output) = loop {
        match run.runs(slices).await {
            Err(QueryError::Eval(error @ (EvalError::TooManyBytes { .. } | EvalError::TooManySamples))) => {
                let lacks_bytes = error != EvalError::TooManySamples;
                if lacks_bytes && slices < SLICES_MAX.min(plan.steps()) && run.can_be_sliced().await? {
                    slices *= 4;
                } else if run.is_spread && !run.is_frugal && (lacks_bytes || plan.has_streamed_joins()) {
                    run.is_frugal = true;
                } else {
                    return Err(error.into());
                }
            }
            Err(QueryError::Read(ReadError::StaleMap { shard })) if Instant::now() < job.deadline => run.refresh(shard).await?,
            // A node of another version does not know the operators: the samples are brought here.
            Err(QueryError::Read(ReadError::Unsupported { .. })) => {
                let output = run.evaluate_samples(plan.clone()).await?;
                break (output.stats.samples_peak.max(output.stats.samples_read), output);
            }
            other => {
                let steps = other?;
                joins = steps.joins().to_vec();
                break (steps.samples_needed(), steps.output(job.text));
            }
        }
    };
    let is_partial = !run.missing.is_empty();
    output.warnings.extend(run.partial_warning());
    output.warnings.extend(run.cold_warnings.into_values().take(COLD_WARNINGS_MAX));
    Ok(Answer { output, shards: run.shards, joins, versions: run.versions, is_partial, samples_needed })
}

/// One query on its way.
struct Run<'a> {
    node: &'a QueryHandle,
    /// The workspaces, with the newest shard maps that are known.
    members: Vec<Member>,
    job: &'a Job<'a>,
    shards: Vec<ShardStats>,
    /// Entries of each shard that every part of the answer includes.
    versions: Versions,
    /// Shards that did not answer. They are not asked again.
    missing: BTreeSet<ShardId>,
    /// Why those of them that lack cold days did not.
    cold_warnings: BTreeMap<ShardId, String>,
    asked: BTreeSet<ShardId>,
    /// Whether an attempt has read several shards.
    is_spread: bool,
    /// Whether shards are asked one at a time, and joins run at the shards whatever their size. This is the last attempt.
    is_frugal: bool,
}

impl Run<'_> {
    /// Waits until this node knows a newer shard map, after a shard told that there is one.
    async fn refresh(&mut self, shard: ShardId) -> Result<(), QueryError> {
        self.begin_again();
        let has = |member: &&mut Member| shards_in_range(&member.workspace.record, i64::MIN, i64::MAX).contains(&shard);
        let member = self.members.iter_mut().find(has).ok_or(ReadError::StaleMap { shard })?;
        let newer = newer_map(self.node.storage(), &member.workspace.record, shard, self.job.deadline).await?;
        *member = member.renewed(newer);
        Ok(())
    }

    /// The generations of all workspaces, by time.
    fn generations(&self) -> Result<Vec<Generation>, QueryError> {
        let mut all = Vec::new();
        for member in &self.members {
            all.extend_from_slice(member.workspace.generations.as_ref().map_err(|_| QueryError::Aborted)?.as_slice());
        }
        all.sort_by_key(|generation| generation.from_ms);
        Ok(all)
    }

    /// Whether slices of time give the answer of one evaluation. A query that takes partial results does not wait for all shards to tell.
    async fn can_be_sliced(&self) -> Result<bool, QueryError> {
        let Job { plan, memory, cancelled, deadline, partial_response, .. } = self.job;
        let lookup = Lookup { node: self.node, members: &self.members, memory, deadline: patience(*deadline), cancelled };
        Ok(plan.can_be_sliced() && (*partial_response || Box::pin(lookup.are_uniform(plan)).await?))
    }

    /// Evaluates all steps, one run of those that look at the same generations after the other, each in so many slices.
    async fn runs(&mut self, slices: usize) -> Result<Steps, QueryError> {
        self.begin_again();
        let runs = self.job.plan.runs(self.job.expr, &self.generations()?)?;
        if slices == 1 && (runs.len() == 1 || !self.can_be_sliced().await?) {
            return self.steps(self.job.plan.clone()).await;
        }
        let mut whole: Option<Steps> = None;
        for run in runs {
            let size = run.len().div_ceil(slices).max(1);
            for start in run.clone().step_by(size) {
                let slice = start..run.end.min(start + size);
                // What is there already takes room of its own.
                let held = whole.as_ref().map(|whole| self.job.budget.reserve(whole.samples(), whole.heap_bytes())).transpose()?;
                let next = self.steps(Plan::of_steps(self.job.expr, *self.job.plan.params(), slice)?).await?;
                drop(held);
                match &mut whole {
                    Some(whole) => whole.append(next),
                    None => whole = Some(next),
                }
            }
        }
        whole.ok_or(QueryError::Aborted)
    }

    /// Evaluates all steps of `plan`.
    async fn steps(&mut self, plan: Plan) -> Result<Steps, QueryError> {
        let distributed = self.cut(plan);
        let spread = self.spread(&distributed);
        self.is_spread |= spread.is_some();
        let mut rounds = Box::new(Rounds::new(distributed, spread, &self.job.budget));
        loop {
            match self.round(rounds).await? {
                Next::Ask(next) => rounds = next,
                Next::Done(steps) => return Ok(*steps),
            }
        }
    }

    /// Returns how the shards of a plan are spread, if they are several and the cluster has no node of 0.5.0.
    fn spread(&self, distributed: &Distributed) -> Option<Spread> {
        let (after_ms, to_ms) = distributed.fragment().time_range()?;
        let of_member = |member: &Member| shards_in_range(&member.workspace.record, after_ms.saturating_add(1), to_ms);
        let shards: Vec<ShardId> = self.members.iter().flat_map(of_member).collect();
        (shards.len() > 1 && self.node.cluster().meta().get().level >= LEVEL_QUERY_ROUNDS).then(|| {
            let remote_shards = shards.iter().filter(|shard| self.node.storage().answering(**shard).is_none()).count();
            Spread { shards: shards.len(), remote_shards, is_frugal: self.is_frugal }
        })
    }

    /// Divides a plan between the shards and this node.
    fn cut(&self, plan: Plan) -> Distributed {
        let distributed = Distributed::new(plan);
        let has_one_shard = |(after_ms, to_ms): (i64, i64)| {
            let [member] = &*self.members else { return false };
            let (record, Ok(list)) = (&member.workspace.record, &member.workspace.generations) else { return false };
            shards_in_range(record, after_ms.saturating_add(1), to_ms).len() == 1
                && Residence::between(list.as_slice(), record.placement_key, after_ms, to_ms).is_none()
        };
        let better = distributed.for_one_shard().filter(|better| better.fragment().time_range().is_some_and(has_one_shard));
        better.unwrap_or(distributed)
    }

    /// Forgets what shards did for an evaluation that came to nothing.
    fn begin_again(&mut self) {
        self.shards.clear();
        self.versions.clear();
    }

    /// Reads the samples of all selects and evaluates everything here.
    async fn evaluate_samples(&mut self, plan: Plan) -> Result<QueryOutput, QueryError> {
        self.begin_again();
        // How far the samples go is not told.
        let all = self.members.iter().flat_map(|member| shards_in_range(&member.workspace.record, i64::MIN, i64::MAX));
        self.versions.extend(all.map(|shard| (shard, 0)));
        let gathered = Arc::<AtomicU64>::default();
        let mut fetches = Vec::new();
        for (member, select) in self.members.iter().flat_map(|member| plan.fragments().iter().map(move |select| (member, select))) {
            let kind = ReadKind::Samples { samples_max: self.job.samples_max };
            // A select that no workspace can answer has an empty answer.
            let matcher_sets = member.selectors(std::slice::from_ref(&select.matchers)).unwrap_or_else(|| vec![Matcher::never()]);
            let gathered = Arc::clone(&gathered);
            let spec = ReadSpec {
                matcher_sets,
                gathered,
                stale_reads: member.stale_reads.clone(),
                memory: Some(self.job.memory.clone()),
                ..ReadSpec::new(kind, select.start_ms, select.end_ms)
            };
            fetches.push(self.fetch(member, select.id, spec));
        }
        let gathered = try_join_all(fetches).await?;
        let (budget, text) = (self.job.budget.clone(), self.job.text.to_owned());
        let source = GatheredSource::new(gathered.into_iter().flatten());
        Ok(compute(self.node.workers_for(&self.job.memory), move || plan.evaluate(&text, &source, &budget)).await??)
    }

    async fn fetch(&self, member: &Member, id: SelectId, spec: ReadSpec) -> Result<Vec<(SelectId, Vec<RawSeries>)>, ReadError> {
        let found = scatter(self.node.storage(), &member.workspace.record, spec, patience(self.job.deadline), &self.job.cancelled).await?;
        let mut gathered = vec![(id, Vec::new())];
        for part in found {
            if let Found::Samples(series) = part {
                let shown = |one: RawSeries| RawSeries { labels: member.labels(one.labels), ..one };
                gathered.push((id, series.into_iter().map(shown).collect()));
            }
        }
        Ok(gathered)
    }

    /// What is missing, if anything is.
    fn partial_warning(&self) -> Option<String> {
        if self.missing.is_empty() {
            return None;
        }
        let shards: Vec<String> = self.missing.iter().map(ToString::to_string).collect();
        let QueryParams { start_ms, end_ms, step_ms, .. } = *self.job.plan.params();
        let second = |ms: i64| format!("{}.{:03}", ms.div_euclid(1000), ms.rem_euclid(1000));
        let times =
            if step_ms == 0 { format!("at {}", second(start_ms)) } else { format!("from {} to {}", second(start_ms), second(end_ms)) };
        Some(format!("shards [{}] of {} unavailable: result is partial {times}", shards.join(","), self.asked.len()))
    }
}

async fn compute<T: Send + 'static>(workers: &base::compute::Lane, work: impl FnOnce() -> T + Send + 'static) -> Result<T, QueryError> {
    workers.run(work).await.map_err(|_| QueryError::Aborted)
}
