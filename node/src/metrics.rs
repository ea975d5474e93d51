//! The node's own metrics: names, what they mean, and typed functions to move them.

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use metrics_exporter_prometheus::{BuildError, PrometheusBuilder, PrometheusHandle};
use std::time::Duration;

const INGEST_SAMPLES: &str = "flotilla_ingest_samples_total";
const DROPPED_EXEMPLARS: &str = "flotilla_dropped_exemplars_total";
const DEDUPLICATED_SAMPLES: &str = "flotilla_ha_deduplicated_samples_total";
const DISCARDED_SAMPLES: &str = "flotilla_discarded_samples_total";
const KNOWN_LOOKUPS: &str = "flotilla_ingest_series_lookup_total";
const KNOWN_SERIES: &str = "flotilla_ingest_known_series";
const MEMORY_SHARE: &str = "flotilla_storage_memory_share_bytes";
const MEMORY_USED: &str = "flotilla_storage_memory_used_bytes";
const ACTIVE_SERIES: &str = "flotilla_active_series";
const WORKSPACES_WITHOUT_KEY: &str = "flotilla_workspaces_without_key";
const KEY_REQUESTS: &str = "flotilla_key_requests_total";
const FAILED_KEY_PROBES: &str = "flotilla_failed_key_probes";
const OPEN_CONNECTIONS: &str = "flotilla_open_connections";
const CONNECTIONS_LIMIT: &str = "flotilla_connections_limit";
const EVICTED_CONNECTIONS: &str = "flotilla_evicted_connections_total";
const OLD_KEYS: &str = "flotilla_old_keys_on_disk";
const CHECKPOINT_SECONDS: &str = "flotilla_checkpoint_seconds";
const REWRITE_SECONDS: &str = "flotilla_rewrite_seconds";
const DAMAGED_READS: &str = "flotilla_damaged_reads_total";
const SCRUBBED_BYTES: &str = "flotilla_scrubbed_bytes_total";
const SCRUBBED_DAMAGED: &str = "flotilla_scrubbed_damaged_parts_total";
const REPAIRS: &str = "flotilla_day_repairs_total";
const QUARANTINED: &str = "flotilla_quarantined_days";
const AWAITS_RESTART: &str = "flotilla_chunkdb_awaits_restart";
const HALTED_REPLICAS: &str = "flotilla_halted_replicas";
const BACKGROUND_ERRORS: &str = "flotilla_chunkdb_background_errors";
const QUERY_SECONDS: &str = "flotilla_query_seconds";
const FOLDED_AUDIT_RECORDS: &str = "flotilla_audit_folded_requests_total";
const PACED_QUERIES: &str = "flotilla_paced_queries_total";
const REFUSED_QUERIES: &str = "flotilla_refused_queries_total";
const LOST_QUERY_LOG_LINES: &str = "flotilla_query_log_lost_lines_total";
const QUERY_CACHE: &str = "flotilla_query_cache_slices_total";
const QUERY_CACHE_BYTES: &str = "flotilla_query_cache_bytes";
const STAMPING: &str = "flotilla_clock_stamping";
const GROUPS_BELOW_TARGET: &str = "flotilla_cluster_groups_below_target";
const UNAVAILABLE_REPLICAS: &str = "flotilla_cluster_unavailable_replicas";
const CHANGES: &str = "flotilla_cluster_changes";
const SILENT_NODES: &str = "flotilla_cluster_silent_nodes";
const PENDING_GENERATIONS: &str = "flotilla_cluster_pending_generations";
const DRAINING_NODES: &str = "flotilla_cluster_draining_nodes";
const LEADER_TRANSFERS: &str = "flotilla_leader_transfers_total";
const DISK_FREE: &str = "flotilla_disk_free_bytes";
const DISK_FULL: &str = "flotilla_disk_full";
const REFUSED_WRITES: &str = "flotilla_refused_writes_total";
const UNFINISHED_PARTS: &str = "flotilla_unfinished_write_parts_total";
const CHANGE_STEPS: &str = "flotilla_cluster_change_steps_total";
const TLS_HANDSHAKES: &str = "flotilla_tls_handshakes_total";
const TLS_REFUSALS: &str = "flotilla_tls_refused_total";
const TLS_RELOADS: &str = "flotilla_tls_reloads_total";
const TLS_EXPIRY: &str = "flotilla_tls_certificate_expiry_timestamp_seconds";
const HTTP_REQUESTS: &str = "prometheus_http_requests_total";
const HTTP_SECONDS: &str = "prometheus_http_request_duration_seconds";
const BUILD_INFO: &str = "prometheus_build_info";

/// Installs the recorder of this process and describes every metric.
///
/// # Errors
/// Another recorder is installed already.
pub fn install() -> Result<PrometheusHandle, BuildError> {
    let seconds = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
    let handle = PrometheusBuilder::new().set_buckets(&seconds)?.install_recorder()?;
    describe_counter!(INGEST_SAMPLES, "Samples accepted, by workspace.");
    describe_counter!(DROPPED_EXEMPLARS, "Exemplars that could not be stored, by workspace.");
    describe_counter!(DISCARDED_SAMPLES, "Samples rejected or dropped by ingest rules, by workspace and reason.");
    describe_counter!(DEDUPLICATED_SAMPLES, "Samples discarded because another HA replica is elected, by workspace.");
    describe_gauge!(WORKSPACES_WITHOUT_KEY, "Workspaces with replicas on this node whose data key the node cannot unwrap.");
    describe_counter!(KEY_REQUESTS, "Requests to wrap or unwrap data keys, by provider and outcome.");
    describe_gauge!(OLD_KEYS, "1 while this node's files may contain wrapped keys that are due for erasure.");
    describe_counter!(KNOWN_LOOKUPS, "Lookups in the node's series cache, by result: predicted, table or new.");
    describe_gauge!(KNOWN_SERIES, "Series in the node's series cache.");
    describe_gauge!(MEMORY_SHARE, "Size of each memory pool of storage.memory in bytes.");
    describe_gauge!(MEMORY_USED, "Bytes in use in each memory pool of storage.memory.");
    describe_gauge!(ACTIVE_SERIES, "Active series in the shards that this node leads, by workspace.");
    describe_histogram!(CHECKPOINT_SECONDS, "Time to write a shard's checkpoint.");
    describe_histogram!(REWRITE_SECONDS, "Time to compact parts of a day into one.");
    describe_counter!(DAMAGED_READS, "Reads that found damaged data on this node and went to another replica.");
    describe_counter!(SCRUBBED_BYTES, "Bytes read by the scrubber.");
    describe_counter!(SCRUBBED_DAMAGED, "Damaged parts found by the scrubber.");
    describe_counter!(REPAIRS, "Attempts to fetch a damaged day from another replica, by outcome.");
    describe_gauge!(QUARANTINED, "Days of this node's replicas that contain a damaged part. Should be 0.");
    describe_gauge!(AWAITS_RESTART, "1 if the chunk database has a damaged file that only a restart can remove.");
    describe_gauge!(HALTED_REPLICAS, "Replicas on this node that halted because this binary cannot read their format. Should be 0.");
    describe_gauge!(BACKGROUND_ERRORS, "Failed flushes and compactions of the chunk database since the node started. Should be 0.");
    describe_histogram!(QUERY_SECONDS, "Query duration.");
    describe_counter!(FOLDED_AUDIT_RECORDS, "Reads and denials that were aggregated instead of getting their own audit record.");
    describe_counter!(PACED_QUERIES, "Queries after which the workspace was throttled, by workspace.");
    describe_counter!(REFUSED_QUERIES, "Queries that did not get a query slot, by workspace and reason.");
    describe_counter!(LOST_QUERY_LOG_LINES, "Query log records that could not be written.");
    describe_counter!(QUERY_CACHE, "Days of range queries, by result cache outcome: hit, partial, miss or whole (cache bypassed).");
    describe_gauge!(QUERY_CACHE_BYTES, "Size of the result cache in bytes.");
    describe_gauge!(STAMPING, "1 if this node's clock agrees with a majority, so that it may timestamp log entries.");
    describe_gauge!(GROUPS_BELOW_TARGET, "Raft groups with fewer available voters than their target. Reported by the meta leader.");
    describe_gauge!(CHANGES, "Replica changes in progress. Reported by the meta leader.");
    describe_gauge!(UNAVAILABLE_REPLICAS, "Unavailable replicas in the whole cluster as seen by this node, by cause.");
    describe_gauge!(SILENT_NODES, "Unreachable nodes. Reported by the meta leader.");
    describe_gauge!(PENDING_GENERATIONS, "Workspaces with a pending change of their number of shards.");
    describe_gauge!(DRAINING_NODES, "Nodes that are draining, or drained but not yet removed.");
    describe_counter!(LEADER_TRANSFERS, "Attempts to transfer leadership, by outcome: taken, not_taken or refused.");
    describe_gauge!(DISK_FREE, "Free space on the data disk in bytes.");
    describe_gauge!(DISK_FULL, "1 while the node rejects writes because free space is below storage.min_free.");
    describe_counter!(REFUSED_WRITES, "Write requests that were not stored completely, by reason.");
    describe_counter!(UNFINISHED_PARTS, "Parts of write requests without a result from their shard, by the last failure.");
    describe_counter!(CHANGE_STEPS, "Steps of replica and shard map changes that this node executed, by step and outcome.");
    describe_counter!(TLS_HANDSHAKES, "Accepted connections, by listener (label `door`) and whether they are encrypted.");
    describe_counter!(TLS_REFUSALS, "Rejected connections, by listener (label `door`), side (`accept` or `connect`) and reason.");
    describe_counter!(TLS_RELOADS, "Reloads of changed certificate files, by listener (label `door`) and outcome.");
    describe_gauge!(TLS_EXPIRY, "Expiry of this node's certificate as a Unix timestamp, by listener (label `door`).");
    describe_connections_and_probes();
    describe_counter!(HTTP_REQUESTS, "HTTP requests, by handler and status code.");
    describe_histogram!(HTTP_SECONDS, "HTTP request duration, by handler.");
    describe_gauge!(BUILD_INFO, "Always 1. The labels give the version of this binary.");
    gauge!(BUILD_INFO, "version" => env!("CARGO_PKG_VERSION"), "application" => "flotilla").set(1.0);
    Ok(handle)
}

fn describe_connections_and_probes() {
    describe_gauge!(FAILED_KEY_PROBES, "Workspaces whose data key is in memory but could not be unwrapped by the last probe. Should be 0.");
    describe_gauge!(OPEN_CONNECTIONS, "Open incoming connections, by listener (`web` or `rpc`).");
    describe_gauge!(CONNECTIONS_LIMIT, "Maximum number of incoming connections, by listener. Derived from the limit of open files.");
    describe_counter!(EVICTED_CONNECTIONS, "Idle connections closed to admit new ones, by listener.");
}

/// Sets the number of workspaces whose last key probe failed.
pub fn set_failed_key_probes(workspaces: usize) {
    gauge!(FAILED_KEY_PROBES).set(workspaces as f64);
}

/// Sets the number of open connections of a listener.
pub fn set_open_connections(listener: &'static str, connections: usize) {
    gauge!(OPEN_CONNECTIONS, "listener" => listener).set(connections as f64);
}

/// Sets the most connections that a listener keeps open.
pub fn set_connections_limit(listener: &'static str, connections: usize) {
    gauge!(CONNECTIONS_LIMIT, "listener" => listener).set(connections as f64);
}

/// Counts an idle connection that was closed to admit a new one.
pub fn count_evicted_connection(listener: &'static str) {
    counter!(EVICTED_CONNECTIONS, "listener" => listener).increment(1);
}

/// Counts samples that a shard accepted.
pub fn count_ingested(workspace: &str, samples: u64) {
    counter!(INGEST_SAMPLES, "workspace" => workspace.to_owned()).increment(samples);
}

/// Counts samples that were refused.
pub fn count_discarded(workspace: &str, reason: &'static str, samples: u64) {
    counter!(DISCARDED_SAMPLES, "workspace" => workspace.to_owned(), "reason" => reason).increment(samples);
}

/// Counts samples of senders that are not followed.
pub fn count_deduplicated(workspace: &str, samples: u64) {
    counter!(DEDUPLICATED_SAMPLES, "workspace" => workspace.to_owned()).increment(samples);
}

/// Counts exemplars that were passed over.
pub fn count_exemplars_dropped(workspace: &str, exemplars: u64) {
    counter!(DROPPED_EXEMPLARS, "workspace" => workspace.to_owned()).increment(exemplars);
}

/// Counts the series of a write request by how the node knew them.
pub fn count_known_series_lookups(predicted: u64, table: u64, new: u64) {
    for (way, count) in [("predicted", predicted), ("table", table), ("new", new)] {
        if count > 0 {
            counter!(KNOWN_LOOKUPS, "way" => way).increment(count);
        }
    }
}

/// Sets the number of series that the node knows by their labels, and what they take.
pub fn set_known_series(series: u64, bytes: u64) {
    gauge!(KNOWN_SERIES).set(series as f64);
    set_memory_used("known_series", bytes);
}

/// Counts a connection that was let in.
pub fn count_handshake(door: &'static str, is_tls: bool) {
    counter!(TLS_HANDSHAKES, "door" => door, "encrypted" => if is_tls { "true" } else { "false" }).increment(1);
}

/// Counts a connection that was refused.
pub fn count_tls_refusal(door: &'static str, side: &'static str, reason: &'static str) {
    counter!(TLS_REFUSALS, "door" => door, "side" => side, "reason" => reason).increment(1);
}

/// Counts a change of certificates.
pub fn count_certificate_reload(door: &'static str, is_taken: bool) {
    counter!(TLS_RELOADS, "door" => door, "outcome" => if is_taken { "taken" } else { "refused" }).increment(1);
}

/// Sets when this node's certificate ends.
pub fn set_certificate_expiry(door: &'static str, at_s: i64) {
    gauge!(TLS_EXPIRY, "door" => door).set(at_s as f64);
}

/// Sets a share of the storage budget.
pub fn set_memory_share(share: &'static str, bytes: u64) {
    gauge!(MEMORY_SHARE, "share" => share).set(bytes as f64);
}

/// Sets what a share of the storage budget has in use.
pub fn set_memory_used(share: &'static str, bytes: u64) {
    gauge!(MEMORY_USED, "share" => share).set(bytes as f64);
}

/// Sets the active series of a workspace in the shards this node leads.
pub fn set_active_series(workspace: &str, series: u64) {
    gauge!(ACTIVE_SERIES, "workspace" => workspace.to_owned()).set(series as f64);
}

/// Sets how many workspaces' keys are missing.
pub fn set_workspaces_without_key(workspaces: usize) {
    gauge!(WORKSPACES_WITHOUT_KEY).set(workspaces as f64);
}

/// Counts a request to whoever keeps keys.
pub fn count_key_request(provider: &'static str, is_done: bool) {
    counter!(KEY_REQUESTS, "provider" => provider, "outcome" => if is_done { "done" } else { "failed" }).increment(1);
}

/// Sets whether files may hold wrapped keys that are to be gone.
pub fn set_old_keys_on_disk(may_hold: bool) {
    gauge!(OLD_KEYS).set(f64::from(u8::from(may_hold)));
}

/// Counts a read that met damaged data.
pub fn count_damaged_read() {
    counter!(DAMAGED_READS).increment(1);
}

/// Counts a stored part that was read to find damage.
pub fn count_scrubbed(bytes: u64, is_damaged: bool) {
    counter!(SCRUBBED_BYTES).increment(bytes);
    counter!(SCRUBBED_DAMAGED).increment(u64::from(is_damaged));
}

/// Counts an attempt to fetch a damaged day from another replica.
pub fn count_repair(is_done: bool) {
    counter!(REPAIRS, "outcome" => if is_done { "repaired" } else { "failed" }).increment(1);
}

/// Sets the number of days with a damaged part.
pub fn set_quarantined_days(days: usize) {
    gauge!(QUARANTINED).set(days as f64);
}

/// Shows whether the chunk database is to be set aside at the next start.
pub fn set_chunkdb_awaits_restart(awaits: bool) {
    gauge!(AWAITS_RESTART).set(f64::from(u8::from(awaits)));
}

/// Sets the number of replicas that have stopped alone.
pub fn set_halted_replicas(replicas: usize) {
    gauge!(HALTED_REPLICAS).set(replicas as f64);
}

/// Sets how often flushes and compactions of the chunk database have failed since the start.
pub fn set_background_errors(errors: u64) {
    gauge!(BACKGROUND_ERRORS).set(errors as f64);
}

/// Notes how long a rewrite of parts took.
pub fn observe_rewrite(took: Duration) {
    histogram!(REWRITE_SECONDS).record(took.as_secs_f64());
}

/// Notes how long a checkpoint took.
pub fn observe_checkpoint(took: Duration) {
    histogram!(CHECKPOINT_SECONDS).record(took.as_secs_f64());
}

/// Notes how long a query took.
pub fn observe_query(took: Duration) {
    histogram!(QUERY_SECONDS).record(took.as_secs_f64());
}

/// Counts requests that the audit log tells of together with others.
pub fn count_folded_audit_records(count: u64) {
    counter!(FOLDED_AUDIT_RECORDS).increment(count);
}

/// Counts a query that got no place to run.
pub fn count_refused_query(workspace: &str, reason: &'static str) {
    counter!(REFUSED_QUERIES, "workspace" => workspace.to_owned(), "reason" => reason).increment(1);
}

/// Counts a query after which its place rests.
pub fn count_paced_query(workspace: &str) {
    counter!(PACED_QUERIES, "workspace" => workspace.to_owned()).increment(1);
}

/// Counts expensive queries that are missing in their log.
pub fn count_lost_query_log_lines(lines: u64) {
    counter!(LOST_QUERY_LOG_LINES).increment(lines);
}

/// Counts days of range queries by what the cache had of them.
pub fn count_query_cache(outcome: &'static str, slices: u64) {
    if slices > 0 {
        counter!(QUERY_CACHE, "outcome" => outcome).increment(slices);
    }
}

/// Sets the bytes of results that are kept.
pub fn set_query_cache_bytes(bytes: u64) {
    gauge!(QUERY_CACHE_BYTES).set(bytes as f64);
    set_memory_used("results", bytes);
}

/// Shows whether this node may stamp entries.
pub fn set_stamping(may: bool) {
    gauge!(STAMPING).set(f64::from(u8::from(may)));
}

/// Shows what the leader of the meta group watches over: groups below their target, changes of replicas, silent nodes, pending generations,
/// draining nodes.
pub fn set_cluster(counts: [usize; 5]) {
    for (name, count) in [GROUPS_BELOW_TARGET, CHANGES, SILENT_NODES, PENDING_GENERATIONS, DRAINING_NODES].into_iter().zip(counts) {
        gauge!(name).set(count as f64);
    }
}

/// Sets the number of replicas in the cluster that are unavailable for `cause`.
pub fn set_unavailable_replicas(cause: &'static str, replicas: usize) {
    gauge!(UNAVAILABLE_REPLICAS, "cause" => cause).set(replicas as f64);
}

/// Counts an attempt to hand a leadership over.
pub fn count_leader_transfer(outcome: &'static str) {
    counter!(LEADER_TRANSFERS, "outcome" => outcome).increment(1);
}

/// Shows the room on the disk, and whether writes are refused for lack of it.
pub fn set_disk(free_bytes: u64, is_full: bool) {
    gauge!(DISK_FREE).set(free_bytes as f64);
    gauge!(DISK_FULL).set(f64::from(u8::from(is_full)));
}

/// Counts a write request that was refused, or stored in part.
pub fn count_refused_write(reason: &'static str) {
    counter!(REFUSED_WRITES, "reason" => reason).increment(1);
}

/// Counts a part of a write request that ended without a verdict.
pub fn count_unfinished_part(reason: &'static str) {
    counter!(UNFINISHED_PARTS, "reason" => reason).increment(1);
}

/// Counts a step of a change.
pub fn count_change_step(step: &'static str, outcome: &'static str) {
    counter!(CHANGE_STEPS, "step" => step, "outcome" => outcome).increment(1);
}

/// Counts an answered HTTP request.
pub fn observe_http(handler: &'static str, code: u16, took: Duration) {
    counter!(HTTP_REQUESTS, "handler" => handler, "code" => code.to_string()).increment(1);
    histogram!(HTTP_SECONDS, "handler" => handler).record(took.as_secs_f64());
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_metric_stands_in_the_operators_page() {
        let page = include_str!("../../docs/reference/metrics.md");
        let sources = [
            include_str!("metrics.rs"),
            include_str!("limits/report.rs"),
            include_str!("../../raft/src/metrics.rs"),
            include_str!("../../tsdb/src/metrics.rs"),
        ];
        for source in sources {
            let is_name = |text: &&str| {
                let rest = text.strip_prefix("flotilla_").filter(|rest| !rest.is_empty());
                rest.is_some_and(|rest| rest.chars().all(|c| c.is_ascii_lowercase() || c == '_'))
            };
            let names: Vec<&str> = source.split('"').filter(is_name).collect();
            assert!(names.len() > 3);
            for name in names {
                assert!(page.contains(&format!("| `{name}` |")), "docs/reference/metrics.md lacks a row for {name}");
            }
        }
    }
}
