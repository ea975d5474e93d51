//! The routes of the ceilings of the cluster and of single workspaces.

use super::{Endpoint, Route, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

const fn route(methods: MethodFilter, path: &'static str, action: Action, endpoint: Endpoint) -> Route {
    Route { methods, path, action: Some(action), workspace: WorkspaceSource::None, endpoint, before_ready: false }
}

pub(super) static ROUTES: [Route; 4] = [
    route(MethodFilter::GET, "/cluster/ceilings", Action::ReadCluster, Endpoint::ShowCeilings),
    route(MethodFilter::PUT, "/cluster/ceilings", Action::ChangeCluster, Endpoint::PutCeilings),
    route(MethodFilter::GET, "/cluster/workspaces/{id}/ceilings", Action::ReadCluster, Endpoint::ShowCeilings),
    route(MethodFilter::PUT, "/cluster/workspaces/{id}/ceilings", Action::ChangeCluster, Endpoint::PutCeilings),
];
