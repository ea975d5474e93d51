//! `status/config`, `status/flags`, `status/runtimeinfo` and `status/walreplay`.
//!
//! Users of any workspace read these, so each value is listed here by name: settings of the caller's own workspace, and those of the node
//! that affect queries. The addresses and paths of nodes never appear, nor do credentials.

use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::http::json::{Annotations, Success};
use crate::http::respond;
use axum::response::Response;
use base::config::QueryFeatures;
use meta::state::WorkspaceRecord;
use model::time::{format_duration, format_time};
use query::federation::Federation;
use serde_json::{Value, json};
use std::time::Duration;

/// The source that a binary was built from. A field is empty if it is not known.
#[derive(Clone, Copy, Debug, Default)]
pub struct Build {
    /// The Git commit.
    pub revision: &'static str,
    /// The time of that commit in UTC, as `20260131-23:59:59`.
    pub date: &'static str,
}

pub(crate) fn success(data: &Value) -> Response {
    let mut success = Success::begin();
    success.out.extend_from_slice(data.to_string().as_bytes());
    respond::json(success.finish(Annotations { warnings: &[], infos: &[] }))
}

pub(super) fn only(workspaces: &Federation) -> Result<&WorkspaceRecord, ApiError> {
    let several = || ApiError::bad_data(format_args!("this route takes one workspace, and {} are named", workspaces.name()));
    workspaces.only().map(|member| &member.workspace.record).ok_or_else(several)
}

/// The operator's `prometheus.yml` without its secrets, or else the settings of the workspace in that format.
pub(super) fn config(node: &ApiHandle, workspaces: &Federation) -> Result<Response, ApiError> {
    let workspace = only(workspaces)?;
    // The file has the labels of all targets.
    let reads_all = workspaces.members().iter().all(|member| member.reads().is_all());
    if let Some(text) = scraper::file::status(node.scraper(), &workspace.id).and_then(|file| file.redacted).filter(|_| reads_all) {
        return Ok(success(&json!({"yaml": &*text})));
    }
    let limits = &workspace.limits;
    let (window, exemplars) = (format_duration(limits.out_of_order_window_ms), limits.exemplars_max);
    let yaml = format!(
        "global:\n  external_labels: {{}}\nstorage:\n  tsdb:\n    out_of_order_time_window: {window}\n  exemplars:\n    max_exemplars: {exemplars}\n"
    );
    Ok(success(&json!({"yaml": yaml})))
}

/// The settings that have a Prometheus flag, under the name of that flag.
pub(super) fn flags(node: &ApiHandle, workspaces: &Federation) -> Result<Response, ApiError> {
    let (workspace, config) = (only(workspaces)?, node.cluster().config());
    let duration = |duration: Duration| format_duration(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX));
    let least = |own: usize, quota: Option<u64>| quota.unwrap_or(u64::MAX).min(own as u64).to_string();
    let samples_max = least(config.query.max_samples, workspace.quotas.max_samples_per_query);
    let mut flags = json!({
        "enable-feature": feature_names(&config.query.features),
        "query.lookback-delta": duration(config.query.lookback_delta),
        "query.max-concurrency": least(config.query.max_concurrency, workspace.quotas.max_query_concurrency),
        "query.max-samples": samples_max,
        "query.timeout": duration(config.query.timeout),
        "storage.remote.read-sample-limit": samples_max,
        "storage.tsdb.retention.time": format_duration(workspace.limits.retention_ms),
        "web.enable-admin-api": config.web.enable_admin_api.to_string(),
        "web.enable-lifecycle": config.scrape.has_files().to_string(),
        "web.enable-remote-write-receiver": "true",
    });
    if let Some(limit) = config.replacement.as_ref().and_then(|replacement| replacement.size_limit) {
        flags["storage.tsdb.retention.size"] = format!("{}B", limit.bytes).into();
    }
    Ok(success(&flags))
}

fn feature_names(features: &QueryFeatures) -> String {
    let all = [
        ("promql-experimental-functions", features.experimental_functions),
        ("promql-extended-range-selectors", features.extended_range_selectors),
        ("promql-binop-fill-modifiers", features.binop_fill_modifiers),
        ("promql-delayed-name-removal", features.delayed_name_removal),
        ("promql-per-step-stats", features.per_step_stats),
        ("use-start-timestamps", features.use_start_timestamps),
        ("type-and-unit-labels", features.type_and_unit_labels),
    ];
    all.into_iter().filter_map(|(name, is_on)| is_on.then_some(name)).collect::<Vec<_>>().join(",")
}

/// The fields of Prometheus, without those about the Go runtime, the host and the write-ahead log.
pub(super) fn runtime_info(node: &ApiHandle, workspaces: &Federation) -> Result<Response, ApiError> {
    let workspace = only(workspaces)?;
    let file = scraper::file::status(node.scraper(), &workspace.id);
    Ok(success(&json!({
        "startTime": format_time(node.start_time_ms()),
        "serverTime": format_time(node.cluster().clock().now_ms()),
        "reloadConfigSuccess": file.as_ref().is_none_or(|file| file.is_current),
        "lastConfigTime": format_time(file.map_or(node.start_time_ms(), |file| file.loaded_ms)),
        "storageRetention": format_duration(workspace.limits.retention_ms),
    })))
}

/// Flotilla has no Prometheus write-ahead log, so there are no segments to replay.
pub(super) fn wal_replay() -> Response {
    success(&json!({"min": 0, "max": 0, "current": 0}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feature_names_parse_back() {
        let names = "promql-binop-fill-modifiers,promql-per-step-stats,type-and-unit-labels";
        assert_eq!(feature_names(&QueryFeatures::parse(names).unwrap()), names);
    }
}
