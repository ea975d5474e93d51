//! The routes of dashboards and of the keep list. Both paths of dashboards change the same objects, so they need the same action.

use super::{Endpoint, ReadersEndpoint as E, Route, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

const fn row(methods: MethodFilter, path: &'static str, action: Action, endpoint: E) -> Route {
    super::row(methods, path, action, WorkspaceSource::Path, Endpoint::Readers(endpoint))
}

pub(super) static ROUTES: [Route; 9] = [
    row(MethodFilter::GET, "/workspaces/{workspace}/dashboards", Action::QueryMetrics, E::ListDashboards),
    row(MethodFilter::GET, "/workspaces/{workspace}/dashboards/{dashboard}", Action::QueryMetrics, E::GetDashboard),
    row(MethodFilter::PUT, "/workspaces/{workspace}/dashboards/{dashboard}", Action::PutIngestRules, E::PutDashboard),
    row(MethodFilter::DELETE, "/workspaces/{workspace}/dashboards/{dashboard}", Action::PutIngestRules, E::DeleteDashboard),
    row(MethodFilter::GET, "/workspaces/{workspace}/cost/dashboards", Action::GetTsdbStatus, E::ListCostDashboards),
    row(MethodFilter::PUT, "/workspaces/{workspace}/cost/dashboards/{dashboard}", Action::PutIngestRules, E::PutCostDashboard),
    row(MethodFilter::DELETE, "/workspaces/{workspace}/cost/dashboards/{dashboard}", Action::PutIngestRules, E::DeleteDashboard),
    row(MethodFilter::GET, "/workspaces/{workspace}/cost/keep", Action::GetTsdbStatus, E::GetKeepList),
    row(MethodFilter::PUT, "/workspaces/{workspace}/cost/keep", Action::PutIngestRules, E::PutKeepList),
];
