//! What the HTTP API reference and the OpenAPI document say about an endpoint, besides its path, methods and action.

use super::{
    BackupEndpoint as B, ClusterEndpoint as C, ColdEndpoint, DebugEndpoint, Endpoint, IngestRulesEndpoint, Operation as O, PageEndpoint,
    PrometheusEndpoint, ReadEndpoint, RecoveryEndpoint, RulerEndpoint as R, Transport, UiEndpoint, UndoEndpoint,
};

impl Endpoint {
    /// Returns the note in Markdown. It is empty if there is nothing to add.
    #[must_use]
    pub fn note(self) -> &'static str {
        match self {
            Self::RemoteWrite => "GET checks the connection.",
            Self::Otlp(Transport::Http) => "A `Deny` of `aps:WriteOtlp` also applies.",
            Self::Otlp(Transport::Grpc) => "OTLP over gRPC. A `Deny` of `aps:WriteOtlp` also applies.",
            Self::Read(ReadEndpoint::RemoteRead) => "A `Deny` of `aps:RemoteRead` also applies.",
            Self::Prometheus(PrometheusEndpoint::ActiveSeries) | Self::Page(PageEndpoint::ListPages | PageEndpoint::GetPage) => {
                "Not for callers with a label restriction."
            }
            Self::Ruler(R::Rules) => "Lists rules with their health and alerts.",
            Self::Ruler(R::Alerts) => "Lists pending and firing alerts.",
            Self::Ruler(R::Alertmanagers) => "Lists external Alertmanagers.",
            Self::Ruler(R::GetGroups) => "Returns YAML: `{}` for a workspace without rules, and 404 for a missing namespace or group.",
            Self::Ruler(R::PutGroup) => "Creates or replaces the one group in the body.",
            Self::Ruler(R::PutNamespace) => "Creates or replaces the namespace with the rule file in the body, or with a version.",
            Self::Ruler(R::DeleteGroups) => "A namespace is deleted with its last group.",
            Self::Ruler(R::MoveGroup) => "Renames a group or moves it to another namespace.",
            Self::Ruler(R::Backfill) => "Runs one batch of a backfill.",
            Self::Ruler(R::PlanBackfill) => "Lists the groups of a backfill, and the series that it would replace.",
            Self::Ruler(R::GetSettings) => "Hides passwords.",
            Self::IngestRules(IngestRulesEndpoint::GetIngestStatus) => "Reports the series that only a standby HA replica sends.",
            Self::IngestRules(IngestRulesEndpoint::PutIngestRules) | Self::OtlpSettings => "PUT takes YAML or JSON.",
            Self::Control(
                O::CreateAnomalyDetector
                | O::ListAnomalyDetectors
                | O::PutAnomalyDetector
                | O::DescribeAnomalyDetector
                | O::DeleteAnomalyDetector
                | O::DescribeScraperLoggingConfiguration
                | O::UpdateScraperLoggingConfiguration
                | O::DeleteScraperLoggingConfiguration,
            ) => "Not supported.",
            Self::AllQueries | Self::CancelAnyQuery => "Covers all workspaces.",
            Self::Cluster(C::DrainNode) => "Takes `cancel`.",
            Self::Cluster(C::TakeStopLease) => "Takes the lease to stop the responding node. 400 while another node holds it.",
            Self::Cluster(C::WaitToStop) => "Tells the other nodes for 20 s that the responding node waits to stop.",
            Self::Cluster(C::TestEmergencyWebhook) => "Has every node send a test alert to its emergency webhook, and lists the results.",
            Self::Cluster(C::MoveShard) => "Takes `from` and `to`.",
            Self::Cluster(C::LeadShard) => "Takes `to`.",
            Self::Cluster(C::ScaleWorkspace) => "Takes `shards`.",
            Self::Cluster(C::RewrapKey) => "Takes `kmsKeyArn`.",
            Self::Cluster(C::ListDeletions) => "Lists the deleted workspaces with this ID that can be brought back.",
            Self::Cluster(C::UndoDeletion) => "Brings a deleted workspace back. 400 while another one has its ID.",
            Self::Cluster(C::PurgeDeletion) => "Erases a deleted workspace and its keys.",
            Self::Recovery(RecoveryEndpoint::PlanRecovery) => "Takes `lost`, repeated.",
            Self::Recovery(RecoveryEndpoint::Recover) => "Takes `lost`, repeated, and `acceptLoss=true`.",
            Self::Debug(DebugEndpoint::CpuProfile) => "Takes `node` and `seconds`.",
            Self::Debug(_) => "Takes `node`.",
            Self::CreateChosenWorkspace => "Creates a workspace with this ID, from the body of `CreateWorkspace`. Takes `shards`.",
            Self::PutCeilings | Self::PutBlockedQueries | Self::Page(PageEndpoint::PutPage) => "Takes a JSON body.",
            Self::Cold(ColdEndpoint::VerifyColdDays) => "Takes `workspace` and `startedMs`.",
            Self::Cold(ColdEndpoint::DeriveObjectKeys) => "Takes `workspace` and `backup`.",
            Self::Backup(B::Create) => "Takes `workspace`.",
            Self::Backup(B::Restore) => {
                "Takes `workspace`, `as`, `start`, `end`, `skipDamaged`, `retention`, `skipExpired` and `disableCredentials`."
            }
            Self::Backup(B::Resume) => "Takes `skipDamaged`.",
            Self::Undo(UndoEndpoint::UndoRemoval) => "Undoes a removal, and returns when all shards have done so.",
            Self::Undo(UndoEndpoint::PurgeRemoval) => "Makes a removal final.",
            Self::Undo(UndoEndpoint::PurgeVersion) => "Removes a version at once.",
            Self::Undo(_) => "Shows only what the caller may read.",
            Self::Sts => "STS, which authenticates its own requests.",
            Self::Ui(UiEndpoint::Caller) => "Every principal has this action. Takes `workspace`.",
            Self::Ui(UiEndpoint::CheckAccess) => "Takes `principal`, `action`, `workspace` and `namespace`.",
            Self::Ui(UiEndpoint::PolicyDocument) => "Takes `policy` or `role`.",
            Self::Ui(UiEndpoint::CheckAlertmanager) => "Takes an Alertmanager definition as the YAML body.",
            Self::Ui(UiEndpoint::CheckRules) => "Takes a rule group as the YAML body.",
            Self::Quit | Self::Snapshot => "Only in `flotilla prometheus`.",
            _ if self.changes_dashboard() => "`aps:PutDashboard` allows it too.",
            Self::Healthy => "The liveness check.",
            Self::Ready => "The readiness check.",
            _ => "",
        }
    }
}
