//! Tells a large new job from an explosion, by the series that were refused to keep the reserve.
//!
//! Both multiply a metric through a label with many values. But a job offers the same series with every scrape, so the leader learns how
//! many it asks for, and how fast that grows. If they all fit into the fair share, the reserve is no reason to refuse them.

use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The refusals after which a series counts as steady. One is not enough, because a series of one sample is followed by its stale marker.
const REFUSALS_MIN: u8 = 2;
/// The series must also fit if new ones keep coming for this many scrapes.
const SCRAPES_AHEAD: usize = 32;
/// Everything is forgotten this long after the first refusal. It spans three of the longest useful scrape intervals.
const PERIOD: Duration = Duration::from_secs(450);

/// The refused series of one shard. They take at most a tenth of the memory that they ask for.
#[derive(Debug, Default)]
pub(super) struct WaitingSeries {
    since: Option<Instant>,
    /// How often each was refused, by the lower half of its identity hash.
    refusals: HashMap<u64, u8>,
    /// The number of those that were refused once.
    new: usize,
    /// Whether more series have asked in this period than fit. `refusals` is empty then.
    is_excessive: bool,
}

impl WaitingSeries {
    /// Starts again if the period is over.
    pub(super) fn expire(&mut self) {
        if self.since.is_some_and(|since| since.elapsed() >= PERIOD) {
            *self = Self::default();
        }
    }

    /// Whether the series keeps coming, and all that wait fit into a room for `series_max` more series.
    pub(super) fn is_due(&self, fp128: u128, series_max: u64) -> bool {
        let expected = self.refusals.len() + SCRAPES_AHEAD * self.new;
        expected as u64 <= series_max && self.refusals.get(&(fp128 as u64)).is_some_and(|refusals| *refusals >= REFUSALS_MIN)
    }

    /// Notes a refusal while the fair share has room for `series_max` more series.
    pub(super) fn refuse(&mut self, fp128: u128, series_max: u64) {
        if self.is_excessive {
            return;
        }
        let since = self.since.get_or_insert_with(Instant::now);
        let refusals = self.refusals.entry(fp128 as u64).or_default();
        self.new = self.new + usize::from(*refusals == 0) - usize::from(*refusals == 1);
        *refusals = refusals.saturating_add(1);
        if self.refusals.len() as u64 > series_max {
            *self = Self { since: Some(*since), is_excessive: true, ..Self::default() };
        }
    }

    pub(super) fn admit(&mut self, fp128: u128) {
        let Some(refusals) = self.refusals.remove(&(fp128 as u64)) else { return };
        self.new -= usize::from(refusals == 1);
        if self.refusals.is_empty() {
            *self = Self::default();
        }
    }
}
