//! The write path. Live samples enter through [`write()`], and history through [`import()`].
//!
//! | module | does |
//! |---|---|
//! | [`mod@write`] | the pipeline, which calls the modules below |
//! | [`room`] | the memory of writes, shared fairly |
//! | [`decode`] | snappy and protobuf, as slices of one buffer |
//! | [`otlp`] | OpenTelemetry metrics, translated into series |
//! | [`mod@scrape`] | the bodies of scrapes, turned into series |
//! | [`admit`] | labels and timestamps of each series |
//! | [`known`] | series seen before, by the bytes of their labels |
//! | [`dry_run`] | what relabel rules would do to stored series |
//! | [`twins`] | senders of the same series |
//! | [`split`] | hashes, generations, one buffer of rows per shard |
//! | [`route`] | brings each part to the leader of its shard |
//! | [`mod@import`] | samples of any age, encoded as pages |
//! | [`verdict`] | what the sender is told |
//! | [`self_metrics`], [`usage_report`] | the series of the `system` workspace |

pub mod admit;
pub mod decode;
pub mod dry_run;
mod handle;
pub mod import;
pub mod known;
pub mod metrics;
pub mod otlp;
pub mod refusals;
pub mod room;
pub mod route;
pub mod scrape;
pub mod self_metrics;
pub mod split;
pub mod twins;
pub mod usage_report;
pub mod verdict;
pub mod write;

#[cfg(test)]
mod tests;

pub use handle::IngestHandle;
pub use import::import;
pub use write::write;
