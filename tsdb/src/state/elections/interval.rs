//! Estimates how often the replicas of an HA cluster scrape, from the timestamps of consecutive samples of one series.
//!
//! The time between requests says nothing about this: a sender splits one scrape over several requests and merges several scrapes into one.

use crate::entry::{put_optional_ms, read_optional_ms};
use crate::error::Corruption;
use crate::wire::Reader;
use model::Timestamp;

/// A longer distance between two samples is a gap, not a scrape interval: it exceeds PromQL's default lookback of 5 min by more than jitter.
const INTERVAL_MS_MAX: u32 = 305_000;
/// Minimum length of a measurement window, in entry time.
const WINDOW_MS: i64 = 60_000;

/// The shortest distance between two samples of a series in the last two measurement windows.
///
/// The shortest, because the most frequent job determines how long a healthy replica is silent. Two windows, so that a single gap, such as
/// the one at a failover, does not raise the estimate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ScrapeInterval {
    current_ms: Option<u32>,
    previous_ms: Option<u32>,
    window_start_ms: Timestamp,
    /// Used only until there is an estimate.
    probe: Option<Probe>,
}

/// One sample of a standby replica. Its samples are not stored, so this is what its next scrape is compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Probe {
    /// Identifies the series and the replica.
    pub(crate) key: u64,
    pub(crate) timestamp_ms: Timestamp,
}

impl ScrapeInterval {
    pub(super) fn estimate_ms(&self) -> Option<u32> {
        self.current_ms.into_iter().chain(self.previous_ms).min()
    }

    pub(super) fn step_back(&mut self, now_ms: Timestamp) {
        self.window_start_ms = self.window_start_ms.min(now_ms);
    }

    /// Records the distance between two consecutive samples of a series.
    pub(super) fn measure(&mut self, now_ms: Timestamp, distance_ms: i64) {
        let Some(distance_ms) = u32::try_from(distance_ms).ok().filter(|ms| (1..=INTERVAL_MS_MAX).contains(ms)) else { return };
        if self.current_ms.is_none() || now_ms.saturating_sub(self.window_start_ms) >= WINDOW_MS {
            (self.previous_ms, self.window_start_ms) = (self.current_ms.take(), now_ms);
        }
        self.current_ms = Some(self.current_ms.map_or(distance_ms, |shortest| shortest.min(distance_ms)));
        self.probe = None;
    }

    /// Remembers the first sample of a standby replica, and measures when a later one of the same series comes.
    pub(super) fn observe_standby(&mut self, now_ms: Timestamp, sample: Probe) {
        if self.estimate_ms().is_some() {
            return;
        }
        let probe = *self.probe.get_or_insert(sample);
        if probe.key == sample.key {
            self.probe = Some(sample);
            self.measure(now_ms, sample.timestamp_ms.saturating_sub(probe.timestamp_ms));
        }
    }

    /// `current n | previous n | window_start_ms i64 | has probe u8 | (key u64 | timestamp i64)?`
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let Self { current_ms, previous_ms, window_start_ms, probe } = *self;
        put_optional_ms(out, current_ms);
        put_optional_ms(out, previous_ms);
        out.extend_from_slice(&window_start_ms.to_le_bytes());
        out.push(u8::from(probe.is_some()));
        if let Some(Probe { key, timestamp_ms }) = probe {
            out.extend_from_slice(&key.to_le_bytes());
            out.extend_from_slice(&timestamp_ms.to_le_bytes());
        }
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, Corruption> {
        let (current_ms, previous_ms, window_start_ms) = (read_optional_ms(r)?, read_optional_ms(r)?, i64::from_le_bytes(r.array()?));
        let probe = match r.u8()? {
            0 => None,
            1 => Some(Probe { key: r.u64_le()?, timestamp_ms: i64::from_le_bytes(r.array()?) }),
            _ => return Err(Corruption::new("flag of a probe")),
        };
        Ok(Self { current_ms, previous_ms, window_start_ms, probe })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_falls_at_once_and_rises_only_after_two_windows() {
        let mut interval = ScrapeInterval::default();
        for (now_ms, distance_ms, expected) in [
            (0, 0, None),
            (0, -15_000, None),
            (0, 3_600_000, None),
            (0, 60_000, Some(60_000)),
            (1000, 15_000, Some(15_000)),
            (2000, 300_000, Some(15_000)),
            (100_000, 100_000, Some(15_000)),
            (159_999, 60_000, Some(15_000)),
            (160_000, 60_000, Some(60_000)),
        ] {
            interval.measure(now_ms, distance_ms);
            assert_eq!(interval.estimate_ms(), expected, "{distance_ms} at {now_ms}");
        }
    }
}
