//! This crate's metrics: their names, their help texts, and typed functions that update them.

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use std::time::Duration;

const QUERY_SECONDS: &str = "flotilla_query_seconds";
const PACED_QUERIES: &str = "flotilla_paced_queries_total";
const REFUSED_QUERIES: &str = "flotilla_refused_queries_total";
const LOST_QUERY_LOG_LINES: &str = "flotilla_query_log_lost_lines_total";
const QUERY_CACHE: &str = "flotilla_query_cache_slices_total";
const QUERY_CACHE_BYTES: &str = "flotilla_query_cache_bytes";

/// Registers the help texts with the recorder.
pub fn describe() {
    describe_histogram!(QUERY_SECONDS, "Query duration.");
    describe_counter!(PACED_QUERIES, "Queries after which the workspace was throttled, by workspace.");
    describe_counter!(REFUSED_QUERIES, "Queries that did not get a query slot, by workspace and reason.");
    describe_counter!(LOST_QUERY_LOG_LINES, "Query log records that could not be written.");
    describe_counter!(
        QUERY_CACHE,
        "Slices of range queries, by result cache outcome: `hit`, `partial`, `miss`, or `whole` if a warning or the sample limit forced \
         evaluation of the whole range."
    );
    describe_gauge!(QUERY_CACHE_BYTES, "Size of the result cache in bytes.");
}

/// Notes how long a query took.
pub fn observe_query(took: Duration) {
    histogram!(QUERY_SECONDS).record(took.as_secs_f64());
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

/// Counts slices of range queries by what the cache had of them.
pub fn count_query_cache(outcome: &'static str, slices: u64) {
    if slices > 0 {
        counter!(QUERY_CACHE, "outcome" => outcome).increment(slices);
    }
}

/// Sets the bytes of results that are kept.
pub fn set_query_cache_bytes(bytes: u64) {
    gauge!(QUERY_CACHE_BYTES).set(bytes as f64);
    base::metrics::set_memory_used("results", bytes);
}
