//! Finds the targets that this node cannot connect to while another node can. It announces them, and they get other owners.

use crate::ScraperHandle;
use crate::hosts::Hosts;
use crate::list::Entry;
use crate::rpc::{Message, ask};
use db_client::EgressFault;
use db_client::reach::{PROBE_TIMEOUT, RECHECK_PAUSE, find_other_route};
use futures::FutureExt;
use futures::future::join_all;
use model::StoreId;
use rand::seq::SliceRandom;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The most targets that are announced. A node that lacks so many routes gives up all its targets.
const MISSING_MAX: usize = 1024;
/// How many announced targets are checked again in a round, and how many of the others are tried.
const SAMPLE_TARGETS: usize = 32;

/// Names a target in the list of a workspace. Each node takes the address and the settings from its own list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TargetKey {
    pool: String,
    id: u64,
}

/// A target of a list.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListedTarget<'a> {
    pub(crate) workspace: &'a str,
    pub(crate) pool: &'a str,
    pub(crate) entry: &'a Entry,
}

impl ListedTarget<'_> {
    /// Returns another node that connects to it, if this node does not.
    pub(crate) async fn other_route(self, node: &ScraperHandle) -> Option<StoreId> {
        let mut others = node.lists.reachable(node);
        others.shuffle(&mut rand::rng());
        others.sort_by_key(|other| other.missing_routes.affects_all);
        let others: Vec<StoreId> = others.iter().map(|other| StoreId(other.store)).collect();
        let timeout = PROBE_TIMEOUT.min(Duration::from_millis(self.entry.target.timeout_ms.unsigned_abs()));
        find_other_route(node.local.store_id(), &others, timeout, |store, timeout| self.probe_from(node, store, timeout).boxed()).await
    }

    pub(crate) async fn probe_from(self, node: &ScraperHandle, store: StoreId, timeout: Duration) -> Option<bool> {
        let message = Message::Probe(TargetKey { pool: self.pool.to_owned(), id: self.entry.id }, timeout);
        ask::<Option<bool>>(node, store, self.workspace, &message).await.ok()?
    }
}

/// Returns whether this node connects to a target, or `None` if it does not know the target or is too busy.
pub(crate) async fn probe(node: &ScraperHandle, workspace: &str, target: &TargetKey, timeout: Duration) -> Option<bool> {
    let list = node.lists.get(workspace)?;
    let pool = list.pools.get(&target.pool)?;
    node.fetcher().probe(&node.caller(&pool.spec.access), pool.spec.job(), &pool.find(target.id)?.target.url, timeout).await
}

/// Leaves the targets with this hash to other nodes.
pub(crate) fn note_missing(node: &ScraperHandle, hash: u64) {
    node.lists.edit_missing_routes(|missing| {
        if missing.targets.len() < MISSING_MAX {
            missing.targets.make_mut().insert(hash);
        }
    });
}

/// While routes are missing, finds out whether all are, and which have returned. Runs until dropped.
pub(crate) async fn run(node: Arc<ScraperHandle>) {
    let mut changes = node.lists.watch();
    loop {
        if node.lists.missing_routes().targets.is_empty() {
            changes.changed().await;
        } else {
            check(&node).await;
            tokio::time::sleep(RECHECK_PAUSE).await;
        }
    }
}

async fn check(node: &ScraperHandle) {
    let announced = node.lists.missing_routes().targets;
    let lists = node.lists.with_pools();
    let mut targets = Vec::new();
    for (workspace, list) in &lists {
        let hosts = Hosts::of(node, workspace);
        for (name, pool) in &list.pools {
            targets.extend(pool.entries().filter(|entry| hosts.of_target(entry).is_none()).map(|entry| ListedTarget {
                workspace,
                pool: name,
                entry,
            }));
        }
    }
    targets.shuffle(&mut rand::rng());
    let (missing, others): (Vec<ListedTarget<'_>>, Vec<_>) = targets.into_iter().partition(|target| announced.contains(&target.entry.hash));
    let rechecks = join_all(missing.iter().take(SAMPLE_TARGETS).map(|target| target.other_route(node)));
    let trials = join_all(others.iter().take(SAMPLE_TARGETS).map(|target| target.probe_from(node, node.local.store_id(), PROBE_TIMEOUT)));
    let (rechecks, trials) = tokio::join!(rechecks, trials);

    let remaining = missing.iter().enumerate().filter(|(index, _)| rechecks.get(*index).is_none_or(Option::is_some));
    let remaining: BTreeSet<u64> = remaining.map(|(_, target)| target.entry.hash).collect();
    // A node without egress may still reach a few targets, such as the exporters on the hosts of the cluster.
    let fails_mostly = 4 * trials.iter().filter(|connects| **connects == Some(false)).count() >= 3 * trials.len();
    let affects_all = rechecks.iter().any(Option::is_some) && (fails_mostly || announced.len() >= MISSING_MAX);
    node.lists.edit_missing_routes(|routes| {
        routes.targets.make_mut().retain(|hash| remaining.contains(hash) || !announced.contains(hash));
        routes.affects_all = affects_all;
    });
    if affects_all {
        node.local.report_egress_fault(EgressFault::Targets);
    }
}
