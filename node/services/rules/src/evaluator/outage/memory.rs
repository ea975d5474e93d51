//! What the leader of a workspace remembers of a fallback, until the rules have recovered from its outage.

use super::RuleTurn;
use model::{Labels, StoreId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// No alert is resolved for this long after samples in memory may have been lost. New ones then fill the shortest ranges.
const REFILL_MS: i64 = 120_000;

#[derive(Debug, Default)]
pub(super) struct FallbackMemory {
    /// Whether the groups have fallen back, under this leader or an earlier one.
    pub(super) has_happened: bool,
    /// The keys of the targets that were seen to be gone. A fallback can outlast the scraper's memory of them.
    pub(super) gone_targets: BTreeSet<u64>,
    /// When samples in memory may last have been lost: with the previous leader, or with a node that has stopped or did not answer.
    pub(super) lost_ms: Option<Timestamp>,
    /// When a node that has acted without the control group handed over.
    pub(super) copy_ms: Option<Timestamp>,
    /// By key, what took part in the last slot of each rule that alerts depend on.
    pub(super) turns: BTreeMap<u64, RuleTurn>,
    /// The process on each reachable node.
    processes: Option<BTreeMap<StoreId, u64>>,
}

impl FallbackMemory {
    pub(super) fn note_processes(&mut self, processes: BTreeMap<StoreId, u64>, now_ms: Timestamp) {
        if self.processes.iter().flatten().any(|(store, process)| processes.get(store) != Some(process)) {
            self.lost_ms = Some(now_ms);
        }
        self.processes = Some(processes);
    }

    pub(super) fn is_frozen(&self, rule: u64, series: &Labels) -> bool {
        self.turns.get(&rule).is_some_and(|turn| turn.of(series).is_none())
    }

    /// Whether an empty result at this time can be due to lost samples.
    pub(super) fn is_refilling(&self, time_ms: Timestamp) -> bool {
        self.lost_ms.is_some_and(|lost_ms| time_ms < lost_ms + REFILL_MS)
    }
}
