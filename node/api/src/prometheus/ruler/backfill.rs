//! The routes of a backfill: its plan, and one batch, which the client repeats from `nextStartMs`.

use super::namespaces::no_group;
use super::{newest_workspace, success, unavailable};
use crate::ApiHandle;
use crate::access::Granted;
use crate::amp::sources;
use crate::http::error::{ApiError, ErrorType};
use crate::http::params::Params;
use crate::http::respond;
use alerting::rules::RuleKind;
use api_types::rules as answers;
use axum::response::{IntoResponse, Response};
use cluster::view::Workspace;
use model::Timestamp;
use rule_definitions::definition::{self, Group};
use rules::evaluator::backfill::{BackfillError, Backfilled, Batch, ReplaceError, Replacement, backfill};
use std::sync::Arc;

const SLOTS_DEFAULT: usize = 240;
const SLOTS_MAX: u32 = 10_000;

/// The range of a request, as far as it is in the past and within the retention.
struct Times {
    start_ms: Timestamp,
    end_ms: Timestamp,
    now_ms: Timestamp,
}

impl Times {
    fn of(node: &ApiHandle, workspace: &Workspace, params: &Params) -> Result<Self, ApiError> {
        let (start_ms, now_ms) = (params.time("start")?, node.cluster().time().now().map_err(unavailable)?);
        let end_ms = params.time_or("end", now_ms)?.min(now_ms);
        if end_ms < start_ms {
            return Err(ApiError::invalid_parameter("start", "it must be in the past, and not after the end"));
        }
        let start_ms = start_ms.max(now_ms.saturating_sub(workspace.record.limits.retention_ms)).max(0);
        Ok(Self { start_ms, end_ms: end_ms.max(0), now_ms })
    }
}

pub(super) async fn answer(
    node: &ApiHandle,
    id: &str,
    granted: &Granted,
    namespace: &str,
    name: &str,
    params: &Params,
) -> Result<Response, ApiError> {
    let slots_max = u32::try_from(params.limit("slots")?.unwrap_or(SLOTS_DEFAULT)).unwrap_or(SLOTS_MAX).clamp(1, SLOTS_MAX);
    let workspace = newest_workspace(node, id).await?;
    let Times { start_ms, end_ms, .. } = Times::of(node, &workspace, params)?;
    let stored = workspace.record.service.rules.get(namespace).ok_or_else(no_group)?;
    let loaded =
        definition::load(node.rule_definitions(), id, namespace, stored).await.map_err(unavailable)?.map_err(ApiError::bad_data)?;
    let group = loaded.groups.get(name).ok_or_else(no_group)?;
    // A backfill copies history that the author of the group did not share.
    if let Err(refusal) = sources::authorize(node, granted, &group.definition.mimir.source_tenants) {
        return Ok(refusal.into_response());
    }
    let batch = Batch { start_ms, end_ms, slots_max, is_continued: params.get("continued") == "true" };
    match Box::pin(backfill(node.rules(), &workspace, namespace, group, batch)).await {
        Ok(done) => Ok(respond::json(success(shown(done)))),
        Err(error @ BackfillError::Unavailable { .. }) => Err(unavailable(error)),
        Err(error @ BackfillError::Rule { .. }) => Err(ApiError::new(ErrorType::Execution, error)),
    }
}

/// Changes nothing. It needs the permissions of the backfill, so that nobody deletes results which they may not write again.
pub(super) async fn plan(node: &ApiHandle, id: &str, granted: &Granted, namespace: &str, params: &Params) -> Result<Response, ApiError> {
    let workspace = newest_workspace(node, id).await?;
    let Times { start_ms, end_ms, now_ms } = Times::of(node, &workspace, params)?;
    let missing = || ApiError::new(ErrorType::NotFound, "namespace does not exist");
    let stored = workspace.record.service.rules.get(namespace).ok_or_else(missing)?;
    let loaded =
        definition::load(node.rule_definitions(), id, namespace, stored).await.map_err(unavailable)?.map_err(ApiError::bad_data)?;
    let mut groups: Vec<Arc<Group>> = match params.get("group") {
        "" => loaded.groups.values().cloned().collect(),
        name => vec![Arc::clone(loaded.groups.get(name).ok_or_else(no_group)?)],
    };
    groups.retain(|group| group.definition.rules.iter().any(|rule| rule.kind == RuleKind::Recording));
    groups.sort_by_key(|group| loaded.order.iter().position(|name| *name == group.definition.name));
    if let Err(refusal) = sources::authorize(node, granted, groups.iter().flat_map(|group| &group.definition.mimir.source_tenants)) {
        return Ok(refusal.into_response());
    }
    let names: Vec<String> = groups.iter().map(|group| group.definition.name.clone()).collect();
    let mut selectors = Vec::new();
    if params.get("replace") == "true" && start_ms <= end_ms {
        let others = other_groups(node, &workspace, granted, namespace, &names).await?;
        let replacement = Replacement { workspace: &workspace, namespace, groups: &groups, others: &others, start_ms, end_ms, now_ms };
        selectors.extend(replacement.selectors(node.rules()).await.map_err(|error| match error {
            ReplaceError::Unavailable { .. } => unavailable(error),
            _ => ApiError::new(ErrorType::Execution, error),
        })?);
    }
    Ok(respond::json(success(answers::BackfillPlan { groups: names, start_ms, end_ms, selectors })))
}

/// Returns the groups of a workspace except `names` in `namespace`, each with what the caller may know of its place.
async fn other_groups(
    node: &ApiHandle,
    workspace: &Workspace,
    granted: &Granted,
    namespace: &str,
    names: &[String],
) -> Result<Vec<(String, Arc<Group>)>, ApiError> {
    let namespaces = &workspace.record.service.rules;
    let (hidden, mut others) = (granted.hidden_namespaces(node, namespaces.keys()), Vec::new());
    for (name, stored) in namespaces {
        let loaded = definition::load(node.rule_definitions(), &workspace.record.id, name, stored).await.map_err(unavailable)?;
        for (group_name, group) in loaded.iter().flat_map(|loaded| &loaded.groups) {
            if name != namespace || !names.contains(group_name) {
                let place =
                    if hidden.contains(name) { "another group".to_owned() } else { format!("group {group_name:?} of namespace {name:?}") };
                others.push((place, Arc::clone(group)));
            }
        }
    }
    Ok(others)
}

fn shown(Backfilled { slots, samples, next_start_ms }: Backfilled) -> answers::Backfilled {
    answers::Backfilled {
        slots,
        stored: samples.stored,
        present: samples.present,
        conflicting: samples.conflicting,
        deduplicated: samples.deduplicated,
        dropped: samples.dropped,
        refused: samples.refused.into_iter().map(|(reason, count)| (reason.to_owned(), count)).collect(),
        examples: samples.examples.into_iter().map(|(reason, example)| (reason.to_owned(), example)).collect(),
        next_start_ms,
    }
}
