//! Tracks the calls into RocksDB that are in progress, so that a caller with a clock can tell when one hangs.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Threads are spread over so many locks, because a scan makes a call for each key.
const STRIPES: usize = 32;

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static STRIPE: usize = THREADS.fetch_add(1, Ordering::Relaxed) % STRIPES;
}

/// The calls of one kind that are in progress.
#[derive(Debug, Default)]
pub(crate) struct RunningCalls {
    epoch: AtomicU64,
    stripes: Box<[CallStripe; STRIPES]>,
}

/// The epochs in which the running calls of some threads began.
#[derive(Debug, Default)]
#[repr(align(128))]
struct CallStripe(Mutex<Vec<u64>>);

impl RunningCalls {
    pub(crate) fn run<T>(&self, call: impl FnOnce() -> T) -> T {
        let stripe = &self.stripes[STRIPE.with(|stripe| *stripe)].0;
        let epoch = self.epoch.load(Ordering::Relaxed);
        stripe.lock().push(epoch);
        let result = call();
        let mut running = stripe.lock();
        if let Some(position) = running.iter().position(|began| *began == epoch) {
            running.swap_remove(position);
        }
        result
    }

    /// Begins a new epoch, and returns that of the oldest call.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.epoch.fetch_add(1, Ordering::Relaxed);
        self.stripes.iter().filter_map(|stripe| stripe.0.lock().iter().min().copied()).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_the_oldest_until_it_ends() {
        let calls = RunningCalls::default();
        assert_eq!(calls.run(|| [calls.run(|| calls.oldest()), calls.run(|| calls.oldest()), calls.oldest()]), [Some(0); 3]);
        assert_eq!([calls.oldest(), calls.run(|| calls.oldest()), calls.run(|| calls.oldest())], [None, Some(4), Some(5)]);
    }
}
