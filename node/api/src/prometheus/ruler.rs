//! The endpoints of rules: Prometheus's status API, Mimir's configuration API, and the rule settings of a workspace.

mod backfill;
mod namespaces;
mod relocate;
mod settings;

use super::{alerts_api, listing, rules_api};
use crate::ApiHandle;
use crate::access::{Granted, condition};
use crate::amp::ControlError;
use crate::http::error::{ApiError, ErrorType};
use crate::http::extract::{ReadLimits, read_body};
use crate::http::params::Params;
use crate::http::{etag, respond};
use crate::routes::RulerEndpoint;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Request, StatusCode};
use axum::response::Response;
use cluster::identity::random_hex;
use cluster::meta_client::newest;
use cluster::view::Workspace;
use db_client::CallError;
use meta::conditional::{Expectation, Part};
use meta::service::ServiceCommand;
use meta::{MetaCommand, MetaResponse};
use query::federation::Federation;
use rules::evaluator::status::{AlertPage, GroupStatus};
use rules::evaluator::{self, GroupId};
use rules::group::call_evaluator;
use scraper::owned_rules::Notes;
use serde::Serialize;
use serde_json::json;
use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Arc;
use storage::read::memory::Claim;

/// Answers a request about rules. Only the status API takes several workspaces.
///
/// # Errors
/// 400 for bad parameters and invalid rules, 404 for what does not exist, 412 if a precondition does not hold,
/// 503 if the meta group or the control group is unavailable.
pub async fn answer(
    node: &ApiHandle,
    endpoint: RulerEndpoint,
    workspaces: &Federation,
    path: &HashMap<String, String>,
    granted: &Granted,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    use RulerEndpoint as E;
    let Some(first) = workspaces.members().first().filter(|_| endpoint.is_status() || workspaces.only().is_some()) else {
        return Err(ApiError::bad_data(format_args!("rules belong to one workspace, but {} are named", workspaces.name())));
    };
    let (head, body) = request.into_parts();
    let params = Params::new(head.uri.query().unwrap_or(""), None)?;
    let body = read_body(&head.headers, body, ReadLimits::FORM).await.map_err(ApiError::bad_data)?;
    let (id, namespace, group) = (first.id(), path.get("name").cloned(), path.get("group").cloned());
    let precondition = etag::precondition(&head.headers);
    match endpoint {
        E::Rules => rules_api::rules(node, workspaces, granted, &params).await,
        E::Alerts => alerts_api::alerts(node, workspaces, granted).await,
        E::Alertmanagers => settings::alertmanagers(node, workspaces).await,
        E::GetGroups => namespaces::get(node, id, granted, namespace, group, params.get("verbatim") == "true").await,
        E::PutGroup => namespaces::put_group(node, id, granted, &namespace.unwrap_or_default(), body, precondition).await,
        E::PutNamespace => namespaces::put_file(node, id, granted, &namespace.unwrap_or_default(), body, precondition).await,
        E::DeleteGroups => namespaces::delete(node, id, &namespace.unwrap_or_default(), group, precondition).await,
        E::MoveGroup => {
            let source = namespace.unwrap_or_default();
            let target = Some(params.get("to")).filter(|to| !to.is_empty()).unwrap_or(&source).to_owned();
            let asked = relocate::Move { source, name: group.unwrap_or_default(), target, precondition };
            Box::pin(relocate::answer(node, id, granted, asked, body)).await
        }
        E::Backfill => backfill::answer(node, id, granted, &namespace.unwrap_or_default(), &group.unwrap_or_default(), &params).await,
        E::PlanBackfill => Box::pin(backfill::plan(node, id, granted, &namespace.unwrap_or_default(), &params)).await,
        E::GetSettings => settings::get(node, id).await,
        E::PutSettings => {
            settings::put(node, granted, id, body, condition::expect(node, granted, precondition, Part::RuleSettings(id.to_owned()))).await
        }
    }
}

/// Returns the workspace with every change that was acknowledged before the call.
async fn newest_workspace(node: &ApiHandle, id: &str) -> Result<Arc<Workspace>, ApiError> {
    newest(node.cluster()).await.map_err(unavailable)?;
    node.cluster().meta().workspace(id).ok_or_else(|| no_workspace(id))
}

/// Asks the leader for the status of some groups, or of all. Returns none for a workspace whose rules have never run.
///
/// The alerts are charged to `claim`, and need [`GroupStatus::sort_alerts`].
pub(super) async fn statuses(
    node: &ApiHandle,
    workspace: &Workspace,
    groups: Option<Vec<GroupId>>,
    has_alerts: bool,
    claim: &Claim,
) -> Result<Vec<GroupStatus>, ApiError> {
    if workspace.record.control_group.is_none() || groups.as_ref().is_some_and(Vec::is_empty) {
        return Ok(Vec::new());
    }
    let mut statuses = Vec::new();
    // The index of the first group that the next response concerns.
    let mut first = 0;
    let mut next = Some(evaluator::Request { groups, has_alerts, page: Some(AlertPage::First) });
    while let Some(request) = next {
        let is_first = request.page == Some(AlertPage::First);
        listing::anticipate_page(claim)?;
        let response = call_evaluator(node.rules(), &workspace.record.id, request).await.map_err(|error| match error {
            CallError::NoWorkspace { workspace } => no_workspace(&workspace),
            error => unavailable(error),
        })?;
        let alerts = response.groups.iter().flat_map(|group| group.rules.values()).flat_map(|rule| &rule.alerts);
        claim.hold(alerts.map(|alert| (size_of_val(alert) + alert.load().stored_bytes) as u64).sum())?;
        if is_first {
            statuses = response.groups;
        } else {
            statuses.iter_mut().skip(first).zip(response.groups).for_each(|(status, page)| status.add_alerts(page));
        }
        first += response.remaining.as_ref().map_or(0, |remaining| remaining.complete_groups);
        next = response.remaining.map(|remaining| remaining.request);
    }
    Ok(statuses)
}

/// Commits a change. Returns `false` if it lost against a concurrent one.
async fn change(node: &ApiHandle, id: &str, command: ServiceCommand, expectation: Option<Expectation>) -> Result<bool, ApiError> {
    let now_ms = node.cluster().time().now().map_err(unavailable)?;
    // The token keeps a repeated proposal from conflicting with its own first attempt.
    let command = MetaCommand::Serve { id: id.to_owned(), command, token: Some(format!("ruler/{}", random_hex())), now_ms };
    match condition::propose(node, expectation, command).await.map_err(unavailable)? {
        MetaResponse::PreconditionFailed { reason } => Err(ApiError::new(ErrorType::PreconditionFailed, reason)),
        MetaResponse::Workspace { .. } => Ok(true),
        MetaResponse::Conflict { .. } => Ok(false),
        MetaResponse::NotFound { .. } => Err(no_workspace(id)),
        MetaResponse::Full { reason, .. } => Err(ApiError::bad_data(reason)),
        other => Err(unavailable(format_args!("unexpected response: {other}"))),
    }
}

/// Returns the body of a successful response.
pub(crate) fn success(data: impl Serialize) -> Vec<u8> {
    success_with(data, &[])
}

/// As [`success`], with warnings.
pub(super) fn success_with(data: impl Serialize, warnings: &[&str]) -> Vec<u8> {
    serde_json::to_vec(&envelope(data, warnings)).unwrap_or_default()
}

/// As [`success_with`], and not encoded yet.
pub(super) fn envelope<'a>(data: impl Serialize, warnings: &'a [&'a str]) -> impl Serialize {
    #[derive(Serialize)]
    struct Envelope<'a, T> {
        status: &'static str,
        data: T,
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        warnings: &'a [&'a str],
    }
    Envelope { status: "success", data, warnings }
}

fn accepted(Notes { warnings, is_reverted }: &Notes) -> Response {
    let mut body = json!({"status": "success", "data": null, "errorType": "", "error": ""});
    if !warnings.is_empty() {
        body["warnings"] = json!(warnings);
    }
    if *is_reverted {
        body["reverted"] = json!(true);
    }
    respond::json_with(StatusCode::ACCEPTED, body.to_string().into_bytes())
}

fn yaml_response(text: String) -> Response {
    let mut response = Response::new(Body::from(text));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/yaml"));
    response
}

fn no_workspace(id: &str) -> ApiError {
    ApiError::new(ErrorType::NotFound, format_args!("there is no workspace {id}"))
}

pub(crate) fn unavailable(reason: impl Display) -> ApiError {
    ApiError::new(ErrorType::Unavailable, reason)
}

fn control_error(error: ControlError) -> ApiError {
    match error {
        ControlError::Validation { message, .. } | ControlError::Quota { message, .. } | ControlError::Conflict { message, .. } => {
            ApiError::bad_data(message.strip_prefix("data: ").unwrap_or(&message))
        }
        ControlError::NotFound { id, .. } => no_workspace(&id),
        ControlError::PreconditionFailed(reason) => ApiError::new(ErrorType::PreconditionFailed, reason),
        ControlError::Unavailable(reason) => unavailable(reason),
    }
}
