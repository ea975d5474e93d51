//! `GET /workspaces/ID/cost`: the cost and the readers of each metric, and recommendations.

use super::delivery::charged;
use super::gaps::marked;
use super::query_api::api_error;
use crate::ApiHandle;
use crate::access::Granted;
use crate::access::subject::Subject;
use crate::http::error::{ApiError, ErrorType};
use crate::http::json::{Annotations, Success};
use crate::http::params::Params;
use crate::http::respond;
use crate::routes::{Endpoint, RulerEndpoint};
use auth::Action;
use auth::policy::{PolicyDocument, PolicyKind};
use axum::response::Response;
use cluster::meta_client::newest;
use cost::usage::{Reader, Source};
use cost::{MetricState, Report, ReportError, ReportInputs, Tiers};
use db_client::CallError;
use meta::retention::DAY_MS;
use meta::state::WorkspaceRecord;
use model::Timestamp;
use model::regex::{Regex, check_length};
use query::federation::Federation;
use query::gaps::Gaps;
use query::statistics::{self, StatisticsReader};
use relabel::RelabelRule;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const LIMIT_DEFAULT: usize = 100;
const PATTERN_BYTES_MAX: usize = 4 << 10;
/// Replaces the name of a rule that the caller may not list.
const HIDDEN: &str = "(hidden)";

/// Which metrics the response lists.
struct Filter {
    limit: usize,
    pattern: Option<Regex>,
    state: Option<MetricState>,
}

impl Filter {
    fn read(params: &Params) -> Result<Self, ApiError> {
        let limit = if params.get("limit").is_empty() { LIMIT_DEFAULT } else { params.limit("limit")?.unwrap_or(usize::MAX) };
        let compile = |text: &str| check_length(text.as_bytes(), PATTERN_BYTES_MAX).and_then(|()| Regex::anchored(text));
        let pattern = Some(params.get("match")).filter(|text| !text.is_empty()).map(compile).transpose();
        let state = match params.get("state") {
            "" => None,
            "used" => Some(MetricState::Used),
            "unused" => Some(MetricState::Unused),
            "unknown" => Some(MetricState::Unknown),
            other => return Err(ApiError::invalid_parameter("state", format_args!("{other:?} is not used, unused or unknown"))),
        };
        Ok(Self { limit, pattern: pattern.map_err(|error| ApiError::invalid_parameter("match", error))?, state })
    }

    fn apply(&self, report: &mut Report) {
        report.metrics.retain(|metric| {
            self.state.is_none_or(|state| state == metric.state)
                && self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(&metric.name))
        });
        report.metrics.truncate(self.limit);
    }
}

/// Answers with the report of workspace `id`, which is the only one of `workspaces`.
///
/// # Errors
/// 400 for a malformed parameter; 429 beyond the limits of queries; 503 if a shard or the control group is unavailable.
pub(crate) async fn answer(
    node: &ApiHandle,
    workspaces: &Federation,
    id: &str,
    granted: &Granted,
    params: &Params,
    client: &str,
) -> Result<Response, ApiError> {
    let filter = Filter::read(params)?;
    // The rules that write or drop a metric may have been changed through another node a moment ago.
    let meta = newest(node.cluster()).await.map_err(|error| ApiError::new(ErrorType::Unavailable, error))?;
    let workspace: &WorkspaceRecord =
        meta.workspaces.get(id).ok_or_else(|| ApiError::new(ErrorType::NotFound, format_args!("there is no workspace {id}")))?;
    let inputs = ReportInputs::read(node.cost(), workspace, policy_labels(node, workspace)).await.map_err(|error| match error {
        ReportError::Usage(error @ CallError::NoWorkspace { .. }) => ApiError::new(ErrorType::NotFound, error),
        ReportError::Usage(_) | ReportError::Rules(_) => ApiError::new(ErrorType::Unavailable, error),
    })?;
    let record = Arc::new(workspace.clone());
    let attempt = |memory, deadline| {
        let statistics = StatisticsReader { node: Arc::clone(node.storage()), workspace: Arc::clone(&record), memory, deadline };
        Arc::clone(&inputs).report(node.cost(), statistics)
    };
    let (mut report, memory) = statistics::run(node.query(), workspaces, "cost report", client, attempt).await.map_err(api_error)?;
    report.tiers = if meta.cold.is_some() { tiers(node, id).await? } else { None };
    let since_ms = report.measured_day_ms.unwrap_or_else(|| node.cluster().time().latest()).saturating_sub(DAY_MS);
    let warnings = Gaps::of([workspace], [(since_ms, Timestamp::MAX)]).warnings();
    let (shown, noted) = (shown_namespaces(node, granted, workspace), warnings.clone());
    let body = node.cluster().compute(move || {
        filter.apply(&mut report);
        if let Some(shown) = &shown {
            hide_rules(&mut report, shown);
        }
        let mut success = Success::begin();
        serde_json::to_writer(&mut success.out, &report).map(|()| success.finish(Annotations { warnings: &noted, infos: &[] }))
    });
    let internal = |error: &dyn std::fmt::Display| ApiError::new(ErrorType::Internal, error);
    let body = body.await.map_err(|error| internal(&error))?.map_err(|error| internal(&error))?;
    Ok(charged(marked(respond::json(body), &warnings), memory, node.cluster().config().query.timeout))
}

/// Returns the bytes in both tiers, unless the workspace keeps all days on the disks.
async fn tiers(node: &ApiHandle, id: &str) -> Result<Option<Tiers>, ApiError> {
    let status = storage::cold::admin::status(node.limits().storage()).await;
    let Some(own) = status.workspaces.into_iter().find(|workspace| workspace.id == id) else { return Ok(None) };
    if let Some(shard) = own.unanswered_shards.first() {
        return Err(ApiError::new(ErrorType::Unavailable, format_args!("the leader of shard {shard} does not answer")));
    }
    Ok((own.after_seconds.is_some() || own.objects > 0).then_some(Tiers { local_bytes: own.local_bytes, cold_bytes: own.cold_bytes }))
}

/// Returns the labels by which any policy restricts access to the workspace.
fn policy_labels(node: &ApiHandle, workspace: &WorkspaceRecord) -> BTreeSet<String> {
    let (meta, arn) = (node.cluster().meta().get(), node.gate().home().workspace(&workspace.id).to_string());
    let own = workspace.service.policy.as_ref().and_then(|policy| PolicyDocument::parse(PolicyKind::Resource, &policy.document).ok());
    meta.directory.documents().chain(&own).flat_map(|document| document.policy().label_names(&arn)).map(str::to_owned).collect()
}

/// Returns for each namespace whether the caller may list its rules, or `None` if access is not controlled.
fn shown_namespaces(node: &ApiHandle, granted: &Granted, workspace: &WorkspaceRecord) -> Option<BTreeMap<String, bool>> {
    granted.ask(node, |decider, subject| {
        let (endpoint, subject) = (Endpoint::Ruler(RulerEndpoint::Rules), Subject { action: Action::ListRules, ..subject.clone() });
        let may_list = decider.decide(Some(endpoint), &subject).is_allowed();
        workspace.service.rules.keys().map(|name| (name.clone(), may_list && !decider.hides_namespace(endpoint, &subject, name))).collect()
    })
}

/// Returns the declared readers of what ingest rules would drop or change, or `None` if the caller may not see the report or they cannot
/// be read now. `affected` are the names of the metrics.
pub(crate) async fn affected_readers(
    node: &ApiHandle,
    granted: &Granted,
    workspace: &WorkspaceRecord,
    rules: Vec<RelabelRule>,
    affected: BTreeSet<String>,
) -> Option<Vec<Reader>> {
    let may_see = granted.ask(node, |decider, subject| {
        decider.decide(Some(Endpoint::ShowCostReport), &Subject { action: Action::GetTsdbStatus, ..subject.clone() }).is_allowed()
    });
    if may_see == Some(false) {
        return None;
    }
    let usage = cost::usage::read_declared(node.cost(), &workspace.id).await.ok()?;
    let mut readers = node.cluster().compute(move || usage.readers_affected_by(&rules, &affected)).await.ok()?;
    if let Some(shown) = shown_namespaces(node, granted, workspace) {
        for reader in readers.iter_mut().filter(|reader| reader.source == Source::Rule && is_hidden(&reader.name, &shown)) {
            HIDDEN.clone_into(&mut reader.name);
        }
    }
    Some(readers)
}

/// Whether a rule is outside the shown namespaces.
fn is_hidden(name: &str, shown: &BTreeMap<String, bool>) -> bool {
    // A namespace can contain slashes. A name without any stands for the rules of other workspaces.
    let decisions = || name.match_indices('/').filter_map(|(at, _)| shown.get(&name[..at]));
    name.contains('/') && (decisions().next().is_none() || decisions().any(|is_shown| !is_shown))
}

/// Removes the names and texts of rules outside the shown namespaces, including any that was created meanwhile. They still count as readers.
fn hide_rules(report: &mut Report, shown: &BTreeMap<String, bool>) {
    let is_hidden = |name: &str| is_hidden(name, shown);
    for entry in report.ended.iter_mut().flatten().filter(|entry| entry.source == Source::Rule && is_hidden(&entry.reader)) {
        HIDDEN.clone_into(&mut entry.reader);
    }
    let readers = report.metrics.iter_mut().flat_map(|metric| &mut metric.readers).chain(&mut report.broad_readers);
    for reader in readers.filter(|reader| reader.source == Source::Rule && is_hidden(&reader.name)) {
        HIDDEN.clone_into(&mut reader.name);
    }
    for unparsed in report.unparsed.iter_mut().filter(|unparsed| unparsed.source == Source::Rule && is_hidden(&unparsed.name)) {
        for text in [&mut unparsed.name, &mut unparsed.expression, &mut unparsed.error] {
            HIDDEN.clone_into(text);
        }
    }
    report.unread_rules.retain(|name| !is_hidden(name));
}
