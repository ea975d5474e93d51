//! The configuration of a workspace: retention, windows, the cold tier, limits of label sets.

use super::ControlError;
use super::input::{Input, change_if, described};
use super::shapes::{ResourceType, active};
use crate::ApiHandle;
use crate::access::{Granted, condition};
use crate::http::respond;
use axum::http::StatusCode;
use axum::response::Response;
use cluster::propagation;
use meta::conditional::Part;
use meta::retention::{DAY_MS, RETENTION_DAYS_MAX};
use meta::service::{LabelSetLimit, ServiceCommand};
use meta::state::WorkspaceRecord;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A shorter late window would refuse samples that a healthy sender has only just scraped.
const LATE_WINDOW_MS_MIN: i64 = 60_000;
/// Limits of label sets that a workspace has at most.
const LABEL_SETS_MAX: usize = 100;
const LABELS_MAX: usize = 16;
/// Bytes of the names and values of all of them: they are in every entry by which a shard's share of a limit changes.
const LABEL_SETS_BYTES_MAX: usize = 16 << 10;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct UpdateBody {
    client_token: Option<String>,
    limits_per_label_set: Option<Vec<LabelSet>>,
    retention_period_in_days: Option<i64>,
    out_of_order_time_window_in_seconds: Option<i64>,
    /// Not part of AMP's API.
    late_window_in_seconds: Option<i64>,
    rule_query_offset_in_seconds: Option<i64>,
    /// Not part of AMP's API.
    #[serde(default, deserialize_with = "cold_after")]
    cold_after_days: Option<ColdAfter>,
}

/// A new value of `coldAfterDays`. `null` returns to the default of the cluster.
#[derive(Clone, Copy, Debug, Deserialize)]
struct ColdAfter(Option<i64>);

fn cold_after<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<ColdAfter>, D::Error> {
    ColdAfter::deserialize(deserializer).map(Some)
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct LabelSet {
    label_set: BTreeMap<String, String>,
    limits: LabelSetLimits,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct LabelSetLimits {
    #[serde(skip_serializing_if = "Option::is_none")]
    max_series: Option<i64>,
}

/// `GET /workspaces/{id}/configuration`.
pub(super) async fn describe(node: &ApiHandle, input: &Input) -> Result<Response, ControlError> {
    let (meta, workspace) = described(node, input.workspace()).await?;
    let response = respond::json(json!({"workspaceConfiguration": description(&workspace)}).to_string().into_bytes());
    Ok(condition::tagged(response, meta.version_of(&Part::Configuration(workspace.id))))
}

/// `PATCH /workspaces/{id}/configuration`: what is absent stays.
pub(super) async fn update(node: &ApiHandle, input: &Input, granted: &Granted) -> Result<Response, ControlError> {
    let body: UpdateBody = input.body()?;
    let (token, cold_after) = (body.client_token.clone(), body.cold_after_days);
    let mut command = checked(body)?;
    let id = input.workspace();
    if let ServiceCommand::Configure { late_window_ms: Some(late_window_ms), retention_ms, .. } = command {
        check_late_window(node, id, late_window_ms, retention_ms).await?;
    }
    if let Some(cold_after) = check_cold_after(node, id, cold_after, &command).await? {
        command = ServiceCommand::Batch { commands: vec![command, cold_after] };
    }
    let expectation = input.expect(node, granted, Part::Configuration(id.to_owned()));
    change_if(node, id, command, token, ResourceType::Workspace, id, expectation).await?;
    propagation::wait(node.cluster()).await;
    Ok(respond::json_with(StatusCode::ACCEPTED, json!({"status": active()}).to_string().into_bytes()))
}

/// Checks a new late window against the retention that the same request sets, or else the workspace's.
async fn check_late_window(node: &ApiHandle, id: &str, late_window_ms: i64, retention_ms: Option<i64>) -> Result<(), ControlError> {
    let (_, workspace) = described(node, id).await?;
    let retention_ms = retention_ms.unwrap_or(workspace.limits.retention_ms);
    if !(LATE_WINDOW_MS_MIN..=retention_ms).contains(&late_window_ms) {
        let range = format!("{} to {}, the retention period", LATE_WINDOW_MS_MIN / 1000, retention_ms / 1000);
        return Err(ControlError::field("lateWindowInSeconds", &range));
    }
    Ok(())
}

/// Checks that the sample windows end before a day cools, also if only the windows change. Returns the command for a new value.
async fn check_cold_after(
    node: &ApiHandle,
    id: &str,
    given: Option<ColdAfter>,
    configure: &ServiceCommand,
) -> Result<Option<ServiceCommand>, ControlError> {
    const FIELD: &str = "coldAfterDays";
    let ServiceCommand::Configure { late_window_ms: late_ms, out_of_order_window_ms: out_of_order_ms, .. } = *configure else {
        return Ok(None);
    };
    if given.is_none() && late_ms.is_none() && out_of_order_ms.is_none() {
        return Ok(None);
    }
    let (_, workspace) = described(node, id).await?;
    let days = given.map_or(workspace.service.cold_after_days.map(i64::from), |ColdAfter(days)| days);
    if days.is_some_and(|days| !(0..=RETENTION_DAYS_MAX).contains(&days)) {
        return Err(ControlError::field(FIELD, "0 to 36500, or null for the default"));
    }
    let limits = workspace.limits;
    let window_ms = late_ms.unwrap_or(limits.late_window_ms).max(out_of_order_ms.unwrap_or(limits.out_of_order_window_ms));
    if let Some(days) = days.filter(|days| *days > 0 && days * DAY_MS < window_ms) {
        let reason = format!("{days} is shorter than the late window or the out-of-order window ({} seconds)", window_ms / 1000);
        return Err(ControlError::field(FIELD, &reason));
    }
    if given.is_none() {
        return Ok(None);
    }
    if days.is_some_and(|days| days > 0) && node.cluster().config().cold.store.location.is_none() {
        return Err(ControlError::field(FIELD, "the cluster has no cold store (--cold.url)"));
    }
    Ok(Some(ServiceCommand::SetColdAfter { days: days.and_then(|days| u32::try_from(days).ok()) }))
}

fn description(workspace: &WorkspaceRecord) -> Value {
    let limits: Vec<LabelSet> = workspace
        .service
        .label_set_limits
        .iter()
        .map(|limit| LabelSet {
            label_set: limit.label_set.clone(),
            limits: LabelSetLimits {
                max_series: limit.max_series.and(Some(limit.enforced().map_or(0, |most| i64::try_from(most).unwrap_or(i64::MAX)))),
            },
        })
        .collect();
    let windows = api_types::workspace::Windows {
        out_of_order_time_window_in_seconds: workspace.limits.out_of_order_window_ms / 1000,
        late_window_in_seconds: workspace.limits.late_window_ms / 1000,
    };
    let others = json!({
        "status": active(),
        "limitsPerLabelSet": limits,
        "retentionPeriodInDays": (workspace.limits.retention_ms / DAY_MS).max(1),
        "ruleQueryOffsetInSeconds": workspace.service.rule_query_offset_s.unwrap_or(0),
        "coldAfterDays": workspace.service.cold_after_days,
    });
    Value::Object([json!(windows), others].iter().filter_map(Value::as_object).flat_map(Clone::clone).collect())
}

fn checked(body: UpdateBody) -> Result<ServiceCommand, ControlError> {
    let UpdateBody {
        retention_period_in_days: days,
        out_of_order_time_window_in_seconds: window,
        late_window_in_seconds: late_window,
        rule_query_offset_in_seconds: offset,
        ..
    } = body;
    let has_no_period = days.is_none() && window.is_none() && late_window.is_none() && offset.is_none();
    if has_no_period && body.limits_per_label_set.is_none() && body.cold_after_days.is_none() {
        let message = "the request changes no setting".to_owned();
        return Err(ControlError::Validation { reason: "OTHER", message, field: None });
    }
    if days.is_some_and(|days| !(1..=RETENTION_DAYS_MAX).contains(&days)) {
        return Err(ControlError::field("retentionPeriodInDays", "must be from 1 to 36500"));
    }
    if window.is_some_and(|seconds| !(0..=DAY_MS / 1000).contains(&seconds)) {
        return Err(ControlError::field("outOfOrderTimeWindowInSeconds", "must be from 0 to 86400"));
    }
    let refuse_offset = |_| ControlError::field("ruleQueryOffsetInSeconds", "must be from 0 to 4294967295");
    let rule_query_offset_s = offset.map(u32::try_from).transpose().map_err(refuse_offset)?;
    let label_set_limits: Option<Vec<LabelSetLimit>> =
        body.limits_per_label_set.map(|sets| sets.into_iter().map(label_set).collect()).transpose()?;
    let sets: &[LabelSetLimit] = label_set_limits.as_deref().unwrap_or_default();
    let bytes: usize = sets.iter().flat_map(|set| &set.label_set).map(|(name, value)| name.len() + value.len()).sum();
    if sets.len() > LABEL_SETS_MAX || bytes > LABEL_SETS_BYTES_MAX {
        return Err(ControlError::field("limitsPerLabelSet", "at most 100 label sets of 16384 bytes together"));
    }
    Ok(ServiceCommand::Configure {
        retention_ms: days.map(|days| days * DAY_MS),
        out_of_order_window_ms: window.map(|seconds| seconds * 1000),
        late_window_ms: late_window.map(|seconds| seconds.saturating_mul(1000)),
        rule_query_offset_s,
        label_set_limits,
    })
}

fn label_set(set: LabelSet) -> Result<LabelSetLimit, ControlError> {
    let refuse = |why| ControlError::field("limitsPerLabelSet", why);
    if set.label_set.len() > LABELS_MAX || set.label_set.iter().any(|(name, value)| name.is_empty() || name.len() + value.len() > 2048) {
        return Err(refuse("a label set has up to 16 labels of up to 2048 bytes"));
    }
    let max_series = match set.limits.max_series {
        None => None,
        Some(0) => Some(LabelSetLimit::EXPLICIT_ZERO),
        Some(most) => Some(u64::try_from(most).map_err(|_| refuse("maxSeries is 0 or more"))?),
    };
    Ok(LabelSetLimit { label_set: set.label_set, max_series })
}
