//! Adds the likely mistake to the error of a write or import whose body has the format of another route.

use axum::body::{Body, to_bytes};
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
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

/// Returns the likely mistake, unless `head` is unknown or is what `reader` takes with these headers.
pub(crate) fn hint(reader: Reader, headers: &HeaderMap, head: &[u8]) -> Option<String> {
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_ascii_lowercase();
    let (content, media_type, encoding) = (sniff(head)?, header(CONTENT_TYPE), header(CONTENT_ENCODING));
    let advice = match (reader, content) {
        (Reader::RemoteWrite(Some(Version::V1)), Content::RemoteWrite1)
        | (Reader::RemoteWrite(Some(Version::V2)), Content::RemoteWrite2)
        | (Reader::Frames, Content::Frames) => return None,
        (Reader::RemoteWrite(None), Content::RemoteWrite1 | Content::RemoteWrite2) if !matches!(&*encoding, "" | "snappy") => {
            "send it with Content-Encoding: snappy"
        }
        (Reader::RemoteWrite(_), Content::Gzip) => {
            "remote write takes only snappy; OTLP belongs at api/v1/otlp/v1/metrics, and JSON lines at api/v1/import"
        }
        (Reader::RemoteWrite(_), Content::Packed(_)) => "remote write takes only snappy's block format",
        (Reader::Otlp | Reader::Lines, Content::Gzip) if encoding == "gzip" => return None,
        (Reader::Otlp | Reader::Lines, Content::Gzip) => "send it with Content-Encoding: gzip",
        (Reader::Otlp, Content::Packed(name)) if !encoding.is_empty() && name.contains(&encoding) => return None,
        (Reader::Otlp, Content::Packed("zstd")) => "send it with Content-Encoding: zstd",
        (Reader::Otlp, Content::Packed("lz4")) => "send it with Content-Encoding: lz4",
        (Reader::Otlp, Content::Packed("framed snappy")) if encoding == "x-snappy-framed" => return None,
        (Reader::Otlp, Content::Packed("framed snappy")) => "send it with Content-Encoding: x-snappy-framed",
        (Reader::Lines, Content::JsonLines) | (Reader::Otlp, Content::OtlpJson) if encoding == "gzip" => {
            "it is not compressed, so send it without Content-Encoding"
        }
        (Reader::Lines, Content::JsonLines) => return None,
        (Reader::Otlp, Content::OtlpJson | Content::Json) if media_type.contains("json") => return None,
        (Reader::Otlp, Content::OtlpProtobuf) if media_type.contains("protobuf") => return None,
        _ => content.advice(),
    };
    Some(format!("the body looks like {content}: {advice}"))
}

/// Appends the likely mistake, as a line of its own, to a 400 or 415 in plain text.
pub(crate) async fn explained(response: Response, reader: Reader, headers: &HeaderMap, head: &[u8]) -> Response {
    let is_refusal = matches!(response.status(), StatusCode::BAD_REQUEST | StatusCode::UNSUPPORTED_MEDIA_TYPE);
    let Some(hint) = is_refusal.then(|| hint(reader, headers, head)).flatten() else { return response };
    let (parts, body) = response.into_parts();
    let text = to_bytes(body, usize::MAX).await.unwrap_or_default();
    Response::from_parts(parts, Body::from([&text[..], hint.as_bytes(), b"\n"].concat()))
}
