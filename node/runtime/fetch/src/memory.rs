//! The memory pool for the bodies of responses (C16).
//!
//! A response that does not fit waits. One at a time may exceed the pool, so that every response can end, whatever its size. A waiting
//! response cancels those that have stalled. If it is no larger than usual for its target, it also cancels those that are, so responses
//! that never end cannot keep a healthy target waiting. The last sixteenth of the pool is kept for small responses.

use super::FetchError;
use base::memory::{Charge, Class, NodeMemory};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The name of the pool in metrics.
const NAME: &str = "scrape_bodies";
/// A response has stalled if it has sent nothing for this long.
const STALL: Duration = Duration::from_secs(3);
/// How long a response of the usual size waits before it cancels larger ones.
const PATIENCE: Duration = Duration::from_secs(1);
/// This size is usual for every target.
const USUAL_BYTES_MIN: usize = 64 << 10;
/// How often a waiting response looks for others to cancel.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Pool {
    bytes_max: usize,
    state: Mutex<State>,
    released: Notify,
    excess: Charge,
}

#[derive(Default)]
struct State {
    /// Includes the bodies that are complete or cancelled, which are released soon. Excludes the body of `overdrawn`.
    used_bytes: usize,
    /// The claim that exceeds the pool, and its bytes.
    overdrawn: Option<(u64, usize)>,
    readers: BTreeMap<u64, Reader>,
    started: u64,
}

/// A response in progress.
struct Reader {
    bytes: usize,
    usual_bytes: usize,
    progress: Arc<Progress>,
}

/// What a request shares with the pool.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Since when it waits for its target.
    silent_since: Mutex<Option<Instant>>,
    waited_ms: AtomicU64,
    cancelled: CancellationToken,
    cause: OnceLock<FetchError>,
}

impl Progress {
    /// Waits for the next data from the target.
    pub(super) async fn receive<T>(&self, data: impl Future<Output = T>) -> T {
        *self.silent_since.lock() = Some(Instant::now());
        let received = data.await;
        *self.silent_since.lock() = None;
        received
    }

    /// Runs the reading of the body, unless the pool cancels it.
    pub(super) async fn run<T>(&self, reading: impl Future<Output = Result<T, FetchError>>) -> Result<T, FetchError> {
        self.cancelled.run_until_cancelled(reading).await.unwrap_or_else(|| Err(self.cause.get().cloned().unwrap_or(FetchError::Busy)))
    }

    /// How long the request has waited for memory.
    pub(super) fn waited(&self) -> Duration {
        Duration::from_millis(self.waited_ms.load(Ordering::Relaxed))
    }

    fn has_stalled(&self) -> bool {
        self.silent_since.lock().is_some_and(|since| since.elapsed() >= STALL)
    }

    fn cancel(&self, cause: FetchError) {
        self.cause.get_or_init(|| cause);
        self.cancelled.cancel();
    }
}

impl State {
    fn is_overdrawn_by(&self, id: u64) -> bool {
        self.overdrawn.is_some_and(|(holder, _)| holder == id)
    }

    /// Cancels the responses that have stalled. If `wanted_bytes` is given, also cancels the most unusual ones until that much will be free.
    fn make_room(&mut self, wanted_bytes: Option<usize>, bytes_max: usize) {
        for (_, reader) in self.readers.extract_if(.., |_, reader| reader.bytes > 0 && reader.progress.has_stalled()) {
            reader.progress.cancel(FetchError::Stalled);
        }
        let Some(wanted_bytes) = wanted_bytes else { return };
        let mut pooled: Vec<(&u64, &Reader)> = self.readers.iter().filter(|(id, _)| !self.is_overdrawn_by(**id)).collect();
        let mut held_bytes: usize = pooled.iter().map(|(_, reader)| reader.bytes).sum();
        pooled.retain(|(_, reader)| reader.bytes > reader.usual_bytes);
        pooled.sort_by_key(|(_, reader)| reader.bytes - reader.usual_bytes);
        let mut cancelled = Vec::new();
        while let Some((id, reader)) = pooled.pop().filter(|_| held_bytes + wanted_bytes > bytes_max) {
            held_bytes -= reader.bytes;
            reader.progress.cancel(FetchError::Busy);
            cancelled.push(*id);
        }
        self.readers.retain(|id, _| !cancelled.contains(id));
    }
}

impl Pool {
    pub(super) fn new(bytes_max: usize, memory: &NodeMemory) -> Self {
        Self { bytes_max, state: Mutex::default(), released: Notify::new(), excess: memory.charge(Class::LargeScrape) }
    }

    fn publish(&self, state: &State) {
        let bytes = state.used_bytes + state.overdrawn.map_or(0, |(_, bytes)| bytes);
        self.excess.set(bytes.saturating_sub(self.bytes_max) as u64);
        base::metrics::set_memory_used(NAME, bytes as u64);
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// The bytes of all bodies but the one that exceeds the pool.
    #[cfg(test)]
    pub(super) fn used_bytes(&self) -> usize {
        self.state.lock().used_bytes
    }

    /// Starts a response without memory. The caller must read it within [`Progress::run`].
    pub(super) fn claim(self: &Arc<Self>, usual_bytes: usize, progress: &Arc<Progress>) -> Claim {
        let mut state = self.state.lock();
        state.started += 1;
        let id = state.started;
        state.readers.insert(id, Reader { bytes: 0, usual_bytes: usual_bytes.max(USUAL_BYTES_MIN), progress: Arc::clone(progress) });
        Claim { pool: Arc::clone(self), id, bytes: 0, progress: Arc::clone(progress) }
    }

    /// Returns whether the claim now has `total_bytes`.
    fn try_grow(&self, claim: &Claim, total_bytes: usize) -> bool {
        let state = &mut *self.state.lock();
        let (more, is_overdrawn) = (total_bytes - claim.bytes, state.is_overdrawn_by(claim.id));
        // A cancelled response waits until it is dropped.
        let Some(own) = state.readers.get_mut(&claim.id) else { return false };
        let is_small = total_bytes <= self.bytes_max / 32;
        let bytes_max = if is_small { self.bytes_max } else { self.bytes_max - self.bytes_max / 16 };
        if is_overdrawn {
            state.overdrawn = Some((claim.id, total_bytes));
        } else if state.used_bytes + more <= bytes_max {
            state.used_bytes += more;
        } else if state.overdrawn.is_none() {
            state.overdrawn = Some((claim.id, total_bytes));
            state.used_bytes -= claim.bytes;
            self.released.notify_waiters();
        } else {
            let has_priority = total_bytes <= own.usual_bytes.min(bytes_max) && claim.progress.waited() >= PATIENCE;
            state.make_room(has_priority.then_some(more), bytes_max);
            return false;
        }
        own.bytes = total_bytes;
        self.publish(state);
        true
    }
}

/// The memory of one body. Dropping it releases the memory.
pub(super) struct Claim {
    pool: Arc<Pool>,
    id: u64,
    bytes: usize,
    progress: Arc<Progress>,
}

impl Claim {
    /// Raises the claim to `total_bytes`, and waits for others to release memory if necessary.
    pub(super) async fn grow_to(&mut self, total_bytes: usize) {
        let (total_bytes, began, waited) = (total_bytes.max(self.bytes), Instant::now(), self.progress.waited());
        loop {
            let released = self.pool.released.notified();
            if self.pool.try_grow(self, total_bytes) {
                break;
            }
            let _ = tokio::time::timeout(RETRY_INTERVAL, released).await;
            self.progress.waited_ms.store(u64::try_from((waited + began.elapsed()).as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
        }
        self.bytes = total_bytes;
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
        if state.is_overdrawn_by(self.id) {
            state.overdrawn = None;
        } else {
            state.used_bytes -= self.bytes;
        }
        self.pool.publish(&state);
        drop(state);
        self.pool.released.notify_waiters();
    }
}
