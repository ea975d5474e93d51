//! `status/metric_names_stats` of VictoriaMetrics: how often each stored metric is queried.

use super::delivery::buffered;
use super::metadata_api::metric_names;
use super::ruler::unavailable;
use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::http::params::Params;
use crate::http::respond;
use axum::response::Response;
use cost::usage::Usage;
use model::regex::{RegexError, Search, check_length};
use query::federation::Federation;
use serde::Serialize;
use std::sync::Arc;

const LIMIT_DEFAULT: usize = 1000;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Stats<'a> {
    status: &'static str,
    stats_collected_since: i64,
    stats_collected_records_total: usize,
    tracker_memory_max_size_bytes: usize,
    tracker_current_memory_usage_bytes: usize,
    records: Vec<Record<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Record<'a> {
    metric_name: &'a str,
    query_requests_count: u64,
    last_query_request_timestamp: i64,
}

#[derive(Clone)]
struct Filter {
    limit: usize,
    count_max: u64,
    pattern: String,
}

/// Lists the least queried metrics of workspace `id`, sorted by name. Lists none while queries are not recorded.
pub(crate) async fn answer(node: &ApiHandle, workspaces: &Federation, id: &str, params: &Params) -> Result<Response, ApiError> {
    let count_max = match params.get("le") {
        "" => u64::MAX,
        // A negative number means no bound.
        text => u64::try_from(text.parse::<i64>().map_err(|error| ApiError::invalid_parameter("le", error))?).unwrap_or(u64::MAX),
    };
    let pattern = params.get("match_pattern").to_owned();
    check_length(pattern.as_bytes(), node.cluster().config().query.lengths.regex_bytes).map_err(invalid_pattern)?;
    let filter = &Filter { limit: params.limit("limit")?.unwrap_or(LIMIT_DEFAULT), count_max, pattern };
    let usage = &Arc::new(cost::usage::read(node.cost(), id).await.map_err(unavailable)?);
    buffered(node, |memory| async move {
        let (names, usage, filter) = (metric_names(node, workspaces, memory).await?, Arc::clone(usage), filter.clone());
        node.cluster().compute(move || render(&usage, &names, &filter)).await.map_err(unavailable)?.map(respond::json)
    })
    .await
}

fn invalid_pattern(error: RegexError) -> ApiError {
    ApiError::invalid_parameter("match_pattern", error)
}

fn render(usage: &Usage, names: &[String], filter: &Filter) -> Result<Vec<u8>, ApiError> {
    let pattern = Search::new(&filter.pattern).map_err(invalid_pattern)?;
    let records = names.iter().filter(|name| usage.observed_since_ms.is_some() && pattern.is_match(name)).map(|name| {
        let (count, last_ms) = usage.requests(name);
        Record { metric_name: name, query_requests_count: count, last_query_request_timestamp: last_ms.unwrap_or(0) / 1000 }
    });
    let mut records: Vec<Record<'_>> = records.filter(|record| record.query_requests_count <= filter.count_max).collect();
    records.sort_by_key(|record| record.query_requests_count);
    records.truncate(filter.limit);
    records.sort_by_key(|record| record.metric_name);
    let stats = Stats {
        status: "success",
        stats_collected_since: usage.observed_since_ms.unwrap_or(0) / 1000,
        stats_collected_records_total: names.len(),
        tracker_memory_max_size_bytes: metric_usage::BYTES_MAX,
        tracker_current_memory_usage_bytes: usage.recorded_bytes,
        records,
    };
    Ok(serde_json::to_vec(&stats).unwrap_or_default())
}
