//! The routes of a workspace's remote write destinations.

use super::{Endpoint, Route, WorkspaceSource};
use ForwardingEndpoint as E;
use auth::Action;
use axum::routing::MethodFilter;

/// What answers a route of forwarding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "their routes describe them")]
pub enum ForwardingEndpoint {
    GetDestinations,
    PutDestinations,
    DeleteDestinations,
    ShowForwardingStatus,
    SeekDestination,
    PauseDestination,
    ResumeDestination,
}

const fn row(methods: MethodFilter, path: &'static str, endpoint: E) -> Route {
    let action =
        if matches!(endpoint, E::GetDestinations | E::ShowForwardingStatus) { Action::QueryMetrics } else { Action::PutForwarding };
    super::row(methods, path, action, WorkspaceSource::Path, Endpoint::Forwarding(endpoint))
}

pub(super) static ROUTES: [Route; 7] = [
    row(MethodFilter::GET, "/workspaces/{workspace}/forwarding", E::GetDestinations),
    row(MethodFilter::PUT, "/workspaces/{workspace}/forwarding", E::PutDestinations),
    row(MethodFilter::DELETE, "/workspaces/{workspace}/forwarding", E::DeleteDestinations),
    row(MethodFilter::GET, "/workspaces/{workspace}/forwarding/status", E::ShowForwardingStatus),
    row(MethodFilter::POST, "/workspaces/{workspace}/forwarding/destinations/{destination}/seek", E::SeekDestination),
    row(MethodFilter::POST, "/workspaces/{workspace}/forwarding/destinations/{destination}/pause", E::PauseDestination),
    row(MethodFilter::POST, "/workspaces/{workspace}/forwarding/destinations/{destination}/resume", E::ResumeDestination),
];
