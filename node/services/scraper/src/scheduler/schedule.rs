//! What this node does for the targets of one workspace, and when. Time is an argument, in cluster time.

use super::slots::Slots;
use model::planted::{self, Bug};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// How long a node goes on scraping a target that it has lost, because the new owner may learn of the change later.
const OVERLAP_MS: i64 = 2_000;
/// How long the stale markers of a removed target wait at least, because the news of its return must have time to arrive.
const REMOVAL_DELAY_MS_MIN: i64 = 2_000;
/// How long markers are postponed while this node's list may be outdated.
const POSTPONE_MS: i64 = 1_000;

/// One target of a list, or several with the same final labels.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Listed {
    pub(crate) interval_ms: i64,
    pub(crate) is_owned: bool,
}

/// Something that is due.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Action<T> {
    Scrape {
        target: T,
        slots: Slots,
        slot_ms: i64,
    },
    /// Write stale markers for all series of a removed target.
    End {
        target: T,
        slot_ms: i64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Owned,
    /// Another node owns the target.
    Released {
        until_ms: i64,
    },
    /// The target is not in the list. `slot_ms` is the first slot in which it was not scraped.
    Removed {
        slot_ms: i64,
    },
}

#[derive(Debug)]
struct Planned<T> {
    target: T,
    slots: Slots,
    phase: Phase,
    due_ms: i64,
    /// Whether its last slot was skipped. The next one is then scraped however late, or a node that is always late would hide the target.
    was_late: bool,
}

/// The targets for which this node has work, by hash. `T` is what is kept from scrape to scrape.
#[derive(Debug)]
pub(crate) struct Schedule<T> {
    planned: BTreeMap<u64, Planned<T>>,
    due: BTreeSet<(i64, u64)>,
    /// All targets of the previous list.
    listed: HashSet<u64>,
    missed: u64,
}

impl<T> Default for Schedule<T> {
    fn default() -> Self {
        Self { planned: BTreeMap::new(), due: BTreeSet::new(), listed: HashSet::new(), missed: 0 }
    }
}

impl<T: Clone> Schedule<T> {
    /// Follows a change of the list or of the owners.
    pub(crate) fn update(&mut self, now_ms: i64, listed: &BTreeMap<u64, Listed>, new_target: impl Fn(u64) -> T) {
        self.planned.retain(|hash, planned| planned.update(now_ms, *hash, listed.get(hash).copied()));
        for (hash, listed) in listed.iter().filter(|(_, listed)| listed.is_owned) {
            self.planned.entry(*hash).or_insert_with(|| {
                let slots = Slots::new(*hash, listed.interval_ms);
                // The previous owner may have failed before it wrote the latest slot.
                let catches_up = self.listed.contains(hash) && slots.is_in_time(slots.latest(now_ms), now_ms);
                let due_ms = if catches_up { slots.latest(now_ms) } else { slots.next(now_ms) };
                Planned { target: new_target(*hash), slots, phase: Phase::Owned, due_ms, was_late: false }
            });
        }
        self.listed = listed.keys().copied().collect();
        self.due = self.planned.iter().map(|(hash, planned)| (planned.due_ms, *hash)).collect();
    }

    /// Returns the next action that is due. Markers wait unless `is_list_current`.
    pub(crate) fn pop(&mut self, now_ms: i64, is_list_current: bool) -> Option<Action<T>> {
        while self.next_due_ms()? <= now_ms {
            let (due_ms, hash) = self.due.pop_first()?;
            let mut planned = self.planned.remove(&hash)?;
            let (slots, slot_ms) = (planned.slots, planned.slots.latest(now_ms));
            let mut action = None;
            match planned.phase {
                Phase::Removed { slot_ms } if is_list_current => return Some(Action::End { target: planned.target, slot_ms }),
                Phase::Removed { .. } => planned.due_ms = now_ms + POSTPONE_MS,
                Phase::Released { until_ms } if slot_ms >= until_ms => {
                    if planted::is(Bug::HandoverEndsSeries) {
                        return Some(Action::End { target: planned.target, slot_ms: slot_ms + 1 });
                    }
                    continue;
                }
                Phase::Owned | Phase::Released { .. } => {
                    let slots = if planned.was_late { slots.allowing_late() } else { slots };
                    action = slots.is_in_time(slot_ms, now_ms).then(|| Action::Scrape { target: planned.target.clone(), slots, slot_ms });
                    if planned.phase == Phase::Owned {
                        self.missed += ((slot_ms - due_ms) / slots.interval_ms()).unsigned_abs() + u64::from(action.is_none());
                    }
                    planned.was_late = action.is_none();
                    planned.due_ms = slots.next(now_ms);
                }
            }
            self.due.insert((planned.due_ms, hash));
            self.planned.insert(hash, planned);
            if action.is_some() {
                return action;
            }
        }
        None
    }

    /// `None` if there is no work.
    pub(crate) fn next_due_ms(&self) -> Option<i64> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }

    /// Returns how many slots were skipped since the last call.
    pub(crate) fn take_missed(&mut self) -> u64 {
        std::mem::take(&mut self.missed)
    }

    pub(crate) fn target(&self, hash: u64) -> Option<&T> {
        self.planned.get(&hash).map(|planned| &planned.target)
    }

    /// The targets that this node owns, each with its interval.
    pub(crate) fn owned(&self) -> impl Iterator<Item = (&T, i64)> {
        self.planned.values().filter(|planned| planned.phase == Phase::Owned).map(|planned| (&planned.target, planned.slots.interval_ms()))
    }

    /// The targets from a hash on, in order.
    pub(crate) fn targets(&self, from: u64) -> impl Iterator<Item = (u64, &T)> {
        self.planned.range(from..).map(|(hash, planned)| (*hash, &planned.target))
    }
}

impl<T> Planned<T> {
    /// Returns whether there is still work for the target.
    fn update(&mut self, now_ms: i64, hash: u64, listed: Option<Listed>) -> bool {
        let is_removed = matches!(self.phase, Phase::Removed { .. });
        let Some(Listed { interval_ms, is_owned }) = listed else {
            if !is_removed {
                // As in Prometheus. If another node has scraped that slot after all, its samples are stored first and stay.
                let slot_ms = self.due_ms.max(self.slots.latest(now_ms));
                self.phase = Phase::Removed { slot_ms };
                let interval_ms = self.slots.interval_ms();
                self.due_ms = slot_ms.saturating_add(interval_ms.saturating_add(interval_ms / 10).max(REMOVAL_DELAY_MS_MIN));
            }
            return true;
        };
        let slots = Slots::new(hash, interval_ms);
        if is_removed || slots != self.slots {
            (self.slots, self.due_ms) = (slots, slots.next(now_ms));
        }
        self.phase = match self.phase {
            _ if is_owned => Phase::Owned,
            Phase::Owned => Phase::Released { until_ms: now_ms + OVERLAP_MS },
            released @ Phase::Released { .. } => released,
            Phase::Removed { .. } => return false,
        };
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One target, whose slots are the multiples of its interval.
    #[derive(Default)]
    struct Node {
        schedule: Schedule<i64>,
        now_ms: i64,
        is_outdated: bool,
        /// The slots in seconds, negative for markers.
        written: Vec<i64>,
        /// When the state of the last scrape was created.
        state_ms: i64,
    }

    impl Node {
        fn list(&mut self, target: Option<(i64, bool)>) -> &mut Self {
            let listed = target.map(|(interval_ms, is_owned)| (0, Listed { interval_ms, is_owned }));
            self.schedule.update(self.now_ms, &listed.into_iter().collect(), |_| self.now_ms);
            self
        }

        fn run_until(&mut self, until_s: i64) -> &mut Self {
            while self.now_ms < until_s * 1000 {
                while let Some(action) = self.schedule.pop(self.now_ms, !self.is_outdated) {
                    match action {
                        Action::Scrape { slot_ms, target, .. } => {
                            self.written.push(slot_ms / 1000);
                            self.state_ms = target;
                        }
                        Action::End { slot_ms, .. } => self.written.push(-slot_ms / 1000),
                    }
                }
                self.now_ms += 250;
            }
            self
        }
    }

    const OWNED: Option<(i64, bool)> = Some((15_000, true));
    const OF_OTHER: Option<(i64, bool)> = Some((15_000, false));

    #[test]
    fn a_removed_target_gets_markers_for_its_next_slot_as_soon_as_in_prometheus() {
        let written_by = |until_s| Node::default().run_until(1).list(OWNED).run_until(31).list(None).run_until(until_s).written.clone();
        assert_eq!([61, 62].map(written_by), [&[15, 30][..], &[15, 30, -45]]);
        let mut node = Node::default();
        assert_eq!(node.run_until(1).list(OWNED).run_until(31).list(None).run_until(61).written, [15, 30]);
        node.is_outdated = true;
        assert_eq!(node.run_until(90).written, [15, 30]);
        node.is_outdated = false;
        assert_eq!(node.run_until(92).written, [15, 30, -45]);
        assert_eq!(node.schedule.next_due_ms(), None);
    }

    #[test]
    fn a_target_that_comes_back_here_or_elsewhere_gets_no_markers() {
        for (back, expected) in [(OWNED, &[15, 60, 75][..]), (OF_OTHER, &[15])] {
            assert_eq!(Node::default().list(OWNED).run_until(16).list(None).run_until(46).list(back).run_until(80).written, expected);
        }
    }

    #[test]
    fn a_reload_keeps_the_state_and_writes_no_markers() {
        let mut node = Node::default();
        node.list(OWNED).run_until(16).list(OWNED).run_until(31).list(Some((10_000, true))).run_until(51);
        assert_eq!((&node.written[..], node.state_ms), (&[15, 30, 40, 50][..], 0));
    }

    #[test]
    fn a_handover_loses_no_slot_whichever_node_learns_of_it_first_and_writes_no_markers() {
        for (old_s, new_s) in [(29, 31), (31, 29), (29, 33), (20, 20)] {
            let (mut old, mut new) = (Node::default(), Node::default());
            old.list(OWNED).run_until(old_s).list(OF_OTHER).run_until(100);
            new.list(OF_OTHER).run_until(new_s).list(OWNED).run_until(61);
            assert_eq!(old.schedule.next_due_ms(), None);
            assert_eq!(old.written.iter().chain(&new.written).copied().collect::<BTreeSet<_>>(), [15, 30, 45, 60].into());
        }
    }

    #[test]
    fn a_death_that_is_noticed_within_four_seconds_costs_at_most_one_slot() {
        for death_s in 16..46 {
            let (mut dead, mut heir) = (Node::default(), Node::default());
            dead.list(OWNED).run_until(death_s);
            heir.list(OF_OTHER).run_until(death_s + 4).list(OWNED).run_until(76);
            assert!(dead.written.iter().chain(&heir.written).collect::<BTreeSet<_>>().len() >= 4, "{death_s}");
        }
    }

    #[test]
    fn a_node_that_is_always_late_scrapes_every_second_slot() {
        let mut node = Node::default();
        node.list(OWNED);
        for slot_s in [15, 30, 45, 60] {
            node.now_ms = (slot_s + 5) * 1000;
            node.run_until(slot_s + 6);
        }
        assert_eq!(node.written, [30, 60]);
    }

    #[test]
    fn slots_that_are_a_quarter_interval_late_are_skipped_and_counted() {
        for (wakes_ms, written, missed) in [(48_500, &[45, 60][..], 2), (48_750, &[60], 3)] {
            let mut node = Node::default();
            node.list(OWNED).now_ms = wakes_ms;
            assert_eq!(node.run_until(61).written, written);
            assert_eq!((node.schedule.take_missed(), node.schedule.take_missed()), (missed, 0));
        }
    }
}
