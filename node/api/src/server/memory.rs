//! Charges the bodies and the responses of requests to the query memory, for the endpoints whose handlers do not.

use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::http::extract::{ReadLimits, read_body};
use crate::prometheus::delivery::{CHUNK_BYTES, charged};
use crate::routes::{
    AlertmanagerEndpoint, ClusterEndpoint, Endpoint, PrometheusEndpoint, ReadEndpoint, ReadersEndpoint, RulerEndpoint, UndoEndpoint,
};
use axum::body::{Body, HttpBody};
use axum::http::Request;
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use query::scan::STALL_DIVISOR;
use storage::read::fragment_service::ReadError;
use storage::read::memory::Claim;
use tokio::time::Instant;

/// A parsed JSON or YAML document takes up to this many times the bytes of its text.
const PARSED_BYTES_FACTOR: u64 = 96;
/// A shorter body is not charged, so that a small change of settings never waits for queries.
const UNCHARGED_BODY_BYTES: u64 = 32 << 10;
/// No endpoint that parses a document takes a larger body. Its handler applies its own limit.
const BODY_LIMITS: ReadLimits = ReadLimits::ALERTMANAGER;

/// Whether the body of a request is a document that is parsed as a whole. Samples, queries and alerts are charged where they are read.
fn parses_document(endpoint: Endpoint) -> bool {
    let is_data = matches!(endpoint, Endpoint::RemoteWrite | Endpoint::Otlp(_) | Endpoint::Import(_));
    let is_read = matches!(endpoint, Endpoint::Prometheus(_) | Endpoint::Read(_));
    let is_open = matches!(endpoint, Endpoint::Sts | Endpoint::SignIn(_) | Endpoint::Ready | Endpoint::Healthy | Endpoint::Metrics);
    !(is_data || is_read || is_open || endpoint == Endpoint::Alertmanager(AlertmanagerEndpoint::PostAlerts))
}

/// Whether the response can be large, and its size is known only when it is built.
fn is_listing(endpoint: Endpoint) -> bool {
    matches!(
        endpoint,
        Endpoint::Prometheus(PrometheusEndpoint::ParseQuery | PrometheusEndpoint::FormatQuery | PrometheusEndpoint::MetricNamesStats)
            | Endpoint::Read(ReadEndpoint::Targets | ReadEndpoint::TargetMetadata)
            | Endpoint::Ruler(RulerEndpoint::Rules | RulerEndpoint::GetGroups)
            | Endpoint::Readers(ReadersEndpoint::GetDashboard | ReadersEndpoint::ListDashboards | ReadersEndpoint::ListCostDashboards)
            | Endpoint::Cluster(ClusterEndpoint::ClusterShards)
            | Endpoint::Undo(UndoEndpoint::GetVersion)
            | Endpoint::ShowAccess
            | Endpoint::AuditRecords
    )
}

/// Calls `handler` when there is memory for the request, and charges its response until the client has read it.
pub(super) async fn within_budget<'a>(
    node: &'a ApiHandle,
    endpoint: Endpoint,
    request: Request<Body>,
    handler: impl FnOnce(Request<Body>) -> BoxFuture<'a, Response>,
) -> Result<Response, Response> {
    let timeout = node.cluster().config().query.timeout;
    let deadline = Instant::now() + timeout;
    let turn = match is_listing(endpoint) {
        true => Some(node.listings().turn(&request, deadline).await.ok_or_else(|| refusal(ReadError::MemoryBusy))?),
        false => None,
    };
    let (request, document) = if parses_document(endpoint) { Box::pin(receive(node, request, deadline)).await? } else { (request, None) };
    let response = handler(request).await;
    drop(document);
    let Some(bytes) = response.body().size_hint().exact().filter(|bytes| *bytes > CHUNK_BYTES as u64) else { return Ok(response) };
    // A listing keeps its turn until its response fits, so that unread responses cannot pile up.
    let claim = match turn {
        Some(_) => Some(reserve(node, bytes, deadline).await?),
        None => node.storage().admit_read(false).pinned(0),
    };
    Ok(match claim {
        Some(claim) => charged(response, claim, timeout),
        None => response,
    })
}

/// Reads a large body, and returns it with a claim for its parsed form.
async fn receive(node: &ApiHandle, request: Request<Body>, deadline: Instant) -> Result<(Request<Body>, Option<Claim>), Response> {
    let announced = request.body().size_hint().exact();
    if announced.is_some_and(|bytes| bytes <= UNCHARGED_BODY_BYTES || bytes > BODY_LIMITS.bytes as u64) || request.method().is_safe() {
        return Ok((request, None));
    }
    let (head, body) = request.into_parts();
    let upload = reserve(node, announced.unwrap_or(UNCHARGED_BODY_BYTES), deadline).await?;
    let body = tokio::select! {
        biased;
        body = read_body(&head.headers, body, BODY_LIMITS) => body.map_err(IntoResponse::into_response)?,
        () = upload.overdue(Instant::now() + node.cluster().config().query.timeout / STALL_DIVISOR) => {
            return Err(refusal(ReadError::MemoryBusy));
        }
    };
    // Nothing waits for memory while it holds some.
    drop(upload);
    let bytes = body.len() as u64;
    let document = if bytes > UNCHARGED_BODY_BYTES { Some(reserve(node, bytes * PARSED_BYTES_FACTOR, deadline).await?) } else { None };
    Ok((Request::from_parts(head, Body::from(body)), document))
}

/// Waits for a pinned claim of `bytes`, or of all that one request may have.
async fn reserve(node: &ApiHandle, bytes: u64, deadline: Instant) -> Result<Claim, Response> {
    let anticipate = |claim: Claim| async move { claim.anticipate(bytes) };
    let ((), claim) = node.storage().admit_read(false).run(deadline, anticipate).await.map_err(refusal)?;
    claim.pin_as_is();
    Ok(claim)
}

fn refusal(error: ReadError) -> Response {
    ApiError::from(error).into_response()
}
