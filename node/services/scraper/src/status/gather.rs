//! Gathers the status: problems and dropped targets from the leader, targets from this node's list, and outcomes from their owners.

use super::{Filter, Outcome, Outcomes, PoolStatus, Report, Status, TargetStatus};
use crate::definitions::Problem;
use crate::hosts::Hosts;
use crate::list::{List, ListedPool};
use crate::rpc::{Message, ask, ask_leader};
use crate::scheduler::{Owners, fit_others};
use crate::supervisor::scraped_workspaces;
use crate::{ScraperHandle, sync};
use db_client::CallError;
use futures::future::{BoxFuture, join_all};
use model::StoreId;
use model::time::format_duration;
use scrape_config::source::Access;
use std::collections::{BTreeMap, BTreeSet, HashMap};

const DELAYED: &str = "its samples other than up are delayed, because the workspace is at its ingestion_rate and smaller jobs go first";

/// Gathers the status. A workspace that has nothing to scrape has an empty one.
///
/// # Errors
/// The leader of the workspace does not answer.
pub fn gather<'a>(node: &'a ScraperHandle, workspace: &'a str, filter: &'a Filter) -> BoxFuture<'a, Result<Status, CallError>> {
    Box::pin(async move {
        let is_scraped = scraped_workspaces(node).contains(workspace);
        if !is_scraped && sync::holders_of_newer(node, &node.lists.reachable(node), workspace).is_none() {
            return Ok(Status::default());
        }
        node.messenger.ensure_control_group(workspace).await?;
        let mut report: Report = ask_leader(node, workspace, &Message::Report(filter.clone())).await?;
        let meta = node.metadata.view().get();
        let names: BTreeMap<StoreId, String> = meta.stores.iter().map(|(id, store)| (StoreId(*id), store.report.name.clone())).collect();
        let name = |store: StoreId| names.get(&store).cloned().unwrap_or_else(|| store.to_string());
        if is_scraped && !report.is_configured {
            let message = "this node leads the workspace, but has no scrape configuration for it".to_owned();
            report.problems.push(Problem { subject: name(StoreId(report.store)), message });
        }
        if node.lists.get(workspace).map(|list| list.version) < report.version {
            sync::fetch(node, StoreId(report.store), workspace).await?;
        }
        let Some(list) = node.lists.get(workspace) else { return Ok(Status { problems: report.problems, ..Status::default() }) };
        let planned = node.scheduler.owners(workspace);
        let owners =
            planned.unwrap_or_else(|| Owners::new(node.local.store_id(), node.local.is_fit(), &fit_others(node), workspace, list.version));

        let owners = owners.with_hosts(Hosts::of(node, workspace));
        let mut delayed = BTreeSet::new();
        for announced in node.lists.reachable(node).into_iter().chain([node.lists.announcement(node).into()]) {
            delayed.extend(announced.delayed_pools.get(workspace).into_iter().flatten().cloned());
            let Some(floor_ms) = announced.floors_ms.get(workspace) else { continue };
            report.problems.extend(slowed_pools(&list, *floor_ms, &name(StoreId(announced.store))));
        }
        report.problems.extend(delayed.into_iter().map(|subject| Problem { subject, message: DELAYED.to_owned() }));
        let mut asked = BTreeSet::new();
        if filter.active && !list.pools.is_empty() {
            let placed = list.pools.values().flat_map(ListedPool::entries).filter(|entry| owners.hosts().of_target(entry).is_some());
            asked.extend(owners.stores().iter().copied().chain(placed.filter_map(|entry| owners.of_target(entry))));
        }
        let (mut outcomes, mut missing_nodes) = (HashMap::<u64, Outcome>::new(), Vec::new());
        for (store, result) in asked.iter().zip(join_all(asked.iter().map(|store| outcomes_of(node, *store, workspace, filter))).await) {
            missing_nodes.extend(result.is_err().then(|| name(*store)));
            // After a handover, the previous owner has the latest outcome until the next slot.
            for (id, outcome) in result.unwrap_or_default() {
                if outcomes.get(&id).is_none_or(|known| known.last.time_ms < outcome.last.time_ms) {
                    outcomes.insert(id, outcome);
                }
            }
        }
        let filter = filter.clone();
        let assemble = move || Status { missing_nodes, ..assemble(&list, report, &filter, outcomes, &owners, &names) };
        base::task::blocking(assemble).await.map_err(CallError::unavailable)
    })
}

/// Names the pools that a node scrapes less often than they ask for.
fn slowed_pools(list: &List, floor_ms: i64, node: &str) -> Vec<Problem> {
    let is_slowed =
        |pool: &ListedPool| pool.spec.access != Access::Operator && pool.entries().any(|entry| entry.target.interval_ms < floor_ms);
    let message = format!(
        "node {node} scrapes it only every {}, because the fast jobs of the workspace exceed their share of --scrape.max-fast-rate",
        format_duration(floor_ms)
    );
    list.pools
        .iter()
        .filter(|(_, pool)| is_slowed(pool))
        .map(|(name, _)| Problem { subject: name.clone(), message: message.clone() })
        .collect()
}

async fn outcomes_of(node: &ScraperHandle, store: StoreId, workspace: &str, filter: &Filter) -> Result<Vec<(u64, Outcome)>, CallError> {
    let (mut all, mut next) = (Vec::new(), Some(0));
    while let Some(from) = next {
        let page: Outcomes = ask(node, store, workspace, &Message::Outcomes(filter.clone(), from)).await?;
        all.extend(page.targets);
        next = page.next;
    }
    Ok(all)
}

fn assemble(
    list: &List,
    mut report: Report,
    filter: &Filter,
    mut outcomes: HashMap<u64, Outcome>,
    owners: &Owners,
    names: &BTreeMap<StoreId, String>,
) -> Status {
    let mut pools = Vec::new();
    for (name, pool) in list.pools.iter().filter(|(name, _)| filter.has_pool(name)) {
        let mut active = Vec::new();
        for entry in pool.entries().filter(|_| filter.active) {
            let (last, metadata) = outcomes.remove(&entry.id_in(name)).map(|outcome| (outcome.last, outcome.metadata)).unzip();
            active.push(TargetStatus {
                target: entry.complete_target(),
                node: owners.of_target(entry).and_then(|store| names.get(&store).cloned()),
                host: owners.hosts().of_target(entry).map(str::to_owned),
                last,
                metadata: metadata.unwrap_or_default(),
            });
        }
        active.sort_by(|a, b| (&a.target.labels, &a.target.url).cmp(&(&b.target.labels, &b.target.url)));
        let dropped = report.dropped.remove(name).unwrap_or_default();
        let job = std::sync::Arc::clone(pool.spec.job());
        pools.push(PoolStatus { name: name.clone(), job, active, dropped: dropped.labels, dropped_count: dropped.count });
    }
    Status { pools, problems: report.problems, missing_nodes: Vec::new() }
}
