//! Finds the series that lack samples during an outage, and the alerts that are frozen for them. Reads no clock and does no I/O.

use super::cursors::{RuleTurn, ScopeTurn};
use super::survey::PUNCTUAL_MS;
use db_client::TargetScope;
use db_client::sample_times::SampleTime;
use model::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The time that a scrape or a rule may take to reach the memory.
pub(super) const BUFFER_DELAY_MS: i64 = 15_000;
/// The interval that is assumed for a scraped series with one sample.
const FIRST_STEP_MS: i64 = 60_000;
/// How many of the last samples of a series show its interval.
const SAMPLES_COMPARED: usize = 4;

/// Where the newest samples of a series come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// It is only stored: it is pushed, or its scrapes are out of reach.
    Stored,
    /// A node has its scrapes in memory.
    Scraped,
    /// A rule writes it. The next sample is due this long after the last.
    Rule { due_after_ms: i64 },
}

/// The time at which a selector is read, and the outage that it lies in.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadTimes {
    pub(super) outage_ms: Timestamp,
    /// Series that were punctual until this time count. It is before the outage if rules still wait for the backlog of an earlier one.
    pub(super) alive_ms: Timestamp,
    pub(super) end_ms: Timestamp,
}

impl ReadTimes {
    /// Lets series count that had ended before the outage.
    pub(super) const fn of_any_age(self) -> Self {
        Self { alive_ms: Timestamp::MIN / 2, ..self }
    }
}

/// Whether a series that was alive when the outage began lacks a sample that is due. `samples` are in order, and none is after the read.
pub(super) fn is_overdue(samples: &[SampleTime], origin: Origin, times: ReadTimes) -> bool {
    let Some(newest) = samples.last().filter(|newest| !newest.is_stale) else { return false };
    let last = &samples[samples.len().saturating_sub(SAMPLES_COMPARED)..];
    let mut steps: Vec<i64> = last.windows(2).map(|pair| pair[1].time_ms - pair[0].time_ms).collect();
    steps.sort_unstable();
    let step_ms = steps.get(steps.len().saturating_sub(1) / 2).copied();
    let due_after_ms = match origin {
        // A sample from within the outage shows a sender that still gets through.
        Origin::Stored if newest.time_ms < times.outage_ms + BUFFER_DELAY_MS => step_ms,
        Origin::Stored | Origin::Scraped => Some(step_ms.unwrap_or(FIRST_STEP_MS) + BUFFER_DELAY_MS),
        Origin::Rule { due_after_ms } => Some(due_after_ms),
    };
    // Nothing shows when the second sample of a pushed series is due.
    let Some(due_after_ms) = due_after_ms else { return times.end_ms > times.alive_ms };
    let latest_ms = newest.time_ms + due_after_ms.max(steps.last().copied().unwrap_or(0));
    newest.time_ms + due_after_ms <= times.end_ms && latest_ms >= times.alive_ms - PUNCTUAL_MS && times.end_ms > times.alive_ms
}

/// The times at which a target is scraped.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScrapeSlots {
    /// The slot before the newest. The samples of the newest may have arrived between two reads.
    settled_ms: Timestamp,
    interval_ms: i64,
}

impl ScrapeSlots {
    /// Derives them from the last samples of its `up`.
    pub(super) fn of(times_ms: &[Timestamp]) -> Option<Self> {
        Some(Self { settled_ms: *times_ms.iter().nth_back(1)?, interval_ms: times_ms.windows(2).map(|pair| pair[1] - pair[0]).min()? })
    }

    /// Returns the slot in which a series of the target has ended. A series with timestamps of its own ends by lookback, as in Prometheus.
    pub(super) fn after(self, newest_ms: Timestamp) -> Option<Timestamp> {
        (newest_ms < self.settled_ms && (self.settled_ms - newest_ms) % self.interval_ms == 0).then_some(newest_ms + self.interval_ms)
    }
}

/// For each scope that has series of one selector, whether one of them is missing.
#[derive(Debug, Default)]
pub(super) struct MissingScopes(BTreeMap<TargetScope, bool>);

impl MissingScopes {
    pub(super) fn add(&mut self, series: TargetScope, is_missing: bool) {
        series.enclosing().into_iter().for_each(|scope| *self.0.entry(scope).or_default() |= is_missing);
    }

    pub(super) fn has_any(&self) -> bool {
        self.freezes(TargetScope::ALL)
    }

    fn freezes(&self, alert: TargetScope) -> bool {
        alert.find_in(&self.0) == Some(&true)
    }
}

/// Returns which results of a rule are not frozen. With `has_scopes`, they have the `job` and the `instance` of their series.
pub(super) fn turn(selectors: &[MissingScopes], has_scopes: bool, taken: ScopeTurn) -> RuleTurn {
    let is_divided = has_scopes && selectors.iter().any(MissingScopes::has_any);
    let scopes = selectors.iter().filter(|_| is_divided).flat_map(|selector| selector.0.keys().copied());
    let scopes: BTreeSet<TargetScope> = scopes.chain([TargetScope::ALL]).collect();
    let of_scope = |scope| (scope, (!selectors.iter().any(|selector| selector.freezes(scope))).then_some(taken));
    RuleTurn(Arc::new(scopes.into_iter().map(of_scope).collect()))
}
