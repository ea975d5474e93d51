//! Responses as the OTLP specification defines them: in the request's encoding, with errors as `google.rpc.Status`.

use super::{Format, Transport};
use auth::ErrorName;
use axum::body::Body;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER, TRAILER};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http_body_util::BodyExt;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::future::ready;
use tsdb::wire::{put_bytes, put_varint};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// What gRPC escapes in a message, beside everything that is not ASCII.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
/// Bytes of a gRPC error message. It is sent twice in headers, of which clients accept 8 KiB.
const GRPC_MESSAGE_BYTES_MAX: usize = 1024;
/// Bytes of an error body that are read.
const ERROR_BYTES_MAX: usize = 256 << 10;
const RETRY_INFO: &str = "type.googleapis.com/google.rpc.RetryInfo";

/// The status codes of gRPC that are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Code {
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    Unimplemented = 12,
    Unavailable = 14,
    Unauthenticated = 16,
}

impl Code {
    fn of(status: StatusCode, headers: &HeaderMap) -> Self {
        let error_type = headers.get("x-amzn-errortype");
        match status {
            _ if status.is_server_error() => Self::Unavailable,
            StatusCode::NOT_FOUND => Self::NotFound,
            _ if error_type.is_some_and(|name| name == ErrorName::AccessDenied.as_str()) => Self::PermissionDenied,
            _ if error_type.is_some() => Self::Unauthenticated,
            StatusCode::REQUEST_TIMEOUT => Self::DeadlineExceeded,
            StatusCode::PAYLOAD_TOO_LARGE | StatusCode::TOO_MANY_REQUESTS => Self::ResourceExhausted,
            StatusCode::UNSUPPORTED_MEDIA_TYPE => Self::Unimplemented,
            _ => Self::InvalidArgument,
        }
    }
}

impl Format {
    fn content_type(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Protobuf => "application/x-protobuf",
            Self::Json => "application/json",
            Self::Grpc => "application/grpc",
        })
    }
}

/// Encodes a protobuf message with a number in field 1 and a text in field 2.
fn number_and_text(number: u64, text: &str) -> Vec<u8> {
    let mut out = vec![1 << 3];
    put_varint(&mut out, number);
    out.extend(field(2, text.as_bytes()));
    out
}

/// Encodes a length-delimited protobuf field.
fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut out = vec![number << 3 | 2];
    put_bytes(&mut out, bytes);
    out
}

/// An `ExportMetricsServiceResponse`. `partial` is the number of rejected points and the reason.
///
/// OkHttp speaks gRPC over HTTP/1.1 if a server prefers that. There a trailer is sent only if it is announced, and the body has no length.
pub(super) fn success(format: Format, partial: Option<(u64, &str)>) -> Response {
    let message = || partial.map_or_else(Vec::new, |(points, text)| field(1, &number_and_text(points, text)));
    let body = match (format, partial) {
        (Format::Json, None) => Body::from("{}"),
        (Format::Json, Some((points, text))) => {
            Body::from(json!({"partialSuccess": {"rejectedDataPoints": points.to_string(), "errorMessage": text}}).to_string())
        }
        (Format::Protobuf, _) => Body::from(message()),
        (Format::Grpc, _) => {
            let message = message();
            let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
            let trailers = HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from(0))]);
            let stream = Body::from_stream(futures::stream::iter([Ok::<_, Infallible>(frame)]));
            Body::new(stream.with_trailers(ready(Some(Ok(trailers)))))
        }
    };
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, format.content_type());
    if format == Format::Grpc {
        response.headers_mut().insert(TRAILER, GRPC_STATUS.into());
    }
    response
}

/// Rewrites an error of any layer for an OTLP client. `request` holds the headers of the request.
pub async fn finish(transport: Transport, request: &HeaderMap, response: Response) -> Response {
    if response.status().is_success() {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let message = message_of(&axum::body::to_bytes(body, ERROR_BYTES_MAX).await.unwrap_or_default());
    let (format, code) = (Format::of(transport, request).unwrap_or(Format::Json), Code::of(head.status, &head.headers));
    // Clients retry neither 500 nor 408.
    if matches!(code, Code::Unavailable | Code::DeadlineExceeded) {
        head.status = StatusCode::SERVICE_UNAVAILABLE;
        head.headers.entry(RETRY_AFTER).or_insert(HeaderValue::from(1));
    }
    head.headers.remove(CONTENT_LENGTH);
    head.headers.insert(CONTENT_TYPE, format.content_type());
    let body = match format {
        Format::Json => Body::from(json!({"code": code as u8, "message": message}).to_string()),
        Format::Protobuf => Body::from(number_and_text(code as u64, &message)),
        Format::Grpc => {
            head.status = StatusCode::OK;
            insert_grpc_status(&mut head.headers, code, &message[..message.floor_char_boundary(GRPC_MESSAGE_BYTES_MAX)]);
            Body::empty()
        }
    };
    Response::from_parts(head, body)
}

/// The text of an error body, which is plain or JSON.
fn message_of(body: &[u8]) -> String {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    json["message"].as_str().or(json["error"].as_str()).map_or_else(|| String::from_utf8_lossy(body).trim().to_owned(), str::to_owned)
}

/// Clients retry `RESOURCE_EXHAUSTED` only if it has a `RetryInfo`, which stands for `Retry-After`.
fn insert_grpc_status(headers: &mut HeaderMap, code: Code, message: &str) {
    let mut status = number_and_text(code as u64, message);
    if let Some(seconds) = headers.remove(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok()) {
        let mut delay = vec![1 << 3];
        put_varint(&mut delay, seconds);
        status.extend(field(3, &[field(1, RETRY_INFO.as_bytes()), field(2, &field(1, &delay))].concat()));
    }
    headers.insert(GRPC_STATUS, HeaderValue::from(code as u16));
    headers.insert("grpc-accept-encoding", HeaderValue::from_static("gzip,deflate,zstd,snappy,lz4"));
    let message = utf8_percent_encode(message.trim(), ESCAPED).to_string();
    for (name, value) in [("grpc-message", message), ("grpc-status-details-bin", STANDARD_NO_PAD.encode(status))] {
        headers.extend(HeaderValue::try_from(value).ok().map(|value| (HeaderName::from_static(name), value)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Refusal;
    use crate::health;
    use crate::http::error::{BodyError, RemoteWriteError};
    use axum::response::IntoResponse;
    use ingest::otlp::OtlpError;
    use ingest::write::{ForbiddenCause, UnavailableCause, WriteError};
    use std::time::Duration;

    /// Each error, with its HTTP status, its gRPC code and whether it may be retried.
    fn table() -> Vec<(Response, u16, i32, bool)> {
        let write = |error: WriteError| RemoteWriteError::from(error).into_response();
        let (retry_after, text) = (Duration::from_secs(2), || "100% größer\nthan before".to_owned());
        vec![
            (write(OtlpError::Json { cause: text() }.into()), 400, 3, false),
            (write(OtlpError::TooLarge { limit: 1 }.into()), 413, 8, false),
            (write(OtlpError::TooManySeries { limit: 1 }.into()), 413, 8, false),
            (BodyError::TooLarge { limit: 1 }.into_response(), 413, 8, false),
            (BodyError::Timeout { after: retry_after }.into_response(), 503, 4, true),
            (Refusal::from(BodyError::Timeout { after: retry_after }).into_response(), 503, 4, true),
            (write(WriteError::RateLimited { limit: 1.0, samples: 2, metadata: 0, retry_after }), 429, 8, true),
            (write(WriteError::NoRoom { retry_after }), 503, 14, true),
            (write(WriteError::Unavailable { cause: UnavailableCause::WorkerPool(text()), retry_after }), 503, 14, true),
            (health::service_unavailable(false, "starting"), 503, 14, true),
            (Refusal::Busy(text()).into_response(), 503, 14, true),
            (write(WriteError::Forbidden { cause: ForbiddenCause::ImportDenied(text()) }), 403, 7, false),
            (Refusal::Denied(text()).into_response(), 403, 7, false),
            (Refusal::Credentials(auth::AuthError::Unrecognized).into_response(), 403, 16, false),
            (crate::amp::ControlError::no_workspace("w").into_response(), 404, 5, false),
        ]
    }

    #[tokio::test]
    async fn errors_have_the_status_of_the_specification_and_the_same_message_on_both_transports() {
        let headers = |format: Format| HeaderMap::from_iter([(CONTENT_TYPE, format.content_type())]);
        for ((http, status, code, is_retried), (grpc, ..)) in table().into_iter().zip(table()) {
            let (head, body) = finish(Transport::Http, &headers(Format::Json), http).await.into_parts();
            let body: Value = serde_json::from_slice(&axum::body::to_bytes(body, usize::MAX).await.unwrap()).unwrap();
            assert_eq!((head.status.as_u16(), &body["code"], head.headers.contains_key(RETRY_AFTER)), (status, &json!(code), is_retried));
            let grpc = finish(Transport::Grpc, &headers(Format::Grpc), grpc).await;
            let found = tonic::Status::from_header_map(grpc.headers()).unwrap();
            assert_eq!((grpc.status(), found.code() as i32, &json!(found.message())), (StatusCode::OK, code, &body["message"]));
            assert_eq!(String::from_utf8_lossy(found.details()).contains(RETRY_INFO), is_retried, "{body}");
            assert!(!found.message().is_empty() && !found.message().starts_with('{'), "{body}");
        }
    }
}
