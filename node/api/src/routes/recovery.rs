//! The routes of the recovery from the permanent loss of nodes, and of copies of a cluster.

use super::{Endpoint, RecoveryEndpoint, Route, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

const fn route(methods: MethodFilter, path: &'static str, action: Action, endpoint: RecoveryEndpoint) -> Route {
    let endpoint = Endpoint::Recovery(endpoint);
    Route { methods, path, action: Some(action), workspace: WorkspaceSource::None, endpoint, before_ready: false }
}

pub(super) static ROUTES: [Route; 4] = [
    route(MethodFilter::GET, "/cluster/recovery", Action::ReadCluster, RecoveryEndpoint::PlanRecovery),
    route(MethodFilter::POST, "/cluster/recovery", Action::ChangeCluster, RecoveryEndpoint::Recover),
    route(MethodFilter::POST, "/cluster/original/confirm", Action::ChangeCluster, RecoveryEndpoint::ConfirmOriginal),
    route(MethodFilter::POST, "/cluster/clone/resume", Action::ChangeCluster, RecoveryEndpoint::ResumeClone),
];
