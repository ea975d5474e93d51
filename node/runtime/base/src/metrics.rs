//! This crate's metrics: their names, their help texts, and typed functions that update them.

use metrics::{counter, describe_counter, describe_gauge, gauge};

const MEMORY_SHARE: &str = "flotilla_storage_memory_share_bytes";
const MEMORY_USED: &str = "flotilla_storage_memory_used_bytes";
const MEMORY_CHARGED: &str = "flotilla_memory_charged_bytes";
const OPEN_CONNECTIONS: &str = "flotilla_open_connections";
const CONNECTIONS_LIMIT: &str = "flotilla_connections_limit";
const EVICTED_CONNECTIONS: &str = "flotilla_evicted_connections_total";
const PANICS: &str = "flotilla_panics_total";
const SLOW_REQUESTS: &str = "flotilla_slow_requests_total";
const SPANS_EXPORTED: &str = "flotilla_spans_exported_total";
const SPANS_DROPPED: &str = "flotilla_spans_dropped_total";
const TLS_HANDSHAKES: &str = "flotilla_tls_handshakes_total";
const TLS_REFUSALS: &str = "flotilla_tls_refused_total";
const TLS_RELOADS: &str = "flotilla_tls_reloads_total";
const TLS_FAULTS: &str = "flotilla_tls_certificate_faults";
const TLS_PLAINTEXT: &str = "flotilla_tls_plaintext_requests_total";
const TLS_EXPIRY: &str = "flotilla_tls_certificate_expiry_timestamp_seconds";

/// Registers the help texts with the recorder.
pub fn describe() {
    describe_gauge!(MEMORY_SHARE, "Size of each memory pool, by `share`.");
    describe_gauge!(MEMORY_USED, "Bytes in use in each memory pool, by `share`.");
    describe_gauge!(MEMORY_CHARGED, "Bytes that each `class` holds of the memory of this node. The `buffers` always count as full.");
    describe_gauge!(OPEN_CONNECTIONS, "Open incoming connections, by listener (`web` or `rpc`).");
    describe_gauge!(
        CONNECTIONS_LIMIT,
        "Maximum number of incoming connections, by `listener`. It is derived from the limit of open files."
    );
    describe_counter!(EVICTED_CONNECTIONS, "Idle connections closed to admit new ones, by listener.");
    describe_counter!(PANICS, "Panics that this process has survived.");
    counter!(PANICS).increment(0);
    describe_counter!(SLOW_REQUESTS, "Requests that took at least log.slow_requests, by `kind`, including those that were not logged.");
    describe_counter!(SPANS_EXPORTED, "Spans that the OTLP receiver has accepted.");
    describe_counter!(SPANS_DROPPED, "Sampled spans that were lost, by `reason` (`queue_full` or `export_failed`).");
    describe_counter!(TLS_HANDSHAKES, "Accepted connections, by `door` and `encrypted`.");
    describe_counter!(TLS_REFUSALS, "Rejected connections, by `door`, `side` (`accept` or `connect`) and `reason`.");
    describe_counter!(TLS_RELOADS, "Reloads of changed certificate files, by `door` and `outcome`.");
    describe_gauge!(TLS_EXPIRY, "First expiry of this node's certificate, its intermediates and the CA as a Unix timestamp, by `door`.");
    describe_gauge!(TLS_FAULTS, "Faults of the certificates in use, such as an expiry, plus 1 while new files are refused, by `door`.");
    describe_counter!(TLS_PLAINTEXT, "HTTP requests without TLS while web.tls is optional, by handler.");
}

/// Sets the number of open connections of a listener.
pub(crate) fn set_open_connections(listener: &'static str, connections: usize) {
    gauge!(OPEN_CONNECTIONS, "listener" => listener).set(connections as f64);
}

/// Sets the most connections that a listener keeps open.
pub(crate) fn set_connections_limit(listener: &'static str, connections: usize) {
    gauge!(CONNECTIONS_LIMIT, "listener" => listener).set(connections as f64);
}

/// Counts an idle connection that was closed to admit a new one.
pub(crate) fn count_evicted_connection(listener: &'static str) {
    counter!(EVICTED_CONNECTIONS, "listener" => listener).increment(1);
}

/// Counts a slow request.
pub(crate) fn count_slow_request(kind: &'static str) {
    counter!(SLOW_REQUESTS, "kind" => kind).increment(1);
}

/// Counts spans that the receiver has accepted.
pub(crate) fn count_exported_spans(spans: u64) {
    counter!(SPANS_EXPORTED).increment(spans);
}

/// Counts spans that were lost.
pub(crate) fn count_dropped_spans(reason: &'static str, spans: u64) {
    counter!(SPANS_DROPPED, "reason" => reason).increment(spans);
}

/// Counts a panic.
pub(crate) fn count_panic() {
    counter!(PANICS).increment(1);
}

/// Counts a connection that was let in.
pub(crate) fn count_handshake(door: &'static str, is_tls: bool) {
    counter!(TLS_HANDSHAKES, "door" => door, "encrypted" => if is_tls { "true" } else { "false" }).increment(1);
}

/// Counts a connection that was refused.
pub(crate) fn count_tls_refusal(door: &'static str, side: &'static str, reason: &'static str) {
    counter!(TLS_REFUSALS, "door" => door, "side" => side, "reason" => reason).increment(1);
}

/// Counts a change of certificates.
pub(crate) fn count_certificate_reload(door: &'static str, is_taken: bool) {
    counter!(TLS_RELOADS, "door" => door, "outcome" => if is_taken { "taken" } else { "refused" }).increment(1);
}

/// Counts a request that `web.tls=required` would reject.
pub fn count_plaintext_request(handler: &'static str) {
    counter!(TLS_PLAINTEXT, "handler" => handler).increment(1);
}

/// Sets the first expiry among the certificates of a listener, and the number of their faults.
pub(crate) fn set_certificate_state(door: &'static str, expires_s: i64, faults: usize) {
    gauge!(TLS_EXPIRY, "door" => door).set(expires_s as f64);
    gauge!(TLS_FAULTS, "door" => door).set(faults as f64);
}

/// Sets a share of the storage budget.
pub fn set_memory_share(share: &'static str, bytes: u64) {
    gauge!(MEMORY_SHARE, "share" => share).set(bytes as f64);
}

/// Sets what a share of the storage budget has in use.
pub fn set_memory_used(share: &'static str, bytes: u64) {
    gauge!(MEMORY_USED, "share" => share).set(bytes as f64);
}

/// Sets what a class of the ledger holds.
pub(crate) fn set_memory_charged(class: &'static str, bytes: u64) {
    gauge!(MEMORY_CHARGED, "class" => class).set(bytes as f64);
}
