//! This crate's metrics: their names, their help texts, and typed functions that update them.

use metrics::{counter, describe_counter, describe_gauge, gauge};
use tsdb::verdict::{PartVerdict, Refusal};

const INGEST_SAMPLES: &str = "flotilla_ingest_samples_total";
const IMPORTED_SAMPLES: &str = "flotilla_imported_samples_total";
const DROPPED_EXEMPLARS: &str = "flotilla_dropped_exemplars_total";
const DEDUPLICATED_SAMPLES: &str = "flotilla_ha_deduplicated_samples_total";
const DISCARDED_SAMPLES: &str = "flotilla_discarded_samples_total";
const SCRAPED_DUPLICATES: &str = "prometheus_target_scrapes_sample_duplicate_timestamp_total";
const SCRAPED_OUT_OF_ORDER: &str = "prometheus_target_scrapes_sample_out_of_order_total";
const SCRAPED_OUT_OF_BOUNDS: &str = "prometheus_target_scrapes_sample_out_of_bounds_total";
const KNOWN_LOOKUPS: &str = "flotilla_ingest_series_lookup_total";
const KNOWN_SERIES: &str = "flotilla_ingest_known_series";
const MEMORY_WAITS: &str = "flotilla_write_memory_waits_total";
const RESENT_PARTS: &str = "flotilla_resent_write_parts_total";
const UNFINISHED_PARTS: &str = "flotilla_unfinished_write_parts_total";

/// Registers the help texts with the recorder.
pub fn describe() {
    crate::self_metrics::health::describe();
    crate::usage_report::describe();
    describe_counter!(INGEST_SAMPLES, "Samples accepted, by workspace.");
    describe_counter!(IMPORTED_SAMPLES, "Samples stored by imports, by workspace.");
    describe_counter!(DROPPED_EXEMPLARS, "Exemplars that could not be stored, by workspace.");
    describe_counter!(DEDUPLICATED_SAMPLES, "Samples discarded because another HA replica is elected or covers their time, by workspace.");
    describe_counter!(DISCARDED_SAMPLES, "Samples rejected or dropped by ingest rules, by workspace and reason.");
    describe_counter!(
        KNOWN_LOOKUPS,
        "Lookups in the node's series cache, by `way`: `predicted` from the previous series, found in the `table`, or `new`."
    );
    describe_counter!(SCRAPED_DUPLICATES, "Scraped samples whose time already has another value, also when two nodes scrape one slot.");
    describe_counter!(SCRAPED_OUT_OF_ORDER, "Scraped samples that are older than the windows allow.");
    describe_counter!(SCRAPED_OUT_OF_BOUNDS, "Scraped samples that are too far in the future.");
    describe_gauge!(KNOWN_SERIES, "Series in the node's series cache.");
    describe_counter!(
        MEMORY_WAITS,
        "Times that a write has waited for memory, by `pool`: `write_room`, `proposals`, `imports` or `unverified`."
    );
    describe_counter!(RESENT_PARTS, "Parts of write requests that were sent to their leader again, because it did not know a series ID.");
    describe_counter!(
        UNFINISHED_PARTS,
        "Parts of write requests without a result from their shard, by the last failure: `no_leader`, `unavailable` (full disk or \
         unknown time), `overloaded`, `no_answer`, `unresolved` or `not_sent`."
    );
}

/// Counts samples that a shard accepted.
pub fn count_ingested(workspace: &str, samples: u64) {
    counter!(INGEST_SAMPLES, "workspace" => workspace.to_owned()).increment(samples);
}

/// Counts samples that an import stored.
pub fn count_imported(workspace: &str, samples: u64) {
    counter!(IMPORTED_SAMPLES, "workspace" => workspace.to_owned()).increment(samples);
}

/// Counts samples that were refused.
pub fn count_discarded(workspace: &str, reason: &'static str, samples: u64) {
    counter!(DISCARDED_SAMPLES, "workspace" => workspace.to_owned(), "reason" => reason).increment(samples);
}

/// Creates the counters of refused scraped samples, so that `rate` sees their first step.
pub fn create_scrape_counters(workspace: &str) {
    for name in [SCRAPED_DUPLICATES, SCRAPED_OUT_OF_ORDER, SCRAPED_OUT_OF_BOUNDS] {
        counter!(name, "workspace" => workspace.to_owned()).increment(0);
    }
}

/// Counts the samples of a scrape that a shard refused for their time.
pub(crate) fn count_refused_scraped(workspace: &str, verdict: &PartVerdict) {
    for (kind, samples) in Refusal::ALL.into_iter().zip(verdict.rejected).filter(|(_, samples)| *samples > 0) {
        let name = match kind {
            Refusal::Duplicate => SCRAPED_DUPLICATES,
            Refusal::OutOfOrder | Refusal::TooOld => SCRAPED_OUT_OF_ORDER,
            Refusal::TooFarInFuture => SCRAPED_OUT_OF_BOUNDS,
        };
        counter!(name, "workspace" => workspace.to_owned()).increment(samples.into());
    }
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
    base::metrics::set_memory_used("known_series", bytes);
}

/// Counts a write that begins to wait for memory.
pub(crate) fn count_memory_wait(pool: &'static str) {
    counter!(MEMORY_WAITS, "pool" => pool).increment(1);
}

/// Counts a part that is sent again with plain rows.
pub fn count_resent_part() {
    counter!(RESENT_PARTS).increment(1);
}

/// Counts a part of a write request that ended without a verdict.
pub fn count_unfinished_part(reason: &'static str) {
    counter!(UNFINISHED_PARTS, "reason" => reason).increment(1);
}
