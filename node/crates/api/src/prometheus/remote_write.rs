//! Remote write over HTTP: checks the headers, reads the body, and turns the result of the write into a response (`invariants.md` C7).

use crate::ApiHandle;
use crate::http::error::RemoteWriteError;
use crate::http::extract::{ReadLimits, read_body};
use crate::http::mistake::{Reader, explained, peek};
use crate::http::write_headers::check_headers;
use crate::metrics;
use axum::body::Body;
use axum::http::header::CONTENT_LENGTH;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use base::scope::Scope;
use bytes::Bytes;
use cluster::view::Workspace;
use exchange::sniff::{Content, sniff};
use ingest::decode::{DecodeError, Version};
use ingest::write::{Accepted, Reservation, Source, WriteError, Written, reserve, write};
use model::limits::{REMOTE_WRITE_COMPRESSED_BYTES_MAX, REQUEST_BODY_TIMEOUT};
use std::sync::Arc;

/// Stores what one request holds, if all its series are in `writes`. Requests of version 2 are told how much of it is stored, whatever
/// the status.
pub async fn handle(node: &ApiHandle, workspace: &Arc<Workspace>, writes: &Scope, request: Request<Body>) -> Response {
    let (head, body) = request.into_parts();
    let version = match check_headers(&head.headers) {
        Ok(version) => version,
        Err(error) => return explained(refused(error.into()), Reader::RemoteWrite(None), &head.headers, &peek(body).await).await,
    };
    let (body, written, result) = match read(node, workspace, &head.headers, body).await {
        Ok((body, reservation)) => {
            let source = Source::RemoteWrite { version, body: body.clone(), reservation };
            let (written, mut result) = write(node.ingest(), workspace, writes, source).await;
            // Each version skips the fields of the other, so such a body decodes as an empty request.
            let other = if version == Version::V1 { Content::RemoteWrite2 } else { Content::RemoteWrite1 };
            if result.is_ok() && written == Written::default() && sniff(&body) == Some(other) {
                result = Err(WriteError::Decode(DecodeError::OtherVersion));
            }
            (body, written, result.map_err(RemoteWriteError::from))
        }
        Err(error) => (Bytes::new(), Written::default(), Err(error)),
    };
    let mut response = match result {
        Ok(Accepted::Stored) => StatusCode::NO_CONTENT.into_response(),
        Ok(Accepted::Deduplicated) => StatusCode::ACCEPTED.into_response(),
        Err(error @ RemoteWriteError::Ingest(WriteError::Decode(_))) => {
            explained(refused(error), Reader::RemoteWrite(Some(version)), &head.headers, &body).await
        }
        Err(error) => refused(error),
    };
    if version == Version::V2 {
        insert_written(response.headers_mut(), written);
    }
    response
}

async fn read(node: &ApiHandle, workspace: &Workspace, headers: &HeaderMap, body: Body) -> Result<(Bytes, Reservation), RemoteWriteError> {
    let reservation = reserve(node.ingest(), workspace, announced_bytes(headers)).await?;
    let limits = ReadLimits { bytes: REMOTE_WRITE_COMPRESSED_BYTES_MAX, time: REQUEST_BODY_TIMEOUT };
    Ok((read_body(headers, body, limits).await?, reservation))
}

fn refused(error: RemoteWriteError) -> Response {
    metrics::count_refused_write(error.reason());
    error.into_response()
}

/// Bytes that the body will have, as far as its head tells.
fn announced_bytes(headers: &HeaderMap) -> usize {
    let announced = headers.get(CONTENT_LENGTH).and_then(|v| v.to_str().ok()).and_then(|v| v.parse().ok());
    announced.unwrap_or(REMOTE_WRITE_COMPRESSED_BYTES_MAX).min(REMOTE_WRITE_COMPRESSED_BYTES_MAX)
}

fn insert_written(headers: &mut HeaderMap, written: Written) {
    for (name, count) in [
        ("x-prometheus-remote-write-samples-written", written.samples),
        ("x-prometheus-remote-write-histograms-written", written.histograms),
        ("x-prometheus-remote-write-exemplars-written", written.exemplars),
    ] {
        headers.insert(HeaderName::from_static(name), HeaderValue::from(count));
    }
}

#[cfg(test)]
mod tests;
