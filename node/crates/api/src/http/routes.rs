//! The one table of all routes. The router is built from it; only the [files of the UI](crate::ui::files) are served besides.

use crate::admin::backup_api::{self, BackupEndpoint};
use crate::admin::recovery_api::{self, RecoveryEndpoint};
use crate::admin::retention_api::RetentionEndpoint;
use crate::alertmanager::{self, AlertmanagerEndpoint};
use crate::amp::operation::{self, Operation};
use crate::prometheus::import::ImportEndpoint;
use crate::prometheus::read_routes::{self, ReadEndpoint};
use crate::prometheus::ruler::{self, RulerEndpoint};
use auth::Action;
use axum::routing::MethodFilter;
use std::sync::LazyLock;

/// Where a request names its workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkspaceSource {
    /// The path, `/workspaces/{id}/…`.
    Path,
    /// `X-Scope-OrgID`, else `default`.
    Header,
    /// The request concerns none.
    None,
}

/// What answers a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Endpoint {
    RemoteWrite,
    Otlp(crate::otlp::Transport),
    OtlpSettings,
    Query,
    QueryRange,
    Series,
    Labels,
    LabelValues,
    Metadata,
    BuildInfo,
    TsdbStatus,
    QueryExemplars,
    FormatQuery,
    ParseQuery,
    Features,
    ActiveQueries,
    CancelQuery,
    DeleteSeries,
    CleanTombstones,
    AllQueries,
    CancelAnyQuery,
    ShowAccess,
    ChangeAccess,
    Sts,
    Alertmanager(AlertmanagerEndpoint),
    AuditRecords,
    ShowLimits,
    PutLimits,
    ShowCeilings,
    PutCeilings,
    WorkspaceHealth,
    ShowUsage,
    LabelNamesCardinality,
    LabelValuesCardinality,
    ActiveSeries,
    Read(ReadEndpoint),
    Control(Operation),
    Ruler(RulerEndpoint),
    Import(ImportEndpoint),
    Retention(RetentionEndpoint),
    Backup(BackupEndpoint),
    ClusterStatus,
    ClusterNodes,
    ClusterShards,
    ShardDigest,
    ClusterOperators,
    ClusterWorkspaces,
    ClusterWorkspace,
    CreateChosenWorkspace,
    ShowBlockedQueries,
    PutBlockedQueries,
    ScaleWorkspace,
    CancelScale,
    RotateKey,
    RewrapKey,
    ConfirmTime,
    DrainNode,
    RemoveNode,
    Recovery(RecoveryEndpoint),
    MoveShard,
    LeadShard,
    CancelOperator,
    GetIngestRules,
    PutIngestRules,
    TryIngestRules,
    Ready,
    Healthy,
    Metrics,
    Ui(crate::ui::UiEndpoint),
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// Methods it answers; others get 405.
    pub methods: MethodFilter,
    /// The path as the router reads it.
    pub path: &'static str,
    /// What it does, for access control; none for health and the node's own metrics, which concern no workspace, and for STS, which asks
    /// by itself who comes.
    pub action: Option<Action>,
    /// Where it names its workspace.
    pub workspace: WorkspaceSource,
    /// What answers.
    pub endpoint: Endpoint,
    /// Whether it answers before the node is ready.
    pub before_ready: bool,
}

const POST_OR_PUT: MethodFilter = MethodFilter::POST.or(MethodFilter::PUT);
const READ: MethodFilter = MethodFilter::GET.or(MethodFilter::POST);

/// A data-plane route under all three prefixes: AMP's, the bare one and Mimir's.
macro_rules! data_plane {
    ($methods:expr, $suffix:literal, $action:ident, $endpoint:ident) => {
        [
            row($methods, concat!("/workspaces/{workspace}/api/v1/", $suffix), Action::$action, WorkspaceSource::Path, Endpoint::$endpoint),
            row($methods, concat!("/api/v1/", $suffix), Action::$action, WorkspaceSource::Header, Endpoint::$endpoint),
            row($methods, concat!("/prometheus/api/v1/", $suffix), Action::$action, WorkspaceSource::Header, Endpoint::$endpoint),
        ]
    };
}

const fn row(methods: MethodFilter, path: &'static str, action: Action, workspace: WorkspaceSource, endpoint: Endpoint) -> Route {
    Route { methods, path, action: Some(action), workspace, endpoint, before_ready: false }
}

const fn early(methods: MethodFilter, path: &'static str, endpoint: Endpoint) -> Route {
    Route { methods, path, action: None, workspace: WorkspaceSource::None, endpoint, before_ready: true }
}

/// Senders such as Vector check their connection with a `GET` of the URL that they write to.
const WRITE: MethodFilter = MethodFilter::POST.or(MethodFilter::GET);

static DATA_PLANE: [[Route; 3]; 20] = [
    data_plane!(WRITE, "remote_write", RemoteWrite, RemoteWrite),
    data_plane!(WRITE, "write", RemoteWrite, RemoteWrite),
    data_plane!(WRITE, "push", RemoteWrite, RemoteWrite),
    data_plane!(WRITE, "receive", RemoteWrite, RemoteWrite),
    data_plane!(READ, "query", QueryMetrics, Query),
    data_plane!(READ, "query_range", QueryMetrics, QueryRange),
    data_plane!(READ, "series", GetSeries, Series),
    data_plane!(READ, "labels", GetLabels, Labels),
    data_plane!(MethodFilter::GET, "label/{name}/values", GetLabels, LabelValues),
    data_plane!(MethodFilter::GET, "metadata", GetMetricMetadata, Metadata),
    data_plane!(MethodFilter::GET, "status/buildinfo", GetStatus, BuildInfo),
    data_plane!(MethodFilter::GET, "status/tsdb", GetTsdbStatus, TsdbStatus),
    data_plane!(READ, "query_exemplars", QueryExemplars, QueryExemplars),
    data_plane!(READ, "format_query", FormatQuery, FormatQuery),
    data_plane!(READ, "parse_query", ParseQuery, ParseQuery),
    data_plane!(MethodFilter::GET, "features", GetStatus, Features),
    data_plane!(MethodFilter::GET, "status/active_queries", GetStatus, ActiveQueries),
    data_plane!(MethodFilter::POST, "admin/queries/{id}/cancel", CancelQuery, CancelQuery),
    data_plane!(POST_OR_PUT, "admin/tsdb/delete_series", DeleteSeries, DeleteSeries),
    data_plane!(POST_OR_PUT, "admin/tsdb/clean_tombstones", CleanTombstones, CleanTombstones),
];

/// The rules of a workspace for what it takes in.
static INGEST_RULES: [Route; 3] = [
    row(MethodFilter::GET, "/workspaces/{workspace}/ingest-rules", Action::GetIngestRules, WorkspaceSource::Path, Endpoint::GetIngestRules),
    row(MethodFilter::PUT, "/workspaces/{workspace}/ingest-rules", Action::PutIngestRules, WorkspaceSource::Path, Endpoint::PutIngestRules),
    row(
        MethodFilter::POST,
        "/workspaces/{workspace}/ingest-rules/dry-run",
        Action::GetIngestRules,
        WorkspaceSource::Path,
        Endpoint::TryIngestRules,
    ),
];

/// A route of imports under all three prefixes.
macro_rules! import {
    ($methods:expr, $suffix:literal, $endpoint:ident) => {{
        let (action, endpoint) = (Action::ImportSamples, Endpoint::Import(ImportEndpoint::$endpoint));
        [
            row($methods, concat!("/workspaces/{workspace}/api/v1/", $suffix), action, WorkspaceSource::Path, endpoint),
            row($methods, concat!("/api/v1/", $suffix), action, WorkspaceSource::Header, endpoint),
            row($methods, concat!("/prometheus/api/v1/", $suffix), action, WorkspaceSource::Header, endpoint),
        ]
    }};
}

static IMPORT: [&[Route]; 4] = [
    &import!(MethodFilter::POST, "import", Lines),
    &import!(MethodFilter::POST, "import/chunks", Chunks),
    &import!(MethodFilter::GET, "import/status", Status),
    // `vmctl` asks for `health` below the address that it imports to.
    &[
        early(MethodFilter::GET, "/workspaces/{id}/health", Endpoint::Healthy),
        early(MethodFilter::GET, "/prometheus/health", Endpoint::Healthy),
    ],
];

const fn retention(methods: MethodFilter, path: &'static str, action: Action, endpoint: RetentionEndpoint) -> Route {
    row(methods, path, action, WorkspaceSource::Path, Endpoint::Retention(endpoint))
}

static RETENTION_RULES: [Route; 3] = [
    retention(MethodFilter::GET, "/workspaces/{workspace}/retention-rules", Action::GetRetentionRules, RetentionEndpoint::Get),
    retention(MethodFilter::PUT, "/workspaces/{workspace}/retention-rules", Action::PutRetentionRules, RetentionEndpoint::Put),
    retention(MethodFilter::POST, "/workspaces/{workspace}/retention-rules/dry-run", Action::GetRetentionRules, RetentionEndpoint::DryRun),
];

/// Mimir's API of what makes so many series. Whoever may count names and values may not read whole series by that.
static CARDINALITY: [[Route; 3]; 3] = [
    data_plane!(READ, "cardinality/label_names", GetTsdbStatus, LabelNamesCardinality),
    data_plane!(READ, "cardinality/label_values", GetTsdbStatus, LabelValuesCardinality),
    data_plane!(READ, "cardinality/active_series", GetSeries, ActiveSeries),
];

/// The health, the usage and the limits of a workspace, beside AMP's operations on it.
static QUOTAS: [Route; 4] = [
    row(
        MethodFilter::GET,
        "/workspaces/{workspace}/api/v1/status/health",
        Action::GetStatus,
        WorkspaceSource::Path,
        Endpoint::WorkspaceHealth,
    ),
    row(MethodFilter::GET, "/workspaces/{workspace}/usage", Action::GetUsage, WorkspaceSource::Path, Endpoint::ShowUsage),
    row(MethodFilter::GET, "/workspaces/{workspace}/limits", Action::GetWorkspaceLimits, WorkspaceSource::Path, Endpoint::ShowLimits),
    row(MethodFilter::PUT, "/workspaces/{workspace}/limits", Action::PutWorkspaceLimits, WorkspaceSource::Path, Endpoint::PutLimits),
];

/// Creates a workspace with a chosen ID.
pub(crate) static CREATE_WORKSPACE: Route =
    row(MethodFilter::PUT, "/cluster/workspaces/{id}", Action::ChangeCluster, WorkspaceSource::None, Endpoint::CreateChosenWorkspace);

/// The base address of a workspace, with which clients check their connection.
pub(super) static WORKSPACE_BASE: Route = early(MethodFilter::GET, "/workspaces/{id}/", Endpoint::Ready);

/// What answers such a check of `/`, whose row is that of STS.
pub(super) static ROOT_BASE: Route = early(MethodFilter::GET, "/", Endpoint::Ready);

static OTHERS: [Route; 30] = [
    row(MethodFilter::GET, "/admin/queries", Action::ListAllQueries, WorkspaceSource::None, Endpoint::AllQueries),
    row(MethodFilter::POST, "/admin/queries/{id}/cancel", Action::CancelAnyQuery, WorkspaceSource::None, Endpoint::CancelAnyQuery),
    row(MethodFilter::GET, "/cluster/status", Action::ReadCluster, WorkspaceSource::None, Endpoint::ClusterStatus),
    row(MethodFilter::GET, "/cluster/nodes", Action::ReadCluster, WorkspaceSource::None, Endpoint::ClusterNodes),
    row(MethodFilter::GET, "/cluster/shards", Action::ReadCluster, WorkspaceSource::None, Endpoint::ClusterShards),
    row(MethodFilter::GET, "/cluster/shards/{shard}/digest", Action::ReadCluster, WorkspaceSource::None, Endpoint::ShardDigest),
    row(MethodFilter::GET, "/cluster/operators", Action::ReadCluster, WorkspaceSource::None, Endpoint::ClusterOperators),
    row(MethodFilter::GET, "/cluster/workspaces", Action::ReadCluster, WorkspaceSource::None, Endpoint::ClusterWorkspaces),
    row(MethodFilter::GET, "/cluster/workspaces/{id}", Action::ReadCluster, WorkspaceSource::None, Endpoint::ClusterWorkspace),
    row(
        MethodFilter::GET,
        "/cluster/workspaces/{id}/blocked-queries",
        Action::ReadCluster,
        WorkspaceSource::None,
        Endpoint::ShowBlockedQueries,
    ),
    row(
        MethodFilter::PUT,
        "/cluster/workspaces/{id}/blocked-queries",
        Action::ChangeCluster,
        WorkspaceSource::None,
        Endpoint::PutBlockedQueries,
    ),
    row(MethodFilter::POST, "/cluster/workspaces/{id}/scale", Action::ChangeCluster, WorkspaceSource::None, Endpoint::ScaleWorkspace),
    row(MethodFilter::POST, "/cluster/workspaces/{id}/scale/cancel", Action::ChangeCluster, WorkspaceSource::None, Endpoint::CancelScale),
    row(MethodFilter::POST, "/cluster/workspaces/{id}/key/rotate", Action::ChangeCluster, WorkspaceSource::None, Endpoint::RotateKey),
    row(MethodFilter::POST, "/cluster/workspaces/{id}/key/rewrap", Action::ChangeCluster, WorkspaceSource::None, Endpoint::RewrapKey),
    row(MethodFilter::POST, "/cluster/time/confirm", Action::ChangeCluster, WorkspaceSource::None, Endpoint::ConfirmTime),
    row(MethodFilter::POST, "/cluster/nodes/{node}/drain", Action::ChangeCluster, WorkspaceSource::None, Endpoint::DrainNode),
    row(MethodFilter::DELETE, "/cluster/nodes/{node}", Action::ChangeCluster, WorkspaceSource::None, Endpoint::RemoveNode),
    row(MethodFilter::POST, "/cluster/shards/{shard}/move", Action::ChangeCluster, WorkspaceSource::None, Endpoint::MoveShard),
    row(MethodFilter::POST, "/cluster/shards/{shard}/leader", Action::ChangeCluster, WorkspaceSource::None, Endpoint::LeadShard),
    row(MethodFilter::POST, "/cluster/operators/{shard}/cancel", Action::ChangeCluster, WorkspaceSource::None, Endpoint::CancelOperator),
    row(MethodFilter::GET, "/access", Action::ReadIdentities, WorkspaceSource::None, Endpoint::ShowAccess),
    row(MethodFilter::POST, "/access/{command}", Action::ChangeIdentities, WorkspaceSource::None, Endpoint::ChangeAccess),
    row(MethodFilter::GET, "/api/v1/audit", Action::ListAuditRecords, WorkspaceSource::None, Endpoint::AuditRecords),
    Route { action: None, ..row(READ, "/", Action::GetCallerIdentity, WorkspaceSource::None, Endpoint::Sts) },
    early(MethodFilter::GET, "/-/ready", Endpoint::Ready),
    early(MethodFilter::GET, "/ready", Endpoint::Ready),
    early(MethodFilter::GET, "/-/healthy", Endpoint::Healthy),
    early(MethodFilter::GET, "/health", Endpoint::Healthy),
    early(MethodFilter::GET, "/metrics", Endpoint::Metrics),
];

static CONTROL_PLANE: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let source = |path: &str| if path.contains("{workspace}") { WorkspaceSource::Path } else { WorkspaceSource::None };
    let route = |(operation, methods, path): &(Operation, MethodFilter, &'static str)| {
        let action = format!("aps:{operation:?}").parse();
        row(
            *methods,
            path,
            action.expect("every operation is an action: a test builds the table"),
            source(path),
            Endpoint::Control(*operation),
        )
    };
    operation::ALL.iter().map(route).collect()
});

/// All routes.
pub fn all() -> impl Iterator<Item = &'static Route> {
    let of_workspaces = DATA_PLANE.iter().chain(&CARDINALITY).flatten().chain(&QUOTAS).chain(&INGEST_RULES);
    let of_workspaces = of_workspaces.chain(read_routes::ROUTES.iter().flatten()).chain(&crate::otlp::ROUTES);
    let of_workspaces = of_workspaces.chain(ruler::routes::ROUTES.iter().flatten());
    let of_workspaces = of_workspaces.chain(IMPORT.iter().copied().flatten()).chain(&RETENTION_RULES);
    of_workspaces
        .chain(&OTHERS)
        .chain([&CREATE_WORKSPACE, &WORKSPACE_BASE])
        .chain(&recovery_api::ROUTES)
        .chain(&crate::admin::ceilings_api::ROUTES)
        .chain(&backup_api::ROUTES)
        .chain(CONTROL_PLANE.iter())
        .chain(alertmanager::routes::all())
        .chain(&crate::ui::ROUTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn every_route_stands_once_and_names_its_workspace_where_its_path_does() {
        let mut seen = HashSet::new();
        for route in all() {
            assert!(seen.insert((route.path, format!("{:?}", route.methods))), "{} stands twice", route.path);
            assert_eq!(route.workspace == WorkspaceSource::Path, route.path.contains("{workspace}"), "{}", route.path);
            assert_eq!(route.action.is_none(), route.before_ready || route.endpoint == Endpoint::Sts, "{}", route.path);
        }
    }

    #[test]
    fn label_sets_of_series_need_leave_to_read_them_whoever_lists_them() {
        let lists = |route: &&Route| matches!(route.endpoint, Endpoint::Series | Endpoint::ActiveSeries);
        assert_eq!(all().filter(lists).map(|route| route.action).collect::<Vec<_>>(), [Some(Action::GetSeries); 6]);
    }
}
