//! Cluster time (`invariants.md` C5): an estimate of the median clock of a majority of nodes, and what a leader may stamp.

use model::limits::FUTURE_MS_MAX;
use model::{Clock, StoreId, Timestamp};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A node whose clock is off by more than this stamps nothing.
pub const OFFSET_MS_MAX: i64 = 2_000;

/// How long an answer of another node's clock counts.
const READING_AGE_MAX: Duration = Duration::from_secs(5);

/// How far a new leader may move time ahead of the entry before, beside what its own monotonic clock has seen.
const ELECTION_STEP_MS: i64 = 5_000;

/// How far an entry's time may be behind cluster time. Further back, samples of the present would be refused for good as too far in the future.
const LAG_MS_MAX: i64 = FUTURE_MS_MAX / 2;

/// Why a node may not stamp entries now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoTime {
    /// Fewer than a majority of the nodes' clocks are known.
    #[error("clocks of {known} of {nodes} nodes known, {needed} needed")]
    NoMajority {
        /// Fresh readings, the own clock included.
        known: usize,
        /// Nodes whose clocks count.
        nodes: usize,
        /// A majority.
        needed: usize,
    },
    /// The own clock is too far from the median.
    #[error("the local clock differs from the median of the nodes by {offset_ms} ms")]
    ClockOff {
        /// Own clock minus median.
        offset_ms: i64,
    },
    /// Half of the known clocks say one thing and half another.
    #[error("the known clocks are {apart_ms} ms apart, and none has a majority")]
    Split {
        /// Between the two in the middle.
        apart_ms: i64,
    },
    /// A shard's time cannot reach the present in one step, as after a long outage.
    #[error("the shard's time is {lag_ms} ms behind, until a majority of nodes has confirmed the current time")]
    Unconfirmed {
        /// Cluster time minus what could be stamped.
        lag_ms: i64,
    },
    /// The clocks have jumped back, and the shard has not followed.
    #[error("the shard's time is {lead_ms} ms ahead of the clocks, until they are corrected or their jump is confirmed")]
    Ahead {
        /// Entry time minus cluster time.
        lead_ms: i64,
    },
}

/// Readings of the other nodes' clocks and the estimate they give.
#[derive(Debug)]
pub struct ClusterTime {
    clock: Arc<dyn Clock>,
    readings: Mutex<Readings>,
}

#[derive(Debug, Default)]
struct Readings {
    /// The other stores whose clocks count.
    peers: Vec<StoreId>,
    /// The other's clock less our monotonic one, which does not jump with ours, and when it was read.
    offsets: BTreeMap<StoreId, (i64, Duration)>,
}

impl ClusterTime {
    /// Starts without any reading, for a cluster of one.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, readings: Mutex::default() }
    }

    /// The clock behind it.
    #[must_use]
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// Tells whose clocks count beside the own one.
    pub fn set_peers(&self, peers: &[StoreId]) {
        peers.clone_into(&mut self.readings.lock().peers);
    }

    /// Notes that `store`'s clock read `their_ms` when our monotonic clock read `at` (the middle of the round trip).
    pub fn observe(&self, store: StoreId, their_ms: Timestamp, at: Duration) {
        self.readings.lock().offsets.insert(store, (their_ms.saturating_sub(millis(at)), at));
    }

    /// The newest time of the monotonic clock since which a majority of nodes, this one included, has answered.
    #[must_use]
    pub fn majority_seen_at(&self) -> Option<Duration> {
        let readings = self.readings.lock();
        let mut times: Vec<Duration> = readings.peers.iter().filter_map(|store| readings.offsets.get(store)).map(|(_, at)| *at).collect();
        times.push(self.clock.monotonic());
        times.sort_unstable();
        times.into_iter().nth_back(readings.peers.len().div_ceil(2))
    }

    /// What a majority of clocks, the own one among them, say that the time is: also where the own one is off.
    ///
    /// # Errors
    /// [`NoTime::NoMajority`], [`NoTime::Split`].
    pub fn estimate(&self) -> Result<Timestamp, NoTime> {
        let (own, monotonic) = (self.clock.now_ms(), self.clock.monotonic());
        let readings = self.readings.lock();
        let counted = readings.peers.iter().filter_map(|store| readings.offsets.get(store));
        let fresh = counted.filter(|(_, at)| monotonic.saturating_sub(*at) <= READING_AGE_MAX);
        let mut offsets: Vec<i64> = fresh.map(|(offset, _)| *offset).collect();
        offsets.push(own.saturating_sub(millis(monotonic)));
        let nodes = readings.peers.len() + 1;
        let needed = model::quorum::majority_of(nodes);
        if offsets.len() < needed {
            return Err(NoTime::NoMajority { known: offsets.len(), nodes, needed });
        }
        offsets.sort_unstable();
        let median = if offsets.len() % 2 == 1 {
            offsets[offsets.len() / 2]
        } else {
            let (a, b) = (offsets[offsets.len() / 2 - 1], offsets[offsets.len() / 2]);
            // Two clocks cannot outvote each other: the middle is off from both by half of what they differ.
            let apart_ms = b.saturating_sub(a);
            if apart_ms / 2 > OFFSET_MS_MAX {
                return Err(NoTime::Split { apart_ms });
            }
            a.saturating_add(apart_ms / 2)
        };
        Ok(median.saturating_add(millis(monotonic)))
    }

    /// Cluster time, where the own clock agrees with it.
    ///
    /// # Errors
    /// See [`NoTime`]; whoever stamps entries must then stop and give leadership away.
    pub fn now(&self) -> Result<Timestamp, NoTime> {
        let estimate = self.estimate()?;
        let offset_ms = self.clock.now_ms().saturating_sub(estimate);
        if offset_ms.saturating_abs() > OFFSET_MS_MAX { Err(NoTime::ClockOff { offset_ms }) } else { Ok(estimate) }
    }

    /// The time that is meant where a query names none: what the clocks say, and not before the own one where that agrees. Readings of other
    /// clocks are late by their way here, and what was written a moment ago is to be seen.
    #[must_use]
    pub fn latest(&self) -> Timestamp {
        let own = self.clock.now_ms();
        match self.now() {
            Ok(estimate) => estimate.max(own),
            Err(_) => self.estimate().unwrap_or(own),
        }
    }
}

fn millis(monotonic: Duration) -> i64 {
    i64::try_from(monotonic.as_millis()).unwrap_or(i64::MAX)
}

/// What one shard's leader may stamp, entry by entry.
#[derive(Debug)]
pub struct Stamp {
    previous_ms: Timestamp,
    previous_at: Duration,
    allowance_ms: i64,
}

impl Stamp {
    /// Starts a term of leadership: `applied_ms` is the time of the newest entry, `at` the monotonic clock now.
    #[must_use]
    pub fn elected(applied_ms: Timestamp, at: Duration) -> Self {
        Self { previous_ms: applied_ms, previous_at: at, allowance_ms: ELECTION_STEP_MS }
    }

    /// The time that was stamped last.
    #[must_use]
    pub fn previous_ms(&self) -> Timestamp {
        self.previous_ms
    }

    /// The time of the next entry: never back, never ahead of what twice the monotonic time since the one before allows,
    /// unless `confirmed_ms` says that a majority of nodes have been there.
    ///
    /// # Errors
    /// [`NoTime::Unconfirmed`]: that is too far behind `estimate_ms` to judge samples by. [`NoTime::Ahead`]: it is too far ahead.
    pub fn next(&mut self, estimate_ms: Timestamp, at: Duration, confirmed_ms: Option<Timestamp>) -> Result<Timestamp, NoTime> {
        let passed = i64::try_from(at.saturating_sub(self.previous_at).as_millis()).unwrap_or(i64::MAX);
        let reach = self.previous_ms.saturating_add(passed.saturating_mul(2)).saturating_add(self.allowance_ms);
        let reach = reach.max(confirmed_ms.unwrap_or(i64::MIN));
        let next = estimate_ms.min(reach).max(self.previous_ms);
        if next > self.previous_ms {
            self.previous_ms = next;
            self.previous_at = at;
            self.allowance_ms = 0;
        }
        let lag_ms = estimate_ms.saturating_sub(next);
        if lag_ms < -LAG_MS_MAX {
            return Err(NoTime::Ahead { lead_ms: lag_ms.saturating_neg() });
        }
        if lag_ms > LAG_MS_MAX { Err(NoTime::Unconfirmed { lag_ms }) } else { Ok(next) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::clock::ManualClock;

    fn three(own_ms: i64) -> (Arc<ManualClock>, ClusterTime) {
        let clock = Arc::new(ManualClock::new(own_ms));
        let time = ClusterTime::new(Arc::clone(&clock) as Arc<dyn Clock>);
        time.set_peers(&[StoreId(2), StoreId(3)]);
        (clock, time)
    }

    #[test]
    fn c5_a_node_alone_or_off_by_two_seconds_stamps_nothing() {
        let (clock, time) = three(1_000_000);
        let at = clock.monotonic();
        assert!(matches!(time.now(), Err(NoTime::NoMajority { known: 1, nodes: 3, needed: 2 })));
        time.observe(StoreId(2), 1_000_100, at);
        assert_eq!(time.now(), Ok(1_000_050));
        time.observe(StoreId(3), 1_000_300, at);
        assert_eq!(time.now(), Ok(1_000_100));
    }

    #[test]
    fn c5_a_jump_of_the_own_clock_is_known_at_once_and_does_not_move_the_estimate() {
        let (clock, time) = three(1_000_000);
        time.observe(StoreId(2), 1_000_100, clock.monotonic());
        time.observe(StoreId(3), 1_000_300, clock.monotonic());
        for jump in [90_000_000, 5] {
            clock.jump_to(jump);
            assert_eq!(time.estimate(), Ok(if jump > 1_000_000 { 1_000_300 } else { 1_000_100 }));
            assert!(matches!(time.now(), Err(NoTime::ClockOff { .. })), "before anybody was asked again");
        }
    }

    #[test]
    fn c5_one_wrong_clock_does_not_move_the_others() {
        let (clock, time) = three(1_000_000);
        time.observe(StoreId(2), 1_000_010, clock.monotonic());
        time.observe(StoreId(3), 31_536_000_000, clock.monotonic());
        assert_eq!(time.now(), Ok(1_000_010));
    }

    #[test]
    fn c5_a_right_and_a_wrong_clock_do_not_meet_in_the_middle() {
        let (clock, time) = three(1_000_000);
        time.observe(StoreId(3), 31_537_000_000, clock.monotonic());
        assert_eq!((time.estimate(), time.latest()), (Err(NoTime::Split { apart_ms: 31_536_000_000 }), 1_000_000));
    }

    #[test]
    fn c5_only_the_clocks_of_peers_count() {
        let (clock, time) = three(1_000_000);
        time.observe(StoreId(4), 1_000_000, clock.monotonic());
        assert_eq!(time.now(), Err(NoTime::NoMajority { known: 1, nodes: 3, needed: 2 }));
        time.set_peers(&[StoreId(2), StoreId(4)]);
        assert_eq!(time.now(), Ok(1_000_000));
    }

    #[test]
    fn the_latest_time_is_not_before_the_own_clock_unless_that_is_wrong() {
        let (clock, time) = three(1_000_000);
        assert_eq!(time.latest(), 1_000_000, "alone");
        for store in [2, 3] {
            time.observe(StoreId(store), 999_980, clock.monotonic());
        }
        assert_eq!((time.estimate(), time.latest()), (Ok(999_980), 1_000_000), "readings that were long on their way");
        for store in [2, 3] {
            time.observe(StoreId(store), 1_000_020, clock.monotonic());
        }
        assert_eq!(time.latest(), 1_000_020);
        clock.jump_to(90_000_000);
        assert_eq!(time.latest(), 1_000_020);
    }

    #[test]
    fn c5_readings_grow_old() {
        let (clock, time) = three(1_000_000);
        time.observe(StoreId(2), 1_000_000, clock.monotonic());
        clock.advance(Duration::from_secs(6));
        assert!(matches!(time.now(), Err(NoTime::NoMajority { .. })));
    }

    #[test]
    fn c5_entry_time_never_goes_back_and_jumps_only_when_confirmed() {
        let mut stamp = Stamp::elected(100_000, Duration::ZERO);
        assert_eq!(stamp.next(90_000, Duration::from_secs(1), None), Ok(100_000));
        let mut stamp = Stamp::elected(100_000, Duration::ZERO);
        assert_eq!(stamp.next(300_000, Duration::from_secs(1), None), Ok(107_000));
        assert_eq!(stamp.next(300_000, Duration::from_secs(2), None), Ok(109_000));
        assert_eq!(stamp.next(9_100_000, Duration::from_secs(3), Some(9_000_000)), Ok(9_000_000));
        assert_eq!(stamp.next(9_000_500, Duration::from_secs(3), None), Ok(9_000_000));
        assert_eq!(stamp.next(9_000_500, Duration::from_secs(4), None), Ok(9_000_500));
    }

    #[test]
    fn c5_nothing_is_stamped_far_ahead_of_the_clocks() {
        let mut stamp = Stamp::elected(3_700_000, Duration::ZERO);
        assert_eq!(stamp.next(100_000, Duration::ZERO, None), Err(NoTime::Ahead { lead_ms: 3_600_000 }));
    }

    #[test]
    fn c5_after_a_long_outage_nothing_is_stamped_until_the_present_is_confirmed() {
        let (before_ms, now_ms) = (100_000, 3_700_000);
        let mut stamp = Stamp::elected(before_ms, Duration::ZERO);
        assert_eq!(stamp.next(now_ms, Duration::ZERO, Some(before_ms)), Err(NoTime::Unconfirmed { lag_ms: 3_595_000 }));
        assert_eq!(stamp.next(now_ms, Duration::ZERO, Some(now_ms - 500)), Ok(now_ms - 500));
    }

    #[test]
    fn a_majority_was_seen_when_its_last_member_answered() {
        let clock = Arc::new(ManualClock::new(0));
        clock.advance(Duration::from_secs(9));
        let time = ClusterTime::new(clock);
        assert_eq!(time.majority_seen_at(), Some(Duration::from_secs(9)));
        time.set_peers(&[2, 3, 4, 5].map(StoreId));
        time.observe(StoreId(2), 0, Duration::from_secs(8));
        assert_eq!(time.majority_seen_at(), None);
        time.observe(StoreId(3), 0, Duration::from_secs(1));
        time.observe(StoreId(4), 0, Duration::from_secs(5));
        assert_eq!(time.majority_seen_at(), Some(Duration::from_secs(5)));
    }
}
