//! Seconds of the newest sample of every slot, beside one another: which series are active is told without touching their lines.

use model::Timestamp;

/// Nothing is known: the line must be asked.
const UNSURE: u32 = 0;
/// No series lies in the slot.
const VACANT: u32 = u32::MAX;
/// Slots that are compared at once.
const RUN: usize = 256;

/// When each slot took its newest sample, in whole seconds.
#[derive(Debug, Default)]
pub(super) struct Recent {
    seconds: Vec<u32>,
    /// No sample of the head is later.
    newest_ms: Option<Timestamp>,
}

impl Recent {
    /// The newest sample of a slot, which is in the head or in a listed part and was not deleted; `None` if no such one is known.
    pub(super) fn set(&mut self, slot: u32, newest_ms: Option<Timestamp>) {
        let seconds = newest_ms.map(|t| t.div_euclid(1000)).and_then(|s| u32::try_from(s).ok()).filter(|s| *s != VACANT);
        self.newest_ms = self.newest_ms.max(newest_ms);
        self.put(slot, seconds.unwrap_or(UNSURE));
    }

    /// The series has left the slot.
    pub(super) fn vacate(&mut self, slot: u32) {
        self.put(slot, VACANT);
    }

    /// Whether the series in a slot is known to have no sample after `after_ms`.
    pub(super) fn has_ended(&self, slot: u32, after_ms: Timestamp) -> bool {
        self.seconds.get(slot as usize).copied().is_some_and(ended_by(after_ms))
    }

    /// Returns the number of those slots.
    pub(super) fn count_ended(&self, after_ms: Timestamp) -> u32 {
        let has_ended = ended_by(after_ms);
        self.seconds.iter().fold(0, |count, seconds| count.wrapping_add(u32::from(has_ended(*seconds))))
    }

    /// Returns the slots in use for which [`Self::has_ended`] is `has_ended`.
    pub(super) fn by_end(&self, after_ms: Timestamp, has_ended: bool) -> Vec<u32> {
        let is_ended = ended_by(after_ms);
        self.slots_where(|seconds| is_ended(seconds) == has_ended, usize::MAX).unwrap_or_default()
    }

    /// Whether `count` slots from `first` on exist and no series lies in any of them.
    pub(super) fn are_vacant(&self, first: u32, count: usize) -> bool {
        let seconds = (first as usize).checked_add(count).and_then(|end| self.seconds.get(first as usize..end));
        seconds.is_some_and(|seconds| seconds.iter().all(|s| *s == VACANT))
    }

    fn put(&mut self, slot: u32, seconds: u32) {
        let slot = slot as usize;
        if slot >= self.seconds.len() {
            self.seconds.resize(slot + 1, VACANT);
        }
        self.seconds[slot] = seconds;
    }

    /// Slots in use whose newest sample is not sure to lie in (`after_ms`, `to_ms`]; `None` if they are more than `most`.
    pub(super) fn unsure_in(&self, after_ms: Timestamp, to_ms: Timestamp, most: usize) -> Option<Vec<u32>> {
        self.slots_where(self.unsure(after_ms, to_ms), most)
    }

    /// Returns those of them that have not ended.
    pub(super) fn doubtful_in(&self, after_ms: Timestamp, to_ms: Timestamp) -> Vec<u32> {
        let (is_unsure, has_ended) = (self.unsure(after_ms, to_ms), ended_by(after_ms));
        self.slots_where(|seconds| is_unsure(seconds) & !has_ended(seconds), usize::MAX).unwrap_or_default()
    }

    fn unsure(&self, after_ms: Timestamp, to_ms: Timestamp) -> impl Fn(u32) -> bool {
        let first = bounded(after_ms.div_euclid(1000).saturating_add(1)).max(UNSURE + 1);
        let is_open = self.newest_ms.is_none_or(|newest| newest <= to_ms);
        let last = if is_open { VACANT - 1 } else { last_whole_second(to_ms) };
        move |seconds| seconds < first || seconds > last
    }

    fn slots_where(&self, is_meant: impl Fn(u32) -> bool, most: usize) -> Option<Vec<u32>> {
        let is_found = |seconds: u32| (seconds != VACANT) & is_meant(seconds);
        let mut found = Vec::new();
        for (run, seconds) in self.seconds.chunks(RUN).enumerate() {
            // Without a branch for each slot, so that it becomes vector instructions.
            if !seconds.iter().fold(false, |any, s| any | is_found(*s)) {
                continue;
            }
            found.extend(seconds.iter().enumerate().filter(|(_, s)| is_found(**s)).map(|(at, _)| (run * RUN + at) as u32));
            if found.len() > most {
                return None;
            }
        }
        Some(found)
    }
}

fn bounded(second: i64) -> u32 {
    second.clamp(i64::from(UNSURE), i64::from(VACANT)) as u32
}

/// The last second that is over at `time_ms`, inclusive.
fn last_whole_second(time_ms: Timestamp) -> u32 {
    bounded(time_ms.saturating_add(1).div_euclid(1000).saturating_sub(1)).min(VACANT - 1)
}

fn ended_by(time_ms: Timestamp) -> impl Fn(u32) -> bool {
    let last = last_whole_second(time_ms);
    move |seconds| (seconds != UNSURE) & (seconds <= last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    #[test]
    fn slots_are_unsure_unless_their_newest_is_in_the_range() {
        let mut recent = Recent::default();
        for (slot, t) in [(0, Some(5_000)), (1, Some(6_999)), (3, Some(9_000)), (4, None), (5, Some(i64::MAX))] {
            recent.set(slot, t);
        }
        // Slot 2 is vacant; a time that no second stands for is unsure.
        assert_eq!(recent.unsure_in(4_999, i64::MAX, 9), Some(vec![4, 5]));
        assert_eq!(recent.unsure_in(4_999, 9_000, 9), Some(vec![3, 4, 5]), "the second of slot 3 is not over at the end of the range");
        assert_eq!(recent.unsure_in(5_000, i64::MAX, 9), Some(vec![0, 4, 5]), "begins within the second of slot 0");
        assert_eq!(recent.unsure_in(4_999, i64::MAX, 1), None);
        recent.set(0, None);
        recent.vacate(5);
        assert_eq!(recent.unsure_in(i64::MIN, i64::MAX, 9), Some(vec![0, 4]));
    }

    proptest! {
        #[test]
        fn who_is_sure_has_its_newest_in_the_range(
            newest in vec(prop::option::of(0i64..20_000), 0..600),
            (after_ms, to_ms) in (-2_000i64..21_000, -2_000i64..21_000),
        ) {
            let mut recent = Recent::default();
            (0u32..).zip(&newest).for_each(|(slot, t)| recent.set(slot, *t));
            let unsure = recent.unsure_in(after_ms, to_ms, usize::MAX).unwrap();
            for (slot, t) in (0u32..).zip(&newest) {
                prop_assert!(unsure.contains(&slot) || t.is_some_and(|t| after_ms < t && t <= to_ms), "{slot}");
            }
        }

        #[test]
        fn a_series_has_ended_if_the_second_of_its_newest_sample_is_over(
            newest in vec(prop::option::of(1_000i64..20_000), 0..600),
            after_ms in -2_000i64..21_000,
        ) {
            let mut recent = Recent::default();
            (0u32..).zip(&newest).for_each(|(slot, t)| recent.set(slot, *t));
            let has_ended = |slot: &u32| newest[*slot as usize].is_some_and(|t| t / 1000 * 1000 + 999 <= after_ms);
            let (ended, others): (Vec<u32>, Vec<u32>) = (0..newest.len() as u32).partition(has_ended);
            prop_assert_eq!(recent.count_ended(after_ms) as usize, ended.len());
            prop_assert_eq!([true, false].map(|has_ended| recent.by_end(after_ms, has_ended)), [ended, others]);
        }
    }
}
