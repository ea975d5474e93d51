//! What bounds the memory of each route. A route that is in no list fails the test.

use api::routes::Route;
use std::collections::BTreeSet;

/// The answer grows with the series. `reads` requests each of them.
pub(super) const SERIES: &str =
    "Query QueryRange Series Labels LabelValues QueryExemplars TsdbStatus MetricNamesStats LabelNamesCardinality
    LabelValuesCardinality ActiveSeries RemoteRead Federate ShowCostReport ShardDigest";
/// The answer grows with the text of the request, or with what was configured or announced. `reads` requests each of them.
pub(super) const DEFINITIONS: &str = "FormatQuery ParseQuery Metadata Rules GetGroups Targets TargetMetadata GetDashboard";
/// The body is a document. `reads` sends each of them one that is expensive to parse.
pub(super) const DOCUMENTS: &str = "OtlpSettings ChangeAccess PutDestinations SeekDestination PutLimits PutCeilings PutBlockedQueries
    PutIngestRules TryIngestRules Put DryRun PutCostDashboard PutDashboard PutKeepList PutPage PutGroup PutNamespace MoveGroup PutSettings
    PostSilence TestReceiver SetConfiguration CheckAccess CheckAlertmanager CheckRules CreateChosenWorkspace CreateWorkspace
    UpdateWorkspaceAlias UpdateWorkspaceConfiguration PutResourcePolicy TagResource CreateRuleGroupsNamespace PutRuleGroupsNamespace
    CreateAlertManagerDefinition PutAlertManagerDefinition CreateLoggingConfiguration UpdateLoggingConfiguration
    CreateQueryLoggingConfiguration UpdateQueryLoggingConfiguration CreateScraper UpdateScraper UpdateScraperLoggingConfiguration";
/// The body has samples. `writes` sends each of them at its limit.
const SAMPLES: &str = "RemoteWrite Http Grpc Chunks Lines";
/// The body or the answer grows with the alerts. `alertmanager::memory` tests them.
const ALERTS: &str = "Alerts ListAlerts ListGroups PostAlerts ListSilences History";
/// The answer is paged, or documented limits keep it below 16 MiB.
const BOUNDED: &str = "BuildInfo Features ActiveQueries CancelQuery DeleteSeries CleanTombstones AllQueries CancelAnyQuery ShowAccess
    ListGrants EndRuleGrant EndScraperGrant GetDestinations DeleteDestinations ShowForwardingStatus PauseDestination ResumeDestination Sts
    BeginSession EndSession DescribeSingleSignOn CompleteSingleSignOn Status Receivers GetSilence DeleteSilence Explain GetConfiguration
    DeleteConfiguration AuditRecords ShowLimits ShowCeilings WorkspaceHealth ShowUsage Config Flags RuntimeInfo WalReplay RelabelSteps
    ScrapePools OpenApi Alertmanagers DeleteGroups Backfill PlanBackfill GetSettings Get List Create Verify Forget Restore Jobs Cancel Resume ResumeRules
    AcceptGaps ShowColdTier VerifyColdDays RewriteColdDays DeriveObjectKeys ResumeColdRemoval ClusterStatus ClusterNodes ClusterShards
    ClusterOperators ClusterWorkspaces ClusterWorkspace ScaleWorkspace CancelScale RotateKey RewrapKey ConfirmTime TakeStopLease WaitToStop
    DrainNode RemoveNode MoveShard LeadShard CancelOperator CpuProfile HeapProfile NodeStatus NodeSettings NodeMetrics ReloadConfiguration
    Quit Snapshot ShowBlockedQueries PlanRecovery Recover ConfirmOriginal ResumeClone GetIngestRules GetIngestStatus ListCostDashboards
    ListDashboards DeleteDashboard GetKeepList Ready Healthy Metrics ListPages GetPage DeletePage Caller PolicyDocument ListWorkspaces
    DescribeWorkspace DeleteWorkspace DescribeWorkspaceConfiguration DescribeResourcePolicy DeleteResourcePolicy ListTagsForResource
    UntagResource ListRuleGroupsNamespaces DescribeRuleGroupsNamespace DeleteRuleGroupsNamespace DescribeAlertManagerDefinition
    DeleteAlertManagerDefinition DescribeLoggingConfiguration DeleteLoggingConfiguration DescribeQueryLoggingConfiguration
    DeleteQueryLoggingConfiguration ListScrapers GetDefaultScraperConfiguration DescribeScraper DeleteScraper
    DescribeScraperLoggingConfiguration DeleteScraperLoggingConfiguration CreateAnomalyDetector ListAnomalyDetectors PutAnomalyDetector
    DescribeAnomalyDetector DeleteAnomalyDetector ListRemovals UndoRemoval PurgeRemoval ListVersions GetVersion PurgeVersion
    TakeOverGrants ListKeptAddresses EndKeptAddresses ListDeletions UndoDeletion PurgeDeletion TestEmergencyWebhook";

/// Returns the innermost name of the endpoint of a route.
fn name_of(route: &Route) -> String {
    format!("{:?}", route.endpoint).trim_end_matches(')').rsplit('(').next().unwrap().to_owned()
}

/// Returns the name and the first route of each endpoint in `list`. Of several methods, a route that takes a body is preferred.
pub(super) fn routes_of(list: &'static str) -> impl Iterator<Item = (&'static str, &'static Route)> {
    let takes_body = |route: &&Route| crate::support::methods(route).iter().any(|method| !method.is_safe());
    list.split_whitespace().map(move |name| {
        let named = || api::routes::all().filter(move |route| name_of(route) == name);
        (name, named().find(takes_body).or_else(|| named().next()).unwrap())
    })
}

#[test]
fn c16_every_route_is_classified_by_what_bounds_its_memory() {
    let mut listed: Vec<&str> =
        [SERIES, DEFINITIONS, DOCUMENTS, SAMPLES, ALERTS, BOUNDED].into_iter().flat_map(str::split_whitespace).collect();
    listed.sort_unstable();
    let served: BTreeSet<String> = api::routes::all().map(name_of).collect();
    let unlisted: Vec<_> = served.iter().filter(|name| !listed.contains(&name.as_str())).collect();
    assert!(unlisted.is_empty(), "add {unlisted:?} to a list, and test those that can pass 16 MiB");
    assert_eq!(listed, Vec::from_iter(&served));
}

#[test]
fn every_route_and_tool_for_samples_has_a_row_in_the_benchmark() {
    use auth::Action as A;
    let of_samples = [A::QueryMetrics, A::GetSeries, A::GetLabels, A::QueryExemplars, A::GetTsdbStatus, A::RemoteWrite, A::ImportSamples];
    let by_action = api::routes::all().filter(|route| route.action.is_some_and(|action| of_samples.contains(&action))).map(name_of);
    let by_name = [SERIES, SAMPLES, "DeleteSeries CleanTombstones Backfill PlanBackfill TryIngestRules DryRun Create Restore"];
    let help = crate::support::run(crate::support::flotilla().args(["tool", "--help"])).unwrap();
    let commands = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    let tools = commands.filter_map(|line| line.strip_prefix("  ")?.split(' ').next().filter(|name| !name.is_empty()));
    let mut needed: BTreeSet<String> =
        by_name.into_iter().flat_map(str::split_whitespace).chain(tools).map(str::to_owned).chain(by_action).collect();
    let without_samples = "Status ListCostDashboards GetKeepList GetDashboard ListDashboards GetPage ListPages GetDestinations
        ShowForwardingStatus check-config check-rules test-rules help";
    needed.retain(|name| !without_samples.split_whitespace().any(|other| other == name));

    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../bench/interfaces.py");
    let rows = crate::support::run(std::process::Command::new("python3").args(["-B", script, "--list"])).unwrap();
    assert_eq!(rows.split_whitespace().map(str::to_owned).collect::<BTreeSet<_>>(), needed, "see bench/interfaces_rows.py");
}
