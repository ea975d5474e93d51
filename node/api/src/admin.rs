//! Handlers of Flotilla's own endpoints for operators and owners of workspaces.

pub mod active_api;
pub mod audit_api;
pub mod backup_api;
pub mod blocked_api;
pub(crate) mod ceilings_api;
pub mod cluster_api;
pub(crate) mod cold_api;
pub mod debug_api;
pub(crate) mod deletions_api;
pub mod digest_api;
pub(crate) mod forwarding_api;
pub mod health;
pub mod ingest_api;
pub mod limits_api;
pub mod profiles;
pub(crate) mod readers_api;
pub mod recovery_api;
pub(crate) mod reload_api;
mod restore_api;
pub mod retention_api;
mod rule_lists;
pub(crate) mod undo_api;
pub(crate) mod versions_api;
