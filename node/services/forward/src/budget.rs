//! Bounds the requests that searches add, whatever a destination refuses.

use crate::batch::Batch;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The requests that the searches of one destination share on a node.
const SHARED_MAX: usize = 1024;
/// The time in which one of them is restored.
const REFILL: Duration = Duration::from_millis(500);
/// The requests that each search has for itself.
const OWN_REQUESTS: usize = 8;
/// The requests that a search earns with each part that is accepted. Finding one series takes two for each such part.
const EARNED_REQUESTS: usize = 3;
/// The further requests with which a search can save the newest samples of a series.
const SUFFIX_REQUESTS: usize = 24;
/// The series that a sender remembers.
const SUSPECTS_MAX: usize = 65_536;

/// A token bucket of requests.
pub(crate) struct SharedBudget {
    full_at: Mutex<Instant>,
}

impl SharedBudget {
    pub(crate) fn new() -> Self {
        Self { full_at: Mutex::new(Instant::now()) }
    }

    fn available(&self) -> usize {
        let missing = self.full_at.lock().saturating_duration_since(Instant::now());
        SHARED_MAX.saturating_sub(missing.as_millis().div_ceil(REFILL.as_millis()) as usize)
    }

    fn take(&self, requests: usize) {
        let mut full_at = self.full_at.lock();
        *full_at = Instant::now().max(*full_at) + REFILL * requests as u32;
    }
}

/// The requests that one search may make.
pub(crate) struct SearchBudget<'a> {
    shared: &'a SharedBudget,
    /// The shared requests that it must leave to others.
    reserved: usize,
    own: usize,
    for_suffixes: usize,
}

impl<'a> SearchBudget<'a> {
    /// A search for a failure that `is_expected` leaves half of the shared requests to searches for new ones.
    pub(crate) fn new(shared: &'a SharedBudget, is_expected: bool) -> Self {
        Self { shared, reserved: if is_expected { SHARED_MAX / 2 } else { 0 }, own: OWN_REQUESTS, for_suffixes: SUFFIX_REQUESTS }
    }

    pub(crate) fn available(&self) -> usize {
        self.own + self.shared.available().saturating_sub(self.reserved)
    }

    /// Returns whether the requests may be made.
    pub(crate) fn spend(&mut self, requests: usize) -> bool {
        let is_available = requests <= self.available();
        if is_available {
            self.shared.take(requests.saturating_sub(self.own));
            self.own = self.own.saturating_sub(requests);
        }
        is_available
    }

    /// Returns whether one request for the newest samples of a series may be made.
    pub(crate) fn spend_on_suffix(&mut self) -> bool {
        if self.for_suffixes == 0 {
            return self.spend(1);
        }
        self.for_suffixes -= 1;
        true
    }

    pub(crate) fn earn(&mut self) {
        self.own += EARNED_REQUESTS;
    }
}

/// The series of a shard that were refused when they were last sent. They get requests of their own, so that the others need no search.
#[derive(Default)]
pub(crate) struct Suspects(Mutex<BTreeSet<u32>>);

impl Suspects {
    pub(crate) fn add(&self, sid: u32) {
        let mut all = self.0.lock();
        if all.len() == SUSPECTS_MAX {
            all.clear();
        }
        all.insert(sid);
    }

    pub(crate) fn remove(&self, accepted: &Batch) {
        let mut all = self.0.lock();
        if !all.is_empty() {
            accepted.series.iter().for_each(|series| _ = all.remove(&series.sid));
        }
    }

    /// Returns the other series of a batch, and the suspects.
    pub(crate) fn separate(&self, batch: Batch) -> [Batch; 2] {
        let all = self.0.lock();
        if all.is_empty() || !batch.series.iter().any(|series| all.contains(&series.sid)) {
            return [batch, Batch::default()];
        }
        batch.partition(|series| !all.contains(&series.sid))
    }
}
