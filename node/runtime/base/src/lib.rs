//! What every layer of a node needs: configuration, tasks and worker pools, memory budgets, logs, spans, sockets, TLS and AWS credentials.

pub mod aws;
pub mod causes;
pub mod client;
pub mod compute;
pub mod config;
pub mod connections;
pub mod data_directory;
pub mod file_modes;
pub mod host;
pub mod memory;
pub mod metrics;
pub mod reach;
pub mod scope;
pub mod signals;
pub mod span;
pub mod task;
pub mod telemetry;
pub mod tls;

pub use raft::ticks;
