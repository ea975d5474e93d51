//! The memory pool for the bodies of responses (C16).
//!
//! When the pool is full, the most costly response in progress is cancelled. Its cost is the memory beyond the usual size of its target,
//! times its age. So responses that never end give way to each other, and not to those of healthy targets.

use super::FetchError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The name of the pool in metrics.
pub(super) const NAME: &str = "scrape_bodies";
/// A response within its usual size has no cost until it is this old.
const GRACE: Duration = Duration::from_secs(3);
/// How often a waiting response compares the costs again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Pool {
    bytes_max: usize,
    state: Mutex<State>,
    released: Notify,
}

#[derive(Default)]
struct State {
    /// Includes the bodies that are complete or cancelled, which are released soon.
    used_bytes: usize,
    readers: BTreeMap<u64, Reader>,
    started: u64,
}

/// A response in progress.
struct Reader {
    bytes: usize,
    usual_bytes: usize,
    start: Instant,
    cancelled: CancellationToken,
}

impl Reader {
    fn cost(&self, wanted_bytes: usize, now: Instant) -> u128 {
        let age = now - self.start;
        let unusual_bytes = (self.bytes + wanted_bytes).saturating_sub(self.usual_bytes).max(usize::from(age > GRACE));
        if self.bytes == 0 { 0 } else { unusual_bytes as u128 * (age.as_millis() + 1) }
    }
}

impl Pool {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, state: Mutex::default(), released: Notify::new() }
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    #[cfg(test)]
    pub(super) fn used_bytes(&self) -> usize {
        self.state.lock().used_bytes
    }

    /// Starts a response without memory. The caller must drop the claim when `cancelled` fires.
    pub(super) fn claim(self: &Arc<Self>, usual_bytes: usize, cancelled: CancellationToken) -> Claim {
        let mut state = self.state.lock();
        state.started += 1;
        let id = state.started;
        state.readers.insert(id, Reader { bytes: 0, usual_bytes, start: Instant::now(), cancelled });
        Claim { pool: Arc::clone(self), id, bytes: 0 }
    }

    /// Returns whether the memory was granted. If not, it has cancelled enough responses, or all that have a cost.
    fn try_grow(&self, id: u64, bytes: usize) -> Result<bool, FetchError> {
        let State { used_bytes, readers, .. } = &mut *self.state.lock();
        let own = readers.get_mut(&id).ok_or(FetchError::OutOfMemory)?;
        if *used_bytes + bytes <= self.bytes_max {
            own.bytes += bytes;
            *used_bytes += bytes;
            base::metrics::set_memory_used(NAME, *used_bytes as u64);
            return Ok(true);
        }
        let now = Instant::now();
        let mut held_bytes: usize = readers.values().map(|reader| reader.bytes).sum();
        while held_bytes + bytes > self.bytes_max {
            let costs = readers.iter().map(|(other, reader)| (reader.cost(if *other == id { bytes } else { 0 }, now), *other));
            let Some((_, costliest)) = costs.max().filter(|(cost, _)| *cost > 0) else { break };
            if costliest == id {
                return Err(FetchError::OutOfMemory);
            }
            if let Some(reader) = readers.remove(&costliest) {
                held_bytes -= reader.bytes;
                reader.cancelled.cancel();
            }
        }
        Ok(false)
    }
}

/// The memory of one body. Dropping it releases the memory.
pub(super) struct Claim {
    pool: Arc<Pool>,
    id: u64,
    bytes: usize,
}

impl Claim {
    /// Raises the claim to `total_bytes`, and waits for others to release memory if necessary.
    pub(super) async fn grow_to(&mut self, total_bytes: usize) -> Result<(), FetchError> {
        let more = total_bytes.saturating_sub(self.bytes);
        loop {
            let released = self.pool.released.notified();
            if self.pool.try_grow(self.id, more)? {
                self.bytes += more;
                return Ok(());
            }
            let _ = tokio::time::timeout(RETRY_INTERVAL, released).await;
        }
    }

    /// Marks the body as complete, so that it is not cancelled.
    pub(super) fn finish(&self) {
        self.pool.state.lock().readers.remove(&self.id);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut state = self.pool.state.lock();
        state.readers.remove(&self.id);
        state.used_bytes -= self.bytes;
        base::metrics::set_memory_used(NAME, state.used_bytes as u64);
        drop(state);
        self.pool.released.notify_waiters();
    }
}
