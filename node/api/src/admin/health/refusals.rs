//! The work that nodes refuse or delay for lack of a shared resource: who is refused, and why.
//!
//! Unlike a limit that an operator has set, this makes the cluster degraded.

use super::observe::Observations;
use super::problem::{Activity, Kind, Problem};
use crate::ApiHandle;
use api_types::status;
use meta::MetaState;
use proto::node::{RefusalCause, RefusedSeries, WorkspaceRefusal};
use storage::shard::allowance::SeriesRefusal;
use storage::shard::growth::Culprit;
use tsdb::verdict::MemoryCause;

/// Refusals in a ping reply.
const REPORTED_MAX: usize = 64;
/// Longer names are not reported.
const NAME_BYTES_MAX: usize = 256;

/// How the status presents a cause.
struct Explanation {
    kind: Kind,
    cannot: &'static [Activity],
    /// Follows the name of the workspace.
    predicate: &'static str,
}

fn explain(cause: RefusalCause) -> Option<Explanation> {
    let series = |predicate| Explanation { kind: Kind::SeriesRefused, cannot: &[Activity::AddSeries], predicate };
    Some(match cause {
        RefusalCause::Unspecified => return None,
        RefusalCause::SeriesGrowth => series("is short of series memory, and refuses new series of the metric or job that grew most"),
        RefusalCause::SeriesFairShare => series("refuses new series, because it has used its fair share of series memory"),
        RefusalCause::SeriesOverrun => series("refuses new series, because it is among the largest on a node with more series than memory"),
        RefusalCause::SeriesLargerWorkspace => series("refuses new series, because a larger workspace has taken the series memory"),
        RefusalCause::WriteMemory => Explanation {
            kind: Kind::WritesRefused,
            cannot: &[],
            predicate: "sends more than a node has memory for, and some writes get 503",
        },
        RefusalCause::QueryQueue => Explanation {
            kind: Kind::QueriesRefused,
            cannot: &[],
            predicate: "sends more queries than a node can queue, and some are refused",
        },
    })
}

/// Returns what this node has recently refused.
pub(super) fn report(node: &ApiHandle) -> Vec<WorkspaceRefusal> {
    let shards = node.storage().shards().all();
    let series =
        shards.iter().flat_map(|local| local.allowance.refusals().into_iter().map(|one| of_series(local.workspace.as_str(), &one)));
    let of_cause = |cause: RefusalCause| move |workspace| WorkspaceRefusal { workspace, cause: cause.into(), series: None };
    let writes = node.ingest().memory_refusals().workspaces().into_iter().map(of_cause(RefusalCause::WriteMemory));
    let queries = node.query().refused().workspaces().into_iter().map(of_cause(RefusalCause::QueryQueue));
    distinct(series.chain(writes).chain(queries)).into_iter().take(REPORTED_MAX).collect()
}

fn of_series(workspace: &str, refusal: &SeriesRefusal) -> WorkspaceRefusal {
    let cause = match refusal.cause {
        MemoryCause::FairShare => RefusalCause::SeriesFairShare,
        MemoryCause::Growth => RefusalCause::SeriesGrowth,
        MemoryCause::Overrun => RefusalCause::SeriesOverrun,
        MemoryCause::LargerWorkspace => RefusalCause::SeriesLargerWorkspace,
    };
    let is_short =
        |culprit: &&Culprit| culprit.metric.iter().chain(&culprit.job).chain([&culprit.label]).all(|name| name.len() <= NAME_BYTES_MAX);
    let series = refusal.culprit.as_ref().filter(is_short).map(|culprit| RefusedSeries {
        metric: culprit.metric.as_deref().map(str::to_owned),
        job: culprit.job.as_deref().filter(|job| !job.is_empty()).map(str::to_owned),
        label: culprit.label.to_string(),
    });
    WorkspaceRefusal { workspace: workspace.to_owned(), cause: cause.into(), series }
}

/// Sorts refusals and removes the repetitions of several shards and nodes, which may disagree about the label.
fn distinct(refusals: impl Iterator<Item = WorkspaceRefusal>) -> Vec<WorkspaceRefusal> {
    let key = |one: &WorkspaceRefusal| {
        (one.workspace.clone(), one.cause, one.series.as_ref().map(|series| (series.metric.clone(), series.job.clone())))
    };
    let mut refusals: Vec<_> = refusals.collect();
    refusals.sort_by_cached_key(key);
    refusals.dedup_by_key(|one| key(one));
    refusals
}

/// Returns one problem for each refusal that a node reports.
pub(super) fn problems(meta: &MetaState, seen: &Observations) -> impl Iterator<Item = Problem> {
    let reported = seen.reports.values().flat_map(|health| &health.refusals).filter(|one| meta.workspaces.contains_key(&one.workspace));
    distinct(reported.cloned()).into_iter().filter_map(|refusal| {
        let Explanation { kind, cannot, predicate } = explain(refusal.cause())?;
        let problem = Problem::new(kind, format!("Workspace {} {predicate}.", refusal.workspace));
        let series = refusal.series.map(|RefusedSeries { metric, job, label }| status::RefusedSeries { metric, job, label });
        Some(Problem { is_refusal: true, series, ..problem.preventing(cannot, [refusal.workspace].into()) })
    })
}

/// Returns a sentence that names the series.
pub(super) fn describe(series: &status::RefusedSeries) -> String {
    let metric = series.metric.iter().map(|metric| format!("the metric {metric:?}"));
    let names: Vec<String> = metric.chain(series.job.iter().map(|job| format!("the job {job:?}"))).collect();
    format!("That is {}, whose label {:?} has the most values.", names.join(" in "), series.label)
}
