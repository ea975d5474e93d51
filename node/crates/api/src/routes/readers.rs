//! The routes of uploaded dashboards and of the keep list.

use super::{Endpoint, ReadersEndpoint as E, Route, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

const fn row(methods: MethodFilter, path: &'static str, action: Action, endpoint: E) -> Route {
    super::row(methods, path, action, WorkspaceSource::Path, Endpoint::Readers(endpoint))
}

pub(super) static ROUTES: [Route; 5] = [
    row(MethodFilter::GET, "/workspaces/{workspace}/cost/dashboards", Action::GetTsdbStatus, E::ListDashboards),
    row(MethodFilter::PUT, "/workspaces/{workspace}/cost/dashboards/{dashboard}", Action::PutIngestRules, E::PutDashboard),
    row(MethodFilter::DELETE, "/workspaces/{workspace}/cost/dashboards/{dashboard}", Action::PutIngestRules, E::DeleteDashboard),
    row(MethodFilter::GET, "/workspaces/{workspace}/cost/keep", Action::GetTsdbStatus, E::GetKeepList),
    row(MethodFilter::PUT, "/workspaces/{workspace}/cost/keep", Action::PutIngestRules, E::PutKeepList),
];
