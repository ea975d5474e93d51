//! Values that every crate speaks: labels, matchers, samples, identities, time, limits, and the text forms Prometheus gives them.
//!
//! It is not a place for helpers: only values with laws, and no I/O. A type that one crate uses lives in that crate.
//!
//! | module | holds |
//! |---|---|
//! | [`labels`] | a sorted label set |
//! | [`matcher`] | one label condition, `=`, `!=`, `=~`, `!~` |
//! | [`regex`] | RE2 patterns, translated or refused |
//! | [`bucket`] | a rate with bursts |
//! | [`sample`] | a timestamped value, the stale marker |
//! | [`replicas`] | how far the samples of one HA replica cover those of another |
//! | [`thinning`] | what functions over windows ask of samples that no window parts |
//! | [`time`] | timestamps and Prometheus durations |
//! | [`quorum`] | majorities |
//! | [`backoff`] | delays between attempts |
//! | [`number`] | floats as Go and Prometheus print and read them |
//! | [`varint`] | variable-length integers and zigzag codes |
//! | [`ids`] | workspace, shard, store, replica and series identities |
//! | [`generation`] | a workspace's shard map |
//! | [`hash`] | placement and identity hashes of label sets, jump hash |
//! | [`histogram`] | native histograms and their arithmetic |
//! | [`limits`] | every named maximum |
//! | [`parser`] | the options of the PromQL parser |
//! | [`descriptors`] | the division of the file descriptor limit |
//! | [`seal`] | the one pair through which every stored value goes |
//! | [`clock`] | the only reader of the system's clocks |
//! | [`planted`] | bugs to measure the simulation with; never in what is shipped |
//! | [`threads`] | whether work that blocks gets threads, or runs inline in a simulation |
//!
//! When you change [`hash`], [`seal`] or [`varint`], stored data changes meaning: golden tests hold them.

pub mod backoff;
pub mod bucket;
pub mod clock;
pub mod descriptors;
pub mod generation;
pub mod hash;
pub mod histogram;
pub mod ids;
pub mod labels;
pub mod limits;
pub mod lru;
pub mod matcher;
pub mod number;
pub mod parser;
pub mod planted;
pub mod quorum;
pub mod regex;
pub mod replicas;
pub mod sample;
pub mod seal;
pub mod thinning;
pub mod threads;
pub mod time;
pub mod varint;

pub use clock::Clock;
pub use generation::{Generation, GenerationList};
pub use histogram::FloatHistogram;
pub use ids::{LogPoint, ReplicaId, SeriesId, ShardId, StoreId, WorkspaceId};
pub use labels::{Labels, LabelsBuilder};
pub use matcher::{MatchOp, Matcher};
pub use quorum::is_majority;
pub use sample::Sample;
pub use thinning::{Gist, Thinning, WindowRow};
pub use time::Timestamp;

#[cfg(test)]
mod tests {
    /// Fails in the release profile, in which overflow wraps.
    #[test]
    #[should_panic(expected = "attempt to add with overflow")]
    fn unit_tests_have_overflow_checks() {
        std::hint::black_box(std::hint::black_box(i64::MAX) + 1);
    }
}
