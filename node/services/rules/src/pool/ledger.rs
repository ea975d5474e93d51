//! The usage of this node, the reservations of its leaders, and the reports of other nodes.

use super::usage::{Fill, Usage};
use alerting::rules::AlertLoad;
use model::planted::{self, Bug};
use model::{ShardId, StoreId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a count of the replicas is used.
const CENSUS_LIFETIME: Duration = Duration::from_secs(1);
/// Leaders may reserve this much without new reports. It is a small part of the smallest pool.
pub(super) const UNREPORTED_BYTES_MAX: usize = 1 << 20;

/// What a node tells the others about its pool.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NodeReport {
    pool_bytes: usize,
    /// The applied state of its replicas, by control group.
    groups: BTreeMap<u64, Usage>,
    /// What only its leaders know: reservations and compiled silences.
    led: Usage,
}

/// A change that is reserved.
#[derive(Debug)]
pub(super) struct Growth {
    pub(super) group: ShardId,
    pub(super) workspace: String,
    pub(super) usage: Usage,
    pub(super) load: AlertLoad,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The state of this node's replicas at the last census, and the reservations that have ended since.
    groups: BTreeMap<u64, Usage>,
    compiled_bytes: usize,
    counted_at: Option<Instant>,
    reserved: BTreeMap<u64, Growth>,
    last_id: u64,
    /// What was reserved since the last reports.
    unreported_bytes: usize,
    reports: BTreeMap<StoreId, NodeReport>,
}

impl Ledger {
    pub(super) fn is_census_due(&self) -> bool {
        self.counted_at.is_none_or(|at| at.elapsed() >= CENSUS_LIFETIME)
    }

    pub(super) fn set_census(&mut self, groups: BTreeMap<u64, Usage>, compiled_bytes: usize) {
        self.groups = groups;
        self.compiled_bytes = compiled_bytes;
        self.counted_at = Some(Instant::now());
    }

    pub(super) fn reserve(&mut self, growth: Growth) -> u64 {
        self.last_id += 1;
        self.unreported_bytes = self.unreported_bytes.saturating_add(growth.usage.bytes);
        self.reserved.insert(self.last_id, growth);
        self.last_id
    }

    /// The change may or may not have been applied. A small one is assumed to be, and a large one is worth a census.
    pub(super) fn release(&mut self, id: u64) {
        let Some(growth) = self.reserved.remove(&id) else { return };
        *self.groups.entry(growth.group.0).or_default() += growth.usage;
        if growth.usage.bytes > UNREPORTED_BYTES_MAX {
            self.counted_at = None;
        }
    }

    pub(super) fn reserved_for_rules(&self, workspace: &str) -> AlertLoad {
        self.reserved.values().filter(|growth| growth.workspace == workspace).map(|growth| growth.load).sum()
    }

    pub(super) fn needs_reports(&self) -> bool {
        self.unreported_bytes > UNREPORTED_BYTES_MAX
    }

    /// Replaces the reports. A node that has not answered keeps its pool and its replicas, because it has to replay them when it returns.
    pub(super) fn set_reports(&mut self, answers: Vec<(StoreId, Option<NodeReport>)>) {
        let mut previous = std::mem::take(&mut self.reports);
        for (store, answer) in answers {
            let kept = previous.remove(&store).map(|report| NodeReport { led: Usage::default(), ..report });
            self.reports.extend(answer.or(kept).map(|report| (store, report)));
        }
        self.unreported_bytes = 0;
    }

    pub(super) fn report(&self, pool_bytes: usize) -> NodeReport {
        NodeReport { pool_bytes, groups: self.groups.clone(), led: self.led() }
    }

    /// What this node holds.
    pub(super) fn own_usage(&self) -> Usage {
        self.groups.values().copied().sum::<Usage>() + self.led()
    }

    /// Returns how full the pool is on this node, and on the others that have a replica of `group`.
    pub(super) fn fills(&self, pool_bytes: usize, group: ShardId, has_replica: impl Fn(StoreId) -> bool) -> Vec<Fill> {
        // Any replica may become the leader.
        let led_elsewhere: Usage = self.reports.values().map(|report| report.led).sum();
        let of_other = |report: &NodeReport| {
            let mut groups = report.groups.clone();
            groups.entry(group.0).or_default();
            // The count of this node is newer.
            let applied: Usage = groups.iter().map(|(id, reported)| *self.groups.get(id).unwrap_or(reported)).sum();
            Fill { pool_bytes: report.pool_bytes, used: applied + self.led() + led_elsewhere }
        };
        let others = self
            .reports
            .iter()
            .filter(|(store, _)| has_replica(**store) && !planted::is(Bug::OtherPoolsIgnored))
            .map(|(_, report)| of_other(report));
        others.chain([Fill { pool_bytes, used: self.own_usage() + led_elsewhere }]).collect()
    }

    fn led(&self) -> Usage {
        self.reserved.values().map(|growth| growth.usage).sum::<Usage>() + Usage { bytes: self.compiled_bytes, ..Usage::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mib(count: usize) -> Usage {
        Usage::of_holder(count << 20)
    }

    /// Returns the size and the usage in MiB of each pool that limits group 1. Store 3 has no replica of it.
    fn fills(ledger: &Ledger) -> Vec<[usize; 2]> {
        let all = ledger.fills(1000 << 20, ShardId(1), |store| store != StoreId(3));
        all.iter().map(|fill| [fill.pool_bytes >> 20, fill.used.bytes >> 20]).collect()
    }

    #[test]
    fn a_leader_counts_all_groups_of_each_replica_and_what_other_leaders_have_reserved() {
        let mut ledger = Ledger::default();
        ledger.set_census(BTreeMap::from([(1, mib(10)), (2, mib(20))]), 0);
        let small = NodeReport { pool_bytes: 128 << 20, groups: BTreeMap::from([(1, mib(9)), (7, mib(40))]), led: mib(3) };
        let unrelated = NodeReport { pool_bytes: 1 << 20, groups: BTreeMap::new(), led: Usage::default() };
        ledger.set_reports(vec![(StoreId(2), Some(small)), (StoreId(3), Some(unrelated))]);
        assert_eq!(fills(&ledger), [[128, 53], [1000, 33]]);

        let id = ledger.reserve(Growth { group: ShardId(1), workspace: "w".to_owned(), usage: mib(5), load: AlertLoad::default() });
        assert!(ledger.needs_reports());
        assert_eq!(fills(&ledger), [[128, 58], [1000, 38]]);
        ledger.release(id);
        assert!(ledger.is_census_due());

        ledger.set_census(BTreeMap::from([(1, mib(0))]), 0);
        ledger.set_reports(vec![(StoreId(2), None)]);
        assert_eq!(fills(&ledger), [[128, 40], [1000, 0]], "a node that is down still limits the group");
        ledger.set_reports(Vec::new());
        assert_eq!(fills(&ledger), [[1000, 0]]);
    }
}
