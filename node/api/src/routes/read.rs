//! The routes of remote read, federation, status, targets and the OpenAPI document.

use super::{Endpoint, ReadEndpoint, Route, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

/// A route under all three prefixes.
macro_rules! prefixed {
    ($method:ident, $path:literal, $action:ident, $endpoint:ident) => {{
        let endpoint = Endpoint::Read(ReadEndpoint::$endpoint);
        let (methods, action, workspace) = (MethodFilter::$method, Some(Action::$action), WorkspaceSource::Header);
        let route = Route { methods, path: $path, action, workspace, endpoint, before_ready: false };
        [
            Route { path: concat!("/workspaces/{workspace}", $path), workspace: WorkspaceSource::Path, ..route },
            route,
            Route { path: concat!("/prometheus", $path), ..route },
        ]
    }};
}

pub(super) static ROUTES: [[Route; 3]; 12] = [
    prefixed!(POST, "/api/v1/read", QueryMetrics, RemoteRead),
    prefixed!(GET, "/federate", QueryMetrics, Federate),
    prefixed!(GET, "/api/v1/status/config", GetStatus, Config),
    prefixed!(GET, "/api/v1/status/flags", GetStatus, Flags),
    prefixed!(GET, "/api/v1/status/runtimeinfo", GetStatus, RuntimeInfo),
    prefixed!(GET, "/api/v1/status/walreplay", GetStatus, WalReplay),
    prefixed!(GET, "/api/v1/targets", GetStatus, Targets),
    prefixed!(GET, "/api/v1/targets/metadata", GetStatus, TargetMetadata),
    prefixed!(GET, "/api/v1/targets/relabel_steps", GetStatus, RelabelSteps),
    prefixed!(GET, "/api/v1/scrape_pools", GetStatus, ScrapePools),
    prefixed!(GET, "/api/v1/openapi.yaml", GetStatus, OpenApi),
    prefixed!(GET, "/api/v1/openapi.json", GetStatus, OpenApi),
];
