//! `GET /api/v1/alerts`.

use super::listing::{self, ChargedBody};
use super::ruler::{envelope, statuses, unavailable};
use crate::ApiHandle;
use crate::access::Granted;
use crate::http::error::ApiError;
use alerting::LabelSet;
use alerting::rules::{Alert, AlertState};
use axum::response::Response;
use cluster::view::Workspace;
use futures::future::try_join_all;
use model::Timestamp;
use model::number::format_float;
use model::time::format_time;
use query::federation::{Federation, WORKSPACE_LABEL};
use rule_definitions::definition;
use rules::builtin::fallback;
use rules::evaluator::GroupId;
use rules::evaluator::status::GroupStatus;
use serde::{Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage::read::memory::Claim;
use tokio::time::timeout;

/// How long a node that has alerts of its own waits for the control group.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(1);
const FALLBACK_WARNING: &str =
    "the workspace cannot evaluate its rules: alerts with the label fallback come from this node, and others may be missing or outdated";

/// An alert as Prometheus shows it. Its texts are formatted while it is written.
#[derive(Debug)]
pub(super) struct AlertJson<'a> {
    alert: &'a Alert,
    workspace: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AlertFields<'a> {
    labels: BTreeMap<&'a str, &'a str>,
    annotations: &'a LabelSet,
    state: AlertState,
    active_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_firing_since: Option<String>,
    value: String,
}

impl<'a> AlertJson<'a> {
    /// `workspace` is that of the alert if the request names several.
    pub(super) fn new(alert: &'a Alert, workspace: Option<&'a str>) -> Self {
        Self { alert, workspace }
    }
}

impl Serialize for AlertJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { alert, workspace } = *self;
        let fields = AlertFields {
            labels: alert.labels.iter().chain(workspace.map(|id| (WORKSPACE_LABEL, id))).collect(),
            annotations: &alert.annotations,
            state: alert.state(),
            active_at: time_text(alert.lifecycle.active_at_ms),
            keep_firing_since: alert.lifecycle.keep_firing_since_ms.map(time_text),
            value: value_text(alert.value()),
        };
        fields.serialize(serializer)
    }
}

/// Lists the pending and firing alerts of all rules, and those that this node reports while the workspace cannot evaluate its rules.
pub(super) async fn alerts(node: &ApiHandle, workspaces: &Federation, granted: &Granted) -> Result<Response, ApiError> {
    listing::answer(node, |claim| list(node, workspaces, granted, claim)).await
}

async fn list(node: &ApiHandle, workspaces: &Federation, granted: &Granted, claim: Claim) -> Result<ChargedBody, ApiError> {
    let (members, is_merged) = (workspaces.members(), workspaces.only().is_none());
    let asked: Vec<_> = members.iter().map(|member| alerts_of(node, &member.workspace, granted, &claim)).collect();
    let mut found = try_join_all(asked).await?;
    let render = move || {
        found.iter_mut().flat_map(|found| &mut found.groups).for_each(GroupStatus::sort_alerts);
        let mut listed = Vec::new();
        for Found { workspace, groups, own } in &found {
            let alerts = groups.iter().flat_map(|group| group.rules.values()).flat_map(|rule| &rule.alerts).chain(own);
            listed.extend(alerts.map(|alert| AlertJson::new(alert, is_merged.then_some(workspace.as_str()))));
        }
        let is_complete = found.iter().all(|found| found.own.is_empty());
        let answer = envelope(BTreeMap::from([("alerts", listed)]), if is_complete { &[] } else { &[FALLBACK_WARNING] });
        ChargedBody::of(claim, &answer)
    };
    Ok(node.cluster().compute(render).await.map_err(unavailable)??)
}

/// The alerts of one workspace.
#[derive(Debug)]
struct Found {
    workspace: String,
    groups: Vec<GroupStatus>,
    /// Those that this node reports.
    own: Vec<Alert>,
}

async fn alerts_of(node: &ApiHandle, workspace: &Workspace, granted: &Granted, claim: &Claim) -> Result<Found, ApiError> {
    let hidden = granted.for_workspace(node, &workspace.record.id).hidden_namespaces(node, workspace.record.service.rules.keys());
    let visible = if hidden.is_empty() { None } else { Some(groups_outside(node, workspace, &hidden).await?) };
    let own =
        if hidden.contains(meta::content::BUILT_IN_NAMESPACE) { Vec::new() } else { fallback::alerts(node.rules(), &workspace.record.id) };
    let asked = statuses(node, workspace, visible, true, claim);
    let groups =
        if own.is_empty() { asked.await? } else { timeout(FALLBACK_TIMEOUT, asked).await.ok().and_then(Result::ok).unwrap_or_default() };
    Ok(Found { workspace: workspace.record.id.clone(), groups, own })
}

/// Returns the groups of all valid namespaces other than `hidden`.
async fn groups_outside(node: &ApiHandle, workspace: &Workspace, hidden: &BTreeSet<String>) -> Result<Vec<GroupId>, ApiError> {
    let mut groups = Vec::new();
    for (namespace, stored) in workspace.record.service.rules.iter().filter(|(namespace, _)| !hidden.contains(*namespace)) {
        if let Ok(loaded) = definition::load(node.rule_definitions(), &workspace.record.id, namespace, stored).await.map_err(unavailable)? {
            groups.extend(loaded.groups.keys().map(|name| GroupId { namespace: namespace.clone(), name: name.clone() }));
        }
    }
    Ok(groups)
}

/// Formats a time as Go's `time.RFC3339Nano` does, without trailing zeros.
pub(super) fn time_text(time_ms: Timestamp) -> String {
    format!("{}Z", format_time(time_ms).trim_end_matches('Z').trim_end_matches('0').trim_end_matches('.'))
}

/// Formats a value as Go's `strconv.FormatFloat(value, 'e', -1, 64)` does.
fn value_text(value: f64) -> String {
    let text = format!("{value:e}");
    let Some((mantissa, exponent)) = text.split_once('e') else { return format_float(value) };
    let (sign, digits) = exponent.strip_prefix('-').map_or(('+', exponent), |digits| ('-', digits));
    format!("{mantissa}e{sign}{digits:0>2}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_values_are_written_as_go_writes_them() {
        assert_eq!([0, 10_000, 1_250].map(time_text), ["1970-01-01T00:00:00Z", "1970-01-01T00:00:10Z", "1970-01-01T00:00:01.25Z"]);
        let values = [1.0, 0.0, -0.00125, 1e300, f64::NAN, f64::INFINITY];
        assert_eq!(values.map(value_text), ["1e+00", "0e+00", "-1.25e-03", "1e+300", "NaN", "+Inf"]);
    }
}
