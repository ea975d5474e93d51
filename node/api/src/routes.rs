//! The one table of all routes. The router is built from it; only the [files of the UI](crate::ui::files) are served besides.
//!
//! The table is data and imports no handler, so access control and the handlers can read it. `endpoint` names what answers, `notes`
//! documents it, and each other submodule holds the rows of one API. The name of an endpoint is
//! its summary in the OpenAPI document.

mod alertmanager;
mod backup;
mod ceilings;
mod cold;
mod debug;
mod endpoint;
mod forwarding;
mod grants;
mod notes;
mod operation;
mod otlp;
mod pages;
mod read;
mod readers;
mod recovery;
mod ruler;
mod sign_in;
mod ui;
mod undo;

pub use debug::DebugEndpoint;
pub use endpoint::{
    AlertmanagerEndpoint, BackupEndpoint, ClusterEndpoint, ColdEndpoint, Endpoint, ImportEndpoint, IngestRulesEndpoint, PrometheusEndpoint,
    ReadEndpoint, ReadersEndpoint, RecoveryEndpoint, RetentionEndpoint, RulerEndpoint, SignInEndpoint, Transport, UiEndpoint,
};
pub use forwarding::ForwardingEndpoint;
pub use grants::GrantEndpoint;
pub use operation::Operation;
pub use pages::PageEndpoint;
pub use undo::UndoEndpoint;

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

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// Methods it answers; others get 405.
    pub methods: MethodFilter,
    /// The path as the router reads it.
    pub path: &'static str,
    /// What it does, for access control; none for health and the node's own metrics, which concern no workspace, and for STS and single
    /// sign-on, which authenticate their callers themselves.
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
    ($methods:expr, $suffix:literal, $action:ident, $endpoint:expr) => {
        [
            row($methods, concat!("/workspaces/{workspace}/api/v1/", $suffix), Action::$action, WorkspaceSource::Path, $endpoint),
            row($methods, concat!("/api/v1/", $suffix), Action::$action, WorkspaceSource::Header, $endpoint),
            row($methods, concat!("/prometheus/api/v1/", $suffix), Action::$action, WorkspaceSource::Header, $endpoint),
        ]
    };
}

/// A [`PrometheusEndpoint`] under all three prefixes.
macro_rules! prometheus {
    ($methods:expr, $suffix:literal, $action:ident, $endpoint:ident) => {
        data_plane!($methods, $suffix, $action, Endpoint::Prometheus(PrometheusEndpoint::$endpoint))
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
    data_plane!(WRITE, "remote_write", RemoteWrite, Endpoint::RemoteWrite),
    data_plane!(WRITE, "write", RemoteWrite, Endpoint::RemoteWrite),
    data_plane!(WRITE, "push", RemoteWrite, Endpoint::RemoteWrite),
    data_plane!(WRITE, "receive", RemoteWrite, Endpoint::RemoteWrite),
    prometheus!(READ, "query", QueryMetrics, Query),
    prometheus!(READ, "query_range", QueryMetrics, QueryRange),
    prometheus!(READ, "series", GetSeries, Series),
    prometheus!(READ, "labels", GetLabels, Labels),
    prometheus!(MethodFilter::GET, "label/{name}/values", GetLabels, LabelValues),
    prometheus!(MethodFilter::GET, "metadata", GetMetricMetadata, Metadata),
    prometheus!(MethodFilter::GET, "status/buildinfo", GetStatus, BuildInfo),
    prometheus!(MethodFilter::GET, "status/tsdb", GetTsdbStatus, TsdbStatus),
    prometheus!(READ, "query_exemplars", QueryExemplars, QueryExemplars),
    prometheus!(READ, "format_query", FormatQuery, FormatQuery),
    prometheus!(READ, "parse_query", ParseQuery, ParseQuery),
    prometheus!(MethodFilter::GET, "features", GetStatus, Features),
    prometheus!(MethodFilter::GET, "status/active_queries", GetStatus, ActiveQueries),
    prometheus!(MethodFilter::POST, "admin/queries/{id}/cancel", CancelQuery, CancelQuery),
    prometheus!(POST_OR_PUT, "admin/tsdb/delete_series", DeleteSeries, DeleteSeries),
    prometheus!(POST_OR_PUT, "admin/tsdb/clean_tombstones", CleanTombstones, CleanTombstones),
];

const fn ingest_rules(methods: MethodFilter, path: &'static str, action: Action, endpoint: IngestRulesEndpoint) -> Route {
    row(methods, path, action, WorkspaceSource::Path, Endpoint::IngestRules(endpoint))
}

/// The rules of a workspace for what it takes in.
static INGEST_RULES: [Route; 4] = [
    ingest_rules(MethodFilter::GET, "/workspaces/{workspace}/ingest-rules", Action::GetIngestRules, IngestRulesEndpoint::GetIngestRules),
    ingest_rules(MethodFilter::PUT, "/workspaces/{workspace}/ingest-rules", Action::PutIngestRules, IngestRulesEndpoint::PutIngestRules),
    ingest_rules(
        MethodFilter::POST,
        "/workspaces/{workspace}/ingest-rules/dry-run",
        Action::GetIngestRules,
        IngestRulesEndpoint::TryIngestRules,
    ),
    ingest_rules(
        MethodFilter::GET,
        "/workspaces/{workspace}/ingest-rules/status",
        Action::GetIngestRules,
        IngestRulesEndpoint::GetIngestStatus,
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

/// Mimir's and VictoriaMetrics's APIs of what makes so many series. Whoever may count names and values may not read whole series by that.
static CARDINALITY: [[Route; 3]; 4] = [
    prometheus!(READ, "cardinality/label_names", GetTsdbStatus, LabelNamesCardinality),
    prometheus!(READ, "cardinality/label_values", GetTsdbStatus, LabelValuesCardinality),
    prometheus!(READ, "cardinality/active_series", GetSeries, ActiveSeries),
    prometheus!(MethodFilter::GET, "status/metric_names_stats", GetTsdbStatus, MetricNamesStats),
];

/// The health, the usage, the cost and the limits of a workspace, beside AMP's operations on it.
static QUOTAS: [Route; 5] = [
    row(
        MethodFilter::GET,
        "/workspaces/{workspace}/api/v1/status/health",
        Action::GetStatus,
        WorkspaceSource::Path,
        Endpoint::WorkspaceHealth,
    ),
    row(MethodFilter::GET, "/workspaces/{workspace}/cost", Action::GetTsdbStatus, WorkspaceSource::Path, Endpoint::ShowCostReport),
    row(MethodFilter::GET, "/workspaces/{workspace}/usage", Action::GetUsage, WorkspaceSource::Path, Endpoint::ShowUsage),
    row(MethodFilter::GET, "/workspaces/{workspace}/limits", Action::GetWorkspaceLimits, WorkspaceSource::Path, Endpoint::ShowLimits),
    row(MethodFilter::PUT, "/workspaces/{workspace}/limits", Action::PutWorkspaceLimits, WorkspaceSource::Path, Endpoint::PutLimits),
];

/// Creates a workspace with a chosen ID.
pub(crate) static CREATE_WORKSPACE: Route =
    row(MethodFilter::PUT, "/cluster/workspaces/{id}", Action::ChangeCluster, WorkspaceSource::None, Endpoint::CreateChosenWorkspace);

/// Reloads the operator's files on all nodes.
static RELOAD: Route = row(POST_OR_PUT, "/-/reload", Action::ChangeCluster, WorkspaceSource::None, Endpoint::ReloadConfiguration);

/// Only `flotilla prometheus` answers these.
static REPLACEMENT: [Route; 2] = [
    row(POST_OR_PUT, "/-/quit", Action::ChangeCluster, WorkspaceSource::None, Endpoint::Quit),
    row(POST_OR_PUT, "/api/v1/admin/tsdb/snapshot", Action::ChangeCluster, WorkspaceSource::None, Endpoint::Snapshot),
];

/// The base address of a workspace, with which clients check their connection.
static WORKSPACE_BASE: Route = early(MethodFilter::GET, "/workspaces/{id}/", Endpoint::Ready);

/// What answers such a check of `/`, whose row is that of STS.
pub(crate) static ROOT_BASE: Route = early(MethodFilter::GET, "/", Endpoint::Ready);

const fn cluster(methods: MethodFilter, path: &'static str, action: Action, endpoint: ClusterEndpoint) -> Route {
    row(methods, path, action, WorkspaceSource::None, Endpoint::Cluster(endpoint))
}

static OTHERS: [Route; 36] = [
    row(MethodFilter::GET, "/admin/queries", Action::ListAllQueries, WorkspaceSource::None, Endpoint::AllQueries),
    row(MethodFilter::POST, "/admin/queries/{id}/cancel", Action::CancelAnyQuery, WorkspaceSource::None, Endpoint::CancelAnyQuery),
    cluster(MethodFilter::GET, "/cluster/status", Action::ReadCluster, ClusterEndpoint::ClusterStatus),
    cluster(MethodFilter::GET, "/cluster/nodes", Action::ReadCluster, ClusterEndpoint::ClusterNodes),
    cluster(MethodFilter::GET, "/cluster/shards", Action::ReadCluster, ClusterEndpoint::ClusterShards),
    row(MethodFilter::GET, "/cluster/shards/{shard}/digest", Action::ReadCluster, WorkspaceSource::None, Endpoint::ShardDigest),
    cluster(MethodFilter::GET, "/cluster/operators", Action::ReadCluster, ClusterEndpoint::ClusterOperators),
    cluster(MethodFilter::GET, "/cluster/workspaces", Action::ReadCluster, ClusterEndpoint::ClusterWorkspaces),
    cluster(MethodFilter::GET, "/cluster/workspaces/{id}", Action::ReadCluster, ClusterEndpoint::ClusterWorkspace),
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
    cluster(MethodFilter::POST, "/cluster/workspaces/{id}/scale", Action::ChangeCluster, ClusterEndpoint::ScaleWorkspace),
    cluster(MethodFilter::POST, "/cluster/workspaces/{id}/scale/cancel", Action::ChangeCluster, ClusterEndpoint::CancelScale),
    cluster(MethodFilter::POST, "/cluster/workspaces/{id}/key/rotate", Action::ChangeCluster, ClusterEndpoint::RotateKey),
    cluster(MethodFilter::POST, "/cluster/workspaces/{id}/key/rewrap", Action::ChangeCluster, ClusterEndpoint::RewrapKey),
    cluster(MethodFilter::GET, "/cluster/workspaces/{id}/undo", Action::ChangeCluster, ClusterEndpoint::ListDeletions),
    cluster(MethodFilter::POST, "/cluster/workspaces/{id}/undo/{removal}", Action::ChangeCluster, ClusterEndpoint::UndoDeletion),
    cluster(MethodFilter::DELETE, "/cluster/workspaces/{id}/undo/{removal}", Action::ChangeCluster, ClusterEndpoint::PurgeDeletion),
    cluster(MethodFilter::POST, "/cluster/time/confirm", Action::ChangeCluster, ClusterEndpoint::ConfirmTime),
    cluster(MethodFilter::POST, "/cluster/emergency-webhook/test", Action::ChangeCluster, ClusterEndpoint::TestEmergencyWebhook),
    cluster(MethodFilter::POST, "/cluster/stop/lease", Action::ChangeCluster, ClusterEndpoint::TakeStopLease),
    cluster(MethodFilter::POST, "/cluster/stop/waiting", Action::ChangeCluster, ClusterEndpoint::WaitToStop),
    cluster(MethodFilter::POST, "/cluster/nodes/{node}/drain", Action::ChangeCluster, ClusterEndpoint::DrainNode),
    cluster(MethodFilter::DELETE, "/cluster/nodes/{node}", Action::ChangeCluster, ClusterEndpoint::RemoveNode),
    cluster(MethodFilter::POST, "/cluster/shards/{shard}/move", Action::ChangeCluster, ClusterEndpoint::MoveShard),
    cluster(MethodFilter::POST, "/cluster/shards/{shard}/leader", Action::ChangeCluster, ClusterEndpoint::LeadShard),
    cluster(MethodFilter::POST, "/cluster/operators/{shard}/cancel", Action::ChangeCluster, ClusterEndpoint::CancelOperator),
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
    let of_workspaces = of_workspaces.chain(read::ROUTES.iter().flatten()).chain(&otlp::ROUTES).chain(&readers::ROUTES);
    let of_workspaces = of_workspaces.chain(ruler::ROUTES.iter().flatten());
    let of_workspaces = of_workspaces.chain(IMPORT.iter().copied().flatten()).chain(&RETENTION_RULES);
    of_workspaces
        .chain(&OTHERS)
        .chain([&CREATE_WORKSPACE, &RELOAD, &WORKSPACE_BASE])
        .chain(&REPLACEMENT)
        .chain(&recovery::ROUTES)
        .chain(debug::ROUTES.iter())
        .chain(&ceilings::ROUTES)
        .chain(&grants::ROUTES)
        .chain(&forwarding::ROUTES)
        .chain(&backup::ROUTES)
        .chain(&cold::ROUTES)
        .chain(CONTROL_PLANE.iter())
        .chain(alertmanager::all())
        .chain(&undo::ROUTES)
        .chain(&pages::ROUTES)
        .chain(&ui::ROUTES)
        .chain(&sign_in::ROUTES)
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
            let authenticates = route.endpoint == Endpoint::Sts || route.path == "/sso";
            assert_eq!(route.action.is_none(), route.before_ready || authenticates, "{}", route.path);
        }
    }

    #[test]
    fn label_sets_of_series_need_leave_to_read_them_whoever_lists_them() {
        let lists =
            |route: &&Route| matches!(route.endpoint, Endpoint::Prometheus(PrometheusEndpoint::Series | PrometheusEndpoint::ActiveSeries));
        assert_eq!(all().filter(lists).map(|route| route.action).collect::<Vec<_>>(), [Some(Action::GetSeries); 6]);
    }
}
