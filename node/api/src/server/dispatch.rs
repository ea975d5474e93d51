//! Calls the handler of an endpoint. The match has no wildcard, so a new endpoint does not compile until it has a handler.

#![deny(clippy::wildcard_enum_match_arm)]

use super::data_plane::{self, Protocol};
use crate::access::{self, Granted, Trail};
use crate::admin::{
    active_api, audit_api, backup_api, blocked_api, ceilings_api, cluster_api, digest_api, ingest_api, limits_api, recovery_api,
    retention_api, undo_api, versions_api,
};
use crate::http::error::{ApiError, plain};
use crate::http::params::Params;
use crate::routes::{Endpoint, UndoEndpoint};
use crate::{ApiHandle, admin, amp, health, otlp, replacement, ui};
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use model::limits::WORKSPACES_PER_QUERY_MAX;
use std::collections::HashMap;
use std::sync::Arc;

/// Answers a request that has been admitted.
pub(super) async fn dispatch(
    node: &Arc<ApiHandle>,
    endpoint: Endpoint,
    path: &HashMap<String, String>,
    granted: Granted,
    request: Request<Body>,
    trail: &mut Trail,
) -> Response {
    let is_revert = path.contains_key("version") && !matches!(endpoint, Endpoint::Undo(_));
    let request = if is_revert { Box::pin(versions_api::as_upload(node, endpoint, path, &granted, request)).await } else { Ok(request) };
    let request = match request {
        Ok(request) => request,
        Err(error) => return error.into_response(),
    };
    let handler = |request| handle(node, endpoint, path, granted, request, trail).boxed();
    super::memory::within_budget(node, endpoint, request, handler).await.into_response()
}

async fn handle(
    node: &Arc<ApiHandle>,
    endpoint: Endpoint,
    path: &HashMap<String, String>,
    granted: Granted,
    request: Request<Body>,
    trail: &mut Trail,
) -> Response {
    use Endpoint as E;
    let part = |name: &str| path.get(name).map_or("", String::as_str);
    match endpoint {
        E::RemoteWrite => data_plane::write(node, Protocol::RemoteWrite, &granted, request, trail).await.into_response(),
        E::Otlp(transport) => data_plane::write(node, Protocol::Otlp(transport), &granted, request, trail).await.into_response(),
        E::Import(endpoint) => data_plane::import(node, endpoint, &granted, request).await.into_response(),
        E::Prometheus(endpoint) => data_plane::prometheus(node, endpoint, path, &granted, request).await.into_response(),
        E::Read(endpoint) => data_plane::read(node, endpoint, &granted, request).await.into_response(),
        E::Ruler(endpoint) => data_plane::ruler(node, endpoint, path, &granted, request).await.into_response(),
        E::Alertmanager(endpoint) => data_plane::alertmanager(node, endpoint, path, &granted, request).await.into_response(),
        E::ShowCostReport => Box::pin(data_plane::cost_report(node, &granted, request)).await.into_response(),
        E::Control(operation) => amp::answer(node, operation, path, &granted, request).await,
        E::CreateChosenWorkspace => Box::pin(amp::create_chosen(node, path, request)).await,
        E::WorkspaceHealth => admin::health::of_workspace(node, part("workspace"), &granted),
        E::ShowUsage => limits_api::usage(node, part("workspace")).await.into_response(),
        E::ShowLimits => limits_api::show(node, part("workspace")).await.into_response(),
        E::PutLimits => limits_api::put(node, part("workspace"), &granted, request).await.into_response(),
        E::OtlpSettings => otlp::settings(node, part("workspace"), request).await.into_response(),
        E::Retention(endpoint) => retention_api::answer(node, endpoint, part("workspace"), &granted, request).await.into_response(),
        E::Undo(endpoint) => Box::pin(undo(node, endpoint, path, &granted, request)).await.into_response(),
        E::IngestRules(endpoint) => ingest_api::answer(node, endpoint, part("workspace"), &granted, request).await.into_response(),
        E::Readers(endpoint) => {
            Box::pin(admin::readers_api::answer(node, endpoint, part("workspace"), part("dashboard"), request)).await.into_response()
        }
        E::Cluster(endpoint) => match Params::new(request.uri().query().unwrap_or(""), None) {
            Ok(params) => cluster_api::answer(node, endpoint, path, &params, &granted).await.into_response(),
            Err(error) => error.into_response(),
        },
        E::Backup(endpoint) => {
            let query = request.uri().query().unwrap_or("").to_owned();
            Box::pin(backup_api::answer(node, endpoint, part("id"), &query, &granted)).await.into_response()
        }
        E::Cold(endpoint) => Box::pin(admin::cold_api::answer(node, endpoint, part("id"), request)).await.into_response(),
        E::Recovery(endpoint) => Box::pin(recovery_api::answer(node, endpoint, request)).await.into_response(),
        E::ShowBlockedQueries => blocked_api::show(node, part("id")).await.into_response(),
        E::PutBlockedQueries => blocked_api::put(node, part("id"), request).await.into_response(),
        E::ShowCeilings | E::PutCeilings => {
            Box::pin(ceilings_api::answer(node, path.get("id").map(String::as_str), request)).await.into_response()
        }
        E::Debug(endpoint) => {
            let query = request.uri().query().unwrap_or("").to_owned();
            Box::pin(admin::debug_api::answer(node, endpoint, query)).await
        }
        E::ShardDigest => digest_api::answer(node, part("shard")).await.into_response(),
        E::ReloadConfiguration => Box::pin(admin::reload_api::reload(node)).await,
        E::Snapshot if node.cluster().config().replacement.is_none() => plain(StatusCode::NOT_FOUND, "404 page not found"),
        E::Quit => replacement::quit(node),
        E::Snapshot => replacement::snapshot(node).await.into_response(),
        E::AllQueries => active_api::list(node, None),
        E::CancelAnyQuery => active_api::cancel(node, None, part("id")).into_response(),
        E::Sts => access::sts::answer(node, request, trail).await,
        E::SignIn(endpoint) => Box::pin(access::sign_in::answer(node, endpoint, request, trail)).await,
        E::AuditRecords => match Params::new(request.uri().query().unwrap_or(""), None) {
            Ok(params) => audit_api::records(node, &params).await.into_response(),
            Err(error) => error.into_response(),
        },
        E::Grants(endpoint) => Box::pin(access::grants::answer(node, endpoint, path, &granted, request)).await.into_response(),
        E::Forwarding(endpoint) => Box::pin(admin::forwarding_api::answer(node, endpoint, path, &granted, request)).await.into_response(),
        E::ShowAccess => access::admin::show(node),
        E::ChangeAccess => access::admin::change(node, part("command"), &granted, request).await.into_response(),
        E::Page(endpoint) => match data_plane::workspace_of(node, part("workspace")).await {
            Ok(_) => Box::pin(ui::pages::answer(node, endpoint, part("workspace"), part("page"), request)).await.into_response(),
            Err(missing) => missing,
        },
        E::Ui(endpoint) => ui::answer(node, endpoint, part("workspace"), granted, request).await.into_response(),
        E::Ready => ready(node, part("id"), request.into_parts().0).await,
        E::Healthy => health::healthy(),
        E::Metrics => health::metrics(node, &request.into_parts().0),
    }
}

async fn undo(
    node: &ApiHandle,
    endpoint: UndoEndpoint,
    path: &HashMap<String, String>,
    granted: &Granted,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let part = |name: &str| path.get(name).map_or("", String::as_str);
    let id = part("workspace");
    let uri = request.into_parts().0.uri;
    match endpoint {
        UndoEndpoint::ListRemovals => undo_api::list(node, id, granted).await,
        UndoEndpoint::UndoRemoval | UndoEndpoint::PurgeRemoval => undo_api::decide(node, endpoint, id, uri.path()).await,
        UndoEndpoint::ListVersions => versions_api::list(node, id, granted, &Params::new(uri.query().unwrap_or(""), None)?).await,
        UndoEndpoint::GetVersion => versions_api::show(node, id, part("version"), granted).await,
        UndoEndpoint::PurgeVersion => versions_api::purge(node, path, uri.path(), granted).await,
    }
}

/// Reports readiness. `named` are the workspaces of a base address. It needs no credentials, so it shows that one is missing only if access
/// control is off.
async fn ready(node: &ApiHandle, named: &str, head: Parts) -> Response {
    let response = health::ready(node, head.uri.query().unwrap_or(""));
    let named = if response.status().is_success() && !node.gate().is_on() { named } else { "" };
    for id in named.split('|').take(WORKSPACES_PER_QUERY_MAX) {
        if !id.is_empty()
            && let Err(missing) = data_plane::workspace_of(node, id).await
        {
            return missing;
        }
    }
    response
}
