//! Asks other nodes about their pools, and shortens histories that take the memory of alerts.

use super::ledger::UNREPORTED_BYTES_MAX;
use super::usage::Fill;
use super::{current_ledger, fills};
use crate::alertmanager::Command;
use crate::group::{Leader, pool_report_of};
use crate::{RulesHandle, metrics};
use futures::future::{BoxFuture, join_all};
use model::{ShardId, StoreId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
/// The longest time for which a node that does not answer delays new alerts.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps the metrics of the pool and the reports of other nodes current, and shortens histories. Runs until dropped.
pub fn run(node: Arc<RulesHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = base::ticks::interval(INTERVAL);
        loop {
            rounds.tick().await;
            let used_bytes = current_ledger(&node).own_usage().total_bytes();
            metrics::set_alert_memory(used_bytes, node.alert_pool().bytes());
            let mut led = BTreeMap::<ShardId, Vec<Arc<Leader>>>::new();
            for leader in node.leaders().list() {
                led.entry(leader.group()).or_default().push(leader);
            }
            if led.keys().flat_map(|group| fills(&node, *group)).any(|fill| fill.used.total_bytes() > UNREPORTED_BYTES_MAX) {
                collect_reports(&node).await;
                let trimming = join_all(led.iter().map(|(group, leaders)| trim_histories(&node, *group, leaders)));
                // What is left is due again in the next round.
                let _ = tokio::time::timeout(INTERVAL, trimming).await;
            }
        }
    })
}

/// Asks the nodes that share a control group with this one.
pub(super) async fn collect_reports(node: &RulesHandle) {
    let meta = node.metadata.view().get();
    let own = node.local.store_id();
    let shared = meta.shards.values().filter(|record| record.is_control_group() && meta.replica_on(ShardId(record.shard), own).is_some());
    let stores: BTreeSet<StoreId> = shared.flat_map(|record| &record.replicas).map(|replica| StoreId(replica.store)).collect();
    let ask = |store: StoreId| async move {
        let report = if node.peers.health().is_reachable(store) { pool_report_of(node, store, REPORT_TIMEOUT).await } else { None };
        (store, report)
    };
    let asked: Vec<_> = stores.into_iter().filter(|store| *store != own).map(ask).collect();
    let answers = join_all(asked).await;
    node.alert_pool().ledger.lock().set_reports(answers);
}

/// Shortens the longest histories of a group, if those of all groups take too much on one of its replicas.
async fn trim_histories(node: &RulesHandle, group: ShardId, leaders: &[Arc<Leader>]) {
    // An eighth more is freed, so that not every round needs an entry.
    let excess_of = |fill: Fill| {
        let bytes_max = fill.history_bytes_max();
        (fill.used.history_bytes > bytes_max).then(|| fill.used.history_bytes - bytes_max / 8 * 7)
    };
    let Some(excess_bytes) = fills(node, group).into_iter().filter_map(excess_of).max() else { return };
    let mut sizes = Vec::new();
    node.alert_pool().visit(&mut |_, state| sizes.push(state.alertmanager.history().memory_bytes()));
    let bytes_max = level(sizes, excess_bytes);
    for leader in leaders {
        let history = leader.read(|state| state.alertmanager.history().clone());
        if history.memory_bytes() <= bytes_max {
            continue;
        }
        let command = Command::TrimHistory(history.first_within(bytes_max));
        drop(history);
        if let Err(error) = leader.propose_alertmanager(command).await {
            tracing::debug!(workspace = leader.workspace(), %error, "cannot shorten the history of alerts");
        }
    }
}

/// Returns the greatest size to which the largest of `sizes` can be cut to free `excess_bytes`.
fn level(mut sizes: Vec<usize>, excess_bytes: usize) -> usize {
    sizes.sort_unstable();
    let mut left = sizes.iter().sum::<usize>().saturating_sub(excess_bytes);
    for (index, size) in sizes.iter().enumerate() {
        let equal_share = left / (sizes.len() - index);
        if *size > equal_share {
            return equal_share;
        }
        left -= size;
    }
    usize::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_longest_histories_are_shortened() {
        assert_eq!([0, 10, 70, 140, 1000].map(|excess| level(vec![100, 5, 50, 0], excess)), [usize::MAX, 90, 40, 5, 0]);
    }
}
