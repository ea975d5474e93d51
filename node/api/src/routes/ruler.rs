//! The routes of rules.

use super::{Endpoint, Route, RulerEndpoint, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

const fn row(methods: MethodFilter, path: &'static str, action: Action, workspace: WorkspaceSource, endpoint: RulerEndpoint) -> Route {
    Route { methods, path, action: Some(action), workspace, endpoint: Endpoint::Ruler(endpoint), before_ready: false }
}

/// A route under all three prefixes: AMP's, the bare one and Mimir's.
macro_rules! prefixed {
    ($method:ident, $suffix:literal, $action:ident, $endpoint:ident) => {{
        let (method, action, endpoint) = (MethodFilter::$method, Action::$action, RulerEndpoint::$endpoint);
        [
            row(method, concat!("/workspaces/{workspace}", $suffix), action, WorkspaceSource::Path, endpoint),
            row(method, $suffix, action, WorkspaceSource::Header, endpoint),
            row(method, concat!("/prometheus", $suffix), action, WorkspaceSource::Header, endpoint),
        ]
    }};
}

pub(super) static ROUTES: &[[Route; 3]] = &[
    prefixed!(GET, "/api/v1/rules", ListRules, Rules),
    prefixed!(GET, "/api/v1/alerts", ListAlerts, Alerts),
    prefixed!(GET, "/api/v1/alertmanagers", ListRules, Alertmanagers),
    prefixed!(GET, "/config/v1/rules", GetRulerConfig, GetGroups),
    prefixed!(GET, "/config/v1/rules/{name}", GetRulerConfig, GetGroups),
    prefixed!(GET, "/config/v1/rules/{name}/{group}", GetRulerConfig, GetGroups),
    prefixed!(POST, "/config/v1/rules/{name}", PutRulerConfig, PutGroup),
    prefixed!(PUT, "/config/v1/rules/{name}", PutRulerConfig, PutNamespace),
    prefixed!(DELETE, "/config/v1/rules/{name}", DeleteRulerConfig, DeleteGroups),
    prefixed!(DELETE, "/config/v1/rules/{name}/{group}", DeleteRulerConfig, DeleteGroups),
    prefixed!(POST, "/config/v1/rules/{name}/{group}/move", PutRulerConfig, MoveGroup),
    prefixed!(POST, "/config/v1/rules/{name}/{group}/backfill", PutRulerConfig, Backfill),
    prefixed!(GET, "/config/v1/backfill/{name}", PutRulerConfig, PlanBackfill),
    prefixed!(GET, "/config/v1/rule-settings", GetRulerConfig, GetSettings),
    prefixed!(PUT, "/config/v1/rule-settings", PutRulerConfig, PutSettings),
];
