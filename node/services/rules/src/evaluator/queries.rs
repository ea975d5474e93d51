//! Runs the queries of rules through the query frontend, so that the limits of the workspace apply and its usage is metered.

use super::outage::{FallbackReader, Shortage};
use crate::RulesHandle;
use alerting::rules::{RuleGroup, Sample, SampleValue};
use base::compute::cores;
use db_client::Workspace;
use db_client::query::{Barriers, Query, QueryFailure, QueryFailureKind, QueryScope};
use model::{Labels, Timestamp};
use promql::ast::Expr;
use promql::{EvalError, QueryOutput, QueryParams, Series, Value};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// A rule whose query took this long waits in the slow lane the next time.
const SLOW: Duration = Duration::from_secs(1);
const RATE_LIMIT_PAUSE: Duration = Duration::from_millis(250);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const NOT_A_VECTOR: &str = "rule result is not a vector or scalar";

/// Why a query or a write of a rule has no result.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Failure {
    /// A shard or this node is unavailable. The slot is evaluated again.
    #[error("{reason}")]
    Unavailable { reason: String },
    /// The rule has failed for this slot.
    #[error("{reason}")]
    Rule { reason: String },
}

impl Failure {
    pub(super) fn unavailable(reason: impl Display) -> Self {
        Self::Unavailable { reason: reason.to_string() }
    }

    pub(super) fn rule(reason: impl Display) -> Self {
        Self::Rule { reason: reason.to_string() }
    }
}

impl From<QueryFailure> for Failure {
    fn from(error: QueryFailure) -> Self {
        match error.kind {
            QueryFailureKind::ShardUnavailable | QueryFailureKind::Transient => Self::unavailable(error),
            QueryFailureKind::RateExceeded | QueryFailureKind::NeedsDownload | QueryFailureKind::Permanent => Self::rule(error),
        }
    }
}

fn permanent(message: impl Display) -> QueryFailure {
    QueryFailure { kind: QueryFailureKind::Permanent, message: message.to_string() }
}

/// Bounds the rule queries of one workspace on this node. They leave query slots to others, and slow rules wait only for each other.
#[derive(Debug)]
pub(super) struct Lanes {
    fast: Semaphore,
    slow: Semaphore,
    /// For rules that wait for the cold store.
    cold: Semaphore,
}

/// What a query returned and cost.
#[derive(Debug)]
pub(super) struct Queried {
    pub(super) samples: Result<Vec<Sample>, Failure>,
    pub(super) samples_read: u64,
    /// The time that it ran, without waiting.
    pub(super) duration: Duration,
    /// Set if its group has fallen back.
    pub(super) shortage: Option<Shortage>,
}

impl Default for Queried {
    fn default() -> Self {
        Self { samples: Ok(Vec::new()), samples_read: 0, duration: Duration::ZERO, shortage: None }
    }
}

/// Runs the queries of one evaluation time.
#[derive(Debug)]
pub(super) struct Querier<'a> {
    node: &'a RulesHandle,
    scope: QueryScope,
    /// Why the sources of the group may not be read.
    refusal: Option<Failure>,
    /// Replaces the query frontend.
    fallback: Option<&'a FallbackReader<'a>>,
    lanes: Arc<Lanes>,
    params: QueryParams,
    /// Until when a query waits for the workspace's query rate.
    throttle_deadline: Instant,
    /// Until when queries wait for the cold store. It leaves half of the time to the other rules of the slot.
    download_deadline: Instant,
}

impl<'a> Querier<'a> {
    pub(super) fn new(node: &'a RulesHandle, workspace: &Arc<Workspace>, time_ms: Timestamp, throttle_deadline: Instant) -> Self {
        let config = &node.local.config().query;
        let slots = config.max_concurrency;
        let new_lanes = || {
            let (fast, slow) = (Semaphore::new(slots.div_ceil(2)), Semaphore::new(slots.div_ceil(4).min(cores())));
            Arc::new(Lanes { fast, slow, cold: Semaphore::new(node.local.config().cold.query_concurrency) })
        };
        let lanes = node.rule_cache.with(&workspace.record.id, |cache| Arc::clone(cache.lanes.get_or_insert_with(new_lanes)));
        let params = QueryParams {
            lookback_ms: model::time::millis(config.lookback_delta),
            delayed_name_removal: config.features.delayed_name_removal,
            use_start_timestamps: config.features.use_start_timestamps,
            type_and_unit_labels: config.features.type_and_unit_labels,
            ..QueryParams::instant(time_ms)
        };
        let scope = QueryScope { workspace: Arc::clone(workspace), sources: Vec::new(), barriers: None };
        let now = Instant::now();
        let download_deadline = now + throttle_deadline.saturating_duration_since(now) / 2;
        Self { node, scope, refusal: None, fallback: None, lanes, params, throttle_deadline, download_deadline }
    }

    /// Gives subqueries the default step of the workspace.
    pub(super) fn with_settings(self, settings: &rule_definitions::settings::Settings) -> Self {
        Self { params: QueryParams { subquery_step_ms: settings.subquery_step_ms(self.node.local.config()), ..self.params }, ..self }
    }

    /// Reads the `source_tenants` of `group`, if it has any, in place of its own workspace.
    pub(super) fn with_sources(self, workspace: &Workspace, namespace: &str, group: &RuleGroup) -> Self {
        match super::sources::of(self.node, workspace, namespace, group) {
            Ok(sources) => Self { scope: QueryScope { sources, ..self.scope }, ..self },
            Err(refusal) => Self { refusal: Some(refusal), ..self },
        }
    }

    /// Makes all queries share `barriers`.
    pub(super) fn with_barriers(self, barriers: &Arc<Barriers>) -> Self {
        Self { scope: QueryScope { barriers: Some(Arc::clone(barriers)), ..self.scope }, ..self }
    }

    pub(super) fn with_fallback(self, reader: &'a FallbackReader<'a>) -> Self {
        Self { fallback: Some(reader), ..self }
    }

    /// Evaluates `expr`, which was parsed from `text`. `last_duration` is what the rule's query took the last time.
    pub(super) async fn run(&self, text: &Arc<str>, expr: &Expr, last_duration: Duration) -> Queried {
        if let Some(refusal) = self.refusal.clone() {
            return Queried { samples: Err(refusal), ..Queried::default() };
        }
        if let Some(reader) = self.fallback {
            return Box::pin(reader.query(text, expr, self.params)).await;
        }
        let lane = if last_duration >= SLOW { &self.lanes.slow } else { &self.lanes.fast };
        let (result, duration) = self.answer_or_time_out(lane, text, expr, self.params, last_duration).await;
        match result {
            Ok(output) => Queried {
                samples: samples_of(output.value).ok_or_else(|| Failure::rule(NOT_A_VECTOR)),
                samples_read: output.stats.samples_queryable,
                duration,
                shortage: None,
            },
            Err(error) => Queried { samples: Err(error.into()), duration, ..Queried::default() },
        }
    }

    /// Evaluates `expr` at each step from the time of this querier to `end_ms`, in the slow lane.
    pub(super) async fn run_range(&self, text: &Arc<str>, expr: &Expr, end_ms: Timestamp, step_ms: i64) -> Result<Vec<Series>, Failure> {
        self.refusal.clone().map_or(Ok(()), Err)?;
        let params = QueryParams { end_ms, step_ms, ..self.params };
        match self.answer_or_time_out(&self.lanes.slow, text, expr, params, Duration::ZERO).await.0?.value {
            Value::Matrix(series) => Ok(series),
            _ => Err(Failure::rule(NOT_A_VECTOR)),
        }
    }

    /// A shard that is still computing at the deadline is reported as unavailable, which would have the slot repeated without end. So a
    /// query has timed out if it uses up its time twice in a row while the shards answer a trivial read.
    async fn answer_or_time_out(
        &self,
        lane: &Semaphore,
        text: &Arc<str>,
        expr: &Expr,
        params: QueryParams,
        mut last_duration: Duration,
    ) -> (Result<QueryOutput, QueryFailure>, Duration) {
        let long = self.node.local.config().query.timeout / 2;
        loop {
            let (result, duration) = self.answer(lane, text, expr, params).await;
            let is_unavailable = result.as_ref().is_err_and(|error| error.kind == QueryFailureKind::ShardUnavailable);
            if !is_unavailable || duration < long || !self.node.querier.is_available(&self.scope, Instant::now() + PROBE_TIMEOUT).await {
                return (result, duration);
            }
            if last_duration >= long {
                return (Err(permanent(EvalError::TimedOut)), duration);
            }
            last_duration = duration;
        }
    }

    /// Returns the result of a query, and the time that it ran.
    async fn answer(
        &self,
        lane: &Semaphore,
        text: &Arc<str>,
        expr: &Expr,
        params: QueryParams,
    ) -> (Result<QueryOutput, QueryFailure>, Duration) {
        loop {
            let permit = lane.acquire().await;
            let began = Instant::now();
            match self.node.querier.query(&self.scope, Query { text, expr, params, may_download: false }).await {
                Ok(answer) => return (Ok(answer.output), answer.duration),
                Err(QueryFailure { kind: QueryFailureKind::NeedsDownload, .. }) => {
                    drop(permit);
                    return (Box::pin(self.answer_from_cold_store(text, expr, params)).await, began.elapsed());
                }
                Err(QueryFailure { kind: QueryFailureKind::RateExceeded, .. }) if Instant::now() < self.throttle_deadline => drop(permit),
                Err(error) => return (Err(error), began.elapsed()),
            }
            tokio::time::sleep(RATE_LIMIT_PAUSE).await;
        }
    }

    /// Runs a query that must download. A store that hangs fails the rule, and delays neither other groups nor the next slot.
    async fn answer_from_cold_store(&self, text: &Arc<str>, expr: &Expr, params: QueryParams) -> Result<QueryOutput, QueryFailure> {
        let answer = async {
            let _permit = self.lanes.cold.acquire().await;
            loop {
                match self.node.querier.query(&self.scope, Query { text, expr, params, may_download: true }).await {
                    Err(QueryFailure { kind: QueryFailureKind::RateExceeded, .. }) => tokio::time::sleep(RATE_LIMIT_PAUSE).await,
                    answer => return answer,
                }
            }
        };
        let too_late = |_| permanent("the cold days of the rule were not read within half of its interval");
        Ok(tokio::time::timeout_at(self.download_deadline, answer).await.map_err(too_late)??.output)
    }

    /// Evaluates the argument of the template function `query`.
    pub(super) async fn run_text(&self, text: &str, last_duration: Duration) -> Queried {
        match self.node.querier.parse(text).await {
            Ok(mut expr) => {
                if !self.scope.sources.is_empty() {
                    rule_definitions::definition::resolve_workspace_label(&mut expr);
                }
                self.run(&text.into(), &expr, last_duration).await
            }
            Err(error) => Queried { samples: Err(error.into()), ..Queried::default() },
        }
    }
}

/// Converts the result of a rule's query. None if it is neither a vector nor a scalar.
pub(crate) fn samples_of(value: Value) -> Option<Vec<Sample>> {
    let convert = |sample: promql::VectorSample| Sample {
        labels: sample.labels,
        value: match sample.value {
            promql::SampleValue::Float(value) => SampleValue::Float(value),
            promql::SampleValue::Histogram(histogram) => SampleValue::Histogram(histogram),
        },
    };
    match value {
        Value::Scalar { value, .. } => Some(vec![Sample { labels: Labels::empty(), value: SampleValue::Float(value) }]),
        Value::Vector { samples, .. } => Some(samples.into_iter().map(convert).collect()),
        Value::String { .. } | Value::Matrix(_) => None,
    }
}
