//! The routes of the cold tier.

use super::{ColdEndpoint, Endpoint, Route, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

const fn route(methods: MethodFilter, path: &'static str, action: Action, endpoint: ColdEndpoint) -> Route {
    Route { methods, path, action: Some(action), workspace: WorkspaceSource::None, endpoint: Endpoint::Cold(endpoint), before_ready: false }
}

pub(super) static ROUTES: [Route; 5] = [
    route(MethodFilter::GET, "/cluster/cold", Action::ReadCluster, ColdEndpoint::ShowColdTier),
    // A verification downloads every object, which is more than a reader of the status may cause.
    route(MethodFilter::POST, "/cluster/cold/verify", Action::ChangeCluster, ColdEndpoint::VerifyColdDays),
    route(MethodFilter::POST, "/cluster/cold/resume", Action::ChangeCluster, ColdEndpoint::ResumeColdRemoval),
    // Whoever also has the objects can read any workspace with these keys.
    route(MethodFilter::POST, "/cluster/cold/keys", Action::RestoreBackup, ColdEndpoint::DeriveObjectKeys),
    route(MethodFilter::POST, "/cluster/workspaces/{id}/cold/rewrite", Action::ChangeCluster, ColdEndpoint::RewriteColdDays),
];
