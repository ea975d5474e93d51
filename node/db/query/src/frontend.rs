//! What happens to a query before and around its evaluation: it is parsed, entered into the register, given a place, and stopped
//! when it takes too long, is cancelled, or its caller goes away.

use super::active::{Active, QueryInfo};
use super::admit::{Place, QuerySlots, Reads, TooManyQueries};
use super::ask::ShardStats;
use super::attempts::{Attempts, Class};
use super::cache::{Ask, Evaluated, Upstream};
use super::engine::{self, Job, QueryError};
use super::federation::{Federation, Member};
use super::log::{self, Agent};
use super::result::{QueryResult, value_bytes};
use crate::metric_types::Lookup;
use crate::{QueryHandle, blocked, metrics};
use base::span;
use futures::future::BoxFuture;
use limits::leases::{self, Metered};
use model::Timestamp;
use model::time::DisplayDuration;
use promql::ast::Expr;
use promql::plan::{Plan, QueryParams};
use promql::{Distributed, EvalError, ExplainedNode, JoinAtShards};
use std::sync::Arc;
use std::time::Duration;
use storage::read::changes::ShardChanges;
use storage::read::downloads::Downloaded;
use storage::read::fragment_service::{Found, ReadError, ReadKind, ReadSpec};
use storage::read::memory::Claim;
use storage::read::scatter::shards_in_range;
use tokio::time::Instant;
use tsdb::TimeRange;

/// The memory of one operator in all copies of a plan, and of its state during the evaluation.
const OPERATOR_BYTES: u64 = 1024;

/// A query as it was asked.
#[derive(Clone, Debug)]
pub struct QueryRequest {
    /// Its text.
    pub text: Arc<str>,
    /// When and how it is evaluated.
    pub params: QueryParams,
    /// Time for all of it, waiting included.
    pub timeout: Duration,
    /// Who asks, for the register.
    pub client: String,
    /// What it says of itself, for logs.
    pub agent: Agent,
    /// Whether kept results may be used, and the result kept.
    pub cache: bool,
    /// Whether an answer without the samples of shards that cannot be read is better than none.
    pub partial_response: bool,
    /// Whether the plan is asked for.
    pub explain: bool,
}

/// Where the time of a query went.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timings {
    /// Waiting for a query slot and for memory.
    pub queued: Duration,
    /// Parsing and planning.
    pub prepared: Duration,
    /// Reading and evaluating.
    pub evaluated: Duration,
}

/// An answer.
#[derive(Debug)]
pub struct Answer {
    /// The value and what is told about it.
    pub result: QueryResult,
    /// Where the time went.
    pub timings: Timings,
    /// What it fetched from the cold store.
    pub downloaded: Downloaded,
    /// What each shard did, where the answer came from one evaluation.
    pub shards: Vec<ShardStats>,
    /// Whether samples of some shards are missing, which a warning tells.
    pub is_partial: bool,
    /// A warning for stale reads, and for each gap that the query reads. They are not among the warnings of the result.
    pub gaps: Vec<String>,
    /// Warnings about the metrics that a cost plan drops or keeps for less time. They are not among those of the result either.
    pub cost_warnings: Vec<String>,
    /// The plan, if it was asked for.
    pub plan: Option<ExplainedNode>,
    /// Charges the result to the node's query memory. Keep it as long as the result.
    pub memory: Claim,
}

/// Answers a query over the series of one workspace, or of several together. Dropping the future stops all its work.
///
/// # Errors
/// See [`QueryError`].
pub fn run<'a>(node: &'a QueryHandle, workspaces: &'a Federation, request: QueryRequest) -> BoxFuture<'a, Result<Answer, QueryError>> {
    Box::pin(async move {
        let began = Instant::now();
        span::set_detail(&request.text);
        charge(node, workspaces, Class::Query).await?;
        let mut _long_slot = None;
        if super::parse::is_long([&*request.text]) {
            let active = node.active().enter(info(node, workspaces, &request));
            let slot = wait_for_extra_slot(node.long_slots(), workspaces, &active, began + request.timeout);
            _long_slot = Some(span::timed("query_queue", slot).await?);
        }
        let mut expr = span::timed("parse", super::parse::query(node, &request.text)).await?;
        blocked::check_query(node, workspaces, &request.text, &expr)?;
        let workspaces = workspaces.for_query(&mut expr);
        run_charged(node, &workspaces, request, &expr, began, Class::Query).await
    })
}

/// Waits for a slot for long queries if a request that is no query needs one to parse `texts`. The caller keeps it until it has answered.
///
/// # Errors
/// Too many requests are waiting, or no slot became free within the query timeout.
pub async fn long_slot(node: &QueryHandle, workspaces: &Federation, texts: &[&str]) -> Result<Option<Place>, QueryError> {
    if !super::parse::is_long(texts.iter().copied()) {
        return Ok(None);
    }
    let now_ms = node.cluster().clock().now_ms();
    let active = node.active().enter(QueryInfo {
        workspace: workspaces.name(),
        text: texts.join(" "),
        start_ms: now_ms,
        end_ms: now_ms,
        step_ms: 0,
        client: String::new(),
        arrived_ms: now_ms,
    });
    let deadline = Instant::now() + node.cluster().config().query.timeout;
    wait_for_extra_slot(node.long_slots(), workspaces, &active, deadline).await.map(Some)
}

/// As [`run`], for a rule, whose text is already parsed. Rules go before other queries, and blocked queries do not apply to them.
///
/// # Errors
/// See [`QueryError`]. Without `may_download`, a rule fails if it needs the cold store.
pub fn run_parsed<'a>(
    node: &'a QueryHandle,
    workspaces: &'a Federation,
    request: QueryRequest,
    expr: &'a Expr,
    may_download: bool,
) -> BoxFuture<'a, Result<Answer, QueryError>> {
    Box::pin(async move {
        let began = Instant::now();
        let class = Class::Rule { may_download };
        charge(node, workspaces, class).await?;
        run_charged(node, workspaces, request, expr, began, class).await
    })
}

async fn run_charged(
    node: &QueryHandle,
    workspaces: &Federation,
    mut request: QueryRequest,
    expr: &Expr,
    began: Instant,
    class: Class,
) -> Result<Answer, QueryError> {
    request.params.use_start_timestamps |= workspaces.has_delta_counters();
    let plan = Plan::new(expr, request.params)?;
    if !class.is_rule() {
        crate::usage::note_query(node, workspaces, &request.text, &plan);
    }
    check_length(workspaces, &plan)?;
    let ranges = plan.spans().map(|(after_ms, to_ms)| (after_ms.saturating_add(1), to_ms));
    let gaps = crate::gaps::Gaps::find(workspaces, ranges).check(request.partial_response)?;
    let prepared = began.elapsed();
    let deadline = began + request.timeout;
    let active = node.active().enter(info(node, workspaces, &request));
    let own_max = node.cluster().config().query.max_samples as u64;
    let samples_max = workspaces.least(|quotas| quotas.max_samples_per_query).map_or(own_max, |limit| limit.min(own_max));
    let mut attempts = Attempts::new(node, class);
    let (answer, memory) = loop {
        let memory = span::timed("query_queue", attempts.next(node, workspaces, &active, deadline)).await?;
        let query = Query { node, workspaces, request: &request, expr, deadline, active: &active, memory: &memory, samples_max };
        let _stage = span::stage("evaluate");
        let outcome = tokio::select! {
            biased;
            () = active.handle().cancelled() => return Err(EvalError::Cancelled.into()),
            // What kept a read is told before, see `engine::patience`.
            () = tokio::time::sleep_until(deadline) => return Err(EvalError::TimedOut.into()),
            outcome = memory.attempt(Box::pin(query.answer(&plan))) => outcome,
        };
        if let Some(answer) = outcome {
            break (answer, memory.clone());
        }
    };
    attempts.finish(node, workspaces);
    let (answer, queued) = (answer?, attempts.queued());
    memory.pin(answer.result.heap_bytes());
    metrics::observe_query(began.elapsed());
    let Answered { result, shards, joins, is_partial } = answer;
    let explained = request.explain.then(|| Distributed::new(plan.clone()).explain(&request.text, &joins));
    let timings = Timings { queued, prepared, evaluated: began.elapsed() - prepared - queued };
    let downloaded = attempts.downloaded();
    log::note(node, workspaces, &request, result.stats.samples_queryable, downloaded, &timings);
    let cost_warnings = crate::cost_plan::warnings(workspaces, plan.fragments(), node.cluster().clock().now_ms());
    let gaps = workspaces.with_stale_warning(gaps);
    Ok(Answer { result, shards, is_partial, gaps, cost_warnings, plan: explained, timings, downloaded, memory })
}

/// Takes the query from the rate of each workspace that it reads, or from none.
pub(crate) async fn charge(node: &QueryHandle, workspaces: &Federation, class: Class) -> Result<(), QueryError> {
    let take = if class.is_rule() { leases::take_for_rule } else { leases::take };
    let _stage = span::stage("rate_limit");
    for (charged, member) in workspaces.members().iter().enumerate() {
        if take(node.limits(), &member.workspace.record, Metered::Queries, 1).await.is_err() {
            let before = &workspaces.members()[..charged];
            before.iter().for_each(|member| node.limits().leases().put_back(Metered::Queries, member.id(), 1));
            metrics::count_refused_query(member.id(), "rate_limited");
            return Err(QueryError::RateExceeded);
        }
    }
    Ok(())
}

pub(crate) fn info(node: &QueryHandle, workspaces: &Federation, request: &QueryRequest) -> QueryInfo {
    QueryInfo {
        workspace: workspaces.name(),
        text: request.text.to_string(),
        start_ms: request.params.start_ms,
        end_ms: request.params.end_ms,
        step_ms: request.params.step_ms,
        client: request.client.clone(),
        arrived_ms: node.cluster().clock().now_ms(),
    }
}

/// Whether no selector looks at more time than the workspaces let it.
fn check_length(workspaces: &Federation, plan: &Plan) -> Result<(), QueryError> {
    let limit = workspaces.least(|quotas| quotas.max_query_range_ms).and_then(|limit| i64::try_from(limit).ok());
    let Some(limit_ms) = limit else { return Ok(()) };
    let length_ms = plan.length_ms();
    if length_ms <= limit_ms {
        return Ok(());
    }
    Err(QueryError::TooLong { length: DisplayDuration(length_ms), limit: DisplayDuration(limit_ms) })
}

pub(crate) async fn wait(
    node: &QueryHandle,
    workspaces: &Federation,
    class: Class,
    active: &Active,
    deadline: Instant,
) -> Result<Place, QueryError> {
    let reads = workspaces.members().iter().map(|member| Reads::of(&member.workspace.record)).collect();
    let place = tokio::select! {
        biased;
        () = active.handle().cancelled() => Err(QueryError::QueueCancelled),
        place = tokio::time::timeout_at(deadline, node.slots().acquire_as(reads, class.is_rule())) => match place {
            Ok(place) => place.map_err(QueryError::TooMany),
            Err(_) => Err(QueryError::QueueTimeout),
        },
    };
    if let (Ok(_), Some(only)) = (&place, workspaces.only()) {
        node.limits().precedence().give_way(only.id()).await;
    }
    let reason = match &place {
        Err(QueryError::TooMany(TooManyQueries::Workspace { .. })) => {
            workspaces.members().iter().for_each(|member| node.pace().overflowed(member.id(), Instant::now()));
            "workspace_queue_full"
        }
        Err(QueryError::TooMany(TooManyQueries::Node { .. })) => "node_queue_full",
        Err(QueryError::QueueTimeout) => "queue_timeout",
        _ => return place,
    };
    for member in workspaces.members() {
        metrics::count_refused_query(member.id(), reason);
        // A client can choose a short timeout, so only a full queue shows an overload.
        if matches!(place, Err(QueryError::TooMany(_))) && member.workspace.record.quotas.max_query_concurrency.is_none() {
            node.refused().note(member.id());
        }
    }
    place
}

/// Waits for one of the slots that some requests need before a query slot.
pub(crate) async fn wait_for_extra_slot(
    slots: &QuerySlots,
    workspaces: &Federation,
    active: &Active,
    deadline: Instant,
) -> Result<Place, QueryError> {
    let reads = workspaces.members().iter().map(|member| Reads::of(&member.workspace.record)).collect();
    let slot = tokio::select! {
        biased;
        () = active.handle().cancelled() => return Err(QueryError::QueueCancelled),
        slot = tokio::time::timeout_at(deadline, slots.acquire(reads)) => slot,
    };
    let (error, reason) = match slot {
        Ok(Ok(slot)) => return Ok(slot),
        Ok(Err(full @ TooManyQueries::Workspace { .. })) => (full.into(), "workspace_queue_full"),
        Ok(Err(full)) => (full.into(), "node_queue_full"),
        Err(_) => (QueryError::QueueTimeout, "queue_timeout"),
    };
    workspaces.members().iter().for_each(|member| metrics::count_refused_query(member.id(), reason));
    Err(error)
}

/// Gives a place back, after a rest where its workspace floods the node: see [`super::pace`].
pub(crate) fn give_back(node: &QueryHandle, workspaces: &Federation, place: Place) {
    let Some(workspace) = workspaces.members().first().map(Member::id) else { return };
    if !place.is_beyond_limit() {
        return node.pace().caught_up(workspace);
    }
    let time = node.pace().rest(workspace);
    if time.is_zero() {
        return;
    }
    metrics::count_paced_query(workspace);
    let resting = place.rest();
    node.cluster().tasks().spawn("rest of a place", async move {
        tokio::time::sleep(time).await;
        drop(resting);
    });
}

/// Samples that shards read of each workspace.
fn read_of(workspaces: &Federation, shards: &[ShardStats]) -> Vec<u64> {
    let of_member = |member: &Member| {
        let own = shards_in_range(&member.workspace.record, i64::MIN, i64::MAX);
        shards.iter().filter(|stats| own.contains(&stats.shard)).map(|stats| stats.samples).sum()
    };
    workspaces.members().iter().map(of_member).collect()
}

/// Divides a number in proportion to others, so that the parts add up to it.
fn parts(of: u64, weights: &[u64]) -> Vec<u64> {
    let (mut left, mut weight_left) = (of, weights.iter().sum::<u64>());
    let part = |weight: &u64| {
        let part = u128::from(left) * u128::from(*weight) / u128::from(weight_left.max(1));
        let part = if weight_left == 0 { left } else { u64::try_from(part).unwrap_or(left) };
        (left, weight_left) = (left - part, weight_left - weight);
        part
    };
    weights.iter().map(part).collect()
}

/// What a query that had a place came to.
struct Answered {
    result: QueryResult,
    shards: Vec<ShardStats>,
    joins: Vec<JoinAtShards>,
    is_partial: bool,
}

impl From<engine::Answer> for Answered {
    fn from(answer: engine::Answer) -> Self {
        Self { result: answer.output.into(), shards: answer.shards, joins: answer.joins, is_partial: answer.is_partial }
    }
}

/// A query that has a place.
struct Query<'a> {
    node: &'a QueryHandle,
    workspaces: &'a Federation,
    request: &'a QueryRequest,
    expr: &'a Expr,
    deadline: Instant,
    active: &'a Active,
    /// Shared by all evaluations of the query.
    memory: &'a Claim,
    samples_max: u64,
}

impl Query<'_> {
    async fn answer(&self, plan: &Plan) -> Result<Answered, QueryError> {
        self.memory.anticipate(plan.operators() as u64 * OPERATOR_BYTES)?;
        let plan = plan.clone();
        let params = self.request.params;
        let is_wanted = self.request.cache && !self.request.partial_response && self.node.results().takes(self.expr, &plan);
        // Results of several workspaces are not kept: what they include cannot be told by one shard map.
        let Some(only) = self.workspaces.only().filter(|only| is_wanted && !only.expects_stale_reads(self.node)) else {
            return Ok(self.evaluate_plan(plan).await?.into());
        };
        let workspace = &only.workspace.record;
        let oldest_read = plan.fragments().iter().map(|select| select.start_ms).min();
        let ask = Ask {
            workspace: workspace.id.as_str().into(),
            placement_key: workspace.placement_key,
            map_revision: workspace.decided_rev,
            text: only.reads().keyed(&self.request.text),
            params,
            samples_max: self.samples_max,
            // What reads nothing is not worth keeping.
            looks_back_ms: oldest_read.map_or(i64::MAX, |oldest_ms| params.start_ms.saturating_sub(oldest_ms)),
        };
        // The cache never sees a stale read, even if the majority is lost meanwhile.
        let strict = self.workspaces.clone().with_stale_reads(false);
        match self.node.results().answer(&ask, &Query { workspaces: &strict, ..*self }).await {
            Err(QueryError::Read(ReadError::Unavailable { .. })) if only.expects_stale_reads(self.node) => {
                Ok(self.evaluate_plan(plan).await?.into())
            }
            // Evaluation waits for the newer map; what is kept belongs to the older one.
            Err(QueryError::Read(ReadError::StaleMap { .. })) => Ok(self.evaluate_plan(plan).await?.into()),
            result => Ok(Answered { result: result?, shards: Vec::new(), joins: Vec::new(), is_partial: false }),
        }
    }

    async fn evaluate_plan(&self, plan: Plan) -> Result<engine::Answer, QueryError> {
        let job = Job {
            text: &self.request.text,
            expr: self.expr,
            plan,
            deadline: self.deadline,
            budget: engine::budget(self.node, self.memory, self.samples_max, self.deadline, &self.active.handle().flag()),
            memory: self.memory.clone(),
            samples_max: self.samples_max,
            cancelled: self.active.handle().flag(),
            partial_response: self.request.partial_response,
        };
        let answer = engine::evaluate(self.node, self.workspaces, job).await?;
        let looked_at = answer.output.stats.samples_queryable;
        for (member, samples) in self.workspaces.members().iter().zip(parts(looked_at, &read_of(self.workspaces, &answer.shards))) {
            self.node.limits().ledger().queried(member.id(), samples);
        }
        Ok(answer)
    }

    fn plan(&self, first_ms: Timestamp, last_ms: Timestamp) -> Result<Plan, QueryError> {
        Ok(Plan::new(self.expr, QueryParams { start_ms: first_ms, end_ms: last_ms, ..self.request.params })?)
    }
}

impl Upstream for Query<'_> {
    fn reads(&self, first_ms: Timestamp, last_ms: Timestamp) -> Result<Vec<TimeRange>, QueryError> {
        let plan = self.plan(first_ms, last_ms)?;
        Ok(plan.fragments().iter().map(|select| TimeRange { after_ms: select.start_ms, to_ms: select.end_ms }).collect())
    }

    async fn changes(&self, range: TimeRange) -> Result<Vec<ShardChanges>, QueryError> {
        let spec = ReadSpec { memory: Some(self.memory.clone()), ..ReadSpec::new(ReadKind::Changes, range.after_ms, range.to_ms) };
        let found = self.workspaces.read(self.node, &spec, engine::patience(self.deadline), &self.active.handle().flag()).await?;
        let changes = found
            .into_iter()
            .flat_map(|(_, found)| found)
            .filter_map(|found| if let Found::Changes(changes) = found { Some(changes) } else { None });
        Ok(changes.collect())
    }

    async fn has_uniform_types(&self) -> Result<bool, QueryError> {
        let (plan, cancelled) = (Plan::new(self.expr, self.request.params)?, self.active.handle().flag());
        let (members, deadline) = (self.workspaces.members(), engine::patience(self.deadline));
        let lookup = Lookup { node: self.node, members, memory: self.memory, deadline, cancelled: &cancelled };
        Ok(Box::pin(lookup.are_uniform(&plan)).await?)
    }

    async fn evaluate(&self, first_ms: Timestamp, last_ms: Timestamp) -> Result<Evaluated, QueryError> {
        let engine::Answer { output, versions, samples_needed, .. } = self.evaluate_plan(self.plan(first_ms, last_ms)?).await?;
        // A part stays in memory while the other parts are evaluated.
        if (first_ms, last_ms) != (self.request.params.start_ms, self.request.params.end_ms) {
            self.memory.hold(value_bytes(&output.value))?;
        }
        Ok(Evaluated { output, versions, samples_needed })
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, QueryError> {
        self.node.cluster().compute(work).await.map_err(|_| QueryError::Aborted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_query_looked_at_is_divided_by_what_was_read_and_nothing_is_lost() {
        assert_eq!(parts(100, &[7]), [100]);
        assert_eq!(parts(100, &[0]), [100]);
        assert_eq!(parts(100, &[1, 0, 2]), [33, 0, 67]);
        assert_eq!(parts(u64::MAX, &[u64::MAX / 2, u64::MAX / 2]).iter().sum::<u64>(), u64::MAX);
        assert_eq!(parts(5, &[0, 0]), [5, 0]);
    }
}
