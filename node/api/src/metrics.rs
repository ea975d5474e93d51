//! This crate's metrics: their names, their help texts, and typed functions that update them.

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use std::time::Duration;

const FOLDED_AUDIT_RECORDS: &str = "flotilla_audit_folded_requests_total";
const DROPPED_AUDIT_CHANGES: &str = "flotilla_audit_dropped_changes_total";
const WOULD_DENY: &str = "flotilla_access_would_deny_total";
const REFUSED_WRITES: &str = "flotilla_refused_writes_total";
const VERDICT: &str = "flotilla_cluster_verdict";
const HTTP_REQUESTS: &str = "prometheus_http_requests_total";
const HTTP_SECONDS: &str = "prometheus_http_request_duration_seconds";

/// Registers the help texts with the recorder.
pub fn describe() {
    describe_counter!(FOLDED_AUDIT_RECORDS, "Reads and denials that were aggregated instead of getting their own audit record.");
    describe_counter!(
        DROPPED_AUDIT_CHANGES,
        "Audit records of changes that were removed before their retention ended, because the log was full."
    );
    describe_counter!(
        REFUSED_WRITES,
        "Write requests that were not stored completely, by reason. `no_room` (memory), `unavailable` (no result from a shard) and \
         `credentials` return 503. The client errors are `samples`, `too_large`, `malformed`, `media_type`, `forbidden`, `rate`, \
         `slow_body` and `cut_off`."
    );
    describe_counter!(
        WOULD_DENY,
        "Requests that access control would deny if it were on, by `client` address, user `agent`, `action` and `reason`: `no_credentials`, \
         `bad_credentials` or `not_allowed`. Beyond 256 series, the client is `other`."
    );
    describe_gauge!(
        VERDICT,
        "1 for the verdict of this node and 0 for the others, by `verdict`: `healthy`, `degraded` or `down`. Updated every 5 s."
    );
    describe_counter!(HTTP_REQUESTS, "HTTP requests, by handler and status code.");
    describe_histogram!(HTTP_SECONDS, "HTTP request duration, by handler.");
}

/// Counts requests that the audit log tells of together with others.
pub fn count_folded_audit_records(count: u64) {
    counter!(FOLDED_AUDIT_RECORDS).increment(count);
}

/// Counts records of changes that this node's records displaced.
pub fn count_dropped_audit_changes(count: u64) {
    counter!(DROPPED_AUDIT_CHANGES).increment(count);
}

/// Counts a write request that was refused, or stored in part.
pub fn count_refused_write(reason: &'static str) {
    counter!(REFUSED_WRITES, "reason" => reason).increment(1);
}

/// Counts a request that was served only because access control is off.
pub fn count_would_deny(client: String, agent: String, action: &'static str, reason: &'static str) {
    counter!(WOULD_DENY, "action" => action, "agent" => agent, "client" => client, "reason" => reason).increment(1);
}

/// Sets whether the cluster has this verdict.
pub fn set_verdict(verdict: &'static str, is_current: bool) {
    gauge!(VERDICT, "verdict" => verdict).set(f64::from(u8::from(is_current)));
}

/// Counts an answered HTTP request.
pub fn observe_http(handler: &'static str, code: u16, took: Duration) {
    counter!(HTTP_REQUESTS, "handler" => handler, "code" => code.to_string()).increment(1);
    histogram!(HTTP_SECONDS, "handler" => handler).record(took.as_secs_f64());
}
