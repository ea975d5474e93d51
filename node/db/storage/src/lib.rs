//! The replicas on a node: their state machines, checkpoints, compaction and repair, encryption keys, and reads from shards.

pub mod admin;
pub mod charges;
pub mod cold;
pub mod conditions;
pub mod databases;
pub mod document;
mod handle;
pub mod horizon;
pub mod keys;
pub mod leaders;
pub mod meta_machine;
pub mod metrics;
pub mod read;
pub mod reconcile;
pub mod remains;
pub mod removals;
pub mod retention;
pub mod shard;
pub mod unfinished;

pub use handle::{ControlMachines, RewritePermit, StorageHandle, StorageParts};
