//! Finds, from the timestamps of a selector's series, which samples are missing because of outages. Reads no clock and does no I/O.

#[cfg(test)]
mod tests;

use super::backlog::{Backlog, LATENCY_MS, Lag, STALL_MS, Shortfall};
use super::{BacklogTimes, Outage, SILENCE_MS_MAX, WAIT_MS_MAX};
use db_client::TargetScope;
use db_client::sample_times::SampleTime;
use model::Timestamp;
use model::planted::{self, Bug};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

/// The samples of this time before an outage show the interval of a series. No interval counts as longer.
pub(super) const HISTORY_MS: i64 = 300_000;
/// A series with a longer interval is a rare push, for which nothing waits.
const STEP_MS_MAX: i64 = 130_000;
/// A series was punctual if its next sample was due at most this long before an outage.
pub(super) const PUNCTUAL_MS: i64 = 20_000;
/// A gap before newer samples counts as permanent after this time, unless it is being filled.
const FILL_MS: i64 = 10_000;
/// A gap in a pushed series is awaited for this long after an outage. The OpenTelemetry Collector retries each request on its own, with
/// pauses of up to 45 s, so new samples can arrive long before its backlog.
const RETRY_MS: i64 = 50_000;
/// Writes can succeed this long before the end of an outage is noticed.
const DETECTION_MS: i64 = 3000;
/// Series of a target whose missing samples begin this close to each other are awaited together.
const PRECISION_MS: i64 = 10_000;
/// Further targets are only told apart by their job, and beyond twice as many not at all.
const TARGETS_MAX: usize = 10_000;

/// Which samples the series of one scope have.
#[derive(Clone, Debug)]
pub(super) struct Coverage {
    /// Where the samples that are still awaited begin, each with the end of the outage or of the refusals that have delayed it.
    pub(super) awaited: BTreeMap<Timestamp, Timestamp>,
    /// The times at which the newest due sample of some series is missing.
    pub(super) gaps: Vec<Range<Timestamp>>,
    /// From this time on, every series that has no stale marker at its end lacks a sample.
    pub(super) overdue_ms: Option<Timestamp>,
    /// The samples nearest to the end of the last outage, on both sides.
    before_ms: Timestamp,
    after_ms: Timestamp,
    /// The longest interval of a series that is not a rare push.
    step_ms: i64,
    /// Until this time, a target that Flotilla scrapes has no sample from after the last outage.
    pub(super) rescraped_ms: Timestamp,
}

impl Coverage {
    const EMPTY: Self = Self {
        awaited: BTreeMap::new(),
        gaps: Vec::new(),
        overdue_ms: None,
        before_ms: Timestamp::MIN,
        after_ms: Timestamp::MAX,
        step_ms: 0,
        rescraped_ms: Timestamp::MIN,
    };

    fn add_gap(&mut self, added: Range<Timestamp>) {
        match self.gaps.iter_mut().find(|gap| gap.start <= added.end && added.start <= gap.end) {
            Some(gap) => *gap = gap.start.min(added.start)..gap.end.max(added.end),
            None => self.gaps.push(added),
        }
    }

    fn merge(&mut self, other: &Self) {
        self.awaited.extend(&other.awaited);
        other.gaps.iter().for_each(|gap| self.add_gap(gap.clone()));
        self.overdue_ms = self.overdue_ms.max(other.overdue_ms);
        self.before_ms = self.before_ms.max(other.before_ms);
        self.after_ms = self.after_ms.min(other.after_ms);
        self.step_ms = self.step_ms.max(other.step_ms);
        self.rescraped_ms = self.rescraped_ms.max(other.rescraped_ms);
    }

    /// Returns the time around the end of the last outage in which no series has a sample, if the first scrape has ended it.
    pub(super) fn pause(&self, outage: Outage) -> Option<Range<Timestamp>> {
        (self.after_ms <= outage.end_ms + self.step_ms + LATENCY_MS).then_some(self.before_ms..self.after_ms)
    }
}

/// The series with one job and one instance.
#[derive(Clone, Debug)]
struct TargetSeries {
    coverage: Coverage,
    lag: Lag,
    /// At most one for each outage and [`PRECISION_MS`].
    shortfalls: Vec<Shortfall>,
}

impl TargetSeries {
    fn add_shortfall(&mut self, added: Shortfall, missing_ms: i64, step_ms: i64) {
        self.lag.missing_ms += missing_ms;
        self.lag.series += 1;
        self.lag.from_ms = self.lag.from_ms.min(added.from_ms);
        self.lag.step_ms = self.lag.step_ms.max(step_ms);
        let is_alike =
            |known: &Shortfall| known.outage_end_ms == added.outage_end_ms && known.from_ms / PRECISION_MS == added.from_ms / PRECISION_MS;
        let Some(known) = self.shortfalls.iter_mut().find(|known| is_alike(known)) else { return self.shortfalls.push(added) };
        known.from_ms = known.from_ms.min(added.from_ms);
        known.silence_end_ms = known.silence_end_ms.max(added.silence_end_ms);
    }
}

/// One read of a selector that is in progress.
#[derive(Clone, Debug)]
pub(super) struct SurveyBuilder {
    outages: Vec<Outage>,
    read_ms: Timestamp,
    /// How far the windows of the reading rules end before their slots. A series that lags by less is punctual for them.
    offset_ms: i64,
    targets: BTreeMap<TargetScope, TargetSeries>,
    /// The keys of the scraped targets for which no samples of the outages are on their way.
    pub(super) settled: Arc<BTreeSet<u64>>,
    /// The keys of all scraped targets.
    pub(super) scraped: Arc<BTreeSet<u64>>,
}

/// The result of one read of a selector. Its size depends on the number of targets, and not on that of series.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) scopes: BTreeMap<TargetScope, Coverage>,
    /// The targets that are awaited.
    pub(super) awaited: BTreeMap<TargetScope, Backlog>,
    pub(super) targets: usize,
    /// The end of the last outage.
    pub(super) end_ms: Timestamp,
    /// When the last wait ends if nothing more arrives, and at the latest.
    pub(super) deadline_ms: Timestamp,
    pub(super) limit_ms: Timestamp,
    /// Whether writes may still be refused, so that further targets can begin to wait.
    pub(super) is_open: bool,
    /// Whether a target may have yet to be scraped after the last outage. If there are no scopes, that can be any target.
    pub(super) lacks_scrapes: bool,
}

impl Survey {
    /// Stands for a read that has failed.
    pub(super) fn unread() -> Self {
        Self { lacks_scrapes: true, ..Self::default() }
    }
}

impl SurveyBuilder {
    /// `outages` are in order, and have ended.
    pub(super) fn new(outages: Vec<Outage>, read_ms: Timestamp, offset_ms: i64) -> Self {
        Self { outages, read_ms, offset_ms, targets: BTreeMap::new(), settled: Arc::default(), scraped: Arc::default() }
    }

    /// The times to read.
    pub(super) fn range(&self) -> RangeInclusive<Timestamp> {
        self.outages.first().map_or(self.read_ms, |first| first.start_ms) - self.offset_ms - HISTORY_MS..=self.read_ms
    }

    /// Whether the samples that are missing from `from_ms` to `until_ms` can be those that senders had queued because of `outage`.
    fn is_caused_by(&self, outage: &Outage, from_ms: Timestamp, until_ms: Timestamp) -> bool {
        until_ms > outage.start_ms - self.offset_ms - PUNCTUAL_MS && from_ms <= outage.end_ms + SILENCE_MS_MAX
    }

    /// Returns the end of a wait for a gap to be filled. It begins at `from_ms`, and again after an outage that interrupts it.
    fn fill_end_ms(&self, from_ms: Timestamp) -> Timestamp {
        let is_interruption = |outage: &&Outage| outage.start_ms <= from_ms + FILL_MS && from_ms + DETECTION_MS < outage.end_ms;
        self.outages.iter().find(is_interruption).map_or(from_ms, |outage| outage.end_ms) + FILL_MS
    }

    /// Returns the usual interval of a series, and the longest that it has without an outage.
    fn intervals_ms(&self, samples: &[SampleTime]) -> (i64, i64) {
        let intervals = || samples.windows(2).filter(|pair| !pair[0].is_stale).map(|pair| pair[0].time_ms..pair[1].time_ms);
        let mut lengths: Vec<i64> = intervals().map(|interval| interval.end - interval.start).collect();
        let Some(middle) = lengths.len().checked_sub(1).map(|last| last / 2) else { return (HISTORY_MS, HISTORY_MS) };
        let step_ms = (*lengths.select_nth_unstable(middle).1).min(HISTORY_MS);
        let usual = intervals().filter(|interval| !self.outages.iter().any(|one| self.is_caused_by(one, interval.start, interval.end)));
        (step_ms, usual.map(|interval| interval.end - interval.start).fold(step_ms, i64::max))
    }

    /// Adds one series. Its samples are in order.
    pub(super) fn add(&mut self, scope: TargetScope, samples: &[SampleTime]) {
        let (Some(newest), Some(last)) = (samples.last().copied(), self.outages.last().copied()) else { return };
        let is_scraped = self.scraped.contains(&scope.key());
        let scope = scope.within_limit(self.targets.len(), TARGETS_MAX, |scope| self.targets.contains_key(scope));
        let empty = TargetSeries { coverage: Coverage::EMPTY, lag: Lag::NONE, shortfalls: Vec::new() };
        let mut target = self.targets.remove(&scope).unwrap_or(empty);
        let (step_ms, longest_ms) = self.intervals_ms(samples);
        let is_frequent = step_ms <= STEP_MS_MAX;
        let (before, after) = samples.split_at(samples.partition_point(|sample| sample.time_ms <= last.end_ms));
        target.coverage.merge(&Coverage {
            // Nothing shows for how long the only sample of a series is its newest.
            overdue_ms: (!newest.is_stale).then_some(newest.time_ms + if samples.len() > 1 { longest_ms } else { 1 }),
            before_ms: before.last().map_or(Timestamp::MIN, |sample| sample.time_ms),
            after_ms: after.first().map_or(Timestamp::MAX, |sample| sample.time_ms),
            step_ms: if is_frequent { step_ms } else { 0 },
            ..Coverage::EMPTY
        });
        for pair in samples.windows(2).filter(|pair| !pair[0].is_stale && (pair[1].time_ms - pair[0].time_ms) * 2 > longest_ms * 3) {
            let gap = pair[0].time_ms + step_ms..pair[1].time_ms;
            let Some(outage) = self.outages.iter().rfind(|outage| self.is_caused_by(outage, gap.start, gap.end)) else { continue };
            if is_frequent {
                // Samples from the outage show a sender with a buffer. It may still be retrying the requests that failed first.
                let next = self.outages.iter().find(|outage| outage.end_ms >= pair[0].time_ms).unwrap_or(outage);
                let is_in_backlog = (next.start_ms..next.end_ms - DETECTION_MS).contains(&gap.end);
                let silence_end_ms = match is_in_backlog {
                    true => next.end_ms + SILENCE_MS_MAX,
                    false if outage.is_refusal() => outage.end_ms + SILENCE_MS_MAX,
                    false if is_scraped => self.fill_end_ms(gap.end),
                    false => self.fill_end_ms(gap.end).max(outage.end_ms + RETRY_MS),
                };
                let shortfall = Shortfall { from_ms: gap.start, outage_end_ms: outage.end_ms, silence_end_ms, has_resumed: false };
                target.add_shortfall(shortfall, gap.end - gap.start, step_ms);
            }
            target.coverage.add_gap(gap);
        }
        if !newest.is_stale {
            let due_ms = newest.time_ms + step_ms;
            let overdue_ms = newest.time_ms + longest_ms;
            let unfilled = self.outages.iter().rfind(|outage| overdue_ms >= outage.start_ms - self.offset_ms - PUNCTUAL_MS);
            if let Some(outage) = unfilled.filter(|outage| overdue_ms <= outage.end_ms) {
                // A series has not ended just because further outages have used up the wait for it.
                let cut_short = self.outages.iter().rfind(|later| later.start_ms <= outage.end_ms + SILENCE_MS_MAX).unwrap_or(outage);
                target.coverage.add_gap(due_ms..cut_short.end_ms + 1);
            }
            if let Some(shortfall) = self.shortfall_at_end(newest.time_ms, due_ms, overdue_ms).filter(|_| is_frequent) {
                target.add_shortfall(shortfall, (self.read_ms - LATENCY_MS - due_ms).max(0), step_ms);
            }
            // The only sample of a series can be the start of a backlog.
            if samples.len() == 1 && (last.start_ms..last.end_ms - DETECTION_MS).contains(&newest.time_ms) {
                let from_ms = newest.time_ms + 1;
                let shortfall =
                    Shortfall { from_ms, outage_end_ms: last.end_ms, silence_end_ms: last.end_ms + STALL_MS, has_resumed: true };
                target.add_shortfall(shortfall, (self.read_ms - LATENCY_MS - from_ms).max(0), 0);
            }
        }
        self.targets.insert(scope, target);
    }

    /// Returns what is awaited of a series whose sample after `newest_ms` is usually taken at `due_ms`, and always by `overdue_ms`.
    fn shortfall_at_end(&self, newest_ms: Timestamp, due_ms: Timestamp, overdue_ms: Timestamp) -> Option<Shortfall> {
        let after = |outage: &Outage, silence_ms: i64| Shortfall {
            from_ms: due_ms,
            silence_end_ms: outage.end_ms + silence_ms,
            has_resumed: newest_ms > outage.start_ms + LATENCY_MS,
            outage_end_ms: outage.end_ms,
        };
        // Only the first outage that a series has missed counts, so later ones do not renew the wait.
        let (earlier, missed) = self.outages.split_at(self.outages.partition_point(|outage| outage.end_ms < overdue_ms));
        match missed.first().filter(|outage| overdue_ms >= outage.start_ms - self.offset_ms - PUNCTUAL_MS) {
            Some(outage) => {
                let shortfall = after(outage, if planted::is(Bug::WaitTooLong) { WAIT_MS_MAX } else { SILENCE_MS_MAX });
                // A backlog had begun to arrive when the next outage began, even if no read has seen it shrink.
                let interruption = missed.get(1).filter(|next| shortfall.has_resumed && next.start_ms <= outage.end_ms + STALL_MS);
                let resumed_ms = interruption.map_or(Timestamp::MIN, |next| next.end_ms + STALL_MS);
                Some(Shortfall { silence_end_ms: shortfall.silence_end_ms.max(resumed_ms), ..shortfall })
            }
            // It has passed an outage, and may still be catching up.
            None => {
                let passed = earlier.last().filter(|_| overdue_ms + LATENCY_MS < self.read_ms)?;
                Some(after(passed, if passed.is_refusal() { SILENCE_MS_MAX } else { STALL_MS }))
            }
        }
    }

    /// `previous` is the last survey of the same outages. Without one, `times` shows which backlogs are arriving.
    pub(super) fn finish(self, previous: Option<&Survey>, times: &BacklogTimes) -> Survey {
        let end_ms = self.outages.last().map_or(Timestamp::MIN, |last| last.end_ms);
        let refusing_until_ms = self.outages.last().filter(|last| last.is_refusal()).map(|last| last.end_ms + SILENCE_MS_MAX);
        let is_open = refusing_until_ms.is_some_and(|until_ms| self.read_ms < until_ms);
        let lacks_scrapes = self.targets.is_empty() && !self.scraped.is_subset(&self.settled);
        let mut survey = Survey { targets: self.targets.len(), end_ms, is_open, lacks_scrapes, ..Survey::default() };
        for (scope, TargetSeries { mut coverage, lag, shortfalls }) in self.targets {
            let has_ended = coverage.after_ms == Timestamp::MAX && self.settled.contains(&scope.key());
            if self.scraped.contains(&scope.key()) && !has_ended {
                coverage.rescraped_ms = coverage.after_ms;
                survey.lacks_scrapes |= coverage.after_ms == Timestamp::MAX;
            }
            // A wait that has ended does not begin again.
            let backlog = match previous.filter(|previous| previous.scopes.contains_key(&scope)) {
                _ if self.settled.contains(&scope.key()) => None,
                Some(previous) => {
                    let continued = previous.awaited.get(&scope).map(|backlog| backlog.after(lag, self.read_ms));
                    continued.or_else(|| is_open.then(|| Backlog::new(lag, None)))
                }
                // A target that appears between two reads has just delivered samples.
                None => Some(Backlog::new(lag, previous.map(|_| self.read_ms).or(times.get(scope)))),
            };
            for (backlog, shortfall) in backlog.iter().flat_map(|backlog| shortfalls.iter().map(move |shortfall| (backlog, shortfall))) {
                let limit_ms = shortfall.outage_end_ms + WAIT_MS_MAX;
                let deadline_ms = backlog.deadline_ms(shortfall, &self.outages).min(limit_ms);
                if self.read_ms < deadline_ms {
                    let refused_ms = refusing_until_ms.filter(|_| shortfall.outage_end_ms == end_ms);
                    coverage.awaited.insert(shortfall.from_ms, refused_ms.unwrap_or(shortfall.outage_end_ms));
                    survey.awaited.insert(scope, *backlog);
                    survey.deadline_ms = survey.deadline_ms.max(deadline_ms);
                    survey.limit_ms = survey.limit_ms.max(limit_ms);
                }
            }
            for wider in scope.enclosing() {
                survey.scopes.entry(wider).or_insert(Coverage::EMPTY).merge(&coverage);
            }
        }
        survey
    }
}
