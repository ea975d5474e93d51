//! `ingest-rules` of a workspace: what is made of series before they are stored, and what other rules would make of those that are there.
//!
//! Rules come as YAML or JSON: a list as under `write_relabel_configs` of `prometheus.yml`, or a mapping with that key.

mod parse;
mod status;

use super::rule_lists;
use crate::ApiHandle;
use crate::access::{Granted, condition};
use crate::http::error::{ApiError, ErrorType};
use crate::http::etag;
use crate::http::extract::{ReadLimits, read_body};
use crate::http::params::Params;
use crate::prometheus::cost_report::affected_readers;
use crate::prometheus::query_api::read_error;
use crate::routes::IngestRulesEndpoint;
use api_types::workspace::TriedIngestRules;
use axum::body::Body;
use axum::http::Request;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use cluster::meta_client::newest;
use ingest::admit::AdmitLimits;
use ingest::dry_run::try_on;
use meta::conditional::Part;
use meta::ingest::IngestRecord;
use meta::service::ServiceCommand;
use meta::state::WorkspaceRecord;
use model::Labels;
use query::CancelOnDrop;
use query::admit::Reads;
use relabel::Relabel;
use relabel::compile::check_lengths;
use serde_json::json;
use std::fmt;
use storage::read::fragment_service::{Found, ReadKind, ReadSpec};
use storage::read::scatter::{scatter, shards_in_range};
use storage::shard::desk::ACTIVE_MS;
use tokio::time::Instant;

/// Series that a dry run looks at; of more, so many that are spread evenly.
const SERIES_MAX: usize = 100_000;
/// A series is there if it had a sample within this time, unless the request says otherwise.
const LOOKBACK_MS: i64 = 3_600_000;

/// Answers a request of the rules of workspace `id`.
///
/// # Errors
/// 400 for what is no rule, in Prometheus's words; 404 without the workspace; 412 if the precondition fails; 503 if the cluster
/// cannot decide or read now.
pub async fn answer(
    node: &ApiHandle,
    endpoint: IngestRulesEndpoint,
    id: &str,
    granted: &Granted,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let missing = || ApiError::new(ErrorType::NotFound, format!("there is no workspace {id}"));
    if endpoint == IngestRulesEndpoint::GetIngestRules {
        let meta = newest(node.cluster()).await.map_err(unavailable)?;
        return Ok(shown(&meta.workspaces.get(id).ok_or_else(missing)?.service.ingest, None));
    }
    if endpoint == IngestRulesEndpoint::GetIngestStatus {
        return Box::pin(status::show(node, id)).await;
    }
    let params = Params::new(head.uri.query().unwrap_or(""), None)?;
    let body = read_body(&head.headers, body, ReadLimits::FORM).await.map_err(ApiError::bad_data)?;
    let is_json = head.headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
    let (mut rules, warning) = node.cluster().compute(move || parse::rules(&body, is_json)).await.map_err(unavailable)??;
    let written = rules.write_relabel_configs.clone();
    check_lengths(&written, node.cluster().config().query.lengths.regex_bytes).map_err(ApiError::bad_data)?;
    // Patterns may take a while.
    let relabel = node.cluster().compute(move || Relabel::new(&written)).await.map_err(unavailable)?.map_err(ApiError::bad_data)?;
    if endpoint == IngestRulesEndpoint::TryIngestRules {
        let workspace = node.cluster().meta().workspace(id).ok_or_else(missing)?;
        let has_readers = match params.get("readers") {
            "" | "false" => false,
            "true" => true,
            _ => return Err(ApiError::invalid_parameter("readers", "must be true or false")),
        };
        let mut tried = try_rules(node, &workspace.record, relabel, rules.ha_deduplication, &params).await?;
        if has_readers {
            let affected = std::mem::take(&mut tried.result.affected_metrics);
            tried.readers = Box::pin(affected_readers(node, granted, &workspace.record, rules.write_relabel_configs, affected)).await;
        }
        return Ok(rule_lists::success(json!(tried), warning));
    }
    let now_ms = node.cluster().time().now().map_err(unavailable)?;
    let expectation = condition::expect(node, granted, etag::precondition(&head.headers), Part::IngestRules(id.to_owned()));
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    let stored = &meta.workspaces.get(id).ok_or_else(missing)?.service.ingest;
    if meta.level < meta::LEVEL_SAFE_DEFAULTS {
        // An older replica would not store it.
        rules.ha_keep_unmatched = rules.ha_keep_unmatched.filter(|is_kept| *is_kept);
    }
    rules.index_generated(stored, now_ms).map_err(ApiError::bad_data)?;
    let undone =
        rule_lists::undo_warning(expectation.as_ref(), stored.cost_plan.keys().filter(|name| !rules.cost_plan.contains_key(*name)).count());
    let workspace = rule_lists::replace(node, id, expectation, ServiceCommand::PutIngestRules { rules }, now_ms).await?;
    Ok(shown(&workspace.service.ingest, warning.into_iter().chain(undone)))
}

fn shown(rules: &IngestRecord, warnings: impl IntoIterator<Item = String>) -> Response {
    etag::tagged(rule_lists::success(json!(rules), warnings), rules.version())
}

fn unavailable(reason: impl fmt::Display) -> ApiError {
    ApiError::new(ErrorType::Unavailable, reason)
}

/// Tells what rules would do to the series that had a sample of late. Those are series as they are stored: rules in force were applied to
/// them.
async fn try_rules(
    node: &ApiHandle,
    workspace: &WorkspaceRecord,
    relabel: Relabel,
    follows_twins: bool,
    params: &Params,
) -> Result<TriedIngestRules, ApiError> {
    let lookback_ms = params.duration_ms("lookback")?.unwrap_or(LOOKBACK_MS);
    if lookback_ms > ACTIVE_MS {
        return Err(ApiError::invalid_parameter("lookback", "at most 2h, because series without a sample for longer are not examined"));
    }
    let deadline = Instant::now() + params.timeout(node.cluster().config().query.timeout)?;
    let place = tokio::time::timeout_at(deadline, node.query().slots().acquire([Reads::of(workspace)].into())).await;
    let _place = place
        .map_err(|_| ApiError::new(ErrorType::Timeout, "timed out waiting for a query slot"))?
        .map_err(|e| ApiError::new(ErrorType::TooManyRequests, e))?;
    let now_ms = node.cluster().time().estimate().unwrap_or_else(|_| node.cluster().clock().now_ms());
    let range = (now_ms.saturating_sub(lookback_ms), i64::MAX);
    let shards = shards_in_range(workspace, range.0, range.1).len().max(1);
    let spec = ReadSpec { limit: Some(SERIES_MAX.div_ceil(shards)), ..ReadSpec::new(ReadKind::SeriesSample, range.0, range.1) };
    let cancel = CancelOnDrop::default();
    let found = scatter(node.storage(), workspace, spec, deadline, &cancel.cancelled).await.map_err(read_error)?;
    let admit = AdmitLimits::of(&workspace.quotas, i64::MIN);
    let tried = node.cluster().compute(move || {
        let (mut series, mut live): (Vec<Labels>, u64) = (Vec::new(), 0);
        for found in found {
            if let Found::SeriesSample { series: some, of } = found {
                series.extend(some);
                live += of;
            }
        }
        let is_sample = (series.len() as u64) < live;
        // Around a change of the shard map a series is on two shards.
        series.sort_unstable();
        series.dedup();
        TriedIngestRules { result: try_on(&series, &relabel, follows_twins, &admit), live, is_sample, readers: None }
    });
    tried.await.map_err(unavailable)
}
