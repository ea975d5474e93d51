//! The gauges of Prometheus about scrape pools. They are collected on demand.

use crate::ScraperHandle;
use metrics::{describe_gauge, gauge};

const DISCOVERED: &str = "prometheus_sd_discovered_targets";
const ACTIVE: &str = "prometheus_target_scrape_pool_targets";

/// Registers the help texts with the recorder.
pub fn describe() {
    describe_gauge!(DISCOVERED, "Active and dropped targets. `config` is the job.");
    describe_gauge!(ACTIVE, "Active targets, by `scrape_job`.");
}

/// Sets the gauges of a workspace, if this node leads it.
pub fn collect(node: &ScraperHandle, workspace: &str) {
    let Some(findings) = node.leaders.get(workspace) else { return };
    for pool in findings.sizes() {
        gauge!(ACTIVE, "scrape_job" => pool.name.to_owned()).set(pool.active as f64);
        gauge!(DISCOVERED, "config" => pool.name.to_owned(), "name" => "scrape").set((pool.active + pool.dropped) as f64);
    }
}
