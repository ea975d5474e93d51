//! Reads an export request and writes its points.

use super::{Format, Transport, response};
use crate::ApiHandle;
use crate::access::Granted;
use crate::http::error::{RemoteWriteError, plain};
use crate::http::extract::{BodyCharge, ReadLimits, announced_bytes, read_frames};
use crate::metrics;
use axum::body::Body;
use axum::http::header::CONTENT_ENCODING;
use axum::http::{HeaderMap, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cluster::view::Workspace;
use ingest::otlp::{Compression, Encoding};
use ingest::room::Traffic;
use ingest::write::Sender;
use ingest::write::{Exported, OtlpRequest, Reservation, write_otlp};
use std::sync::Arc;

/// A gRPC message follows a compression flag and its length as a big-endian u32.
const GRPC_PREFIX_BYTES: usize = 5;

/// Why an export request is not stored.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("unsupported content type; OTLP over HTTP uses application/x-protobuf or application/json, and gRPC uses application/grpc")]
    MediaType,
    #[error("unsupported compression; use gzip, deflate, zlib, zstd, snappy, x-snappy-framed, lz4 or none")]
    Compression,
    #[error("the body is not exactly one gRPC message")]
    GrpcFrame,
    #[error(transparent)]
    Write(RemoteWriteError),
}

impl<E: Into<RemoteWriteError>> From<E> for ExportError {
    fn from(error: E) -> Self {
        Self::Write(error.into())
    }
}

impl IntoResponse for ExportError {
    fn into_response(self) -> Response {
        let (reason, response) = match self {
            Self::MediaType | Self::Compression => ("media_type", plain(StatusCode::UNSUPPORTED_MEDIA_TYPE, &self.to_string())),
            Self::GrpcFrame => ("malformed", plain(StatusCode::BAD_REQUEST, &self.to_string())),
            Self::Write(error) => (error.reason(), error.into_response()),
        };
        metrics::count_refused_write(reason);
        response
    }
}

/// Stores the points of an export request, if all its series may be written. Points that are rejected permanently, and warnings,
/// make a partial success.
pub(super) async fn export(
    node: &ApiHandle,
    transport: Transport,
    workspace: &Arc<Workspace>,
    granted: &Granted,
    request: Request<Body>,
) -> Response {
    let Some(format) = Format::of(transport, request.headers()) else { return ExportError::MediaType.into_response() };
    let import_right = &|| granted.import_right(node, &workspace.record.id);
    let sender = Sender { scope: &granted.writes, is_forwarder: false, import_right };
    let result = match read(node, workspace, format, request).await {
        Ok(request) => write_otlp(node.ingest(), workspace, sender, request).await.map_err(ExportError::from),
        Err(error) => Err(error),
    };
    if let Err(ExportError::Write(error)) = &result {
        node.note_failed_write(&workspace.record.id, error);
    }
    let Exported { rejected, warnings } = match result {
        Ok(exported) => exported,
        Err(error) => return error.into_response(),
    };
    if rejected.is_some() {
        metrics::count_refused_write("samples");
    }
    let (points, causes) = rejected.unzip();
    let message = causes.into_iter().chain(warnings).collect::<Vec<_>>().join("\n");
    response::success(format, (!message.is_empty()).then_some((points.unwrap_or(0), message.as_str())))
}

async fn read(node: &ApiHandle, workspace: &Workspace, format: Format, request: Request<Body>) -> Result<OtlpRequest, ExportError> {
    let (head, body) = request.into_parts();
    let mut compression = compression(&head.headers, if format == Format::Grpc { "grpc-encoding" } else { CONTENT_ENCODING.as_str() })?;
    let reservation = Reservation::begin(node.ingest(), workspace, Traffic::of_write(announced_bytes(&head.headers))).await;
    let charge = BodyCharge { claim: reservation.claim(), free_bytes: 0 };
    let mut body = read_frames(&head.headers, &mut body.into_data_stream(), ReadLimits::OTLP, Some(charge)).await?;
    if format == Format::Grpc {
        (body, compression) = grpc_message(&body, compression)?;
    }
    let encoding = Encoding { is_json: format == Format::Json, compression: compression.filter(|_| !body.is_empty()) };
    Ok(OtlpRequest::decode(node.ingest(), body, encoding, reservation).await?)
}

fn compression(headers: &HeaderMap, name: &str) -> Result<Option<Compression>, ExportError> {
    match headers.get(name).map(|value| value.as_bytes().to_ascii_lowercase()).as_deref() {
        None | Some(b"" | b"identity" | b"none") => Ok(None),
        Some(name) => Compression::named(name).map(Some).ok_or(ExportError::Compression),
    }
}

/// Returns the message of a unary call, and `compression` if the message is compressed.
fn grpc_message(body: &Bytes, compression: Option<Compression>) -> Result<(Bytes, Option<Compression>), ExportError> {
    let Some(([flag, length @ ..], message)) = body.split_first_chunk::<GRPC_PREFIX_BYTES>() else { return Err(ExportError::GrpcFrame) };
    if u32::from_be_bytes(*length) as usize != message.len() || *flag > u8::from(compression.is_some()) {
        return Err(ExportError::GrpcFrame);
    }
    Ok((body.slice(GRPC_PREFIX_BYTES..), compression.filter(|_| *flag == 1)))
}
