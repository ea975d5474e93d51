//! The router, built from the table of routes: finds the workspace, calls what answers, counts, compresses.

use super::asker::{Asker, OverTls};
use super::error::{ApiError, ErrorType};
use super::extract::{ReadLimits, read_body};
use super::params::{Params, has_form};
use super::routes::{self, Endpoint, Route};
use super::{cors, encoding, health, host, respond};
use crate::ApiHandle;
use crate::access::first_write::FirstWrite;
use crate::access::{self, Granted, Refusal, Trail};
use crate::admin::{active_api, audit_api, backup_api, cluster_api, digest_api, ingest_api, limits_api, recovery_api, retention_api};
use crate::prometheus::{
    admin_api, cardinality_api, exemplars_api, family_api, features_api, import, metadata_api, query_api, remote_write, text_api, tsdb_api,
};
use crate::{amp, metrics, otlp};
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header::ORIGIN;
use axum::http::request::Parts;
use axum::http::{Method, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, on, options};
use base::config::{CorsOrigin, TlsMode};
use cluster::meta_client::newest;
use cluster::view::Workspace;
use meta::state::WorkspaceRecord;
use model::WorkspaceId;
use model::limits::{HTTP_FORM_BYTES_MAX, REQUEST_BODY_TIMEOUT, WORKSPACES_PER_QUERY_MAX};
use parking_lot::Mutex;
use query::federation::Federation;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use tokio::time::Instant;

/// What handlers share: the node, once it has its place in a cluster, and until then what it waits for.
#[derive(Clone, Debug)]
pub struct Shared {
    node: Arc<OnceLock<Arc<ApiHandle>>>,
    waiting: Arc<Mutex<String>>,
    origins: Arc<CorsOrigin>,
}

impl Shared {
    /// Starts without a node; `origins` may read answers in browsers.
    #[must_use]
    pub fn new(origins: CorsOrigin) -> Self {
        Self { node: Arc::default(), waiting: Arc::new(Mutex::new("starting".to_owned())), origins: Arc::new(origins) }
    }

    /// Notes what the node waits for.
    pub fn waiting(&self, reason: &str) {
        let mut waiting = self.waiting.lock();
        if *waiting != reason {
            tracing::info!(reason, "waiting");
            reason.clone_into(&mut waiting);
        }
    }

    /// From now on the node answers.
    pub fn set_node(&self, node: Arc<ApiHandle>) {
        let _ = self.node.set(node);
    }
}

type PathValues = Path<HashMap<String, String>>;

/// Builds the router of all routes.
pub fn build(shared: Shared) -> Router {
    let mut paths: BTreeMap<&'static str, MethodRouter<Shared>> = BTreeMap::new();
    for route in routes::all() {
        let handler = move |State(shared): State<Shared>, path: PathValues, request: Request<Body>| answer(shared, route, path, request);
        let methods = paths.remove(route.path).unwrap_or_default();
        paths.insert(route.path, methods.merge(on(route.methods, handler)));
    }
    let mut router = Router::new();
    for (path, methods) in paths {
        let is_read_api = routes::all().filter(|route| route.path == path).all(|route| cors::is_read_api(route.endpoint));
        let handler = move |State(shared): State<Shared>, request: Request<Body>| async move { preflight(&shared, is_read_api, &request) };
        router = router.route(path, methods.merge(options(handler)));
    }
    router.fallback(fallback).with_state(shared)
}

fn preflight(shared: &Shared, is_read_api: bool, request: &Request<Body>) -> Response {
    let mut response = StatusCode::NO_CONTENT.into_response();
    cors::apply(&shared.origins, is_read_api, request.headers().get(ORIGIN), response.headers_mut());
    response
}

async fn fallback(State(shared): State<Shared>, request: Request<Body>) -> Response {
    if request.method() == Method::OPTIONS {
        return preflight(&shared, false, &request);
    }
    metrics::observe_http("unknown", 404, std::time::Duration::ZERO);
    super::error::plain(StatusCode::NOT_FOUND, "404 page not found")
}

async fn answer(shared: Shared, route: &'static Route, Path(path): PathValues, request: Request<Body>) -> Response {
    if route.endpoint == Endpoint::Sts
        && let Some(redirect) = crate::ui::files::redirect_browser(&request)
    {
        return redirect;
    }
    // A request to STS has parameters or a body.
    let is_check = route.endpoint == Endpoint::Sts && request.method().is_safe() && request.uri().query().is_none_or(str::is_empty);
    let route = if is_check { &routes::ROOT_BASE } else { route };
    let began = Instant::now();
    let headers = request.headers().clone();
    let request = if matches!(route.endpoint, Endpoint::Otlp(_) | Endpoint::Read(_)) { otlp::drain_on_drop(request) } else { request };
    let mut response = match shared.node.get() {
        Some(node) => Box::pin(dispatch(node, route, &path, request)).await,
        None if route.endpoint == Endpoint::Healthy => health::healthy(),
        None => health::service_unavailable(false, &shared.waiting.lock()),
    };
    if !matches!(route.endpoint, Endpoint::RemoteWrite | Endpoint::Otlp(_)) {
        response = encoding::compress(&headers, response);
    }
    cors::apply(&shared.origins, cors::is_read_api(route.endpoint), headers.get(ORIGIN), response.headers_mut());
    metrics::observe_http(route.path, response.status().as_u16(), began.elapsed());
    if let Endpoint::Otlp(transport) = route.endpoint { otlp::finish(transport, &headers, response).await } else { response }
}

async fn dispatch(node: &Arc<ApiHandle>, route: &'static Route, path: &HashMap<String, String>, request: Request<Body>) -> Response {
    if !route.before_ready && (node.is_shutting_down() || node.meta().get().cluster_id.is_none()) {
        return health::not_ready(node, "the node is not yet part of a cluster, or is leaving it");
    }
    if !node.gate().is_on()
        && let Some(name) = host::foreign_name(&node.config().web, &request)
    {
        let message = format!("without access control, browsers may not use the host name {name:?}; allow it with --web.allowed-hosts");
        return Refusal::Denied(message).into_response();
    }
    if cors::is_forbidden(&node.config().web, route.endpoint, &request) {
        let message = "cross-origin requests may only use the read API; allow the origin with --web.cors.origin";
        return Refusal::Denied(message.to_owned()).into_response();
    }
    if node.config().web.tls.mode == TlsMode::Optional && request.extensions().get::<OverTls>().is_none() {
        base::metrics::count_plaintext_request(route.path);
    }
    let mut trail = Trail::of(route, &request);
    let response = match node.gate().admit(node, route, path, request, &mut trail).await {
        Ok((granted, request)) if trail.is_change() => {
            let owned = Arc::clone(node);
            let change = access::change::run(node, path.clone(), trail, request, move |path, request, trail| {
                Box::pin(async move { serve(&owned, route, path, (granted, request), trail).await })
            });
            return Box::pin(change).await;
        }
        Ok((granted, request)) => serve(node, route, path, (granted, request), &mut trail).await,
        Err(refusal) => refusal.into_response(),
    };
    let response = access::retry::unless_restoring(node, route.endpoint, response);
    trail.finish(node, path, response).await
}

async fn serve(
    node: &Arc<ApiHandle>,
    route: &Route,
    path: &HashMap<String, String>,
    (granted, request): (Granted, Request<Body>),
    trail: &mut Trail,
) -> Response {
    match route.endpoint {
        Endpoint::Ready => ready(node, path_id(path), request.into_parts().0).await,
        Endpoint::Healthy => health::healthy(),
        Endpoint::Metrics => health::metrics(node),
        Endpoint::Control(operation) => amp::answer(node, operation, path, &granted, request).await,
        Endpoint::ClusterStatus
        | Endpoint::ClusterNodes
        | Endpoint::ClusterShards
        | Endpoint::ClusterOperators
        | Endpoint::ClusterWorkspaces
        | Endpoint::ClusterWorkspace
        | Endpoint::ScaleWorkspace
        | Endpoint::CancelScale
        | Endpoint::RotateKey
        | Endpoint::RewrapKey
        | Endpoint::ConfirmTime
        | Endpoint::DrainNode
        | Endpoint::RemoveNode
        | Endpoint::MoveShard
        | Endpoint::LeadShard
        | Endpoint::CancelOperator => match Params::new(request.uri().query().unwrap_or(""), None) {
            Ok(params) => cluster_api::answer(node, route.endpoint, path, &params).await.unwrap_or_else(IntoResponse::into_response),
            Err(error) => error.into_response(),
        },
        Endpoint::CreateChosenWorkspace => Box::pin(amp::create_chosen(node, path, request)).await,
        Endpoint::WorkspaceHealth => crate::admin::health::of_workspace(node, path.get("workspace").map_or("", String::as_str)),
        Endpoint::ShowUsage
        | Endpoint::ShowLimits
        | Endpoint::PutLimits
        | Endpoint::OtlpSettings
        | Endpoint::Retention(_)
        | Endpoint::GetIngestRules
        | Endpoint::PutIngestRules
        | Endpoint::TryIngestRules => {
            let id = path.get("workspace").map_or("", String::as_str);
            of_intake(node, route.endpoint, id, request).await.unwrap_or_else(IntoResponse::into_response)
        }
        Endpoint::Backup(endpoint) => {
            let query = request.uri().query().unwrap_or("").to_owned();
            Box::pin(backup_api::answer(node, endpoint, path_id(path), &query)).await.unwrap_or_else(IntoResponse::into_response)
        }
        Endpoint::Recovery(endpoint) => Box::pin(recovery_api::answer(node, endpoint, request)).await.into_response(),
        Endpoint::ShowBlockedQueries => crate::admin::blocked_api::show(node, path_id(path)).await.into_response(),
        Endpoint::PutBlockedQueries => crate::admin::blocked_api::put(node, path_id(path), request).await.into_response(),
        Endpoint::ShowCeilings | Endpoint::PutCeilings => {
            Box::pin(crate::admin::ceilings_api::answer(node, path.get("id").map(String::as_str), request)).await.into_response()
        }
        Endpoint::ShardDigest => digest_api::answer(node, path.get("shard").map_or("", String::as_str)).await.into_response(),
        Endpoint::Sts => access::sts::answer(node, request, trail).await,
        Endpoint::AuditRecords => match Params::new(request.uri().query().unwrap_or(""), None) {
            Ok(params) => audit_api::records(node, &params).await.unwrap_or_else(IntoResponse::into_response),
            Err(error) => error.into_response(),
        },
        Endpoint::Ui(endpoint) => crate::ui::answer(node, endpoint, granted, request).await.into_response(),
        Endpoint::ShowAccess => access::admin::show(node),
        Endpoint::ChangeAccess => {
            let command = path.get("command").map_or("", String::as_str);
            access::admin::change(node, command, request).await.unwrap_or_else(IntoResponse::into_response)
        }
        Endpoint::AllQueries => active_api::list(node, None),
        Endpoint::CancelAnyQuery => active_api::cancel(node, None, path_id(path)).unwrap_or_else(IntoResponse::into_response),
        endpoint => of_workspaces(node, endpoint, path, (granted, request), trail).await,
    }
}

/// Reports readiness. `named` are the workspaces of a base address. It needs no credentials, so it shows that one is missing only if access
/// control is off.
async fn ready(node: &ApiHandle, named: &str, head: Parts) -> Response {
    let response = health::ready(node, head.uri.query().unwrap_or(""));
    let named = if response.status().is_success() && !node.gate().is_on() { named } else { "" };
    for id in named.split('|').take(WORKSPACES_PER_QUERY_MAX) {
        if !id.is_empty()
            && let Err(missing) = workspace_of(node, id).await
        {
            return missing;
        }
    }
    response
}

/// Finds the workspaces of a request, or creates the one that it writes to, and serves it.
async fn of_workspaces(
    node: &Arc<ApiHandle>,
    endpoint: Endpoint,
    path: &HashMap<String, String>,
    (granted, request): (Granted, Request<Body>),
    trail: &mut Trail,
) -> Response {
    let is_write = matches!(endpoint, Endpoint::RemoteWrite | Endpoint::Otlp(_));
    let is_check = is_write && request.method().is_safe();
    let mut found = federation_of(node, &granted).await;
    if is_write && found.as_ref().is_err_and(|response| response.status() == StatusCode::NOT_FOUND) {
        match FirstWrite::of(node, &granted, trail) {
            Ok(None) => {}
            Ok(Some(_)) if is_check => return health::writable(),
            Ok(Some(first)) => match Box::pin(first.create(node)).await {
                Ok(()) => found = federation_of(node, &granted).await,
                Err(error) => return error.into_response(),
            },
            Err(refusal) => return refusal.into_response(),
        }
    }
    match found {
        Ok(workspaces) if is_check && workspaces.only().is_some() => health::writable(),
        Ok(workspaces) => data_plane(node, endpoint, &workspaces, path, request, &granted).await,
        Err(response) => response,
    }
}

/// What a workspace takes in: its limits, what it took, and its rules.
async fn of_intake(node: &Arc<ApiHandle>, endpoint: Endpoint, id: &str, request: Request<Body>) -> Result<Response, ApiError> {
    match endpoint {
        Endpoint::ShowUsage => limits_api::usage(node, id).await,
        Endpoint::ShowLimits => limits_api::show(node, id).await,
        Endpoint::PutLimits => limits_api::put(node, id, request).await,
        Endpoint::OtlpSettings => otlp::settings(node, id, request).await,
        Endpoint::Retention(endpoint) => retention_api::answer(node, endpoint, id, request).await,
        endpoint => ingest_api::answer(node, endpoint, id, request).await,
    }
}

fn path_id(path: &HashMap<String, String>) -> &str {
    path.get("id").map_or("", String::as_str)
}

/// The workspaces that a request names.
async fn federation_of(node: &ApiHandle, granted: &Granted) -> Result<Federation, Response> {
    let mut workspaces = Vec::with_capacity(granted.reads.len());
    for (id, reads) in &granted.reads {
        workspaces.push((workspace_of(node, id).await?, reads.clone()));
    }
    Ok(Federation::new(workspaces))
}

/// The workspace of an id; that there is none is told only if the meta group knows none by now, for senders drop what is answered with 404.
async fn workspace_of(node: &ApiHandle, id: &str) -> Result<Arc<Workspace>, Response> {
    if let Some(known) = node.meta().workspace(id) {
        return Ok(known);
    }
    // Part of every cluster once it is founded.
    if matches!(id, WorkspaceId::DEFAULT | WorkspaceId::SYSTEM) {
        return Err(health::not_ready(node, "the cluster is still bootstrapping"));
    }
    match node.second_look().is_due(id, newest(node)).await {
        Ok(_) => node.meta().workspace(id).ok_or_else(|| amp::ControlError::no_workspace(id).into_response()),
        Err(error) => Err(ApiError::new(ErrorType::Unavailable, error).into_response()),
    }
}

async fn data_plane(
    node: &Arc<ApiHandle>,
    endpoint: Endpoint,
    workspaces: &Federation,
    path: &HashMap<String, String>,
    request: Request<Body>,
    granted: &Granted,
) -> Response {
    // An import can last hours, so it does not count as a request that others give way to.
    if let (Endpoint::Import(endpoint), Some(only)) = (endpoint, workspaces.only()) {
        return import::handle(node, endpoint, &only.workspace, &granted.writes, request).await;
    }
    let _serving = workspaces.members().first().and_then(|first| {
        node.query().pace().serves(first.id());
        node.precedence().serve(first.id())
    });
    if let Endpoint::Alertmanager(endpoint) = endpoint {
        return Box::pin(crate::alertmanager::answer(node, endpoint, workspaces, path, granted, request)).await;
    }
    if let (Endpoint::RemoteWrite, Some(only)) = (endpoint, workspaces.only()) {
        return remote_write::handle(node, &only.workspace, &granted.writes, request).await;
    }
    if let Endpoint::Read(endpoint) = endpoint {
        return Box::pin(crate::prometheus::read_routes::answer(node, endpoint, workspaces, request)).await;
    }
    if let (Endpoint::Otlp(transport), Some(only)) = (endpoint, workspaces.only()) {
        return Box::pin(otlp::export(node, transport, &only.workspace, &granted.writes, request)).await;
    }
    if let Endpoint::Ruler(endpoint) = endpoint {
        let answer = crate::prometheus::ruler::answer(node, endpoint, workspaces, path, granted, request);
        return Box::pin(answer).await.unwrap_or_else(IntoResponse::into_response);
    }
    let (head, body) = request.into_parts();
    let asker = Asker::of(&head);
    let params = match read_params(&head, body).await {
        Ok(params) => params,
        Err(response) => return response,
    };
    let result = match endpoint {
        Endpoint::Query => query_api::query(node, workspaces, &params, &asker).await,
        Endpoint::QueryRange => query_api::query_range(node, workspaces, &params, &asker).await,
        Endpoint::Series => metadata_api::series(node, workspaces, &params).await,
        Endpoint::Labels => metadata_api::labels(node, workspaces, &params).await,
        Endpoint::LabelValues => {
            let name = path.get("name").map_or("", String::as_str);
            metadata_api::label_values(node, workspaces, name, &params).await
        }
        Endpoint::Metadata => family_api::metadata(node, workspaces, &params).await,
        Endpoint::BuildInfo => Ok(metadata_api::build_info(node.build())),
        Endpoint::QueryExemplars => exemplars_api::query_exemplars(node, workspaces, &params).await,
        Endpoint::FormatQuery => text_api::format_query(node, &params),
        Endpoint::ParseQuery => text_api::parse_query(node, &params),
        Endpoint::Features => Ok(features_api::features(&node.config().query.features, node.config().web.enable_admin_api)),
        Endpoint::ActiveQueries => Ok(active_api::list(node, Some(&workspaces.name()))),
        Endpoint::CancelQuery => active_api::cancel(node, Some(&workspaces.name()), path_id(path)),
        endpoint => match workspaces.only() {
            Some(only) => of_one(node, endpoint, &only.workspace.record, &params).await,
            None => {
                Err(ApiError::bad_data(format_args!("only queries can concern several workspaces, and {} are named", workspaces.name())))
            }
        },
    };
    result.unwrap_or_else(IntoResponse::into_response)
}

/// What concerns one workspace alone.
async fn of_one(node: &Arc<ApiHandle>, endpoint: Endpoint, workspace: &WorkspaceRecord, params: &Params) -> Result<Response, ApiError> {
    match endpoint {
        Endpoint::TsdbStatus => tsdb_api::status(node, workspace, params).await,
        Endpoint::LabelNamesCardinality => cardinality_api::label_names(node, workspace, params).await,
        Endpoint::LabelValuesCardinality => cardinality_api::label_values(node, workspace, params).await,
        Endpoint::ActiveSeries => cardinality_api::active_series(node, workspace, params).await,
        Endpoint::DeleteSeries => admin_api::delete_series(node, workspace, params).await,
        Endpoint::CleanTombstones => admin_api::clean_tombstones(node, workspace).await,
        _ => Ok(respond::text(StatusCode::NOT_FOUND, "404 page not found\n")),
    }
}

async fn read_params(head: &Parts, body: Body) -> Result<Params, Response> {
    let form = if has_form(head) {
        let limits = ReadLimits { bytes: HTTP_FORM_BYTES_MAX, time: REQUEST_BODY_TIMEOUT };
        Some(read_body(&head.headers, body, limits).await.map_err(IntoResponse::into_response)?)
    } else {
        None
    };
    let url = head.uri.query().unwrap_or("");
    let params = Params::new(url, form.as_deref()).map_err(|e: ApiError| e.into_response())?;
    // Who may do what was decided without the body: what it names would not be read.
    if form.is_some() && params.all("workspaces").count() > Params::new(url, None).unwrap_or_default().all("workspaces").count() {
        return Err(ApiError::invalid_parameter("workspaces", "must be given in the URL, not in the body").into_response());
    }
    Ok(params)
}
