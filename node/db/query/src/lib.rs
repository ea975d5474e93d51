//! Queries: a place to run, reading fragments from replicas, evaluation, and the answer.
//!
//! ```text
//! api::prometheus::query_api -> frontend: parse, register (active), wait for a place (admit), cache
//!                                  -> engine: cut the plan, ask the shards (ask -> execute at each), merge, evaluate the rest
//! ```
//!
//! A request may read several workspaces together ([`federation`]): their shards are asked as if they were those of one.
//! Shards compute their shares of a query ([`storage::read::execute`]); the node that was asked brings them together ([`engine`], [`ask`]). Reads of
//! label names and the like, and of samples where a node does not know a query's operators, go through [`storage::read::scatter`].

pub mod active;
pub mod admit;
pub mod ask;
mod attempts;
mod blocked;
pub mod cache;
mod cost_plan;
pub mod engine;
pub mod federate;
pub mod federation;
pub mod frontend;
pub mod gaps;
mod handle;
pub mod local_queue;
pub mod log;
mod metric_types;
pub mod metrics;
pub mod pace;
pub mod parse;
pub mod remote_read;
pub mod result;
pub mod scan;
pub mod statistics;
pub mod usage;

pub use handle::QueryHandle;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Cancels the reads and the evaluation that share its flag when it is dropped: with the caller's future, so that no work goes on after it.
#[derive(Debug, Default)]
pub struct CancelOnDrop {
    /// True once the caller has gone.
    pub cancelled: Arc<AtomicBool>,
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.cancelled.store(true, Ordering::Relaxed);
    }
}
