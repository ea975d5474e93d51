//! What each route does to series, and under which other names policies can deny it.
//!
//! [`effect`] has no arm for unknown endpoints, so a new endpoint does not compile until it is classified.

use crate::routes::{
    AlertmanagerEndpoint, BackupEndpoint, ColdEndpoint, Endpoint, GrantEndpoint, IngestRulesEndpoint, Operation, PrometheusEndpoint,
    ReadEndpoint, RetentionEndpoint, RulerEndpoint, UndoEndpoint,
};
use auth::Action;

/// What a route does to the series and alerts of its workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// It neither shows nor changes any, or it belongs to the cluster and not to a workspace.
    None,
    /// Its handler shows only what is in the caller's read scope.
    ReadsInScope,
    /// Its handler takes only what is in the caller's write scope.
    WritesInScope,
    /// It can show names, labels or counts of any series.
    ReadsAll,
    /// It can change any series or alert, or who may access them.
    ChangesAll,
}

/// Classifies the endpoint of a route whose action is `action`.
pub(crate) fn effect(endpoint: Endpoint, action: Action) -> Effect {
    use Endpoint as E;
    match endpoint {
        E::ShowCostReport => Effect::ReadsAll,
        E::RemoteWrite | E::Otlp(_) | E::Import(_) => Effect::WritesInScope,
        E::ShowUsage | E::IngestRules(IngestRulesEndpoint::TryIngestRules) | E::Retention(RetentionEndpoint::DryRun) => Effect::ReadsAll,
        E::IngestRules(IngestRulesEndpoint::GetIngestStatus) => Effect::ReadsAll,
        E::PutLimits | E::IngestRules(IngestRulesEndpoint::PutIngestRules) | E::Retention(RetentionEndpoint::Put) => Effect::ChangesAll,
        E::OtlpSettings if !action.is_read() => Effect::ChangesAll,
        // The name and the queries of a page can have the labels of any series.
        E::Page(_) if action.is_read() => Effect::ReadsAll,
        E::Page(_) => Effect::ChangesAll,
        E::Readers(_) if action.is_read() => Effect::ReadsAll,
        E::Readers(_) => Effect::ChangesAll,
        // The handler decides on each entry as on a request for its current form.
        E::Undo(_) if action.is_read() => Effect::None,
        E::Undo(_) => Effect::ChangesAll,
        E::Grants(GrantEndpoint::ListGrants | GrantEndpoint::EndScraperGrant) => Effect::None,
        E::Grants(GrantEndpoint::ListKeptAddresses | GrantEndpoint::EndKeptAddresses) => Effect::None,
        E::Grants(GrantEndpoint::EndRuleGrant | GrantEndpoint::TakeOverGrants) => Effect::ChangesAll,
        // A destination gets all series, and its refusals quote their labels.
        E::Forwarding(_) => Effect::ReadsAll,
        E::Prometheus(endpoint) => of_prometheus(endpoint),
        E::Read(endpoint) => of_read(endpoint),
        E::Ruler(endpoint) => of_ruler(endpoint),
        E::Alertmanager(endpoint) => of_alertmanager(endpoint),
        E::Control(operation) => of_control(operation),
        // The text of a rule can have the labels of any series.
        E::IngestRules(IngestRulesEndpoint::GetIngestRules) | E::Retention(RetentionEndpoint::Get) => Effect::ReadsAll,
        E::OtlpSettings | E::ShowLimits | E::WorkspaceHealth | E::Ui(_) => Effect::None,
        E::AllQueries | E::CancelAnyQuery | E::ShowAccess | E::ChangeAccess | E::Sts | E::SignIn(_) | E::AuditRecords => Effect::None,
        E::Cluster(_) | E::ShardDigest | E::ShowBlockedQueries | E::PutBlockedQueries | E::CreateChosenWorkspace => Effect::None,
        E::ReloadConfiguration | E::Quit | E::Snapshot | E::Cold(_) | E::Debug(_) => Effect::None,
        E::ShowCeilings | E::PutCeilings | E::Recovery(_) | E::Backup(_) | E::Ready | E::Healthy | E::Metrics => Effect::None,
    }
}

fn of_prometheus(endpoint: PrometheusEndpoint) -> Effect {
    use PrometheusEndpoint as E;
    match endpoint {
        E::Query | E::QueryRange | E::Series | E::Labels | E::LabelValues | E::QueryExemplars => Effect::ReadsInScope,
        E::Metadata | E::TsdbStatus | E::LabelNamesCardinality | E::LabelValuesCardinality | E::ActiveSeries => Effect::ReadsAll,
        E::ActiveQueries | E::MetricNamesStats => Effect::ReadsAll,
        E::DeleteSeries | E::CleanTombstones | E::CancelQuery => Effect::ChangesAll,
        E::BuildInfo | E::FormatQuery | E::ParseQuery | E::Features => Effect::None,
    }
}

fn of_read(endpoint: ReadEndpoint) -> Effect {
    use ReadEndpoint as E;
    match endpoint {
        E::RemoteRead | E::Federate | E::Targets | E::TargetMetadata | E::ScrapePools => Effect::ReadsInScope,
        E::RelabelSteps => Effect::ReadsAll,
        // A restricted caller gets the settings of the workspace in place of the operator's file.
        E::Config => Effect::ReadsInScope,
        E::Flags | E::RuntimeInfo | E::WalReplay | E::OpenApi => Effect::None,
    }
}

fn of_ruler(endpoint: RulerEndpoint) -> Effect {
    use RulerEndpoint as E;
    match endpoint {
        E::Rules | E::Alerts | E::Alertmanagers | E::GetGroups | E::PlanBackfill => Effect::ReadsAll,
        E::PutGroup | E::PutNamespace | E::DeleteGroups | E::MoveGroup | E::Backfill | E::PutSettings => Effect::ChangesAll,
        E::GetSettings => Effect::None,
    }
}

fn of_alertmanager(endpoint: AlertmanagerEndpoint) -> Effect {
    use AlertmanagerEndpoint as E;
    match endpoint {
        E::PostAlerts => Effect::WritesInScope,
        E::ListAlerts | E::ListGroups | E::History | E::Explain | E::ListSilences | E::GetSilence => Effect::ReadsAll,
        E::PostSilence | E::DeleteSilence | E::SetConfiguration | E::DeleteConfiguration | E::TestReceiver => Effect::ChangesAll,
        E::Status | E::Receivers | E::GetConfiguration => Effect::None,
    }
}

fn of_control(operation: Operation) -> Effect {
    use Operation as O;
    match operation {
        O::DeleteWorkspace | O::UpdateWorkspaceConfiguration | O::PutResourcePolicy | O::DeleteResourcePolicy => Effect::ChangesAll,
        O::CreateRuleGroupsNamespace | O::PutRuleGroupsNamespace | O::DeleteRuleGroupsNamespace => Effect::ChangesAll,
        O::CreateAlertManagerDefinition | O::PutAlertManagerDefinition | O::DeleteAlertManagerDefinition => Effect::ChangesAll,
        O::CreateAnomalyDetector | O::PutAnomalyDetector | O::DeleteAnomalyDetector => Effect::ChangesAll,
        O::CreateScraper | O::UpdateScraper | O::DeleteScraper => Effect::ChangesAll,
        O::CreateWorkspace | O::ListWorkspaces | O::DescribeWorkspace | O::UpdateWorkspaceAlias => Effect::None,
        O::DescribeWorkspaceConfiguration | O::DescribeResourcePolicy | O::DescribeAlertManagerDefinition => Effect::None,
        // The status in the list can quote a rule.
        O::ListRuleGroupsNamespaces | O::DescribeRuleGroupsNamespace => Effect::ReadsAll,
        O::ListAnomalyDetectors | O::DescribeAnomalyDetector => Effect::None,
        O::ListTagsForResource | O::TagResource | O::UntagResource => Effect::None,
        O::CreateLoggingConfiguration | O::UpdateLoggingConfiguration | O::DescribeLoggingConfiguration => Effect::None,
        O::CreateQueryLoggingConfiguration | O::UpdateQueryLoggingConfiguration | O::DescribeQueryLoggingConfiguration => Effect::None,
        O::DeleteLoggingConfiguration | O::DeleteQueryLoggingConfiguration => Effect::None,
        O::ListScrapers | O::GetDefaultScraperConfiguration | O::DescribeScraper => Effect::None,
        O::DescribeScraperLoggingConfiguration | O::UpdateScraperLoggingConfiguration | O::DeleteScraperLoggingConfiguration => {
            Effect::None
        }
    }
}

/// Returns the other actions whose denial denies a request. `is_new` says that the definition that it names does not exist.
///
/// A route that creates or replaces always counts as replacing, because this node may not know of a new definition yet.
pub(crate) fn aliases(endpoint: Endpoint, has_group: bool, is_new: bool) -> &'static [Action] {
    use Action as A;
    use RulerEndpoint as R;
    match endpoint {
        Endpoint::Read(ReadEndpoint::RemoteRead) => &[A::RemoteRead],
        Endpoint::Otlp(_) => &[A::WriteOtlp],
        // A restored copy, and an import with the workspace's keys, make its samples readable under another name.
        Endpoint::Backup(BackupEndpoint::Restore) | Endpoint::Cold(ColdEndpoint::DeriveObjectKeys) => &[A::QueryMetrics],
        Endpoint::Alertmanager(AlertmanagerEndpoint::SetConfiguration) if is_new => &[A::CreateAlertManagerDefinition],
        Endpoint::Ruler(R::GetGroups | R::Rules) => &[A::DescribeRuleGroupsNamespace],
        // Rules run without a principal. They query and write series on behalf of whoever stored them.
        Endpoint::Ruler(R::PutGroup | R::PutNamespace) if is_new => {
            &[A::PutRuleGroupsNamespace, A::CreateRuleGroupsNamespace, A::QueryMetrics, A::RemoteWrite]
        }
        Endpoint::Ruler(R::PutGroup | R::PutNamespace | R::MoveGroup | R::Backfill | R::PlanBackfill) => {
            &[A::PutRuleGroupsNamespace, A::QueryMetrics, A::RemoteWrite]
        }
        // The settings decide where the alerts of rules are sent.
        Endpoint::Ruler(R::PutSettings) => &[A::QueryMetrics],
        // Deleting a group rewrites its namespace, or deletes it with the last group.
        Endpoint::Ruler(R::DeleteGroups) if has_group => &[A::DeleteRuleGroupsNamespace, A::PutRuleGroupsNamespace],
        Endpoint::Ruler(R::DeleteGroups) | Endpoint::Undo(UndoEndpoint::PurgeVersion) => &[A::DeleteRuleGroupsNamespace],
        Endpoint::Control(Operation::DescribeRuleGroupsNamespace) => &[A::GetRulerConfig],
        Endpoint::Control(Operation::CreateRuleGroupsNamespace | Operation::PutRuleGroupsNamespace) => {
            &[A::PutRulerConfig, A::QueryMetrics, A::RemoteWrite]
        }
        Endpoint::Control(Operation::DeleteRuleGroupsNamespace) => &[A::DeleteRulerConfig],
        _ if endpoint.changes_dashboard() => &[A::PutDashboard],
        _ => &[],
    }
}
