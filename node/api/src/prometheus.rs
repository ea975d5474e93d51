//! Handlers of the Prometheus API, and of Mimir's cardinality endpoints.

pub mod admin_api;
mod alerts_api;
pub mod cardinality_api;
mod compat;
pub(crate) mod cost_report;
pub(crate) mod delivery;
pub mod exemplars_api;
pub mod family_api;
pub mod features_api;
mod federate;
pub(crate) mod gaps;
pub mod import;
pub(crate) mod listing;
pub mod metadata_api;
pub(crate) mod name_stats;
pub mod query_api;
pub mod read_routes;
mod remote_read;
pub mod remote_write;
pub mod ruler;
mod rules_api;
pub mod status;
mod targets;
pub mod text_api;
pub mod tsdb_api;
