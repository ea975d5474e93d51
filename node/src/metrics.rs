//! The recorder of the process. Each crate defines its own metrics.

use cluster::exposition::Exposition;
use metrics::{describe_gauge, gauge};
use metrics_exporter_prometheus::PrometheusBuilder;

const BUILD_INFO: &str = "prometheus_build_info";
const MEMORY_LIMIT: &str = "flotilla_memory_limit_bytes";

/// Builds a recorder without installing it.
#[must_use]
pub fn recorder() -> Option<Exposition> {
    let seconds = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
    Some(Exposition::new(PrometheusBuilder::new().set_buckets(&seconds).ok()?.build_recorder()))
}

/// Installs the recorder of this process and describes every metric. Returns `None` if another recorder is installed already.
#[must_use]
pub fn install() -> Option<Exposition> {
    let exposition = recorder()?;
    metrics::set_global_recorder(exposition.clone()).ok()?;
    describe();
    gauge!(BUILD_INFO, "version" => env!("CARGO_PKG_VERSION"), "revision" => crate::BUILD.revision, "application" => "flotilla").set(1.0);
    gauge!(MEMORY_LIMIT).set(base::config::Machine::read().memory_bytes as f64);
    Some(exposition)
}

/// Registers the type and the help text of every metric. The reference is generated from them.
pub fn describe() {
    raft::metrics::describe();
    tsdb::metrics::describe();
    base::metrics::describe();
    cluster::metrics::describe();
    storage::metrics::describe();
    ingest::metrics::describe();
    query::metrics::describe();
    placement::metrics::describe();
    rules::metrics::describe();
    backup::metrics::describe();
    scraper::metrics::describe();
    forward::metrics::describe();
    api::metrics::describe();
    api::replacement::gauges::describe();
    describe_gauge!(
        MEMORY_LIMIT,
        "The memory of the machine, or the limit of the container or of `ulimit -m` if that is lower, at the start of the process."
    );
    describe_gauge!(BUILD_INFO, "Always 1. The labels give the version of this binary.");
}
