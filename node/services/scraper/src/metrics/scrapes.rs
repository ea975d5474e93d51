//! The metrics of scrapes. They are labelled by workspace and not by pool, so that users cannot add series.

use db_client::duty::{Duty, Loss};
use db_client::scrape::ScrapeLimit;
use metrics::{counter, describe_counter, describe_gauge, gauge};

const TARGETS: &str = "flotilla_scrape_targets";
const SLOWED_TARGETS: &str = "flotilla_scrape_slowed_targets";
const SCRAPES: &str = "flotilla_scrapes_total";
const FAILURES: &str = "flotilla_scrape_failures_total";
const MISSED: &str = "flotilla_scrape_missed_slots_total";
const DROPPED: &str = "flotilla_scrape_dropped_samples_total";
const QUEUE_BYTES: &str = "flotilla_scrape_queue_bytes";
const SPOOL_BYTES: &str = "flotilla_scrape_spool_bytes";
const DISCOVERY_FAILURES: &str = "flotilla_scrape_discovery_failures_total";
const FAULTY_POOLS: &str = "flotilla_scrape_faulty_pools";
const REFRESH_FAILURES: &str = "prometheus_sd_refresh_failures_total";
const INVALID_TARGETS: &str = "prometheus_target_sync_failed_total";
const OVER_TARGETS: &str = "prometheus_target_scrape_pool_exceeded_target_limit_total";
const OVER_LABELS: &str = "prometheus_target_scrape_pool_exceeded_label_limits_total";
const OVER_BODY_SIZE: &str = "prometheus_target_scrapes_exceeded_body_size_limit_total";
const OVER_SAMPLES: &str = "prometheus_target_scrapes_exceeded_sample_limit_total";
const OVER_BUCKETS: &str = "prometheus_target_scrapes_exceeded_native_histogram_bucket_limit_total";

/// The counters of dropped work.
pub const LOSSES: [Loss; 2] = [
    Loss { counter: MISSED, duty: Duty::Scrapes, what: "a slot of a target that was skipped", is_tolerated: true },
    Loss { counter: DROPPED, duty: Duty::Scrapes, what: "a scrape that was dropped before it was stored", is_tolerated: false },
];

pub(super) fn describe() {
    describe_gauge!(
        FAULTY_POOLS,
        "On the node that leads the workspace: the jobs of `--scrape.config-file` that have problems and the pools of monitors whose \
         Kubernetes discovery has never worked, plus one if some monitors or other pools cannot be listed."
    );
    describe_gauge!(TARGETS, "Targets that this node owns, by workspace.");
    describe_gauge!(
        SLOWED_TARGETS,
        "Of those, the targets that it scrapes less often than configured, because of `--scrape.max-fast-rate`."
    );
    describe_counter!(SCRAPES, "Scrapes whose result was recorded, by workspace.");
    describe_counter!(FAILURES, "Scrapes that recorded `up` 0, by workspace.");
    describe_counter!(MISSED, "Slots that this node skipped because it was late, paused or cut off. Another node may have scraped them.");
    describe_counter!(DROPPED, "Scraped samples that were lost, because the write queue was full, or they expired or were damaged in it.");
    describe_gauge!(QUEUE_BYTES, "Memory of the scraped samples that wait to be written, by workspace.");
    describe_gauge!(SPOOL_BYTES, "Size of the scrapes that wait on disk for the end of an outage, by workspace.");
    describe_counter!(DISCOVERY_FAILURES, "Failures of service discovery, on the node that leads the workspace.");
    describe_counter!(REFRESH_FAILURES, "Failed refreshes of discovery other than Kubernetes, without labels.");
    describe_counter!(INVALID_TARGETS, "Errors about invalid targets, counted at each update of any pool.");
    describe_counter!(OVER_TARGETS, "Scrapes that failed because of `target_limit`.");
    describe_counter!(OVER_LABELS, "Scrapes that failed because of a limit of labels.");
    describe_counter!(OVER_BODY_SIZE, "Scrapes that failed because of the size of their body.");
    describe_counter!(OVER_SAMPLES, "Scrapes that failed because of `sample_limit`.");
    describe_counter!(OVER_BUCKETS, "Scrapes that failed because of `native_histogram_bucket_limit`.");
}

fn count(name: &'static str, workspace: &str, amount: u64) {
    counter!(name, "workspace" => workspace.to_owned()).increment(amount);
}

/// Also creates the counters, so that `increase` sees their first step.
pub(crate) fn set_targets(workspace: &str, targets: usize) {
    gauge!(TARGETS, "workspace" => workspace.to_owned()).set(targets as f64);
    let of_prometheus = [INVALID_TARGETS, OVER_TARGETS, OVER_LABELS, OVER_BODY_SIZE, OVER_SAMPLES, OVER_BUCKETS];
    [SCRAPES, FAILURES, MISSED, DROPPED, DISCOVERY_FAILURES].into_iter().chain(of_prometheus).for_each(|name| count(name, workspace, 0));
}

pub(crate) fn set_slowed_targets(workspace: &str, targets: usize) {
    gauge!(SLOWED_TARGETS, "workspace" => workspace.to_owned()).set(targets as f64);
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

pub(crate) fn count_refresh(has_failed: bool) {
    counter!(REFRESH_FAILURES).increment(has_failed.into());
}

pub(crate) fn count_invalid_targets(workspace: &str, errors: usize) {
    count(INVALID_TARGETS, workspace, errors as u64);
}

pub(crate) fn count_exceeded(workspace: &str, limit: ScrapeLimit) {
    let name = match limit {
        ScrapeLimit::Targets => OVER_TARGETS,
        ScrapeLimit::BodySize => OVER_BODY_SIZE,
        ScrapeLimit::Samples => OVER_SAMPLES,
        ScrapeLimit::Labels => OVER_LABELS,
        ScrapeLimit::Buckets => OVER_BUCKETS,
    };
    count(name, workspace, 1);
}
