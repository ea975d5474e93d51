//! Series that left the head lately: what their labels do not tell, so that many can return at once without a look at the disk.
//!
//! Each takes a fraction of what it took in the head. No answer depends on who is here: whoever is not is read from the store.

use super::lookup::FpTable;
use super::{Line, NO_SERIES, NewestSample};
use model::Timestamp;
use std::collections::VecDeque;

/// Room is left for as many series as the head held at most in this time and in as much time before.
const SPAN_MS: i64 = 12 * 3_600_000;
/// Bytes of a series with its share of the look-up table.
const ENDED_BYTES: u64 = (size_of::<Ended>() + 12) as u64;

/// What is kept of a series that left the head.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ended {
    /// The id it always had; [`NO_SERIES`] once it returned.
    pub(crate) sid: u32,
    pub(super) fp128: u128,
    pub(super) newest: NewestSample,
}

impl Ended {
    /// The line with which the series returns: all its samples are in listed parts.
    pub(crate) fn line(&self) -> Line {
        Line::all_stored(Some(self.newest), Some((Timestamp::MIN, self.newest.timestamp_ms)))
    }
}

/// Series in the order in which they left; one that returned leaves a gap.
#[derive(Debug, Default)]
pub(super) struct EndedSeries {
    series: VecDeque<Ended>,
    /// Number of the first of them: they are counted as they come.
    first: u32,
    /// Numbers by identity hash.
    by_fp: FpTable,
    /// How many are kept at most.
    room: usize,
    /// Series that the head held at most in the present span of time, and in the one before.
    most: [usize; 2],
    /// When the present span is over.
    until_ms: Timestamp,
}

impl EndedSeries {
    /// Makes room for as many series as the head held lately: senders that are cut off may take most of them away, and bring them back.
    pub(super) fn make_room(&mut self, time_ms: Timestamp, live: u64) {
        if !(self.until_ms.saturating_sub(SPAN_MS)..self.until_ms).contains(&time_ms) {
            (self.most, self.until_ms) = ([0, self.most[0]], time_ms.saturating_add(SPAN_MS));
        }
        let [present, before] = &mut self.most;
        *present = usize::try_from(live).unwrap_or(usize::MAX).max(*present);
        self.room = (*present).max(*before);
        self.trim();
        if self.series.capacity() / 2 > self.room {
            self.series.shrink_to(self.room);
        }
    }

    /// Keeps a series that leaves, in the place of the one that left first if there is no room.
    pub(super) fn keep(&mut self, ended: Ended) {
        let hash_of = |number: u32| self.series.get(number.wrapping_sub(self.first) as usize).map(|ended| ended.fp128);
        self.by_fp.insert(ended.fp128, self.first.wrapping_add(self.series.len() as u32), hash_of);
        self.series.push_back(ended);
        self.trim();
    }

    /// Takes out a series that returns.
    pub(super) fn take(&mut self, fp128: u128) -> Option<Ended> {
        let place = |number: u32| number.wrapping_sub(self.first) as usize;
        let is_of = |number| self.series.get(place(number)).is_some_and(|ended| ended.fp128 == fp128);
        let number = self.by_fp.get(fp128, is_of)?;
        let kept = self.series.get_mut(number.wrapping_sub(self.first) as usize)?;
        let ended = *kept;
        kept.sid = NO_SERIES;
        self.by_fp.remove(fp128, number);
        self.pop_gaps();
        Some(ended)
    }

    /// Forgets those whose newest sample lies in a time of which something is deleted: it may have been that.
    pub(super) fn forget(&mut self, first_ms: Timestamp, last_ms: Timestamp) {
        self.forget_if(|ended| (first_ms..=last_ms).contains(&ended.newest.timestamp_ms));
    }

    pub(super) fn forget_if(&mut self, is_meant: impl Fn(&Ended) -> bool) {
        for (place, ended) in self.series.iter_mut().enumerate() {
            if ended.sid != NO_SERIES && is_meant(ended) {
                self.by_fp.remove(ended.fp128, self.first.wrapping_add(place as u32));
                ended.sid = NO_SERIES;
            }
        }
        self.pop_gaps();
    }

    pub(super) fn bytes(&self) -> u64 {
        self.series.len() as u64 * ENDED_BYTES
    }

    fn trim(&mut self) {
        while self.series.len() > self.room {
            self.pop();
        }
        self.pop_gaps();
    }

    fn pop_gaps(&mut self) {
        while self.series.front().is_some_and(|ended| ended.sid == NO_SERIES) {
            self.pop();
        }
    }

    fn pop(&mut self) {
        let Some(ended) = self.series.pop_front() else { return };
        if ended.sid != NO_SERIES {
            self.by_fp.remove(ended.fp128, self.first);
        }
        self.first = self.first.wrapping_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Content;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn ended(sid: u32, t: i64) -> Ended {
        // Many share the part of the hash that the table holds.
        let fp128 = u128::from(sid) << 64 | u128::from(sid % 3);
        Ended {
            sid,
            fp128,
            newest: NewestSample { timestamp_ms: t, content: Content::Float(u64::from(sid)), is_deleted: false, is_plain: true },
        }
    }

    #[derive(Clone, Debug)]
    enum Step {
        /// (hours that pass, series in the head)
        Room(i64, u64),
        Keep(i64),
        Take(u32),
        Forget(i64, i64),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            1 => (0i64..20, 0u64..90).prop_map(|(hours, live)| Step::Room(hours, live)),
            8 => (0i64..100).prop_map(Step::Keep),
            5 => (0u32..200).prop_map(Step::Take),
            1 => (0i64..100, 0i64..20).prop_map(|(from, length)| Step::Forget(from, from + length)),
        ]
    }

    proptest! {
        #[test]
        fn those_that_left_last_are_known_until_they_return(steps in vec(step(), 1..400), first: u32) {
            let mut kept = EndedSeries { first, ..EndedSeries::default() };
            let mut now_ms = 0;
            kept.make_room(now_ms, 70);
            // By the order in which they left; none for a gap.
            let (mut model, mut next) = (Vec::<Option<(u32, i64)>>::new(), 0);
            for step in steps {
                match step {
                    Step::Room(hours, live) => {
                        now_ms += hours * SPAN_MS / 12;
                        kept.make_room(now_ms, live);
                    }
                    Step::Keep(t) => {
                        kept.keep(ended(next, t));
                        model.push(Some((next, t)));
                        next += 1;
                    }
                    Step::Take(sid) => {
                        let place = model.iter_mut().find(|known| known.is_some_and(|(of, _)| of == sid));
                        let expected = place.and_then(Option::take);
                        let taken = kept.take(ended(sid, 0).fp128).map(|ended| (ended.sid, ended.newest.timestamp_ms));
                        prop_assert_eq!(taken, expected);
                    }
                    Step::Forget(first, last) => {
                        kept.forget(first, last);
                        let is_meant = |known: &Option<(u32, i64)>| known.is_some_and(|(_, t)| first <= t && t <= last);
                        model.iter_mut().filter(|known| is_meant(known)).for_each(|known| *known = None);
                    }
                }
                model.drain(..model.len().saturating_sub(kept.room));
                model.drain(..model.iter().take_while(|known| known.is_none()).count());
                prop_assert!(kept.series.len() <= kept.room);
                prop_assert_eq!(kept.series.len(), model.len());
            }
            for (sid, t) in model.into_iter().flatten() {
                prop_assert_eq!(kept.take(ended(sid, 0).fp128).map(|ended| ended.newest.timestamp_ms), Some(t));
            }
            prop_assert_eq!(kept.bytes(), 0);
        }
    }

    #[test]
    fn there_is_room_for_as_many_as_the_head_held_in_the_last_half_day() {
        let mut kept = EndedSeries::default();
        kept.keep(ended(0, 0));
        assert_eq!(kept.bytes(), 0, "nothing is kept before there is room");
        kept.make_room(7, 1000);
        (1..1002).for_each(|sid| kept.keep(ended(sid, 0)));
        assert!(kept.take(ended(1, 0).fp128).is_none(), "the first had to go");
        for passed_ms in [1, SPAN_MS - 1, SPAN_MS, 2 * SPAN_MS - 1] {
            kept.make_room(7 + passed_ms, 10);
            assert_eq!(kept.series.len(), 1000);
        }
        kept.make_room(7 + 2 * SPAN_MS, 10);
        assert_eq!((kept.series.len(), kept.take(ended(1001, 0).fp128).map(|ended| ended.sid)), (10, Some(1001)));
        assert!(kept.series.capacity() < 100, "{}", kept.series.capacity());
    }
}
