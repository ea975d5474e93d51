//! The command and the target of an audit record. This module lists every part of a request or a response that a record may contain, so
//! nothing else can get into the log.

use crate::amp::{ControlError, scrapers};
use crate::http::error::ApiError;
use crate::http::extract::{ReadLimits, read_body};
use crate::http::params::{Params, has_form};
use crate::http::user_json;
use crate::routes::{
    AlertmanagerEndpoint, BackupEndpoint, ClusterEndpoint, ColdEndpoint, Endpoint, Operation, PrometheusEndpoint, RetentionEndpoint, Route,
    RulerEndpoint,
};
use auth::audit::Details;
use auth::id::Id;
use axum::body::{Body, to_bytes};
use axum::http::{Method, Request};
use axum::response::{IntoResponse, Response};
use model::limits::CONTROL_BODY_BYTES_MAX;
use serde_json::{Map, Value};
use std::collections::HashMap;

/// Bytes of the name of a command under `/access`.
const COMMAND_BYTES_MAX: usize = 32;

/// The method and the route. A route's parameters stay placeholders, except for the name of a command under `/access`.
pub(super) fn command(method: &Method, route: &Route, path: &HashMap<String, String>) -> String {
    format!("{method} {}", route.path.replace("{command}", access_command(path).as_deref().unwrap_or("{command}")))
}

fn access_command(path: &HashMap<String, String>) -> Option<String> {
    let name = path.get("command")?.replace('_', "-");
    (name.len() <= COMMAND_BYTES_MAX && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-')).then_some(name)
}

/// Adds what the path names.
pub(super) fn add_path(details: &mut Details, route: &Route, path: &HashMap<String, String>) {
    let places = [
        ("/{workspace}", "workspace", "workspace"),
        ("/workspaces/{id}", "id", "workspace"),
        ("/backups/{id}", "id", "backup"),
        ("/queries/{id}", "id", "query"),
        ("/silence/{id}", "id", "silence"),
        ("/{name}", "name", "namespace"),
        ("/{group}", "group", "group"),
        ("/{page}", "page", "page"),
        ("/{scraper}", "scraper", "scraper"),
        ("/{reader}", "reader", "reader"),
        ("/{destination}", "destination", "destination"),
        ("/{dashboard}", "dashboard", "dashboard"),
        ("/{removal}", "removal", "removal"),
        ("/{version}", "version", "version"),
        ("/{node}", "node", "node"),
        ("/{shard}", "shard", "shard"),
    ];
    for (_, parameter, kind) in places.into_iter().filter(|(place, ..)| route.path.contains(place)) {
        details.add_target(kind, path.get(parameter).map_or("", String::as_str));
    }
}

/// Adds what the parameters and the body of a change name. Returns the request with its body whole, or the response that the handler gives
/// to a body that cannot be read.
pub(super) async fn add_request(
    details: &mut Details,
    endpoint: Endpoint,
    path: &HashMap<String, String>,
    request: Request<Body>,
) -> Result<Request<Body>, Response> {
    let (head, mut body) = request.into_parts();
    let mut form = None;
    if endpoint == Endpoint::ChangeAccess {
        let bytes = read_body(&head.headers, body, ReadLimits::FORM).await.map_err(|error| ApiError::bad_data(error).into_response())?;
        add_identities(details, &access_command(path).unwrap_or_default(), &user_json::parse(&bytes).unwrap_or_default());
        body = Body::from(bytes);
    } else if sets_values(endpoint) {
        let limits = ReadLimits { bytes: CONTROL_BODY_BYTES_MAX, ..ReadLimits::FORM };
        let bytes = read_body(&head.headers, body, limits).await.map_err(IntoResponse::into_response)?;
        details.add_target("values", &user_json::parse::<Value>(&bytes).map(|values| values.to_string()).unwrap_or_default());
        body = Body::from(bytes);
    } else if matches!(endpoint, Endpoint::Control(Operation::CreateScraper | Operation::UpdateScraper)) {
        let limits = ReadLimits { bytes: CONTROL_BODY_BYTES_MAX, ..ReadLimits::FORM };
        let bytes = read_body(&head.headers, body, limits).await.map_err(|error| ControlError::cannot_parse(error).into_response())?;
        let (workspace, source) = scrapers::request::named(&bytes);
        details.add_target("workspace", &workspace.unwrap_or_default());
        details.add_target("source", &source.unwrap_or_default());
        body = Body::from(bytes);
    } else if endpoint == Endpoint::Prometheus(PrometheusEndpoint::DeleteSeries) && has_form(&head) {
        let bytes = read_body(&head.headers, body, ReadLimits::FORM).await.map_err(IntoResponse::into_response)?;
        (form, body) = (Some(bytes.clone()), Body::from(bytes));
    }
    let params = Params::new(head.uri.query().unwrap_or(""), form.as_deref()).unwrap_or_default();
    let of_restore = (endpoint == Endpoint::Backup(BackupEndpoint::Restore)).then_some(&"disableCredentials");
    for name in parameters(endpoint).iter().chain(of_restore) {
        details.add_target(name, &params.all(name).collect::<Vec<_>>().join(", "));
    }
    Ok(Request::from_parts(head, body))
}

/// Whether the body has only limits or retention periods, and so no secret.
fn sets_values(endpoint: Endpoint) -> bool {
    matches!(
        endpoint,
        Endpoint::PutLimits
            | Endpoint::PutCeilings
            | Endpoint::PutBlockedQueries
            | Endpoint::Retention(RetentionEndpoint::Put)
            | Endpoint::Control(Operation::UpdateWorkspaceConfiguration)
    )
}

/// The parameters that say what a change concerns.
fn parameters(endpoint: Endpoint) -> &'static [&'static str] {
    match endpoint {
        Endpoint::Cluster(ClusterEndpoint::ScaleWorkspace) | Endpoint::CreateChosenWorkspace => &["shards"],
        Endpoint::Cluster(ClusterEndpoint::RewrapKey) => &["kmsKeyArn"],
        Endpoint::Cluster(ClusterEndpoint::DrainNode) => &["cancel"],
        Endpoint::Cluster(ClusterEndpoint::MoveShard | ClusterEndpoint::LeadShard) => &["from", "to"],
        Endpoint::Recovery(_) => &["lost"],
        Endpoint::Forwarding(_) => &["time"],
        Endpoint::Cold(ColdEndpoint::VerifyColdDays) => &["workspace", "startedMs"],
        Endpoint::Cold(ColdEndpoint::DeriveObjectKeys) => &["workspace", "backup"],
        Endpoint::Backup(BackupEndpoint::Create | BackupEndpoint::Restore) => &["workspace", "as", "start", "end"],
        Endpoint::Prometheus(PrometheusEndpoint::DeleteSeries) => &["match[]", "start", "end"],
        Endpoint::Ruler(RulerEndpoint::MoveGroup) => &["to"],
        Endpoint::Ruler(RulerEndpoint::Backfill) => &["start", "end"],
        Endpoint::Alertmanager(AlertmanagerEndpoint::TestReceiver) => &["receiver"],
        Endpoint::Control(Operation::UntagResource) => &["tagKeys"],
        _ => &[],
    }
}

/// Adds the users, groups, roles, policies and keys that a command under `/access` names.
fn add_identities(details: &mut Details, command: &str, fields: &Map<String, Value>) {
    let text = |name: &str| fields.get(name).and_then(Value::as_str).unwrap_or("");
    for kind in ["user", "group", "role", "policy"] {
        // The `policy` of a token is a document.
        if kind != "policy" || command != "create-token" {
            details.add_target(kind, text(kind));
        }
        if command.ends_with(kind) {
            details.add_target(kind, text("name"));
        }
        if let Some(holder) = fields.get("holder").filter(|holder| holder["kind"] == kind) {
            details.add_target(kind, holder["name"].as_str().unwrap_or(""));
        }
    }
    // A secret that was pasted in place of its ID does not parse.
    if let Some(id) = Id::parse(text("id")) {
        details.add_target("key", id.as_str());
    }
    if let Some(time_ms) = fields.get("not_before_ms").and_then(Value::as_i64) {
        details.add_target("notBeforeMs", &time_ms.to_string());
    }
    if let Some(is_active) = fields.get("is_active").and_then(Value::as_bool) {
        details.add_target("isActive", &is_active.to_string());
    }
}

/// Adds the ID of what a change has created, which only its response has.
pub(super) async fn add_response(details: &mut Details, endpoint: Endpoint, response: Response) -> Response {
    let (kind, pointer) = match endpoint {
        _ if !response.status().is_success() => return response,
        Endpoint::Control(Operation::CreateWorkspace) => ("workspace", "/workspaceId"),
        Endpoint::CreateChosenWorkspace | Endpoint::ChangeAccess => ("matchingPolicies", "/matchingPolicies"),
        Endpoint::Control(Operation::CreateRuleGroupsNamespace) => ("namespace", "/name"),
        Endpoint::Control(Operation::CreateScraper) => ("scraper", "/scraperId"),
        Endpoint::Alertmanager(AlertmanagerEndpoint::PostSilence) => ("silence", "/silenceID"),
        Endpoint::Backup(BackupEndpoint::ResumeRules | BackupEndpoint::AcceptGaps) => return response,
        Endpoint::Backup(_) => ("job", "/data/id"),
        _ => return response,
    };
    let (head, body) = response.into_parts();
    // These handlers return small bodies that are already in memory.
    let bytes = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let json: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let text = |pointer: &str| json.pointer(pointer).and_then(Value::as_str);
    if endpoint == Endpoint::ChangeAccess {
        details.issued_key_id = text("/data/accessKeyId").or_else(|| text("/data/id")).and_then(Id::parse);
    }
    if let Some(names) = json.pointer(pointer).and_then(Value::as_array) {
        details.add_target(kind, &names.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", "));
    } else {
        details.add_target(kind, text(pointer).unwrap_or(""));
    }
    Response::from_parts(head, Body::from(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes;
    use serde_json::json;

    #[test]
    fn commands_of_identities_name_their_targets_and_no_document_or_secret() {
        let holder = json!({"kind": "role", "name": "r"});
        for (command, fields, target) in [
            ("create-user", json!({"name": "u", "tags": {"a": "b"}}), json!({"user": "u"})),
            ("add-to-group", json!({"group": "g", "user": "u"}), json!({"group": "g", "user": "u"})),
            ("attach-policy", json!({"holder": holder, "policy": "p"}), json!({"role": "r", "policy": "p"})),
            ("put-inline-policy", json!({"holder": holder, "name": "p", "document": "{}"}), json!({"role": "r", "policy": "p"})),
            ("create-token", json!({"user": "u", "policy": "{}", "description": "d"}), json!({"user": "u"})),
            ("delete-access-key", json!({"id": "AKIAAIBAEAQCAIBAEAQC"}), json!({"key": "AKIAAIBAEAQCAIBAEAQC"})),
            ("delete-access-key", json!({"id": "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"}), json!({})),
            ("set-tags", json!({"holder": 7, "user": []}), json!({})),
        ] {
            let mut details = Details::default();
            add_identities(&mut details, command, fields.as_object().unwrap());
            assert_eq!(json!(details.target), target, "{command}");
        }
    }

    #[test]
    fn every_parameter_in_the_path_of_a_change_is_in_its_record() {
        // The command and the resource have these.
        let elsewhere = ["command", "*resource", "detector"];
        for route in routes::all().filter(|route| route.action.is_some_and(|action| !action.is_read())) {
            let names = route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
            let path: HashMap<String, String> =
                names.filter(|name| !elsewhere.contains(name)).map(|name| (name.to_owned(), "x".to_owned())).collect();
            let mut details = Details::default();
            add_path(&mut details, route, &path);
            assert_eq!(details.target.len(), path.len(), "{}", route.path);
        }
    }
}
