//! The `flotilla` process: builds the layers in `node/crates`, serves them over RPC, and implements the command line.

pub mod app;
pub mod cli;
pub mod metrics;
pub mod recover;
pub mod rpc;
#[cfg(test)]
mod tests;
