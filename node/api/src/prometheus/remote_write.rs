//! Remote write over HTTP: checks the headers, reads the body, and turns the result of the write into a response (`invariants.md` C7).

use crate::ApiHandle;
use crate::access::{Granted, Trail};
use crate::http::error::RemoteWriteError;
use crate::http::extract::{BodyCharge, ReadLimits, announced_bytes, read_frames};
use crate::http::mistake::{Reader, explained, peek};
use crate::http::write_headers::check_headers;
use crate::metrics;
use crate::routes::{Endpoint, ImportEndpoint};
use auth::Action;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cluster::view::Workspace;
use exchange::sniff::{Content, sniff};
use ingest::decode::{DecodeError, Version};
use ingest::import::Backlog;
use ingest::room::Traffic;
use ingest::write::{Accepted, ForbiddenCause, Reservation, Source, WriteError, WriteOutcome, Written, write};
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
            let WriteOutcome { written, mut result, .. } = if head.headers.contains_key(forward::BACKLOG_HEADER) {
                Box::pin(write_backlog(node, workspace, granted, trail, version, body.clone(), reservation))
                    .await
                    .unwrap_or_else(WriteOutcome::failed)
            } else {
                write(node.ingest(), workspace, &granted.writes, Source::RemoteWrite { version, body: body.clone(), reservation }).await
            };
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

/// Tries a live write if the samples are recent enough, and otherwise imports them. An error means that no counts are known.
async fn write_backlog(
    node: &ApiHandle,
    workspace: &Arc<Workspace>,
    granted: &Granted,
    trail: &mut Trail,
    version: Version,
    body: Bytes,
    reservation: Reservation,
) -> Result<WriteOutcome, WriteError> {
    let (id, bytes) = (workspace.record.id.as_str(), body.len());
    let backlog = Backlog::read(node.ingest(), workspace, version, body.clone(), reservation.clone()).await?;
    let verdict = granted.decide(node, Endpoint::Import(ImportEndpoint::Chunks), Action::ImportSamples, Some(id));
    let denial = verdict.as_ref().and_then(|verdict| verdict.denial.as_ref());
    if !backlog.is_too_old {
        let source = Source::RemoteWrite { version, body, reservation: reservation.clone() };
        let live = write(node.ingest(), workspace, &granted.writes, source).await;
        // An import also takes the samples of a series that has newer ones.
        if denial.is_some() || !matches!(live.result, Err(WriteError::Rejected { .. })) {
            return Ok(live);
        }
        reservation.claim().shrink_to(bytes);
    }
    trail.imports(node, granted, id, verdict.as_ref());
    if let Some(denial) = denial {
        return Err(WriteError::Forbidden { cause: ForbiddenCause::ImportDenied(denial.to_string()) });
    }
    let imported = backlog.import(node.ingest(), workspace, &verdict.map(|verdict| verdict.writes).unwrap_or_default()).await;
    drop(reservation);
    Ok(imported)
}

async fn read(node: &ApiHandle, workspace: &Workspace, headers: &HeaderMap, body: Body) -> Result<(Bytes, Reservation), RemoteWriteError> {
    let reservation = Reservation::begin(node.ingest(), workspace, Traffic::of_write(announced_bytes(headers))).await;
    let charge = BodyCharge { claim: reservation.claim(), free_bytes: 0 };
    let body = read_frames(headers, &mut body.into_data_stream(), ReadLimits::REMOTE_WRITE, Some(charge)).await?;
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
