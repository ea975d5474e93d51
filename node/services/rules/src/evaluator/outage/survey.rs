//! Finds, from the timestamps of a selector's series, which samples are missing because of outages. Reads no clock and does no I/O.

#[cfg(test)]
mod tests;

use super::inputs::InputWindow;
use super::{Outage, SampleGap, WAIT_MS_MAX};
use model::Timestamp;
use std::ops::{Range, RangeInclusive};

/// A series was live if a sample was due at most this long before an outage. Its sender may have been behind.
pub(super) const LIVE_MS: i64 = 300_000;
/// A sample that arrives later than this is part of a backlog.
const BACKLOG_AGE_MS: i64 = 30_000;
/// A series that is behind counts as ended when no backlog has arrived for this long.
const STALL_MS: i64 = 30_000;
/// A gap before newer samples counts as permanent when no backlog has arrived for this long. A mistake costs only skipped slots.
const FILL_MS: i64 = 10_000;
/// Writes can succeed this long before the end of an outage is observed.
const DETECTION_MS: i64 = 10_000;
/// A sole server waits for the next scrape of a series, but for no longer interval than this.
const SCRAPE_WAIT_MS_MAX: i64 = 60_000;
/// The time that it allows for discovery and for the scrape itself, and between the parts of a backlog.
const SCRAPE_SLACK_MS: i64 = 10_000;

/// The time of a stored sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SampleTime {
    pub(super) time_ms: Timestamp,
    pub(super) is_stale: bool,
}

/// The state of the samples that a window needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    Complete,
    Expected,
    Lost,
}

/// The result of one read of a selector. Its size does not depend on the number of series.
#[derive(Clone, Debug)]
pub(super) struct Survey {
    pub(super) outages: Vec<Outage>,
    /// From the start of the first outage whose backlog may still arrive to the end of the last.
    recent: Outage,
    pub(super) read_ms: Timestamp,
    /// Whether the node has taken the place of a Prometheus alone. Like that, it does not wait for the backoff of senders.
    pub(super) is_sole_server: bool,
    /// The number of series that were live, and of those among them that have not reached the end of the outage.
    pub(super) live: u64,
    pub(super) behind: u64,
    /// The earliest time at which the next sample of a live series is due.
    due_ms: Timestamp,
    /// The longest interval of a series that is behind.
    step_ms: i64,
    /// The earliest due time of the series that were punctual until the outage and are behind.
    stopped_ms: Timestamp,
    /// The number of series that began just after the outage, and the last of their beginnings.
    begun: u64,
    begun_ms: Timestamp,
    gaps: Vec<SampleGap>,
    /// The old samples now, and at the previous read.
    old: SampleCount,
    old_before: SampleCount,
    /// How many samples there are now up to the time of `old_before`. If there are more than then, a backlog is arriving.
    old_recounted: u64,
    /// When a backlog was last seen to arrive before this read, or the time of the first read.
    progress_before_ms: Timestamp,
}

#[derive(Clone, Copy, Debug, Default)]
struct SampleCount {
    until_ms: Timestamp,
    samples: u64,
}

impl Survey {
    /// Begins a survey. `outages` are in order, and `previous` is the last survey of the same ones.
    pub(super) fn new(outages: &[Outage], read_ms: Timestamp, previous: Option<&Self>) -> Self {
        let chain = |recent: Outage, next: Outage| {
            if next.start_ms <= recent.end_ms + WAIT_MS_MAX { Outage { end_ms: next.end_ms, ..recent } } else { next }
        };
        let recent = outages.iter().copied().reduce(chain).unwrap_or(Outage { start_ms: 0, end_ms: 0 });
        Self {
            outages: outages.to_vec(),
            recent,
            read_ms,
            is_sole_server: false,
            live: 0,
            behind: 0,
            due_ms: Timestamp::MAX,
            step_ms: 0,
            stopped_ms: Timestamp::MAX,
            begun: 0,
            begun_ms: recent.end_ms,
            gaps: Vec::new(),
            old: SampleCount { until_ms: recent.end_ms.max(read_ms - BACKLOG_AGE_MS), samples: 0 },
            old_before: previous.map(|previous| previous.old).unwrap_or_default(),
            old_recounted: 0,
            progress_before_ms: previous.map_or(read_ms, Self::progress_ms),
        }
    }

    /// The times to read. The samples before the outage show the interval of each series.
    pub(super) fn range(&self) -> RangeInclusive<Timestamp> {
        self.outages.first().unwrap_or(&self.recent).start_ms - 2 * LIVE_MS..=self.read_ms.min(self.limit_ms())
    }

    /// Adds one series. Its samples are in order.
    pub(super) fn add(&mut self, samples: &[SampleTime]) {
        let (Some(oldest), Some(newest)) = (samples.first(), samples.last()) else { return };
        let Outage { start_ms, end_ms } = self.recent;
        let count_until = |until_ms| samples.partition_point(|sample| sample.time_ms <= until_ms) as u64;
        self.old.samples += count_until(self.old.until_ms);
        self.old_recounted += count_until(self.old_before.until_ms);
        if (start_ms.max(end_ms - DETECTION_MS)..=end_ms + self.recent.backoff_ms()).contains(&oldest.time_ms) {
            self.begun += 1;
            self.begun_ms = self.begun_ms.max(oldest.time_ms);
        }
        let Some(step_ms) = median_step_ms(samples).filter(|_| oldest.time_ms <= end_ms) else { return };
        for pair in samples.windows(2).filter(|pair| !pair[0].is_stale && (pair[1].time_ms - pair[0].time_ms) * 2 > step_ms * 3) {
            let gap = SampleGap::between(pair[0].time_ms, pair[1].time_ms, step_ms);
            // A backlog begins with the samples that were on their way when the outage began.
            let is_caused_by =
                |outage: &Outage| gap.next_ms > outage.start_ms - BACKLOG_AGE_MS && gap.first_ms <= outage.end_ms + outage.backoff_ms();
            if self.outages.iter().any(is_caused_by) {
                gap.add_to(&mut self.gaps);
            }
        }
        let due_ms = newest.time_ms + step_ms;
        if newest.is_stale || due_ms < start_ms - LIVE_MS {
            return;
        }
        self.live += 1;
        self.due_ms = self.due_ms.min(due_ms);
        if due_ms <= end_ms.min(self.read_ms) {
            self.behind += 1;
            self.step_ms = self.step_ms.max(step_ms);
            if due_ms >= start_ms - BACKLOG_AGE_MS {
                self.stopped_ms = self.stopped_ms.min(due_ms);
            }
        }
    }

    fn progress_ms(&self) -> Timestamp {
        if self.old_recounted > self.old_before.samples { self.read_ms } else { self.progress_before_ms }
    }

    /// When the wait ends at the latest, under any leader.
    pub(super) fn limit_ms(&self) -> Timestamp {
        self.recent.end_ms + WAIT_MS_MAX
    }

    /// When the wait ends, unless a backlog arrives or a new leader has to watch for one. `None` while the outage lasts.
    pub(super) fn deadline_ms(&self) -> Option<Timestamp> {
        let end_ms = Some(self.recent.end_ms).filter(|end_ms| *end_ms != Outage::ONGOING)?;
        let deadline_ms = if self.is_sole_server {
            (end_ms + self.step_ms.min(SCRAPE_WAIT_MS_MAX)).max(self.progress_ms()) + SCRAPE_SLACK_MS
        } else {
            (end_ms + self.recent.backoff_ms() + self.step_ms).max(self.progress_ms() + STALL_MS)
        };
        Some(deadline_ms.min(self.limit_ms()))
    }

    /// Whether no more samples are waited for.
    pub(super) fn is_final(&self) -> bool {
        self.deadline_ms().is_some_and(|deadline_ms| self.read_ms >= deadline_ms)
    }

    pub(super) fn arrival(&self, window: InputWindow) -> Arrival {
        let mut gaps = self.gaps.iter().filter(|gap| window.lacks(gap));
        let may_be_filled = |gap: &SampleGap| self.read_ms < gap.next_ms.max(self.progress_ms()) + FILL_MS;
        if !self.is_final() && (self.due_ms <= window.end_ms || gaps.clone().any(may_be_filled)) {
            Arrival::Expected
        } else if gaps.next().is_some() || self.lacks_ended_series(window) {
            Arrival::Lost
        } else {
            Arrival::Complete
        }
    }

    /// Series that never continued have ended at an unknown time in the outage. If others have replaced them, as with restarted pods,
    /// the time in between is a gap like any other. Otherwise their sender has died, which rules must see from the end of the outage.
    fn lacks_ended_series(&self, window: InputWindow) -> bool {
        let unknown: Range<Timestamp> = self.stopped_ms..self.recent.end_ms;
        if unknown.is_empty() || self.begun * 2 < self.behind {
            return unknown.contains(&window.end_ms);
        }
        window.lacks(&SampleGap::between(self.stopped_ms - self.step_ms, self.begun_ms, self.step_ms))
    }
}

fn median_step_ms(samples: &[SampleTime]) -> Option<i64> {
    let mut steps: Vec<i64> = samples.windows(2).map(|pair| pair[1].time_ms - pair[0].time_ms).collect();
    let middle = steps.len().checked_sub(1)? / 2;
    Some(*steps.select_nth_unstable(middle).1)
}
