//! The routes that were added for the pages of the web UI.

use super::{Endpoint, Route, UiEndpoint, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

const fn row(methods: MethodFilter, path: &'static str, action: Action, workspace: WorkspaceSource, endpoint: UiEndpoint) -> Route {
    Route { methods, path, action: Some(action), workspace, endpoint: Endpoint::Ui(endpoint), before_ready: false }
}

pub(super) static ROUTES: [Route; 5] = [
    row(MethodFilter::GET, "/access/caller", Action::GetCallerIdentity, WorkspaceSource::None, UiEndpoint::Caller),
    row(MethodFilter::GET, "/access/check", Action::ReadIdentities, WorkspaceSource::None, UiEndpoint::CheckAccess),
    row(MethodFilter::GET, "/access/document", Action::ReadIdentities, WorkspaceSource::None, UiEndpoint::PolicyDocument),
    row(
        MethodFilter::POST,
        "/workspaces/{workspace}/api/v1/check_alertmanager",
        Action::DescribeAlertManagerDefinition,
        WorkspaceSource::Path,
        UiEndpoint::CheckAlertmanager,
    ),
    row(
        MethodFilter::POST,
        "/workspaces/{workspace}/api/v1/check_rules",
        Action::GetRulerConfig,
        WorkspaceSource::Path,
        UiEndpoint::CheckRules,
    ),
];
