//! Names the right route in the error of a write or import whose body belongs to another protocol.

use axum::body::{Body, to_bytes};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use exchange::sniff::{Content, HEAD_BYTES, sniff};
use futures::StreamExt;
use http_body_util::BodyExt;
use ingest::decode::Version;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How long the start of a body is awaited only to explain a refusal.
const PEEK_TIMEOUT: Duration = Duration::from_secs(2);

/// What a request was read as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// `None` if the headers name no version.
    RemoteWrite(Option<Version>),
    Otlp,
    Lines,
    Frames,
}

/// The start of a body that a handler reads.
#[derive(Debug)]
pub(crate) struct Head(Arc<OnceLock<Vec<u8>>>);

impl Head {
    /// Returns the same body, whose first bytes are copied as they are read.
    pub(crate) fn watch(body: Body) -> (Self, Body) {
        let head = Arc::new(OnceLock::new());
        let copy = Arc::clone(&head);
        let body = body.map_frame(move |frame| {
            if let Some(data) = frame.data_ref().filter(|data| !data.is_empty()) {
                copy.get_or_init(|| data[..data.len().min(HEAD_BYTES)].to_vec());
            }
            frame
        });
        (Self(head), Body::new(body))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.0.get().map_or(&[][..], Vec::as_slice)
    }
}

/// Returns the first bytes of a body that is refused for its headers.
pub(crate) async fn peek(body: Body) -> Bytes {
    let mut frames = body.into_data_stream();
    tokio::time::timeout(PEEK_TIMEOUT, frames.next()).await.ok().flatten().and_then(Result::ok).unwrap_or_default()
}

/// Names the right route, unless `head` is unknown or belongs to `reader`.
pub(crate) fn hint(reader: Reader, head: &[u8]) -> Option<String> {
    let advice = match (sniff(head)?, reader) {
        // The OpenTelemetry Collector compresses with gzip by default.
        (Content::Gzip, Reader::RemoteWrite(_)) => {
            "gzip data: remote write takes only snappy; OTLP belongs at api/v1/otlp/v1/metrics, and JSON lines at api/v1/import"
        }
        (Content::Gzip, _)
        | (Content::RemoteWrite1, Reader::RemoteWrite(None | Some(Version::V1)))
        | (Content::RemoteWrite2, Reader::RemoteWrite(None | Some(Version::V2)))
        | (Content::OtlpProtobuf | Content::OtlpJson, Reader::Otlp)
        | (Content::JsonLines, Reader::Lines)
        | (Content::Frames, Reader::Frames) => return None,
        (Content::Text, _) => "Prometheus or OpenMetrics text: import it with `flotilla tool import`, or let an agent scrape it",
        (Content::JsonLines, _) => "VictoriaMetrics JSON lines: post it to api/v1/import, or import it with `flotilla tool import`",
        (Content::QueryResponse, _) => "a response of the query API: import the server's blocks or its URL with `flotilla tool import`",
        (Content::OtlpProtobuf, _) => "OTLP in protobuf: post it to api/v1/otlp/v1/metrics with Content-Type: application/x-protobuf",
        (Content::OtlpJson, _) => "OTLP in JSON: post it to api/v1/otlp/v1/metrics with Content-Type: application/json",
        (Content::RemoteWrite1, _) => "a remote write 1.0 request: post it to api/v1/write with Content-Type: application/x-protobuf",
        (Content::RemoteWrite2, _) => {
            "a remote write 2.0 request: post it to api/v1/write with Content-Type: application/x-protobuf;proto=io.prometheus.write.v2.Request"
        }
        (Content::Frames, _) => "frames of streamed remote read: post it to api/v1/import/chunks",
    };
    Some(format!("the body looks like {advice}"))
}

/// Appends the [`hint`], as a line of its own, to a 400 or 415 in plain text.
pub(crate) async fn explained(response: Response, reader: Reader, head: &[u8]) -> Response {
    let is_refusal = matches!(response.status(), StatusCode::BAD_REQUEST | StatusCode::UNSUPPORTED_MEDIA_TYPE);
    let Some(hint) = is_refusal.then(|| hint(reader, head)).flatten() else { return response };
    let (parts, body) = response.into_parts();
    let text = to_bytes(body, usize::MAX).await.unwrap_or_default();
    Response::from_parts(parts, Body::from([&text[..], hint.as_bytes(), b"\n"].concat()))
}
