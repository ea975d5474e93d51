//! `read`: Prometheus remote read.

use super::delivery::charged;
use super::gaps::marked;
use super::query_api::api_error;
use crate::ApiHandle;
use crate::http::asker::Asker;
use crate::http::error::{ApiError, ErrorType, insert_retry_after, plain};
use crate::http::extract::{ReadLimits, read_body};
use axum::body::Body;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::stream;
use model::limits::REQUEST_BODY_TIMEOUT;
use query::engine::QueryError;
use query::federation::Federation;
use query::remote_read::{self, BODY_BYTES_MAX, Frames, RemoteReadError};
use query::scan::Client;
use std::time::Duration;

/// Bytes of an error message that a failed stream carries. Its announced length then fits into one byte.
const MESSAGE_BYTES_MAX: usize = 126;

pub(super) async fn answer(node: &ApiHandle, workspaces: &Federation, request: Request<Body>) -> Response {
    let (head, body) = request.into_parts();
    let body = match read_body(&head.headers, body, ReadLimits { bytes: BODY_BYTES_MAX, time: REQUEST_BODY_TIMEOUT }).await {
        Ok(body) => body,
        Err(error) => return error.into_response(),
    };
    let external = match super::compat::settings(node, workspaces).await {
        // `flotilla tool export` sends this for blocks.
        Ok(_) if head.headers.get("x-external-labels").is_some_and(|value| value == "omit") => model::Labels::default(),
        Ok(settings) => settings.exported_labels(node.cluster().config()),
        Err(error) => return plain_error(&error),
    };
    let mut response = match remote_read::run(node.query(), workspaces, body, external, client(&head)).await {
        Ok((remote_read::Response::Samples(body, memory), warnings)) => {
            let response = ([(CONTENT_TYPE, "application/x-protobuf"), (CONTENT_ENCODING, "snappy")], body).into_response();
            marked(charged(response, memory, node.cluster().config().query.timeout), &warnings)
        }
        Ok((remote_read::Response::Chunks(frames), warnings)) => {
            marked(([(CONTENT_TYPE, exchange::frame::CONTENT_TYPE)], streamed(frames)).into_response(), &warnings)
        }
        Err(error) => return failure(error),
    };
    if workspaces.has_delta_counters() {
        // The protocol has no field for them, and `flotilla tool export` warns of that.
        response.headers_mut().insert("x-start-timestamps", HeaderValue::from_static("omitted"));
    }
    response
}

pub(super) fn client(head: &Parts) -> Client {
    let Asker { client: address, agent, .. } = Asker::of(head);
    Client { address, agent }
}

pub(super) fn failure(error: RemoteReadError) -> Response {
    match error {
        RemoteReadError::Request(_) | RemoteReadError::SampleLimit { .. } => plain(StatusCode::BAD_REQUEST, &error.to_string()),
        RemoteReadError::Query(error) => plain_error(&api_error(error)),
    }
}

/// Returns an error of the query API as plain text, which is what clients of remote read and federation show.
pub(super) fn plain_error(error: &ApiError) -> Response {
    let mut response = plain(error.error_type.status(), &error.message);
    if matches!(error.error_type, ErrorType::Unavailable | ErrorType::TooManyRequests) {
        insert_retry_after(&mut response, Duration::from_secs(1));
    }
    response
}

/// Returns a body that fails if the read does. The server then resets an HTTP/2 stream, or closes an HTTP/1 connection without the last chunk.
fn streamed(frames: Frames) -> Body {
    Body::from_stream(stream::try_unfold(Ok(frames), |state: Result<Frames, QueryError>| async move {
        let mut frames = match state {
            Ok(frames) => frames,
            Err(error) => {
                // Lets the server send the truncated frame first.
                tokio::task::yield_now().await;
                return Err(error);
            }
        };
        match frames.next_batch().await {
            Ok(batch) => Ok(batch.map(|batch| (batch, Ok(frames)))),
            Err(error) => {
                tracing::warn!(%error, "remote read aborted");
                Ok(Some((truncated_frame(&error.to_string()), Err(error))))
            }
        }
    }))
}

/// Returns a frame that lacks its last byte. HTTP/1.0 and some proxies cannot pass on an abort, and this makes the client fail there too.
fn truncated_frame(message: &str) -> Bytes {
    let message = &message.as_bytes()[..message.len().min(MESSAGE_BYTES_MAX)];
    [&[message.len() as u8 + 1, 0, 0, 0, 0][..], message].concat().into()
}
