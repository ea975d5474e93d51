//! Names the likely mistake when the body of an export request is not OTLP.

use super::{Format, Transport};
use crate::ApiHandle;
use crate::access::Granted;
use crate::http::error::plain;
use crate::http::mistake::{Head, Reader, explained, peek};
use crate::metrics;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use cluster::view::Workspace;
use exchange::sniff::{Content, sniff};
use std::sync::Arc;

/// Stores the points of an export request, if all its series are in `writes`. A refusal says what else the body looks like.
pub async fn export(
    node: &ApiHandle,
    transport: Transport,
    workspace: &Arc<Workspace>,
    granted: &Granted,
    request: Request<Body>,
) -> Response {
    if transport == Transport::Grpc {
        return super::export::export(node, transport, workspace, granted, request).await;
    }
    let (parts, body) = request.into_parts();
    let (head, mut body) = Head::watch(body);
    if Format::of(transport, &parts.headers).is_none() {
        // The request is refused without being read.
        peek(std::mem::take(&mut body)).await;
    }
    let mut response = Box::pin(super::export::export(node, transport, workspace, granted, Request::from_parts(parts, body))).await;
    // Unknown fields are ignored, so other JSON decodes as an empty request.
    if response.status().is_success() && matches!(sniff(head.bytes()), Some(Content::JsonLines | Content::QueryResponse)) {
        metrics::count_refused_write("malformed");
        response = plain(StatusCode::BAD_REQUEST, "the request has no resourceMetrics");
    }
    explained(response, Reader::Otlp, head.bytes()).await
}
