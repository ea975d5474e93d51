//! Limits the requests in progress, each of which holds one descriptor.
//!
//! Targets that hang could occupy all slots until their timeouts. So a request that has to wait cancels the oldest slow one.

use super::FetchError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long a request may run before it can be cancelled, if the previous one to its target failed or there was none.
const GRACE_UNPROVEN: Duration = Duration::from_millis(500);
/// The same, if the previous one succeeded.
const GRACE_HEALTHY: Duration = Duration::from_secs(3);
/// How often a waiting request looks for one to cancel.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The end of a request's grace period, and a unique number.
type Key = (Instant, u64);

pub(super) struct Slots {
    /// Its queue is bounded by the number of targets, because each has one request at a time.
    permits: Semaphore,
    running: Mutex<Running>,
}

#[derive(Default)]
struct Running {
    requests: BTreeMap<Key, CancellationToken>,
    started: u64,
}

impl Slots {
    pub(super) fn new(count: usize) -> Self {
        Self { permits: Semaphore::new(count), running: Mutex::default() }
    }

    pub(super) async fn run<T>(&self, is_healthy: bool, work: impl Future<Output = Result<T, FetchError>>) -> Result<T, FetchError> {
        let mut acquire = std::pin::pin!(self.permits.acquire());
        let _permit = loop {
            match tokio::time::timeout(RETRY_INTERVAL, &mut acquire).await {
                Ok(permit) => break permit,
                Err(_) => self.cancel_slowest(),
            }
        };
        let cancelled = CancellationToken::new();
        let _entry = self.register(if is_healthy { GRACE_HEALTHY } else { GRACE_UNPROVEN }, cancelled.clone());
        cancelled.run_until_cancelled(work).await.unwrap_or(Err(FetchError::OutOfConnections))
    }

    fn register(&self, grace: Duration, cancelled: CancellationToken) -> Entry<'_> {
        let mut running = self.running.lock();
        running.started += 1;
        let key = (Instant::now() + grace, running.started);
        running.requests.insert(key, cancelled);
        Entry { slots: self, key }
    }

    fn cancel_slowest(&self) {
        if let Some(first) = self.running.lock().requests.first_entry().filter(|first| first.key().0 <= Instant::now()) {
            first.remove().cancel();
        }
    }
}

struct Entry<'a> {
    slots: &'a Slots,
    key: Key,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.slots.running.lock().requests.remove(&self.key);
    }
}
