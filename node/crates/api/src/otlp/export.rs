//! Reads an export request and writes its points.

use super::{Format, Transport, response};
use crate::ApiHandle;
use crate::http::error::{RemoteWriteError, plain};
use crate::http::extract::{ReadLimits, read_frames};
use crate::metrics;
use axum::body::Body;
use axum::http::header::CONTENT_ENCODING;
use axum::http::{HeaderMap, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use base::scope::Scope;
use bytes::Bytes;
use cluster::view::Workspace;
use ingest::otlp::Encoding;
use ingest::write::{OtlpRequest, Source, WriteError, reserve, write};
use std::sync::Arc;

/// A gRPC message follows a compression flag and its length as a big-endian u32.
const GRPC_PREFIX_BYTES: usize = 5;

/// Why an export request is not stored.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("unsupported content type; OTLP over HTTP uses application/x-protobuf or application/json, and gRPC uses application/grpc")]
    MediaType,
    #[error("unsupported compression; use gzip or none")]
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

/// Stores the points of an export request, if all its series are in `writes`. Points that are rejected permanently make a partial
/// success.
pub(super) async fn export(
    node: &ApiHandle,
    transport: Transport,
    workspace: &Arc<Workspace>,
    writes: &Scope,
    request: Request<Body>,
) -> Response {
    let Some(format) = Format::of(transport, request.headers()) else { return ExportError::MediaType.into_response() };
    let request = match read(node, workspace, format, request).await {
        Ok(request) => request,
        Err(error) => return error.into_response(),
    };
    match write(node.ingest(), workspace, writes, Source::Otlp(request)).await {
        (_, Ok(_)) => response::success(format, None),
        (written, Err(WriteError::Rejected { text })) => {
            metrics::count_refused_write("samples");
            response::success(format, Some((written.rejected, &text)))
        }
        (_, Err(error)) => ExportError::from(error).into_response(),
    }
}

async fn read(node: &ApiHandle, workspace: &Workspace, format: Format, request: Request<Body>) -> Result<OtlpRequest, ExportError> {
    let (head, body) = request.into_parts();
    let mut is_gzip = is_gzip(&head.headers, if format == Format::Grpc { "grpc-encoding" } else { CONTENT_ENCODING.as_str() })?;
    // gRPC and many exporters announce no length, so memory is reserved as the body arrives.
    let mut reservation = reserve(node.ingest(), workspace, 0).await?;
    let charge = |bytes| reservation.extend_to(node.ingest(), bytes).map_err(ExportError::from);
    let mut body = read_frames(&head.headers, &mut body.into_data_stream(), ReadLimits::REMOTE_WRITE, charge).await?;
    if format == Format::Grpc {
        (body, is_gzip) = grpc_message(&body, is_gzip)?;
    }
    let encoding = Encoding { is_json: format == Format::Json, is_gzip: is_gzip && !body.is_empty() };
    Ok(OtlpRequest::decode(node.ingest(), body, encoding, reservation).await?)
}

fn is_gzip(headers: &HeaderMap, name: &str) -> Result<bool, ExportError> {
    match headers.get(name).map(|value| value.as_bytes().to_ascii_lowercase()).as_deref() {
        None | Some(b"" | b"identity") => Ok(false),
        Some(b"gzip") => Ok(true),
        Some(_) => Err(ExportError::Compression),
    }
}

/// Returns the message of a unary call, and whether it is compressed.
fn grpc_message(body: &Bytes, may_be_compressed: bool) -> Result<(Bytes, bool), ExportError> {
    let Some(([flag, length @ ..], message)) = body.split_first_chunk::<GRPC_PREFIX_BYTES>() else { return Err(ExportError::GrpcFrame) };
    if u32::from_be_bytes(*length) as usize != message.len() || *flag > u8::from(may_be_compressed) {
        return Err(ExportError::GrpcFrame);
    }
    Ok((body.slice(GRPC_PREFIX_BYTES..), *flag == 1))
}
