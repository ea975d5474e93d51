//! What answers a route. Endpoints that share a handler have an enum of their own, which that handler matches exhaustively.

use super::debug::DebugEndpoint;
use super::forwarding::ForwardingEndpoint;
use super::grants::GrantEndpoint;
use super::operation::Operation;
use super::pages::PageEndpoint;
use super::undo::UndoEndpoint;

/// What answers a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Endpoint {
    RemoteWrite,
    Otlp(Transport),
    OtlpSettings,
    Prometheus(PrometheusEndpoint),
    AllQueries,
    CancelAnyQuery,
    ShowAccess,
    ChangeAccess,
    Grants(GrantEndpoint),
    Forwarding(ForwardingEndpoint),
    Sts,
    SignIn(SignInEndpoint),
    Alertmanager(AlertmanagerEndpoint),
    AuditRecords,
    ShowLimits,
    PutLimits,
    ShowCeilings,
    PutCeilings,
    ShowCostReport,
    WorkspaceHealth,
    ShowUsage,
    Read(ReadEndpoint),
    Control(Operation),
    Ruler(RulerEndpoint),
    Import(ImportEndpoint),
    Retention(RetentionEndpoint),
    Undo(UndoEndpoint),
    Backup(BackupEndpoint),
    Cold(ColdEndpoint),
    Cluster(ClusterEndpoint),
    ShardDigest,
    Debug(DebugEndpoint),
    ReloadConfiguration,
    Quit,
    Snapshot,
    CreateChosenWorkspace,
    ShowBlockedQueries,
    PutBlockedQueries,
    Recovery(RecoveryEndpoint),
    IngestRules(IngestRulesEndpoint),
    Readers(ReadersEndpoint),
    Ready,
    Healthy,
    Metrics,
    Page(PageEndpoint),
    Ui(UiEndpoint),
}

impl Endpoint {
    /// Whether it uploads or deletes a dashboard.
    pub(crate) const fn changes_dashboard(self) -> bool {
        matches!(self, Self::Readers(ReadersEndpoint::PutDashboard | ReadersEndpoint::PutCostDashboard | ReadersEndpoint::DeleteDashboard))
    }
}

/// The endpoints of the Prometheus API and of Mimir's cardinality API that take parameters from the URL or from a form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum PrometheusEndpoint {
    Query,
    QueryRange,
    Series,
    Labels,
    LabelValues,
    Metadata,
    BuildInfo,
    QueryExemplars,
    FormatQuery,
    ParseQuery,
    Features,
    ActiveQueries,
    CancelQuery,
    TsdbStatus,
    MetricNamesStats,
    LabelNamesCardinality,
    LabelValuesCardinality,
    ActiveSeries,
    DeleteSeries,
    CleanTombstones,
}

/// The endpoints that show or change nodes, shards and workspaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum ClusterEndpoint {
    ClusterStatus,
    ClusterNodes,
    ClusterShards,
    ClusterOperators,
    ClusterWorkspaces,
    ClusterWorkspace,
    ScaleWorkspace,
    CancelScale,
    RotateKey,
    RewrapKey,
    ListDeletions,
    UndoDeletion,
    PurgeDeletion,
    ConfirmTime,
    TestEmergencyWebhook,
    TakeStopLease,
    WaitToStop,
    DrainNode,
    RemoveNode,
    MoveShard,
    LeadShard,
    CancelOperator,
}

/// The routes of signing in to the web UI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignInEndpoint {
    /// Exchanges an access key or an API token for a session.
    BeginSession,
    /// Signs out.
    EndSession,
    /// Returns the parameters of an authorization request.
    DescribeSingleSignOn,
    /// Exchanges an authorization code, or the choice of a role, for a session.
    CompleteSingleSignOn,
}

/// The routes of ingest rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum IngestRulesEndpoint {
    GetIngestRules,
    PutIngestRules,
    TryIngestRules,
    GetIngestStatus,
}

/// The routes of the readers of metrics that users declare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum ReadersEndpoint {
    ListCostDashboards,
    PutCostDashboard,
    ListDashboards,
    GetDashboard,
    PutDashboard,
    DeleteDashboard,
    GetKeepList,
    PutKeepList,
}

/// The routes of retention rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionEndpoint {
    /// Shows the rules with their progress.
    Get,
    /// Replaces the rules.
    Put,
    /// Shows what rules would delete.
    DryRun,
}

/// The routes of imports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportEndpoint {
    /// `import/chunks`.
    Chunks,
    /// `import`.
    Lines,
    /// `import/status`.
    Status,
}

/// An endpoint of Alertmanager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "their routes describe them")]
pub enum AlertmanagerEndpoint {
    Status,
    Receivers,
    ListAlerts,
    ListGroups,
    PostAlerts,
    ListSilences,
    PostSilence,
    GetSilence,
    DeleteSilence,
    History,
    Explain,
    TestReceiver,
    GetConfiguration,
    SetConfiguration,
    DeleteConfiguration,
}

impl AlertmanagerEndpoint {
    /// Whether the audit log records an allowed request. Like writes of samples, posts of alerts are too frequent for that.
    #[must_use]
    pub fn is_audited(self) -> bool {
        matches!(
            self,
            Self::PostSilence
                | Self::TestReceiver
                | Self::DeleteSilence
                | Self::GetConfiguration
                | Self::SetConfiguration
                | Self::DeleteConfiguration
        )
    }
}

/// The endpoints of backups and their jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum BackupEndpoint {
    List,
    Create,
    Verify,
    Forget,
    Restore,
    Jobs,
    Cancel,
    Resume,
    ResumeRules,
    AcceptGaps,
}

impl BackupEndpoint {
    /// Whether the audit log keeps its requests. Jobs are polled, so their list is not kept.
    #[must_use]
    pub fn is_audited(self) -> bool {
        self != Self::Jobs
    }
}

/// The endpoints of the cold tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum ColdEndpoint {
    ShowColdTier,
    VerifyColdDays,
    RewriteColdDays,
    DeriveObjectKeys,
    ResumeColdRemoval,
}

/// How an export request arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// OTLP/HTTP.
    Http,
    /// OTLP/gRPC.
    Grpc,
}

/// The endpoints of remote read, federation, status, targets and the OpenAPI document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum ReadEndpoint {
    RemoteRead,
    Federate,
    Config,
    Flags,
    RuntimeInfo,
    WalReplay,
    Targets,
    TargetMetadata,
    RelabelSteps,
    ScrapePools,
    OpenApi,
}

/// The endpoints of the recovery from the loss of nodes, and of copies of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum RecoveryEndpoint {
    PlanRecovery,
    Recover,
    ConfirmOriginal,
    ResumeClone,
}

/// What answers a route of rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RulerEndpoint {
    /// Lists the rules with their health and their alerts.
    Rules,
    /// Lists the pending and firing alerts.
    Alerts,
    /// Lists the external Alertmanagers.
    Alertmanagers,
    /// Returns the definitions of all groups, of those in one namespace, or of one group.
    GetGroups,
    /// Creates or replaces one group.
    PutGroup,
    /// Creates or replaces a namespace with a whole rule file.
    PutNamespace,
    /// Deletes a namespace or one group.
    DeleteGroups,
    /// Replaces a group with one of another name or namespace.
    MoveGroup,
    /// Evaluates past slots of one group, and imports the results.
    Backfill,
    /// Lists the groups of a backfill, and the series that it would replace.
    PlanBackfill,
    /// Returns the rule settings.
    GetSettings,
    /// Replaces the rule settings.
    PutSettings,
}

impl RulerEndpoint {
    /// Whether it belongs to Prometheus's read API, as opposed to the configuration.
    #[must_use]
    pub fn is_status(self) -> bool {
        matches!(self, Self::Rules | Self::Alerts | Self::Alertmanagers)
    }
}

/// The endpoints that were added for the web UI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UiEndpoint {
    /// Describes the caller and its permissions.
    Caller,
    /// Decides on an action for another principal.
    CheckAccess,
    /// Returns one identity policy or trust policy.
    PolicyDocument,
    /// Validates an Alertmanager definition without storing it.
    CheckAlertmanager,
    /// Validates a rule group without storing it.
    CheckRules,
}
