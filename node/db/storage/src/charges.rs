//! Charges the state of the local replicas to the ledger of the node. Apply never looks at the ledger, so it is measured from outside.

use crate::StorageHandle;
use base::memory::{Charge, Class, NodeMemory};
use base::metrics::{set_memory_share, set_memory_used};
use tsdb::Shard;

/// Series borrow as if their labels took at least this much. At midnight, each needs about as much again until the next checkpoint.
const LABEL_BYTES_MIN: u64 = 200;

/// What the replicas hold.
#[derive(Debug)]
pub(crate) struct StorageCharges {
    series: Charge,
    unflushed: Charge,
    exemplars: Charge,
    audit_log: Charge,
}

impl StorageCharges {
    pub(crate) fn new(memory: &NodeMemory) -> Self {
        let [series, unflushed, exemplars, audit_log] =
            [Class::Series, Class::UnflushedSamples, Class::Exemplars, Class::AuditLog].map(|class| memory.charge(class));
        Self { series, unflushed, exemplars, audit_log }
    }
}

/// Returns the size of the pool `heads`.
#[must_use]
pub fn series_pool_bytes(node: &StorageHandle) -> u64 {
    let shortfall = |shard: &Shard| (shard.series_in_head() * LABEL_BYTES_MIN).saturating_sub(shard.series_memory().label_bytes);
    let kept_bytes: u64 = node.shards().all().iter().map(|local| shortfall(&local.shard)).sum();
    node.cluster().memory().limit(Class::Series).saturating_sub(kept_bytes).max(node.cluster().shares().heads)
}

/// Measures the replicas, makes reads yield to them, and shows the ledger as metrics.
pub fn update(node: &StorageHandle) {
    let (mut series_bytes, mut head_bytes, mut exemplar_bytes) = (0, 0, 0);
    for local in node.shards().all() {
        series_bytes += local.shard.series_memory().bytes();
        head_bytes += local.shard.head_bytes();
        exemplar_bytes += local.shard.exemplar_bytes();
    }
    let StorageCharges { series, unflushed, exemplars, audit_log } = &node.charges;
    series.set(series_bytes);
    unflushed.set(head_bytes.saturating_sub(series_bytes));
    exemplars.set(exemplar_bytes);
    audit_log.set(node.meta_machine().map_or(0, |machine| machine.audit_bytes()));
    node.query_memory().follow_node();
    let memory = node.cluster().memory();
    memory.publish();
    set_memory_share("heads", series_pool_bytes(node));
    set_memory_used("heads", head_bytes);
    set_memory_share("scrape_series", memory.limit(Class::ScrapedSeries));
    set_memory_used("scrape_series", memory.held(Class::ScrapedSeries));
}
