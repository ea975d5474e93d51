//! This crate's metrics: their names, their help texts, and typed functions that update them.

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use std::time::Duration;

const ACTIVE_SERIES: &str = "flotilla_active_series";
const SERIES_MEMORY_RATIO: &str = "flotilla_series_memory_fair_share_ratio";
const WORKSPACES_WITHOUT_KEY: &str = "flotilla_workspaces_without_key";
const KEY_REQUESTS: &str = "flotilla_key_requests_total";
const FAILED_KEY_PROBES: &str = "flotilla_failed_key_probes";
const COLD_OBJECTS: &str = "flotilla_cold_objects";
const COLD_BYTES: &str = "flotilla_cold_bytes";
const COLD_JOBS: &str = "flotilla_cold_jobs_total";
const COLD_UPLOADED_BYTES: &str = "flotilla_cold_uploaded_bytes_total";
const COLD_PROBLEMS: &str = "flotilla_cold_problems";
const CHECKPOINT_SECONDS: &str = "flotilla_checkpoint_seconds";
const REWRITE_SECONDS: &str = "flotilla_rewrite_seconds";
const COMPACTIONS: &str = "prometheus_tsdb_compactions_total";
const FAILED_COMPACTIONS: &str = "prometheus_tsdb_compactions_failed_total";
const CHECKPOINTS: &str = "prometheus_tsdb_checkpoint_creations_total";
const FAILED_CHECKPOINTS: &str = "prometheus_tsdb_checkpoint_creations_failed_total";
const DAMAGED_READS: &str = "flotilla_damaged_reads_total";
const REMOTE_READS: &str = "flotilla_remote_shard_reads_total";
const HEDGED_READS: &str = "flotilla_hedged_reads_total";
const COLD_READ_REQUESTS: &str = "flotilla_cold_read_requests_total";
const COLD_READ_BYTES: &str = "flotilla_cold_read_bytes_total";
const COLD_CACHE_BYTES: &str = "flotilla_cold_cache_bytes";
const COLD_CACHE_LIMIT: &str = "flotilla_cold_cache_limit_bytes";
const COLD_CACHE_ERRORS: &str = "flotilla_cold_cache_errors_total";
const QUERY_MEMORY_LIMIT: &str = "flotilla_query_memory_limit_bytes";
const QUERY_MEMORY_USED: &str = "flotilla_query_memory_used_bytes";
const QUERY_MEMORY_WAITING: &str = "flotilla_query_memory_waiting";
const QUERY_RESTARTS: &str = "flotilla_query_restarts_total";
const SCRUBBED_BYTES: &str = "flotilla_scrubbed_bytes_total";
const SCRUBBED_DAMAGED: &str = "flotilla_scrubbed_damaged_parts_total";
const REPAIRS: &str = "flotilla_day_repairs_total";
const QUARANTINED: &str = "flotilla_quarantined_days";
const AWAITS_RESTART: &str = "flotilla_chunkdb_awaits_restart";
const BACKGROUND_ERRORS: &str = "flotilla_chunkdb_background_errors";
const RETENTION_DELETES: &str = "flotilla_retention_deletes_total";

/// Registers the help texts with the recorder.
pub fn describe() {
    describe_counter!(RETENTION_DELETES, "Deletes issued by retention rules, by result: ok or failed.");
    describe_gauge!(ACTIVE_SERIES, "Active series in the shards that this node leads, by workspace.");
    describe_gauge!(SERIES_MEMORY_RATIO, "The used part of a workspace's fair share of this node's series memory. 0 or absent below 0.25.");
    describe_gauge!(WORKSPACES_WITHOUT_KEY, "Workspaces with replicas on this node whose data key the node cannot unwrap.");
    describe_counter!(KEY_REQUESTS, "Wrap and unwrap requests to AWS KMS or Vault, by provider and outcome.");
    describe_gauge!(FAILED_KEY_PROBES, "Workspaces whose data key is in memory but could not be unwrapped by the last probe. Should be 0.");
    describe_gauge!(COLD_OBJECTS, "Day objects of the shards that this node leads, by state: cold, waiting, thawing, garbage or damaged.");
    describe_gauge!(COLD_BYTES, "Bytes in the cold store of the shards that this node leads, without garbage.");
    describe_counter!(
        COLD_JOBS,
        "Background jobs of the cold tier, by `kind` (`cool`, `thaw`, `replace`, `rewrite`, `abandon`, `remove` or `check`) and \
         `result` (`ok` or `failed`)."
    );
    describe_counter!(COLD_UPLOADED_BYTES, "Bytes written to the cold store.");
    describe_gauge!(COLD_PROBLEMS, "1 if this node has a problem with the cold tier, by kind: store, damage, stuck, paused or flags.");
    describe_histogram!(CHECKPOINT_SECONDS, "Time to write a shard's checkpoint.");
    describe_histogram!(REWRITE_SECONDS, "Time to compact parts of a day into one.");
    for (name, help) in [
        (COMPACTIONS, "Compactions of the parts of a day, including failed ones."),
        (FAILED_COMPACTIONS, "Compactions that failed."),
        (CHECKPOINTS, "Checkpoints of shards, including failed ones."),
        (FAILED_CHECKPOINTS, "Checkpoints that failed."),
    ] {
        describe_counter!(name, help);
        counter!(name).increment(0);
    }
    describe_counter!(DAMAGED_READS, "Reads that found damaged data on this node and went to another replica.");
    describe_counter!(REMOTE_READS, "Reads sent to replicas on other nodes, by their `zone`: `same` as this node's, or `other`.");
    describe_counter!(
        HEDGED_READS,
        "Slow reads, by the `outcome` of asking a second replica: `won`, `lost`, or `denied` if the budget was used up."
    );
    describe_counter!(COLD_READ_REQUESTS, "Requests that queries sent to the cold store, by result: ok or failed.");
    describe_counter!(COLD_READ_BYTES, "Bytes that queries read from the cold store.");
    describe_gauge!(COLD_CACHE_BYTES, "Disk space that the cache of the cold tier takes.");
    describe_gauge!(
        COLD_CACHE_LIMIT,
        "Disk space that the cache of the cold tier may take. Below --cold.cache if the disk is nearly full."
    );
    describe_counter!(
        COLD_CACHE_ERRORS,
        "Cache files of the cold tier that were damaged or could not be written, by operation: `read` or `write`."
    );
    describe_gauge!(QUERY_MEMORY_LIMIT, "The memory budget of all readers on this node.");
    describe_gauge!(QUERY_MEMORY_USED, "Part of the query memory budget that readers and responses hold.");
    describe_gauge!(QUERY_MEMORY_WAITING, "Readers that are waiting for query memory. Queries that wait for a slot do not count.");
    describe_counter!(
        QUERY_RESTARTS,
        "Reads that released their memory to start again, by reason: `full`, `preempted` by an older request or a rule, or `node_full`."
    );
    describe_counter!(SCRUBBED_BYTES, "Bytes read by the scrubber.");
    describe_counter!(SCRUBBED_DAMAGED, "Damaged parts found by the scrubber.");
    describe_counter!(REPAIRS, "Attempts to fetch a damaged day from another replica, by outcome.");
    describe_gauge!(QUARANTINED, "Days of this node's replicas that contain a damaged part. Should be 0.");
    describe_gauge!(AWAITS_RESTART, "1 if `chunkdb` has a damaged file that only a restart can remove.");
    describe_gauge!(BACKGROUND_ERRORS, "Failed flushes and compactions of `chunkdb` since the node started. Should be 0.");
}

/// Sets the number of workspaces whose last key probe failed.
pub fn set_failed_key_probes(workspaces: usize) {
    gauge!(FAILED_KEY_PROBES).set(workspaces as f64);
}

/// Sets the number of day objects in a state.
pub fn set_cold_objects(state: &'static str, objects: u64) {
    gauge!(COLD_OBJECTS, "state" => state).set(objects as f64);
}

/// Sets the bytes of the cold days of the shards that this node leads.
pub fn set_cold_bytes(bytes: u64) {
    gauge!(COLD_BYTES).set(bytes as f64);
}

/// Counts a background job of the cold tier.
pub fn count_cold_job(kind: &'static str, is_done: bool) {
    counter!(COLD_JOBS, "kind" => kind, "result" => if is_done { "ok" } else { "failed" }).increment(1);
}

/// Counts bytes that were written to the cold store.
pub fn count_cold_uploaded(bytes: u64) {
    counter!(COLD_UPLOADED_BYTES).increment(bytes);
}

/// Shows whether this node has a problem of one kind with the cold tier.
pub fn set_cold_problem(kind: &'static str, is_present: bool) {
    gauge!(COLD_PROBLEMS, "kind" => kind).set(f64::from(u8::from(is_present)));
}

/// Sets the active series of a workspace in the shards this node leads.
pub fn set_active_series(workspace: &str, series: u64) {
    gauge!(ACTIVE_SERIES, "workspace" => workspace.to_owned()).set(series as f64);
}

/// Sets the used part of a workspace's fair share of the memory for series.
pub fn set_series_memory_ratio(workspace: &str, ratio: f64) {
    gauge!(SERIES_MEMORY_RATIO, "workspace" => workspace.to_owned()).set(ratio);
}

/// Sets the query memory budget.
pub fn set_query_memory_limit(bytes: u64) {
    gauge!(QUERY_MEMORY_LIMIT).set(bytes as f64);
}

/// Sets how much query memory is in use, and how many readers wait for some.
pub fn set_query_memory(used_bytes: u64, waiting: usize) {
    gauge!(QUERY_MEMORY_USED).set(used_bytes as f64);
    gauge!(QUERY_MEMORY_WAITING).set(waiting as f64);
}

/// Counts a read that was aborted for lack of memory.
pub fn count_query_restart(reason: &'static str) {
    counter!(QUERY_RESTARTS, "reason" => reason).increment(1);
}

/// Sets how many workspaces' keys are missing.
pub fn set_workspaces_without_key(workspaces: usize) {
    gauge!(WORKSPACES_WITHOUT_KEY).set(workspaces as f64);
}

/// Counts a request to whoever keeps keys.
pub fn count_key_request(provider: &'static str, is_done: bool) {
    counter!(KEY_REQUESTS, "provider" => provider, "outcome" => if is_done { "done" } else { "failed" }).increment(1);
}

/// Counts a read that is sent to a replica on another node.
pub fn count_remote_read(is_same_zone: bool) {
    counter!(REMOTE_READS, "zone" => if is_same_zone { "same" } else { "other" }).increment(1);
}

/// Counts a read that was slow enough to be hedged.
pub fn count_hedge(outcome: &'static str) {
    counter!(HEDGED_READS, "outcome" => outcome).increment(1);
}

/// Counts a read that met damaged data.
pub fn count_damaged_read() {
    counter!(DAMAGED_READS).increment(1);
}

/// Counts a request of a query to the cold store, with the bytes of its response unless it failed.
pub fn count_cold_read(bytes: Option<usize>) {
    counter!(COLD_READ_REQUESTS, "result" => if bytes.is_some() { "ok" } else { "failed" }).increment(1);
    counter!(COLD_READ_BYTES).increment(bytes.unwrap_or(0) as u64);
}

/// Sets the size and the limit of the cold tier's cache.
pub fn set_cold_cache(used_bytes: u64, limit_bytes: u64) {
    gauge!(COLD_CACHE_BYTES).set(used_bytes as f64);
    gauge!(COLD_CACHE_LIMIT).set(limit_bytes as f64);
}

/// Counts a cache file of the cold tier that could not be read or written.
pub fn count_cold_cache_error(operation: &'static str) {
    counter!(COLD_CACHE_ERRORS, "operation" => operation).increment(1);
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

/// Sets how often flushes and compactions of the chunk database have failed since the start.
pub fn set_background_errors(errors: u64) {
    gauge!(BACKGROUND_ERRORS).set(errors as f64);
}

/// Notes how long a rewrite of parts took.
pub fn observe_rewrite(took: Duration) {
    histogram!(REWRITE_SECONDS).record(took.as_secs_f64());
    counter!(COMPACTIONS).increment(1);
}

pub(crate) fn count_failed_rewrite() {
    counter!(COMPACTIONS).increment(1);
    counter!(FAILED_COMPACTIONS).increment(1);
}

/// Notes how long a checkpoint took.
pub fn observe_checkpoint(took: Duration) {
    histogram!(CHECKPOINT_SECONDS).record(took.as_secs_f64());
    counter!(CHECKPOINTS).increment(1);
}

pub(crate) fn count_failed_checkpoint() {
    counter!(CHECKPOINTS).increment(1);
    counter!(FAILED_CHECKPOINTS).increment(1);
}

/// Counts a delete of a retention rule.
pub fn count_retention_delete(is_done: bool) {
    counter!(RETENTION_DELETES, "result" => if is_done { "ok" } else { "failed" }).increment(1);
}
