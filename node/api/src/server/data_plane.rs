//! Finds the workspaces that a request of the data plane names, and calls its handler. An `Err` is a response too, one that ends the request
//! before the handler.

#![deny(clippy::wildcard_enum_match_arm)]

use crate::access::first_write::FirstWrite;
use crate::access::{Granted, Trail};
use crate::admin::active_api;
use crate::http::asker::Asker;
use crate::http::error::{ApiError, ErrorType};
use crate::http::extract::{ReadLimits, read_body};
use crate::http::params::{Params, asks_for_stale_reads, has_form};
use crate::prometheus::{
    self, admin_api, cardinality_api, cost_report, exemplars_api, family_api, features_api, metadata_api, query_api, read_routes,
    remote_write, text_api, tsdb_api,
};
use crate::routes::{AlertmanagerEndpoint, ImportEndpoint, PrometheusEndpoint, ReadEndpoint, RulerEndpoint, Transport};
use crate::{ApiHandle, alertmanager, amp, health, otlp};
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use cluster::meta_client::newest;
use cluster::view::Workspace;
use limits::precedence::Serving;
use model::WorkspaceId;
use model::limits::{HTTP_FORM_BYTES_MAX, REQUEST_BODY_TIMEOUT};
use query::admit::Place;
use query::federation::Federation;
use std::collections::HashMap;
use std::sync::Arc;

/// How live samples arrive.
#[derive(Clone, Copy, Debug)]
pub(super) enum Protocol {
    RemoteWrite,
    Otlp(Transport),
}

/// Serves a write or a check of its connection. A write may create its workspace.
pub(super) async fn write(
    node: &Arc<ApiHandle>,
    protocol: Protocol,
    granted: &Granted,
    request: Request<Body>,
    trail: &mut Trail,
) -> Result<Response, Response> {
    let is_check = request.method().is_safe();
    let mut found = federation_of(node, granted).await;
    if found.as_ref().is_err_and(|response| response.status() == StatusCode::NOT_FOUND)
        && let Some(first) = FirstWrite::of(node, granted, trail).map_err(IntoResponse::into_response)?
    {
        if is_check {
            return Ok(health::writable());
        }
        Box::pin(first.create(node)).await.map_err(IntoResponse::into_response)?;
        found = federation_of(node, granted).await;
    }
    let workspaces = found?;
    let Some(only) = workspaces.only() else { return Err(refuse_several(node, &workspaces, request).await) };
    if is_check {
        return Ok(health::writable());
    }
    let _serving = begin_serving(node, &workspaces);
    Ok(match protocol {
        Protocol::RemoteWrite => remote_write::handle(node, &only.workspace, granted, request, trail).await,
        Protocol::Otlp(transport) => Box::pin(otlp::export(node, transport, &only.workspace, granted, request)).await,
    })
}

/// An import can last hours, so it does not count as a request that others give way to.
pub(super) async fn import(
    node: &Arc<ApiHandle>,
    endpoint: ImportEndpoint,
    granted: &Granted,
    request: Request<Body>,
) -> Result<Response, Response> {
    let workspaces = federation_of(node, granted).await?;
    let Some(only) = workspaces.only() else { return Err(refuse_several(node, &workspaces, request).await) };
    Ok(prometheus::import::handle(node, endpoint, &only.workspace, &granted.writes, request).await)
}

pub(super) async fn read(
    node: &Arc<ApiHandle>,
    endpoint: ReadEndpoint,
    granted: &Granted,
    request: Request<Body>,
) -> Result<Response, Response> {
    let workspaces = federation_of(node, granted).await?;
    let _serving = begin_serving(node, &workspaces);
    // The clients of remote read and federation show no warnings, so `--query.stale-reads` does not apply to them.
    let workspaces = workspaces.with_stale_reads(asks_for_stale_reads(request.uri()));
    let _long_slot = match Params::new(request.uri().query().unwrap_or(""), None) {
        Ok(params) => long_slot(node, &workspaces, &params).await?,
        Err(_) => None,
    };
    Ok(Box::pin(read_routes::answer(node, endpoint, &workspaces, request)).await)
}

pub(super) async fn ruler(
    node: &Arc<ApiHandle>,
    endpoint: RulerEndpoint,
    path: &HashMap<String, String>,
    granted: &Granted,
    request: Request<Body>,
) -> Result<Response, Response> {
    let workspaces = federation_of(node, granted).await?;
    let _serving = begin_serving(node, &workspaces);
    Ok(Box::pin(prometheus::ruler::answer(node, endpoint, &workspaces, path, granted, request)).await.into_response())
}

pub(super) async fn alertmanager(
    node: &Arc<ApiHandle>,
    endpoint: AlertmanagerEndpoint,
    path: &HashMap<String, String>,
    granted: &Granted,
    request: Request<Body>,
) -> Result<Response, Response> {
    let workspaces = federation_of(node, granted).await?;
    let _serving = begin_serving(node, &workspaces);
    Ok(Box::pin(alertmanager::answer(node, endpoint, &workspaces, path, granted, request)).await)
}

pub(super) async fn prometheus(
    node: &Arc<ApiHandle>,
    endpoint: PrometheusEndpoint,
    path: &HashMap<String, String>,
    granted: &Granted,
    request: Request<Body>,
) -> Result<Response, Response> {
    let workspaces = federation_of(node, granted).await?;
    let _serving = begin_serving(node, &workspaces);
    let (head, body) = request.into_parts();
    let asker = Asker::of(&head);
    let params = read_params(&head, body).await?;
    let accepts_stale_reads = params.accepts_stale_reads().unwrap_or(node.cluster().config().query.allows_stale_reads);
    let workspaces = workspaces.with_stale_reads(accepts_stale_reads && reports_stale_reads(endpoint));
    // A query takes its own slot, within its own timeout.
    let is_query = matches!(endpoint, PrometheusEndpoint::Query | PrometheusEndpoint::QueryRange);
    let _long_slot = if is_query { None } else { long_slot(node, &workspaces, &params).await? };
    Ok(dispatch_prometheus(node, endpoint, &workspaces, path, &params, &asker).await.into_response())
}

/// Waits for a slot for long queries if the PromQL in the parameters needs one.
async fn long_slot(node: &ApiHandle, workspaces: &Federation, params: &Params) -> Result<Option<Place>, Response> {
    let texts: Vec<&str> = ["match[]", "match_target", "selector", "query"].into_iter().flat_map(|name| params.all(name)).collect();
    query::frontend::long_slot(node.query(), workspaces, &texts).await.map_err(|error| query_api::api_error(error).into_response())
}

/// Whether the handler passes the warning about stale reads on.
const fn reports_stale_reads(endpoint: PrometheusEndpoint) -> bool {
    use PrometheusEndpoint as E;
    matches!(endpoint, E::Query | E::QueryRange | E::Series | E::Labels | E::LabelValues | E::Metadata | E::QueryExemplars)
}

pub(super) async fn cost_report(node: &ApiHandle, granted: &Granted, request: Request<Body>) -> Result<Response, Response> {
    let workspaces = federation_of(node, granted).await?;
    let Some(only) = workspaces.only() else { return Err(refuse_several(node, &workspaces, request).await) };
    let _serving = begin_serving(node, &workspaces);
    let (head, body) = request.into_parts();
    let (client, params) = (Asker::of(&head).client, read_params(&head, body).await?);
    Ok(cost_report::answer(node, &workspaces, only.id(), granted, &params, &client).await.into_response())
}

async fn dispatch_prometheus(
    node: &Arc<ApiHandle>,
    endpoint: PrometheusEndpoint,
    workspaces: &Federation,
    path: &HashMap<String, String>,
    params: &Params,
    asker: &Asker,
) -> Result<Response, ApiError> {
    use PrometheusEndpoint as E;
    let part = |name: &str| path.get(name).map_or("", String::as_str);
    let only = || workspaces.only().map(|only| &only.workspace.record).ok_or_else(|| several_error(workspaces));
    match endpoint {
        E::Query => query_api::query(node, workspaces, params, asker).await,
        E::QueryRange => query_api::query_range(node, workspaces, params, asker).await,
        E::Series => metadata_api::series(node, workspaces, params).await,
        E::Labels => metadata_api::labels(node, workspaces, params).await,
        E::LabelValues => metadata_api::label_values(node, workspaces, part("name"), params).await,
        E::Metadata => family_api::metadata(node, workspaces, params).await,
        E::BuildInfo => Ok(metadata_api::build_info(node.build())),
        E::QueryExemplars => exemplars_api::query_exemplars(node, workspaces, params).await,
        E::FormatQuery => text_api::format_query(node, params),
        E::ParseQuery => text_api::parse_query(node, params),
        E::Features => Ok(features_api::of_workspaces(node, workspaces)),
        E::ActiveQueries => Ok(active_api::list(node, Some(&workspaces.name()))),
        E::CancelQuery => active_api::cancel(node, Some(&workspaces.name()), part("id")),
        E::TsdbStatus => tsdb_api::status(node, only()?, params).await,
        E::MetricNamesStats => Box::pin(prometheus::name_stats::answer(node, workspaces, &only()?.id, params)).await,
        E::LabelNamesCardinality => cardinality_api::label_names(node, only()?, params).await,
        E::LabelValuesCardinality => cardinality_api::label_values(node, only()?, params).await,
        E::ActiveSeries => cardinality_api::active_series(node, only()?, params).await,
        E::DeleteSeries => admin_api::delete_series(node, only()?, params).await,
        E::CleanTombstones => admin_api::clean_tombstones(node, only()?).await,
    }
}

/// Counts a request, while the result lives, as one that has priority over those of workspaces over their limits.
fn begin_serving<'a>(node: &'a ApiHandle, workspaces: &Federation) -> Option<Serving<'a>> {
    let first = workspaces.members().first()?;
    node.query().pace().serves(first.id());
    node.limits().precedence().serve(first.id())
}

/// Refuses a write or an import that names several workspaces. An error in its parameters comes first.
async fn refuse_several(node: &ApiHandle, workspaces: &Federation, request: Request<Body>) -> Response {
    let _serving = begin_serving(node, workspaces);
    let (head, body) = request.into_parts();
    read_params(&head, body).await.err().unwrap_or_else(|| several_error(workspaces).into_response())
}

fn several_error(workspaces: &Federation) -> ApiError {
    ApiError::bad_data(format_args!("only queries can concern several workspaces, and {} are named", workspaces.name()))
}

/// The workspaces that a request names.
async fn federation_of(node: &ApiHandle, granted: &Granted) -> Result<Federation, Response> {
    let mut workspaces = Vec::with_capacity(granted.reads.len());
    for (id, reads) in &granted.reads {
        workspaces.push((workspace_of(node, id).await?, reads.clone()));
        base::span::set_workspace(id);
    }
    Ok(Federation::new(workspaces))
}

/// The workspace of an id; that there is none is told only if the meta group knows none by now, for senders drop what is answered with 404.
pub(super) async fn workspace_of(node: &ApiHandle, id: &str) -> Result<Arc<Workspace>, Response> {
    if let Some(known) = node.cluster().meta().workspace(id) {
        return Ok(known);
    }
    // Part of every cluster once it is founded.
    if matches!(id, WorkspaceId::DEFAULT | WorkspaceId::SYSTEM) {
        return Err(health::not_ready(node, "the cluster is still bootstrapping"));
    }
    match node.cluster().second_look().is_due(id, newest(node.cluster())).await {
        Ok(_) => node.cluster().meta().workspace(id).ok_or_else(|| amp::ControlError::no_workspace(id).into_response()),
        Err(error) => Err(ApiError::new(ErrorType::Unavailable, error).into_response()),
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
