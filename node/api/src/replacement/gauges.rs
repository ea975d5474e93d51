//! The metrics of Prometheus that describe one server. They are collected on demand, for the workspace of `prometheus.yml`.

use crate::{ApiHandle, health};
use base::config::Replacement;
use cluster::exposition::{ALL_WORKSPACES, Detail};
use metrics::{counter, describe_counter, describe_gauge, gauge};
use storage::retention::size::StoredSize;

const READY: &str = "prometheus_ready";
const QUERIES: &str = "prometheus_engine_queries";
const QUERIES_MAX: &str = "prometheus_engine_queries_concurrent_max";
const HEAD_SERIES: &str = "prometheus_tsdb_head_series";
const APPENDED: &str = "prometheus_tsdb_head_samples_appended_total";
const NEWEST_MS: &str = "prometheus_tsdb_head_max_time";
const NEWEST: &str = "prometheus_tsdb_head_max_time_seconds";
const OLDEST_MS: &str = "prometheus_tsdb_lowest_timestamp";
const OLDEST: &str = "prometheus_tsdb_lowest_timestamp_seconds";
const NEWEST_TO_FORWARD: &str = "prometheus_remote_storage_highest_timestamp_in_seconds";
const PART_BYTES: &str = "prometheus_tsdb_storage_blocks_bytes";
const LOG_BYTES: &str = "prometheus_tsdb_wal_storage_size_bytes";
const LIMIT_BYTES: &str = "prometheus_tsdb_retention_limit_bytes";
const LIMIT_SECONDS: &str = "prometheus_tsdb_retention_limit_seconds";
const SIZE_RETENTIONS: &str = "prometheus_tsdb_size_retentions_total";

/// Registers the help texts with the recorder.
pub fn describe() {
    describe_gauge!(READY, "1 if the node is ready.");
    describe_gauge!(QUERIES, "Queries that run or wait.");
    describe_gauge!(QUERIES_MAX, "The value of `--query.max-concurrency`.");
    describe_gauge!(HEAD_SERIES, "Series in memory.");
    describe_counter!(APPENDED, "Samples stored since the workspace was created, without imports. It has `workspace`, and no `type`.");
    describe_gauge!(NEWEST_MS, "Time of the newest sample, in milliseconds.");
    describe_gauge!(NEWEST, "Time of the newest sample.");
    describe_gauge!(OLDEST_MS, "A time before which there is no sample, in milliseconds.");
    describe_gauge!(OLDEST, "A time before which there is no sample.");
    describe_gauge!(NEWEST_TO_FORWARD, "Time of the newest sample, with the label `workspace`.");
    describe_gauge!(PART_BYTES, "Size of the stored days.");
    describe_gauge!(LOG_BYTES, "Size of the log since the last checkpoint.");
    describe_gauge!(LIMIT_BYTES, "The configured size limit, or 0.");
    describe_gauge!(LIMIT_SECONDS, "The retention time.");
    describe_counter!(SIZE_RETENTIONS, "Times that the size limit has deleted days.");
    rules::evaluator::gauges::describe();
    scraper::metrics::pools::describe();
}

/// Returns the metrics in the text format. A node of `flotilla serve` has none.
pub(crate) fn text(node: &ApiHandle, detail: Detail) -> String {
    let config = node.cluster().config();
    let Some(replacement) = &config.replacement else { return String::new() };
    let workspace = &config.scrape.workspace;
    let is_ready = health::missing(node).is_none();
    cluster::exposition::render_once(|| {
        describe();
        gauge!(READY).set(u8::from(is_ready));
        gauge!(QUERIES).set(node.query().active().list(None).len() as f64);
        gauge!(QUERIES_MAX).set(config.query.max_concurrency as f64);
        // While the log is replayed, the count of samples is below its last value, which would look like a reset.
        if is_ready {
            collect_samples(node, workspace, detail);
        }
        collect_retention(node, workspace, replacement);
        // These have the names of the workspace's rule groups and jobs.
        if detail == Detail::Workspaces {
            rules::evaluator::gauges::collect(node.rules(), workspace);
            scraper::metrics::pools::collect(node.scraper(), workspace);
        }
    })
}

fn collect_samples(node: &ApiHandle, workspace: &str, detail: Detail) {
    let replicas = node.storage().shards().all();
    let shards = || replicas.iter().filter(|local| local.workspace.as_str() == workspace).map(|local| &local.shard);
    // The alerts of the Prometheus mixin match these two with metrics that have the label.
    let labels = [("workspace", if detail == Detail::Summed { ALL_WORKSPACES } else { workspace }.to_owned())];
    counter!(APPENDED, &labels).absolute(shards().map(|shard| shard.live_load().0).sum());
    gauge!(HEAD_SERIES).set(shards().map(|shard| shard.series_in_head()).sum::<u64>() as f64);
    if let Some(newest_ms) = shards().filter_map(|shard| shard.newest_sample_ms()).max() {
        gauge!(NEWEST_TO_FORWARD, &labels).set(newest_ms as f64 / 1e3);
        gauge!(NEWEST_MS).set(newest_ms as f64);
        gauge!(NEWEST).set(newest_ms as f64 / 1e3);
    }
    if let Some(oldest_ms) = shards().filter_map(|shard| shard.oldest_sample_ms()).min() {
        gauge!(OLDEST_MS).set(oldest_ms as f64);
        gauge!(OLDEST).set(oldest_ms as f64 / 1e3);
    }
}

fn collect_retention(node: &ApiHandle, workspace: &str, replacement: &Replacement) {
    let size = StoredSize::of(node.storage(), workspace);
    gauge!(PART_BYTES).set((size.bytes() - size.log_bytes) as f64);
    gauge!(LOG_BYTES).set(size.log_bytes as f64);
    gauge!(LIMIT_BYTES).set(replacement.size_limit.map_or(0, |limit| limit.bytes) as f64);
    counter!(SIZE_RETENTIONS).absolute(node.replacement().report().size_retentions);
    if let Some(known) = node.cluster().meta().workspace(workspace) {
        gauge!(LIMIT_SECONDS).set(known.record.limits.retention_ms as f64 / 1e3);
    }
}
