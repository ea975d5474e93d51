//! The OTLP receiver over HTTP and gRPC, and the OTLP settings of a workspace.
//!
//! Until [`finish`], every failure is an ordinary HTTP error, so the audit log and the HTTP metrics see the same status for both
//! transports.

mod drain;
mod explain;
mod export;
mod response;
mod settings;

pub use drain::drain_on_drop;
pub use explain::export;
pub use response::finish;
pub use settings::settings;

use crate::http::routes::{Endpoint, Route, WorkspaceSource};
use auth::Action;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::routing::MethodFilter;

/// How an export request arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// OTLP/HTTP.
    Http,
    /// OTLP/gRPC.
    Grpc,
}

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

const fn export_route(path: &'static str, workspace: WorkspaceSource, transport: Transport) -> Route {
    let (methods, action) = (MethodFilter::POST, Some(Action::RemoteWrite));
    Route { methods, path, action, workspace, endpoint: Endpoint::Otlp(transport), before_ready: false }
}

const fn settings_route(methods: MethodFilter, action: Action) -> Route {
    let (path, workspace) = ("/workspaces/{workspace}/otlp", WorkspaceSource::Path);
    Route { methods, path, action: Some(action), workspace, endpoint: Endpoint::OtlpSettings, before_ready: false }
}

/// The routes of this module.
pub static ROUTES: [Route; 8] = [
    export_route("/workspaces/{workspace}/api/v1/otlp/v1/metrics", WorkspaceSource::Path, Transport::Http),
    export_route("/api/v1/otlp/v1/metrics", WorkspaceSource::Header, Transport::Http),
    export_route("/prometheus/api/v1/otlp/v1/metrics", WorkspaceSource::Header, Transport::Http),
    export_route("/otlp/v1/metrics", WorkspaceSource::Header, Transport::Http),
    export_route("/v1/metrics", WorkspaceSource::Header, Transport::Http),
    export_route("/opentelemetry.proto.collector.metrics.v1.MetricsService/Export", WorkspaceSource::Header, Transport::Grpc),
    settings_route(MethodFilter::GET, Action::GetIngestRules),
    settings_route(MethodFilter::PUT, Action::PutIngestRules),
];
