//! `ingest-rules/status` of a workspace: the series that HA deduplication drops because the elected replica does not send them.

use super::unavailable;
use crate::ApiHandle;
use crate::admin::rule_lists;
use crate::http::error::{ApiError, ErrorType};
use api_types::workspace::{HaUnmatchedSeries, IngestStatus};
use axum::response::Response;
use limits::usage::{self, UsageError};
use serde_json::json;

const EXAMPLES_MAX: usize = 50;

/// Asks the leaders of all shards. Fails with 503 if one does not answer.
pub(super) async fn show(node: &ApiHandle, id: &str) -> Result<Response, ApiError> {
    let usage = usage::of(node.limits(), id).await.map_err(|error| match error {
        UsageError::NoWorkspace(_) => ApiError::new(ErrorType::NotFound, error),
        UsageError::Meta(_) | UsageError::Shards(_) => unavailable(error),
    })?;
    let examples = usage.ha_unmatched_examples.into_iter().take(EXAMPLES_MAX);
    let examples =
        examples.map(|one| HaUnmatchedSeries { series: one.series, cluster: one.cluster, replica: one.replica, elected: one.elected });
    let status = IngestStatus { ha_unmatched_series: usage.ha_unmatched_series, ha_unmatched_examples: examples.collect() };
    Ok(rule_lists::success(json!(status), None))
}
