//! What a principal may do. The decisions are those of the gate, in the environment of the asking request.

use super::success;
use crate::ApiHandle;
use crate::access::decide::{Decider, Verdict};
use crate::access::gate::environment;
use crate::access::subject::Subject;
use crate::http::error::{ApiError, ErrorType};
use crate::http::params::Params;
use crate::replacement::changes::missing_flag;
use crate::routes::{self, Endpoint};
use auth::action::ResourceType;
use auth::audit::Judgement;
use auth::directory::Directory;
use auth::principal::{Credential, Identity};
use auth::{Action, Principal, Resource};
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::Response;
use base::config::Changes;
use meta::MetaState;
use model::WorkspaceId;
use model::labels::quote;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The caller's list of workspaces has those on which it may do one of these.
const LISTING_ACTIONS: [Action; 3] = [Action::DescribeWorkspace, Action::QueryMetrics, Action::ListAlertManagerAlerts];

/// A caller who may do one of these learns which Alertmanagers notify.
const ALERTING_ACTIONS: [Action; 3] = [Action::ListRules, Action::ListAlertManagerAlerts, Action::PutAlertManagerSilences];

/// Decides on an action as on a request to its first route.
fn decide(decider: &Decider<'_>, action: Action, workspace: &str, namespace: &str) -> Verdict {
    let home = decider.view.home;
    let resource = match action.resource_type() {
        ResourceType::Workspace | ResourceType::Tagged => home.workspace(workspace).into(),
        ResourceType::RuleGroupsNamespace => home.rule_groups_namespace(workspace, namespace).into(),
        _ => Resource::Any,
    };
    let workspace = matches!(resource, Resource::Named(_)).then(|| workspace.to_owned());
    let route =
        routes::all().find(|route| route.action == Some(action) || (action == Action::PutDashboard && route.endpoint.changes_dashboard()));
    let action = route.and_then(|route| route.action).unwrap_or(action);
    let endpoint = route.map(|route| route.endpoint);
    let takes_namespace = action.resource_type() == ResourceType::RuleGroupsNamespace || matches!(endpoint, Some(Endpoint::Ruler(_)));
    let namespace = (takes_namespace && !namespace.is_empty()).then(|| namespace.to_owned());
    let (request_tags, removed_tags) = (BTreeMap::new(), Vec::new());
    decider.decide(
        endpoint,
        &Subject { action, resource, workspace, namespace, has_group: false, request_tags, removed_tags, former_tags: None },
    )
}

fn workspace_of(params: &Params) -> &str {
    Some(params.get("workspace")).filter(|id| !id.is_empty()).unwrap_or(WorkspaceId::DEFAULT)
}

/// `GET /access/caller`. There is no principal if access control is off.
pub(super) async fn caller(node: &Arc<ApiHandle>, principal: Option<Principal>, head: Parts) -> Result<Response, ApiError> {
    let workspace = workspace_of(&Params::new(head.uri.query().unwrap_or(""), None)?).to_owned();
    let handle = Arc::clone(node);
    let (delivery, mut alertmanagers) = delivery(node, &workspace).await;
    let describe = move || {
        let (meta, gate) = (handle.cluster().meta().get(), handle.gate());
        let config = handle.cluster().config();
        let changes = config.replacement.as_ref().and_then(|replacement| replacement.changes);
        let (actions, workspaces) = match &principal {
            Some(principal) => gate.with_decider(&handle, principal, environment(&handle, &head), |decider| {
                permitted(&meta, &workspace, |action, workspace| decide(decider, action, workspace, "").is_allowed())
            }),
            None => permitted(&meta, &workspace, |action, _| changes.is_none_or(|changes| is_allowed_by_flags(changes, action))),
        };
        if !actions.contains(&Action::ListRules) {
            alertmanagers.clear();
        }
        let restricted = principal.as_ref().map_or_else(Vec::new, |principal| {
            gate.with_decider(&handle, principal, environment(&handle, &head), |decider| {
                actions.iter().copied().filter(|action| decide(decider, *action, &workspace, "").is_restricted()).collect()
            })
        });
        let arn = principal.as_ref().map(|principal| principal.arn(gate.home()).to_string());
        success(&json!({
            "principal": arn,
            "actions": actions,
            "restrictedActions": restricted,
            "knownActions": Action::ALL,
            "workspaces": workspaces,
            "refusesChanges": changes.is_some(),
            "isTrial": config.is_trial(),
            "alertDelivery": actions.iter().any(|action| ALERTING_ACTIONS.contains(action)).then_some(delivery),
            "externalAlertmanagers": alertmanagers,
        }))
    };
    node.cluster().compute(describe).await.map_err(|error| ApiError::new(ErrorType::Unavailable, error))
}

/// Returns which Alertmanagers notify for a workspace, and the URLs of the external ones.
async fn delivery(node: &ApiHandle, id: &str) -> (&'static str, Vec<String>) {
    let Some(workspace) = node.cluster().meta().workspace(id) else { return ("built-in", Vec::new()) };
    let external = node.rule_definitions().external_alertmanagers(&workspace.record).await.unwrap_or_default().alertmanagers;
    let (definition, _) = node.rule_definitions().alertmanager_definition(&workspace.record).await.unwrap_or_default();
    let mut urls: Vec<String> = external.iter().map(|one| one.url.trim_end_matches("/api/v2/alerts").to_owned()).collect();
    urls.dedup();
    let has_own = definition.is_some() || !node.rule_definitions().alertmanager_additions(id).is_empty();
    let delivery = match (urls.is_empty(), has_own) {
        (true, _) => "built-in",
        (false, true) => "both",
        (false, false) => "external",
    };
    (delivery, urls)
}

/// Whether a node with the command line of Prometheus accepts some request for `action`.
fn is_allowed_by_flags(changes: Changes, action: Action) -> bool {
    let mut routes = routes::all().filter(|route| route.action == Some(action));
    action.is_read() || routes.any(|route| missing_flag(changes, route, &Method::POST).is_none())
}

/// Returns the actions that the caller may do in `workspace`, and the workspaces that it may see.
fn permitted(meta: &MetaState, workspace: &str, may: impl Fn(Action, &str) -> bool) -> (Vec<Action>, Vec<Value>) {
    let may_list = may(Action::ListWorkspaces, "");
    let visible = meta.workspaces.values().filter(|record| may_list || LISTING_ACTIONS.iter().any(|action| may(*action, &record.id)));
    let workspaces = visible.map(|record| {
        let alias = record.alias.as_ref().filter(|_| may_list || may(Action::DescribeWorkspace, &record.id));
        json!({"id": record.id, "alias": alias})
    });
    (Action::ALL.iter().copied().filter(|action| may(*action, workspace)).collect(), workspaces.collect())
}

/// `GET /access/check`.
pub(super) fn check(node: &ApiHandle, head: &Parts) -> Result<Response, ApiError> {
    let params = Params::new(head.uri.query().unwrap_or(""), None)?;
    let name = params.get("action");
    let action: Action =
        name.parse().map_err(|_| ApiError::invalid_parameter("action", format_args!("{} is not an action", quote(name))))?;
    let meta = node.cluster().meta().get();
    let principal = find_principal(&meta.directory, params.get("principal"))?;
    let verdict = node.gate().with_decider(node, &principal, environment(node, head), |decider| {
        decide(decider, action, workspace_of(&params), params.get("namespace"))
    });
    let mut data = json!(Judgement::from(&verdict.decision));
    (data["isAllowed"], data["isRestricted"]) = (json!(verdict.is_allowed()), json!(verdict.is_restricted()));
    Ok(success(&data))
}

/// Looks up `user/NAME` or `role/NAME`.
fn find_principal(directory: &Directory, text: &str) -> Result<Principal, ApiError> {
    let found = match text.split_once('/') {
        Some(("user", name)) => {
            directory.users.get(name).map(|user| (Identity::User { name: name.to_owned(), id: user.id.clone() }, &user.id))
        }
        Some(("role", name)) => {
            let session = |role_id| Identity::Session { role: name.to_owned(), role_id, name: "check".to_owned() };
            directory.roles.get(name).map(|role| (session(role.id.clone()), &role.id))
        }
        _ => return Err(ApiError::invalid_parameter("principal", "must be user/NAME or role/NAME")),
    };
    let (identity, id) = found.ok_or_else(|| ApiError::new(ErrorType::NotFound, format_args!("{} does not exist", quote(text))))?;
    // Policies do not depend on the credential.
    Ok(Principal { identity, credential: Credential::AccessKey(id.clone()), session_policy: None, expires_ms: None })
}
