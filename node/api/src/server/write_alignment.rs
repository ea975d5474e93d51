//! Starts the writes of many senders at the same moments, so that they share log entries, messages and syncs.
//!
//! Only a sender that pauses between its requests is delayed. One that sends them back to back would lose throughput.

use base::ticks::WallClockTicks;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// Writes start at multiples of this on the wall clock, so that all nodes choose about the same moments.
const PERIOD: Duration = Duration::from_millis(20);
/// The shortest pause of a connection after which its write may be delayed.
const PAUSE_MIN: Duration = Duration::from_millis(200);
/// Writes are delayed after this many have arrived within [`PAUSE_MIN`]. They are then from different connections, and a period has
/// more than one on average.
const SENDERS_MIN: usize = 12;

/// Decides when the writes of a node start.
#[derive(Debug, Default)]
pub(super) struct WriteAlignment {
    /// The times of the last writes that followed a pause.
    arrivals: Mutex<VecDeque<Instant>>,
    starts: WallClockTicks,
}

impl WriteAlignment {
    /// Returns when to start a write whose connection has had no request for `pause`, or `None` for now.
    pub(super) fn start(&self, pause: Duration, now_ms: i64) -> Option<Instant> {
        if pause < PAUSE_MIN {
            return None;
        }
        let mut arrivals = self.arrivals.lock();
        let now = Instant::now();
        arrivals.push_back(now);
        let oldest = if arrivals.len() > SENDERS_MIN { arrivals.pop_front()? } else { return None };
        (now - oldest < PAUSE_MIN).then(|| self.starts.next(PERIOD, || now_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends 40 writes `gap_ms` apart, and returns the start times of those that are delayed.
    async fn starts(alignment: &WriteAlignment, pause_ms: u64, gap_ms: u64) -> Vec<u64> {
        let mut starts = Vec::new();
        for now_ms in (0..40).map(|write| write * gap_ms) {
            tokio::time::advance(Duration::from_millis(gap_ms)).await;
            let start = alignment.start(Duration::from_millis(pause_ms), now_ms as i64);
            starts.extend(start.map(|start| now_ms + (start - Instant::now()).as_millis() as u64));
        }
        starts.dedup();
        starts
    }

    #[tokio::test(start_paused = true)]
    async fn only_many_senders_that_pause_are_aligned() {
        let alignment = WriteAlignment::default();
        assert_eq!(starts(&alignment, 1000, 2).await, [40, 60, 80]);
        assert!(starts(&alignment, 1, 2).await.is_empty(), "senders without pauses");
        assert!(starts(&alignment, 200, 200).await.is_empty(), "a single sender");
        assert!(starts(&alignment, 1000, 25).await.is_empty(), "too few senders to share a period");
    }
}
