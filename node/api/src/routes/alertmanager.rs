//! The routes of Alertmanager.
//!
//! Mimir serves the configuration at `/api/v1/alerts`, where Prometheus lists alerts. Its clients therefore get the prefix `/mimir`, below
//! which they also expect `/alertmanager` and the build information.

use super::{AlertmanagerEndpoint, Endpoint, PrometheusEndpoint, Route, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

/// The routes of a path with and without a workspace in front. A route without an action is a health check.
const fn pair(methods: MethodFilter, paths: [&'static str; 2], action: Option<Action>, endpoint: Endpoint) -> [Route; 2] {
    let route = Route { methods, path: paths[0], action, workspace: WorkspaceSource::Path, endpoint, before_ready: action.is_none() };
    [route, Route { path: paths[1], workspace: WorkspaceSource::Header, ..route }]
}

macro_rules! paths {
    ($($part:literal),+) => {
        [concat!("/workspaces/{workspace}", $($part),+), concat!($($part),+)]
    };
}

macro_rules! route {
    ($method:ident, $prefix:literal, $path:literal, $action:ident, $endpoint:ident) => {
        pair(MethodFilter::$method, paths!($prefix, $path), Some(Action::$action), Endpoint::Alertmanager(AlertmanagerEndpoint::$endpoint))
    };
}

macro_rules! alertmanager {
    ($prefix:literal) => {
        [
            route!(GET, $prefix, "/api/v2/status", GetAlertManagerStatus, Status),
            route!(GET, $prefix, "/api/v2/receivers", ListAlertManagerReceivers, Receivers),
            route!(GET, $prefix, "/api/v2/alerts", ListAlertManagerAlerts, ListAlerts),
            route!(POST, $prefix, "/api/v2/alerts", CreateAlertManagerAlerts, PostAlerts),
            route!(GET, $prefix, "/api/v2/alerts/groups", ListAlertManagerAlertGroups, ListGroups),
            route!(GET, $prefix, "/api/v2/silences", ListAlertManagerSilences, ListSilences),
            route!(POST, $prefix, "/api/v2/silences", PutAlertManagerSilences, PostSilence),
            route!(GET, $prefix, "/api/v2/silence/{id}", GetAlertManagerSilence, GetSilence),
            route!(DELETE, $prefix, "/api/v2/silence/{id}", DeleteAlertManagerSilence, DeleteSilence),
        ]
    };
}

static API_V2: [[[Route; 2]; 9]; 2] = [alertmanager!("/alertmanager"), alertmanager!("/mimir/alertmanager")];

static OTHERS: [[Route; 2]; 9] = [
    route!(GET, "/alertmanager", "/api/v2/history", ListAlertManagerAlerts, History),
    route!(GET, "/alertmanager", "/api/v2/explain", ListAlertManagerAlerts, Explain),
    route!(POST, "/alertmanager", "/api/v2/receivers/test", PutAlertManagerDefinition, TestReceiver),
    pair(MethodFilter::GET, paths!("/alertmanager/-/healthy"), None, Endpoint::Healthy),
    pair(MethodFilter::GET, paths!("/alertmanager/-/ready"), None, Endpoint::Ready),
    route!(GET, "/mimir", "/api/v1/alerts", DescribeAlertManagerDefinition, GetConfiguration),
    route!(POST, "/mimir", "/api/v1/alerts", PutAlertManagerDefinition, SetConfiguration),
    route!(DELETE, "/mimir", "/api/v1/alerts", DeleteAlertManagerDefinition, DeleteConfiguration),
    pair(
        MethodFilter::GET,
        paths!("/mimir/api/v1/status/buildinfo"),
        Some(Action::GetStatus),
        Endpoint::Prometheus(PrometheusEndpoint::BuildInfo),
    ),
];

/// All routes of Alertmanager.
pub(super) fn all() -> impl Iterator<Item = &'static Route> {
    API_V2.iter().flatten().chain(&OTHERS).flatten()
}
