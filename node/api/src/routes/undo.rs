//! The routes that undo removals and revert the configuration. Each change needs the action of the change that it takes back.

use super::{AlertmanagerEndpoint, Endpoint, ForwardingEndpoint, IngestRulesEndpoint, Route, RulerEndpoint, WorkspaceSource};
use UndoEndpoint as E;
use auth::Action;
use axum::routing::MethodFilter;

/// What answers a route of removals or versions. A revert is answered by the endpoint that stores its document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "their routes describe them")]
pub enum UndoEndpoint {
    ListRemovals,
    UndoRemoval,
    PurgeRemoval,
    ListVersions,
    GetVersion,
    PurgeVersion,
}

const fn row(methods: MethodFilter, path: &'static str, action: Action, endpoint: E) -> Route {
    super::row(methods, path, action, WorkspaceSource::Path, Endpoint::Undo(endpoint))
}

const fn revert(path: &'static str, action: Action, endpoint: Endpoint) -> Route {
    super::row(MethodFilter::POST, path, action, WorkspaceSource::Path, endpoint)
}

const DELETE: &str = "/workspaces/{workspace}/undo/deletes/{removal}";
const RETENTION: &str = "/workspaces/{workspace}/undo/retention/{removal}";
const RETENTION_RULE: &str = "/workspaces/{workspace}/undo/retention-rules/{removal}";
const RULES: &str = "/workspaces/{workspace}/versions/{version}/rules/{name}";
const ALERTMANAGER: &str = "/workspaces/{workspace}/versions/{version}/alertmanager";
const INGEST_RULES: &str = "/workspaces/{workspace}/versions/{version}/ingest-rules";
const FORWARDING: &str = "/workspaces/{workspace}/versions/{version}/forwarding";

pub(super) static ROUTES: [Route; 17] = [
    row(MethodFilter::GET, "/workspaces/{workspace}/undo", Action::DescribeWorkspace, E::ListRemovals),
    row(MethodFilter::POST, DELETE, Action::DeleteSeries, E::UndoRemoval),
    row(MethodFilter::DELETE, DELETE, Action::CleanTombstones, E::PurgeRemoval),
    row(MethodFilter::POST, RETENTION, Action::UpdateWorkspaceConfiguration, E::UndoRemoval),
    row(MethodFilter::DELETE, RETENTION, Action::UpdateWorkspaceConfiguration, E::PurgeRemoval),
    row(MethodFilter::POST, RETENTION_RULE, Action::PutRetentionRules, E::UndoRemoval),
    row(MethodFilter::DELETE, RETENTION_RULE, Action::PutRetentionRules, E::PurgeRemoval),
    row(MethodFilter::GET, "/workspaces/{workspace}/versions", Action::DescribeWorkspace, E::ListVersions),
    row(MethodFilter::GET, "/workspaces/{workspace}/versions/{version}", Action::DescribeWorkspace, E::GetVersion),
    revert(RULES, Action::PutRulerConfig, Endpoint::Ruler(RulerEndpoint::PutNamespace)),
    row(MethodFilter::DELETE, RULES, Action::DeleteRulerConfig, E::PurgeVersion),
    revert(ALERTMANAGER, Action::PutAlertManagerDefinition, Endpoint::Alertmanager(AlertmanagerEndpoint::SetConfiguration)),
    row(MethodFilter::DELETE, ALERTMANAGER, Action::DeleteAlertManagerDefinition, E::PurgeVersion),
    revert(INGEST_RULES, Action::PutIngestRules, Endpoint::IngestRules(IngestRulesEndpoint::PutIngestRules)),
    row(MethodFilter::DELETE, INGEST_RULES, Action::PutIngestRules, E::PurgeVersion),
    revert(FORWARDING, Action::PutForwarding, Endpoint::Forwarding(ForwardingEndpoint::PutDestinations)),
    row(MethodFilter::DELETE, FORWARDING, Action::PutForwarding, E::PurgeVersion),
];
