//! Stops large reads and writes while the measured memory of the process is close to its limit. It covers what no pool accounts for.

use base::config::Machine;
use ingest::IngestHandle;
use std::sync::Arc;
use std::time::Duration;

/// The process is full when less than one part in this many of its limit is free.
const MARGIN_DIVISOR: u64 = 16;
/// The next measurement comes before allocations at this rate can reach the margin.
const GROWTH_BYTES_PER_MS: u64 = 1 << 20;
const PAUSE_MS_MIN: u64 = 10;
const PAUSE_MS_MAX: u64 = 1000;

/// Measures until it is dropped. Does nothing on a system without `/proc`.
pub(crate) async fn run(ingest: Arc<IngestHandle>) {
    let memory = ingest.storage().query_memory();
    let limit_bytes = Machine::read().memory_bytes;
    let full_bytes = limit_bytes - limit_bytes / MARGIN_DIVISOR;
    let mut was_full = false;
    while let Some(used_bytes) = std::fs::read_to_string("/proc/self/status").ok().and_then(|status| anonymous_bytes(&status)) {
        let is_full = used_bytes >= full_bytes;
        if is_full && !was_full {
            tracing::warn!(used_bytes, limit_bytes, "the process is close to its memory limit, so large reads and writes wait");
        }
        if is_full || was_full {
            memory.set_node_full(is_full);
        }
        was_full = is_full;
        let free_bytes = full_bytes.saturating_sub(used_bytes);
        ingest.free_memory_bytes().send_replace(free_bytes);
        let pause_ms = (free_bytes / GROWTH_BYTES_PER_MS).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
    memory.set_node_full(false);
    ingest.free_memory_bytes().send_replace(u64::MAX);
}

/// Returns the resident memory that the kernel cannot reclaim.
fn anonymous_bytes(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}
