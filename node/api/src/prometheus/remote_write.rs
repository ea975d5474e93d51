//! Remote write over HTTP: checks the headers, reads the body, and turns the result of the write into a response (`invariants.md` C7).

use crate::ApiHandle;
use crate::access::{Granted, Trail};
use crate::http::error::RemoteWriteError;
use crate::http::extract::{BodyCharge, ReadLimits, announced_bytes, read_frames};
use crate::http::mistake::{Reader, explained, peek};
use crate::http::write_headers::check_headers;
use crate::metrics;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cluster::view::Workspace;
use exchange::sniff::{Content, sniff};
use ingest::decode::{DecodeError, Version};
use ingest::room::Traffic;
use ingest::write::{Accepted, ForbiddenCause, Reservation, Sender, Source, WriteError, WriteOutcome, Written, write_from};
use std::sync::Arc;

/// Stores what one request holds, if the caller may write all its series. Requests of version 2 are told how much of it is stored, whatever
/// the status.
pub async fn handle(
    node: &ApiHandle,
    workspace: &Arc<Workspace>,
    granted: &Granted,
    request: Request<Body>,
    trail: &mut Trail,
) -> Response {
    let (head, body) = request.into_parts();
    let version = match check_headers(&head.headers) {
        Ok(version) => version,
        Err(error) => return explained(refused(error.into()), Reader::RemoteWrite(None), &peek(body).await).await,
    };
    let (body, written, result) = match read(node, workspace, &head.headers, body).await {
        Ok((body, reservation)) => {
            let source = Source::RemoteWrite { version, body: body.clone(), reservation };
            let WriteOutcome { written, mut result, .. } = write(node, workspace, granted, trail, &head.headers, source).await;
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
            explained(refused(error), Reader::RemoteWrite(Some(version)), &body).await
        }
        Err(error) => {
            node.note_failed_write(&workspace.record.id, &error);
            refused(error)
        }
    };
    if version == Version::V2 {
        insert_written(response.headers_mut(), written);
    }
    response
}

/// Writes a request. The import of a forwarded backlog is in the audit log, as other imports are.
async fn write(
    node: &ApiHandle,
    workspace: &Arc<Workspace>,
    granted: &Granted,
    trail: &mut Trail,
    headers: &HeaderMap,
    source: Source,
) -> WriteOutcome {
    let (id, is_forwarder) = (workspace.record.id.as_str(), headers.contains_key(forward::BACKLOG_HEADER));
    let sender = Sender { scope: &granted.writes, is_forwarder, import_right: &|| granted.import_right(node, id) };
    let outcome = write_from(node.ingest(), workspace, sender, source).await;
    let is_denied =
        matches!(outcome.result, Err(WriteError::Forbidden { cause: ForbiddenCause::ImportDenied(_) | ForbiddenCause::Import(_) }));
    if is_forwarder && (outcome.has_imported || is_denied) {
        let verdict = granted.decide_import(node, id);
        if is_denied || verdict.as_ref().is_none_or(|verdict| verdict.denial.is_none()) {
            trail.imports(node, granted, id, verdict.as_ref());
        }
    }
    outcome
}

async fn read(node: &ApiHandle, workspace: &Workspace, headers: &HeaderMap, body: Body) -> Result<(Bytes, Reservation), RemoteWriteError> {
    let reservation = Reservation::begin(node.ingest(), workspace, Traffic::of_write(announced_bytes(headers))).await;
    let charge = BodyCharge { claim: reservation.claim(), free_bytes: 0 };
    let body = read_frames(headers, &mut body.into_data_stream(), ReadLimits::REMOTE_WRITE, Some(charge)).await?;
    // With its external labels, each series would be stored a second time.
    if headers
        .get(forward::SOURCE_HEADER)
        .is_some_and(|token| token == forward::source_token(&node.cluster().meta().get(), &workspace.record.id))
    {
        return Err(WriteError::Forbidden { cause: ForbiddenCause::OwnSamples }.into());
    }
    Ok((body, reservation))
}

fn refused(error: RemoteWriteError) -> Response {
    metrics::count_refused_write(error.reason());
    error.into_response()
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
