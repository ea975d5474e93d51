//! The OTLP receiver over HTTP and gRPC, and the OTLP settings of a workspace.
//!
//! Until [`finish`], every failure is an ordinary HTTP error, so the audit log and the HTTP metrics see the same status for both
//! transports.

mod explain;
mod export;
mod response;
mod settings;

pub use explain::export;
pub use response::finish;
pub use settings::settings;

use crate::routes::Transport;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;

/// The media type of a request, which is also that of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Protobuf,
    Json,
    Grpc,
}

impl Format {
    /// Returns `None` if the transport does not support the request's media type.
    fn of(transport: Transport, headers: &HeaderMap) -> Option<Self> {
        let media_type = headers.get(CONTENT_TYPE)?.to_str().ok()?.split(';').next()?.trim().to_ascii_lowercase();
        match (transport, media_type.as_str()) {
            (Transport::Http, "application/x-protobuf" | "application/protobuf") => Some(Self::Protobuf),
            (Transport::Http, "application/json") => Some(Self::Json),
            (Transport::Grpc, "application/grpc" | "application/grpc+proto") => Some(Self::Grpc),
            _ => None,
        }
    }
}
