//! The routes of the OTLP receiver and of its settings.

use super::{Endpoint, Route, Transport, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

const fn export_route(path: &'static str, workspace: WorkspaceSource, transport: Transport) -> Route {
    let (methods, action) = (MethodFilter::POST, Some(Action::RemoteWrite));
    Route { methods, path, action, workspace, endpoint: Endpoint::Otlp(transport), before_ready: false }
}

const fn settings_route(methods: MethodFilter, action: Action) -> Route {
    let (path, workspace) = ("/workspaces/{workspace}/otlp", WorkspaceSource::Path);
    Route { methods, path, action: Some(action), workspace, endpoint: Endpoint::OtlpSettings, before_ready: false }
}

/// The routes of this module.
pub(super) static ROUTES: [Route; 8] = [
    export_route("/workspaces/{workspace}/api/v1/otlp/v1/metrics", WorkspaceSource::Path, Transport::Http),
    export_route("/api/v1/otlp/v1/metrics", WorkspaceSource::Header, Transport::Http),
    export_route("/prometheus/api/v1/otlp/v1/metrics", WorkspaceSource::Header, Transport::Http),
    export_route("/otlp/v1/metrics", WorkspaceSource::Header, Transport::Http),
    export_route("/v1/metrics", WorkspaceSource::Header, Transport::Http),
    export_route("/opentelemetry.proto.collector.metrics.v1.MetricsService/Export", WorkspaceSource::Header, Transport::Grpc),
    settings_route(MethodFilter::GET, Action::GetIngestRules),
    settings_route(MethodFilter::PUT, Action::PutIngestRules),
];
