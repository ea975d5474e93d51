//! The metrics of the operator's files. Only nodes that have such a file report them.

use metrics::{describe_gauge, gauge};

const RELOAD_SUCCESSFUL: &str = "prometheus_config_last_reload_successful";
const RELOAD_SUCCESS_SECONDS: &str = "prometheus_config_last_reload_success_timestamp_seconds";
const WARNINGS: &str = "flotilla_scrape_config_warnings";
const UNAPPLIED: &str = "flotilla_scrape_config_unapplied";

pub(super) fn describe() {
    describe_gauge!(RELOAD_SUCCESSFUL, "1 if this node uses the latest content of its prometheus.yml and its sources file.");
    describe_gauge!(RELOAD_SUCCESS_SECONDS, "Time at which this node last loaded one of these files.");
    describe_gauge!(WARNINGS, "Parts of this node's prometheus.yml that have no effect.");
    describe_gauge!(UNAPPLIED, "Rule files and sections of prometheus.yml that this node, as the leader, could not store.");
}

pub(crate) fn set_reload(is_successful: bool, loaded_ms: i64, warnings: usize) {
    gauge!(RELOAD_SUCCESSFUL).set(f64::from(u8::from(is_successful)));
    gauge!(RELOAD_SUCCESS_SECONDS).set(loaded_ms as f64 / 1000.0);
    gauge!(WARNINGS).set(warnings as f64);
}

pub(crate) fn set_unapplied(problems: usize) {
    gauge!(UNAPPLIED).set(problems as f64);
}
