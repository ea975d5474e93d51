//! How long work on this store has been waiting: for a sync of the log, for a quorum, for a leader, and for apply.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// So many operations in a row must be slow for the next one to be expected to be slow too.
const RECENT_COUNT: usize = 3;
/// The durations of finished operations count for this long.
const RECENT_AGE_MAX: Duration = Duration::from_secs(10);
/// After a sync or a slice of apply has taken this long, a replica takes no requests. They would pile up in memory.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(5);
/// The longest wait for a disk that has not stalled: for the sync in progress, and for the next one.
pub(crate) const SYNC_WAIT_MAX: Duration = STALL_MAX.saturating_mul(2);
/// A write can wait for an earlier commit and for its own, and each for two syncs. An election takes about as many.
const SYNCS_PER_REQUEST: u32 = 4;

/// Times operations that run one after another.
#[derive(Debug, Default)]
pub(crate) struct Stopwatch(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    began: Option<Instant>,
    ended: Option<Instant>,
    recent: [Duration; RECENT_COUNT],
}

impl State {
    fn recent(&self) -> impl Iterator<Item = Duration> + use<> {
        let is_recent = self.ended.is_some_and(|ended| ended.elapsed() < RECENT_AGE_MAX);
        self.recent.into_iter().filter(move |_| is_recent)
    }
}

/// An operation that runs until this is dropped.
#[derive(Debug)]
pub(crate) struct Running<'a>(&'a Stopwatch);

impl Stopwatch {
    pub(crate) fn start(&self) -> Running<'_> {
        self.0.lock().began = Some(Instant::now());
        Running(self)
    }

    /// Returns the age of the running operation, or zero.
    pub(crate) fn age(&self) -> Duration {
        self.0.lock().began.map_or(Duration::ZERO, |began| began.elapsed())
    }

    /// Returns the age of the running operation, or the shortest of the last durations if that is longer.
    pub(crate) fn delay(&self) -> Duration {
        let state = self.0.lock();
        state.recent().min().max(state.began.map(|began| began.elapsed())).unwrap_or_default()
    }

    /// Returns the time to add to a timeout that includes these operations. A stall adds none, because it does not predict the next one.
    pub(crate) fn allowance(&self) -> Duration {
        let longest = self.0.lock().recent().filter(|took| *took < STALL_MAX).max();
        (longest.unwrap_or_default() * SYNCS_PER_REQUEST).min(SYNC_WAIT_MAX)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let (mut state, now) = (self.0.0.lock(), Instant::now());
        state.recent.rotate_left(1);
        state.recent[RECENT_COUNT - 1] = state.began.take().map_or(Duration::ZERO, |began| now - began);
        state.ended = Some(now);
    }
}

/// Times how long a leader has waited for the commit of an entry.
#[derive(Debug, Default)]
pub(crate) struct CommitWait(Mutex<Option<(u64, Instant)>>);

impl CommitWait {
    /// `last` is the index of the last entry while the replica leads, and otherwise `None`.
    pub(crate) fn observe(&self, last: Option<u64>, committed: Option<u64>) {
        let mut awaited = self.0.lock();
        let is_waiting = |(index, _): &(u64, Instant)| last.is_some() && Some(*index) > committed;
        *awaited = awaited.filter(is_waiting).or_else(|| last.map(|last| (last, Instant::now())).filter(is_waiting));
    }

    pub(crate) fn age(&self) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }
}

/// Times how long a replica has been without a leader.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum LeaderWait {
    #[default]
    NeverKnown,
    Known,
    LostAt(Instant),
}

impl LeaderWait {
    pub(crate) fn observe(&mut self, has_leader: bool) {
        if has_leader {
            *self = Self::Known;
        } else if matches!(self, Self::Known) {
            *self = Self::LostAt(Instant::now());
        }
    }

    pub(crate) fn had_leader_within(self, time: Duration) -> bool {
        match self {
            Self::NeverKnown => false,
            Self::Known => true,
            Self::LostAt(at) => at.elapsed() < time,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn one_slow_operation_counts_only_while_it_runs_and_three_count_for_a_while() {
        let watch = Stopwatch::default();
        for delay_after in [Duration::ZERO, Duration::ZERO, SECOND * 2] {
            let running = watch.start();
            advance(SECOND * 2).await;
            assert_eq!((watch.age(), watch.delay()), (SECOND * 2, SECOND * 2));
            drop(running);
            assert_eq!((watch.age(), watch.delay()), (Duration::ZERO, delay_after));
        }
        advance(RECENT_AGE_MAX).await;
        assert_eq!(watch.delay(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_wait_restarts_with_each_commit_and_ends_with_the_leadership() {
        let wait = CommitWait::default();
        for (last, committed, seconds) in [(Some(5), 5, 0), (Some(6), 5, 1), (Some(9), 5, 2), (Some(9), 6, 1), (None, 6, 0)] {
            wait.observe(last, Some(committed));
            advance(SECOND).await;
            assert_eq!(wait.age(), SECOND * seconds, "{last:?}, {committed}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_allowance_follows_slow_operations_up_to_a_limit_and_ignores_stalls() {
        let watch = Stopwatch::default();
        for (took, allowance) in [(60, 0), (1, 4), (4, 10), (0, 10), (0, 10), (0, 0)] {
            let running = watch.start();
            advance(SECOND * took).await;
            drop(running);
            assert_eq!(watch.allowance(), SECOND * allowance, "{took}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_wait_counts_from_the_loss_of_the_last_leader() {
        let mut wait = LeaderWait::default();
        for (has_leader, expected) in [(false, false), (true, true), (false, true), (false, false), (true, true)] {
            wait.observe(has_leader);
            advance(SECOND).await;
            assert_eq!(wait.had_leader_within(SECOND * 2), expected);
        }
    }
}
