//! Names of the metrics this crate counts.

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

/// Rules of the replicated core found broken; must stay 0.
pub const INVARIANT_VIOLATIONS: &str = "flotilla_invariant_violations_total";

/// Metadata of families that a shard had no room for.
pub const METADATA_DROPPED: &str = "flotilla_metadata_dropped_total";

/// Senders of several with the same series that shards began to follow.
pub const ELECTIONS: &str = "flotilla_ha_elections_total";

/// Parts of standby HA replicas that must be sent again.
pub const POSTPONED: &str = "flotilla_ha_postponed_writes_total";

/// Series in the rows that a leader resolved, by how it found them.
pub const SERIES_LOOKUPS: &str = "flotilla_tsdb_series_lookup_total";

/// Matchers looked up in index segments, by whether their answer was kept.
pub const INDEX_CACHE: &str = "flotilla_index_cache_requests_total";

/// Bytes of kept answers.
pub const INDEX_CACHE_BYTES: &str = "flotilla_index_cache_bytes";

/// Describes every metric of this crate to the recorder.
pub fn describe() {
    describe_counter!(INVARIANT_VIOLATIONS, Unit::Count, "Violations of the invariants, by rule. Should be 0.");
    describe_counter!(METADATA_DROPPED, Unit::Count, "Metric metadata dropped because a shard is at its limit.");
    describe_counter!(
        ELECTIONS,
        Unit::Count,
        "HA elections on this node's replicas, by workspace: initially one per shard, then one per failover."
    );
    describe_counter!(
        POSTPONED,
        Unit::Count,
        "Attempts to write the backlog of a standby HA replica while the elected one has yet to send it, by workspace."
    );
    describe_counter!(INDEX_CACHE, Unit::Count, "Matcher lookups in the index cache, by result: hit or miss.");
    describe_gauge!(INDEX_CACHE_BYTES, Unit::Bytes, "Size of the index cache in bytes.");
    for rule in ["C1", "C4", "C12"] {
        counter!(INVARIANT_VIOLATIONS, "rule" => rule).absolute(0);
    }
    describe_counter!(
        SERIES_LOOKUPS,
        Unit::Count,
        "Series lookups in the heads of the shards that this node leads, by `way`. `new` includes series that return after eviction."
    );
}

/// Counts a family that was not kept.
pub(crate) fn count_metadata_dropped() {
    counter!(METADATA_DROPPED).increment(1);
}

/// Counts a sender that is followed from now on.
pub(crate) fn count_election(workspace: &str) {
    counter!(ELECTIONS, "workspace" => workspace.to_owned()).increment(1);
}

/// Counts a part that the leader has postponed.
pub(crate) fn count_postponed(workspace: &str) {
    counter!(POSTPONED, "workspace" => workspace.to_owned()).increment(1);
}

/// Counts a look-up of a matcher in a segment.
pub(crate) fn count_index_cache(is_hit: bool) {
    counter!(INDEX_CACHE, "result" => if is_hit { "hit" } else { "miss" }).increment(1);
}

/// Tells how many bytes of answers are kept.
pub(crate) fn set_index_cache_bytes(bytes: u64) {
    gauge!(INDEX_CACHE_BYTES).set(bytes as f64);
}

/// Counts a broken rule.
pub(crate) fn count_violation(rule: &'static str) {
    counter!(INVARIANT_VIOLATIONS, "rule" => rule).increment(1);
}

/// Counts the series of one part by how they were found.
pub(crate) fn count_lookups(predicted: u64, table: u64, new: u64) {
    for (way, count) in [("predicted", predicted), ("table", table), ("new", new)] {
        if count > 0 {
            counter!(SERIES_LOOKUPS, "way" => way).increment(count);
        }
    }
}
