//! Reads from shards: at the local replica, and by RPC at the replicas on other nodes.

pub mod changes;
pub mod downloads;
mod duplicates;
pub mod execute;
pub mod fragment_service;
pub mod frames;
mod hedge;
pub mod memory;
pub mod route;
pub mod scan;
pub mod scatter;
pub mod stale;
pub mod storage;
pub mod unsent;
