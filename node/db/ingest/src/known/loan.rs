//! Lends unused memory of the pool `heads` to the series cache, and tells it the passing of time.

use crate::IngestHandle;
use base::memory::Class;
use base::{task, ticks};
use std::sync::Arc;
use std::time::Duration;

/// Lets the cache use half of what the heads leave free, so that they can grow before it shrinks. Runs until dropped.
pub async fn follow_heads(node: Arc<IngestHandle>) {
    let mut rounds = ticks::interval(Duration::from_secs(1));
    let memory = node.cluster().memory();
    let charge = memory.charge(Class::SeriesCache);
    loop {
        rounds.tick().await;
        node.known().count_second();
        charge.set(node.known().bytes_on_loan() as u64);
        let free_bytes = memory.limit(Class::Series).saturating_sub(memory.held(Class::Series) + memory.held(Class::UnflushedSamples));
        if node.known().set_loan(usize::try_from(memory.limit(Class::SeriesCache).min(free_bytes / 2)).unwrap_or(0)) {
            let known = Arc::clone(node.known());
            // This fails only while the node stops.
            let _ = task::blocking(move || known.shrink()).await;
        }
    }
}
