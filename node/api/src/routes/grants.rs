//! The routes of grants: what rules and scrapers do with the permission of their authors.

use super::{Endpoint, Route, WorkspaceSource, row};
use GrantEndpoint as E;
use auth::Action;
use axum::routing::MethodFilter;

/// What answers a route of grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrantEndpoint {
    /// Lists the grants on one workspace, or all.
    ListGrants,
    /// Stops the rules of another workspace from reading this one.
    EndRuleGrant,
    /// Pauses a scraper.
    EndScraperGrant,
    /// Makes the caller the author of the lapsed grants on one workspace, or of all.
    TakeOverGrants,
    /// Lists the addresses inside the network that workspaces have kept from before an upgrade.
    ListKeptAddresses,
    /// Denies such addresses to a workspace.
    EndKeptAddresses,
}

const fn of_workspace(methods: MethodFilter, path: &'static str, action: Action, endpoint: E) -> Route {
    row(methods, path, action, WorkspaceSource::Path, Endpoint::Grants(endpoint))
}

const fn of_cluster(methods: MethodFilter, path: &'static str, action: Action, endpoint: E) -> Route {
    row(methods, path, action, WorkspaceSource::None, Endpoint::Grants(endpoint))
}

pub(super) static ROUTES: [Route; 8] = [
    of_workspace(MethodFilter::GET, "/workspaces/{workspace}/grants", Action::DescribeResourcePolicy, E::ListGrants),
    of_workspace(MethodFilter::DELETE, "/workspaces/{workspace}/grants/rules/{reader}", Action::PutResourcePolicy, E::EndRuleGrant),
    of_workspace(MethodFilter::POST, "/workspaces/{workspace}/grants/take-over", Action::PutResourcePolicy, E::TakeOverGrants),
    of_cluster(MethodFilter::GET, "/cluster/grants", Action::ReadCluster, E::ListGrants),
    of_cluster(MethodFilter::DELETE, "/cluster/grants/scrapers/{scraper}", Action::ChangeCluster, E::EndScraperGrant),
    of_cluster(MethodFilter::POST, "/cluster/grants/take-over", Action::ChangeCluster, E::TakeOverGrants),
    of_cluster(MethodFilter::GET, "/cluster/grants/addresses", Action::ReadCluster, E::ListKeptAddresses),
    of_cluster(MethodFilter::DELETE, "/cluster/workspaces/{id}/kept-addresses", Action::ChangeCluster, E::EndKeptAddresses),
];
