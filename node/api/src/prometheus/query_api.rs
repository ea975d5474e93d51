//! `query` and `query_range`.

mod explain;
mod stats;
mod write;

use crate::ApiHandle;
use crate::http::asker::Asker;
use crate::http::error::{ApiError, ErrorType};
use crate::http::params::Params;
use axum::http::HeaderValue;
use axum::response::Response;
use model::Matcher;
use promql::error::EvalError;
use promql::plan::QueryParams;
use query::admit::TooManyQueries;
use query::engine::QueryError;
use query::federation::Federation;
use query::frontend::{self, QueryRequest};
use stats::{StatsLevel, Thresholds};
use std::time::Duration;
use storage::read::fragment_service::ReadError;

/// Answers an instant query.
///
/// # Errors
/// As Prometheus: 400 for what is no query, 422 for what cannot be evaluated, 503 for time-outs and unavailable shards.
pub async fn query(node: &ApiHandle, workspaces: &Federation, params: &Params, asker: &Asker) -> Result<Response, ApiError> {
    let limit = params.limit("limit")?;
    let at_ms = params.time_or("time", node.cluster().time().latest())?;
    let options = Options::read(node, params, limit)?;
    answer(node, workspaces, params, QueryParams::instant(at_ms), options, asker).await
}

/// Answers a range query.
///
/// # Errors
/// As [`query()`]; also 400 for more than 11,000 points.
pub async fn query_range(node: &ApiHandle, workspaces: &Federation, params: &Params, asker: &Asker) -> Result<Response, ApiError> {
    let limit = params.limit("limit")?;
    let range = params.range()?;
    let options = Options::read(node, params, limit)?;
    answer(node, workspaces, params, QueryParams::range(range.start_ms, range.end_ms, range.step_ms), options, asker).await
}

/// Parameters that both kinds of query take; read in Prometheus's order, so that of two mistakes the same one is told.
struct Options {
    limit: Option<usize>,
    timeout: Duration,
    lookback_ms: i64,
    stats: StatsLevel,
    explain: bool,
    /// Samples looked at from which on the asker is warned, and from which on it wants no answer.
    samples: Thresholds,
}

impl Options {
    fn read(node: &ApiHandle, params: &Params, limit: Option<usize>) -> Result<Self, ApiError> {
        let timeout = params.timeout(node.cluster().config().query.timeout)?;
        let default_lookback = i64::try_from(node.cluster().config().query.lookback_delta.as_millis()).unwrap_or(i64::MAX);
        let lookback_ms = params.lookback_delta_ms()?.filter(|ms| *ms > 0).unwrap_or(default_lookback);
        let explain = match params.get("explain") {
            "" => false,
            "analyze" => true,
            other => {
                return Err(ApiError::invalid_parameter("explain", format_args!("not supported value {}", model::labels::quote(other))));
            }
        };
        let stats = StatsLevel::read(params.get("stats"));
        Ok(Self { limit, timeout, lookback_ms, stats, explain, samples: Thresholds::read(params)? })
    }
}

async fn answer(
    node: &ApiHandle,
    workspaces: &Federation,
    params: &Params,
    query: QueryParams,
    options: Options,
    asker: &Asker,
) -> Result<Response, ApiError> {
    let text = checked_query(node, params)?;
    let features = &node.cluster().config().query.features;
    let request = QueryRequest {
        text: text.into(),
        params: QueryParams {
            lookback_ms: options.lookback_ms,
            subquery_step_ms: super::compat::settings(node, workspaces).await?.subquery_step_ms(node.cluster().config()),
            delayed_name_removal: features.delayed_name_removal,
            use_start_timestamps: features.use_start_timestamps,
            type_and_unit_labels: features.type_and_unit_labels,
            ..query
        },
        timeout: options.timeout,
        client: asker.client.clone(),
        agent: asker.agent.clone(),
        // Statistics, thresholds and explanations are about an evaluation.
        cache: !asker.no_store
            && params.get("nocache") != "1"
            && !options.stats.is_wanted()
            && !options.explain
            && options.samples == Thresholds::default(),
        partial_response: params.get("partial_response") == "true",
        explain: options.explain,
    };
    let mut answer = frontend::run(node.query(), workspaces, request).await.map_err(api_error)?;
    if let Some(warning) = options.samples.judge(answer.result.stats.samples_queryable)? {
        write::warn(&mut answer.result.warnings, warning);
    }
    if let Some(warning) = options.stats.deprecation() {
        write::warn(&mut answer.result.warnings, warning);
    }
    answer.gaps.iter().chain(&answer.cost_warnings).rev().for_each(|warning| write::warn(&mut answer.result.warnings, warning.clone()));
    let mut extras = write::Extras::new();
    if options.stats.is_wanted() {
        let steps_of = (options.stats == StatsLevel::All && features.per_step_stats).then_some(&query);
        extras.push(("stats", stats::to_json(&answer, steps_of)));
    }
    if let Some(plan) = &answer.plan {
        extras.push(("explain", explain::to_json(node, plan, &answer)));
    }
    let is_partial = answer.is_partial;
    let written = write::respond(
        answer.result,
        options.limit,
        extras,
        node.cluster().queries(),
        answer.memory,
        node.cluster().config().query.timeout,
    )
    .await;
    let mut response = written.map_err(|error| ApiError::new(ErrorType::Unavailable, error))?;
    if is_partial {
        response.headers_mut().insert("x-partial-response", HeaderValue::from_static("true"));
    }
    Ok(super::gaps::marked(response, &answer.gaps))
}

/// The parameter `query`, not longer than a query may be.
///
/// # Errors
/// 400 if it is.
pub(super) fn checked_query<'p>(node: &ApiHandle, params: &'p Params) -> Result<&'p str, ApiError> {
    let (text, bytes_max) = (params.get("query"), node.cluster().config().query.lengths.query_bytes);
    if text.len() > bytes_max {
        let cause = format!("query of {} bytes is longer than {bytes_max}", text.len());
        return Err(ApiError::invalid_parameter("query", cause));
    }
    Ok(text)
}

/// Parses the `match[]` selectors of a request.
///
/// # Errors
/// 400 for a text that is not a selector or exceeds a limit.
pub(super) async fn matcher_sets(node: &ApiHandle, selectors: &[&str]) -> Result<Vec<Vec<Matcher>>, ApiError> {
    query::parse::selectors(node.query(), selectors).await.map_err(|error| match error {
        QueryError::Parse(error) => ApiError::invalid_parameter("match[]", error),
        other => api_error(other),
    })
}

pub(crate) fn api_error(error: QueryError) -> ApiError {
    let error_type = match &error {
        QueryError::Parse(_) | QueryError::Plan(_) => return ApiError::invalid_parameter("query", error),
        QueryError::Incomplete(_) => ErrorType::Unavailable,
        QueryError::TooLong { .. } | QueryError::Blocked { .. } => ErrorType::BadData,
        QueryError::Eval(EvalError::TimedOut) | QueryError::QueueTimeout | QueryError::Read(ReadError::Cancelled) => ErrorType::Timeout,
        QueryError::Eval(EvalError::Cancelled) | QueryError::QueueCancelled => ErrorType::Canceled,
        QueryError::Eval(_) | QueryError::Read(ReadError::TooManySamples | ReadError::OverBudget(_) | ReadError::ColdLimit { .. }) => {
            ErrorType::Execution
        }
        QueryError::RateExceeded | QueryError::TooMany(TooManyQueries::Workspace { .. }) => ErrorType::TooManyRequests,
        QueryError::Read(
            ReadError::Unavailable { .. }
            | ReadError::MemoryBusy
            | ReadError::StaleMap { .. }
            | ReadError::Unsupported { .. }
            | ReadError::NeedsDownload
            | ReadError::Cold { .. }
            | ReadError::BadAnswer { .. }
            | ReadError::Storage { .. },
        )
        | QueryError::TooMany(TooManyQueries::Node { .. }) => ErrorType::Unavailable,
        QueryError::Aborted => ErrorType::Internal,
    };
    ApiError::new(error_type, error)
}

/// The error of a read that is not part of a query.
#[must_use]
pub fn read_error(error: ReadError) -> ApiError {
    api_error(QueryError::Read(error))
}
