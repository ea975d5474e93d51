//! Decides from successive reads whether the lag of a target shrinks. Reads no clock.

use super::{Outage, SILENCE_MS_MAX};
use db_client::TargetScope;
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A wait for a backlog ends if the lag has not shrunk for this long.
pub(super) const STALL_MS: i64 = 20_000;
/// A sample can be on its way for this long without any fault.
pub(super) const LATENCY_MS: i64 = 10_000;
/// The lag of a series varies by this much between reads.
const JITTER_MS: i64 = 2000;

/// Further targets share the entry of their job in [`BacklogTimes`], and beyond twice as many that of all.
const TIMES_MAX: usize = 500;
/// The stored times may be this much too old.
const STORED_AGE_MS_MAX: i64 = 2000;

/// When the lag of each target last shrank, by the key of its scope.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BacklogTimes(BTreeMap<u64, Timestamp>);

impl BacklogTimes {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, scope: TargetScope) -> Option<Timestamp> {
        scope.fallbacks().iter().find_map(|scope| self.0.get(&scope.key())).copied()
    }

    pub(super) fn note(&mut self, scope: TargetScope, shrunk_ms: Timestamp) {
        let key = scope.within_limit(self.0.len(), TIMES_MAX, |scope| self.0.contains_key(&scope.key())).key();
        self.0.entry(key).and_modify(|known_ms| *known_ms = shrunk_ms.max(*known_ms)).or_insert(shrunk_ms);
    }

    pub(super) fn is_newer_than(&self, stored: &Self) -> bool {
        self.0.iter().any(|(key, shrunk_ms)| stored.0.get(key).is_none_or(|stored_ms| shrunk_ms - stored_ms > STORED_AGE_MS_MAX))
    }
}

/// Samples that an outage has delayed or lost.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shortfall {
    pub(super) from_ms: Timestamp,
    pub(super) outage_end_ms: Timestamp,
    /// When the wait for them ends if none arrives.
    pub(super) silence_end_ms: Timestamp,
    /// Whether they are the newest of a series that has delivered a part of its backlog.
    pub(super) has_resumed: bool,
}

/// What one read has found missing of the series of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lag {
    /// The sum over all series.
    pub(super) missing_ms: i64,
    pub(super) series: i64,
    /// The time of the earliest missing sample.
    pub(super) from_ms: Timestamp,
    /// The longest interval of those series.
    pub(super) step_ms: i64,
}

impl Lag {
    pub(super) const NONE: Self = Self { missing_ms: 0, series: 0, from_ms: Timestamp::MAX, step_ms: 0 };
}

/// The history of the lag of one target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backlog {
    lag: Lag,
    /// The lag shrinks if it falls below this. While nothing arrives, it follows the lag upwards.
    baseline_ms: i64,
    /// When the lag last shrank.
    pub(super) shrunk_ms: Option<Timestamp>,
    /// When samples last arrived, and whether the lag stayed the same then.
    advanced_ms: Option<Timestamp>,
    is_steady: bool,
}

impl Backlog {
    /// `shrunk_ms` is when an earlier read, also of another leader, last saw the lag of the target shrink.
    pub(super) fn new(lag: Lag, shrunk_ms: Option<Timestamp>) -> Self {
        Self { lag, baseline_ms: lag.missing_ms, shrunk_ms, advanced_ms: None, is_steady: false }
    }

    pub(super) fn after(self, lag: Lag, read_ms: Timestamp) -> Self {
        let is_stalled = self.advanced_ms.is_none_or(|advanced_ms| read_ms - advanced_ms > lag.step_ms + LATENCY_MS);
        if lag.missing_ms + JITTER_MS * self.lag.series.max(1) < self.baseline_ms {
            Self { lag, baseline_ms: lag.missing_ms, shrunk_ms: Some(read_ms), advanced_ms: Some(read_ms), is_steady: false }
        } else if is_stalled {
            Self { lag, baseline_ms: self.baseline_ms.max(lag.missing_ms), ..self }
        } else if lag.from_ms > self.lag.from_ms {
            Self { lag, advanced_ms: Some(read_ms), is_steady: true, ..self }
        } else {
            Self { lag, ..self }
        }
    }

    /// Returns when the wait for missing samples ends.
    pub(super) fn deadline_ms(&self, shortfall: &Shortfall, outages: &[Outage]) -> Timestamp {
        let Some(shrunk_ms) = self.shrunk_ms else { return shortfall.silence_end_ms };
        if self.is_steady {
            return shrunk_ms + STALL_MS;
        }
        // The next sample of a slow series shows whether the lag still shrinks.
        let stalled_ms = shrunk_ms + STALL_MS + self.lag.step_ms.min(SILENCE_MS_MAX - STALL_MS);
        // The lag cannot shrink during a further outage.
        let interruption = outages.iter().find(|outage| outage.end_ms > shrunk_ms).filter(|outage| outage.start_ms <= stalled_ms);
        let stalled_ms = interruption.map_or(stalled_ms, |outage| stalled_ms.max(outage.end_ms + STALL_MS));
        // Earlier reads have seen the target send after the outage, and may have ended the wait because its lag is steady.
        let may_have_ended = shortfall.has_resumed && self.advanced_ms.is_none() && shrunk_ms >= shortfall.outage_end_ms;
        if may_have_ended { stalled_ms } else { stalled_ms.max(shortfall.silence_end_ms) }
    }
}
