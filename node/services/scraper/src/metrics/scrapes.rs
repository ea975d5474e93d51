//! The metrics of scrapes. They are labelled by workspace and not by pool, so that users cannot add series.

use metrics::{counter, describe_counter, describe_gauge, gauge};

const TARGETS: &str = "flotilla_scrape_targets";
const SCRAPES: &str = "flotilla_scrapes_total";
const FAILURES: &str = "flotilla_scrape_failures_total";
const MISSED: &str = "flotilla_scrape_missed_slots_total";
const DROPPED: &str = "flotilla_scrape_dropped_samples_total";
const QUEUE_BYTES: &str = "flotilla_scrape_queue_bytes";
const SPOOL_BYTES: &str = "flotilla_scrape_spool_bytes";
const DISCOVERY_FAILURES: &str = "flotilla_scrape_discovery_failures_total";
const FAULTY_POOLS: &str = "flotilla_scrape_faulty_pools";

pub(super) fn describe() {
    describe_gauge!(
        FAULTY_POOLS,
        "On the node that leads the workspace: the jobs of `--scrape.config-file` that have problems and the pools of monitors whose \
         Kubernetes discovery has never worked, plus one if some monitors or other pools cannot be listed."
    );
    describe_gauge!(TARGETS, "Targets that this node owns, by workspace.");
    describe_counter!(SCRAPES, "Scrapes whose result was recorded, by workspace.");
    describe_counter!(FAILURES, "Scrapes that recorded `up` 0, by workspace.");
    describe_counter!(MISSED, "Slots that this node skipped because it was late, paused or cut off. Another node may have scraped them.");
    describe_counter!(DROPPED, "Scraped samples that were lost, because the write queue was full, or they expired or were damaged in it.");
    describe_gauge!(QUEUE_BYTES, "Memory of the scraped samples that wait to be written, by workspace.");
    describe_gauge!(SPOOL_BYTES, "Size of the scrapes that wait on disk for the end of an outage, by workspace.");
    describe_counter!(DISCOVERY_FAILURES, "Failures of service discovery, on the node that leads the workspace.");
}

fn count(name: &'static str, workspace: &str, amount: u64) {
    counter!(name, "workspace" => workspace.to_owned()).increment(amount);
}

/// Also creates the counters, so that `increase` sees their first step.
pub(crate) fn set_targets(workspace: &str, targets: usize) {
    gauge!(TARGETS, "workspace" => workspace.to_owned()).set(targets as f64);
    [SCRAPES, FAILURES, MISSED, DROPPED, DISCOVERY_FAILURES].into_iter().for_each(|name| count(name, workspace, 0));
}

pub(crate) fn set_faulty_pools(workspace: &str, count: usize) {
    gauge!(FAULTY_POOLS, "workspace" => workspace.to_owned()).set(count as f64);
}

pub(crate) fn count_scrape(workspace: &str, is_up: bool) {
    count(SCRAPES, workspace, 1);
    if !is_up {
        count(FAILURES, workspace, 1);
    }
}

pub(crate) fn count_missed(workspace: &str, slots: u64) {
    if slots > 0 {
        count(MISSED, workspace, slots);
    }
}

pub(crate) fn count_dropped(workspace: &str, samples: u64) {
    count(DROPPED, workspace, samples);
}

pub(crate) fn set_queue_bytes(workspace: &str, bytes: usize) {
    gauge!(QUEUE_BYTES, "workspace" => workspace.to_owned()).set(bytes as f64);
}

pub(crate) fn set_spool_bytes(workspace: &str, bytes: u64) {
    gauge!(SPOOL_BYTES, "workspace" => workspace.to_owned()).set(bytes as f64);
}

pub(crate) fn count_discovery_failure(workspace: &str) {
    count(DISCOVERY_FAILURES, workspace, 1);
}
