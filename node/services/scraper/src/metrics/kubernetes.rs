//! The metrics of Kubernetes discovery.

use metrics::{counter, describe_counter, describe_gauge, gauge};

const WATCHES: &str = "flotilla_kubernetes_watches";
const FAILURES: &str = "prometheus_sd_kubernetes_failures_total";

pub(super) fn describe() {
    describe_gauge!(WATCHES, "Watches of Kubernetes objects that this node runs.");
    describe_counter!(FAILURES, "Failed attempts to list or watch Kubernetes objects, without expired watches and missing CRDs.");
}

/// Counts a watch that starts with 1, and one that stops with -1.
pub(crate) fn count_watch(change: f64) {
    gauge!(WATCHES).increment(change);
}

pub(crate) fn count_failure() {
    counter!(FAILURES).increment(1);
}
