//! Turns the results of single comparisons into a state that does not flap. Times are monotonic.

use super::compare::{Impairment, ImpairmentCause};
use super::thresholds::{CONFIRM, CUTS_WITHIN, PROBATION_FIRST, PROBATION_MAX, RELAPSE_WITHIN};
use model::StoreId;
use std::collections::BTreeMap;
use std::time::Duration;

/// The suspected and the impaired nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct Standings(BTreeMap<StoreId, Standing>);

#[derive(Clone, Copy, Debug)]
struct Standing {
    impairment: Impairment,
    first_seen: Duration,
    last_seen: Duration,
}

impl Standing {
    fn is_confirmed(&self) -> bool {
        self.last_seen - self.first_seen >= CONFIRM
    }
}

impl Standings {
    /// Records a comparison. A store that was unreachable and `answers` starts with a clean record, as after a restart.
    pub(super) fn update(&mut self, found: &BTreeMap<StoreId, Impairment>, answers: impl Fn(StoreId) -> bool, now: Duration) {
        self.0.retain(|store, standing| {
            let has_returned = standing.impairment.cause == ImpairmentCause::Unreachable && answers(*store);
            !has_returned && (found.contains_key(store) || (standing.is_confirmed() && now - standing.last_seen < CONFIRM))
        });
        for (&store, &impairment) in found {
            let first_seen = self.0.get(&store).map_or(now, |standing| standing.first_seen);
            self.0.insert(store, Standing { impairment, first_seen, last_seen: now });
        }
    }

    pub(super) fn get(&self, store: StoreId) -> Option<Impairment> {
        self.0.get(&store).filter(|standing| standing.is_confirmed()).map(|standing| standing.impairment)
    }

    pub(super) fn all(&self) -> BTreeMap<StoreId, Impairment> {
        self.0.keys().filter_map(|store| Some((*store, self.get(*store)?))).collect()
    }
}

/// The time after an impairment during which this node is ready, but not fit to lead.
#[derive(Clone, Debug, Default)]
pub(super) struct Probation {
    length: Duration,
    ends_at: Duration,
    was_impaired: bool,
}

impl Probation {
    pub(super) fn update(&mut self, is_impaired: bool, now: Duration) {
        if is_impaired && !self.was_impaired {
            let before = if now < self.ends_at + RELAPSE_WITHIN { self.length } else { Duration::ZERO };
            self.length = (before * 2).clamp(PROBATION_FIRST, PROBATION_MAX);
        }
        if is_impaired {
            self.ends_at = now + self.length;
        }
        self.was_impaired = is_impaired;
    }

    pub(super) fn is_running(&self, now: Duration) -> bool {
        self.was_impaired || now < self.ends_at
    }
}

/// When this node was cut off. A cut can be too short to impair it, and still cost an election in each group that it leads.
#[derive(Clone, Debug, Default)]
pub(super) struct CutHistory {
    was_cut_off: bool,
    last_ended_at: Option<Duration>,
}

impl CutHistory {
    /// Records a round. Returns whether the node is cut off soon after an earlier cut.
    pub(super) fn is_repeated(&mut self, is_cut_off: bool, now: Duration) -> bool {
        let is_repeated = is_cut_off && self.last_ended_at.is_some_and(|at| now < at + CUTS_WITHIN);
        if is_repeated && !self.was_cut_off {
            tracing::warn!("this node is cut off from the others again; it takes no leadership, rules or scrapes for a while");
        }
        if self.was_cut_off && !is_cut_off {
            self.last_ended_at = Some(now);
        }
        self.was_cut_off = is_cut_off;
        is_repeated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORE: StoreId = StoreId(1);

    /// Each character is a second: `d` for a slow disk, `u` for no answer, `.` for nothing. Returns when the store is impaired.
    fn impaired(timeline: &str) -> String {
        let mut standings = Standings::default();
        let step = |(second, seen): (u64, char)| {
            let cause = if seen == 'u' { ImpairmentCause::Unreachable } else { ImpairmentCause::Disk };
            let found = (seen != '.').then_some((STORE, Impairment { cause, delay: CONFIRM })).into_iter().collect();
            standings.update(&found, |_| seen != 'u', Duration::from_secs(second));
            if standings.get(STORE).is_some() { 'x' } else { '.' }
        };
        (0..).zip(timeline.chars()).map(step).collect()
    }

    #[test]
    fn a_change_takes_effect_after_two_seconds_and_the_return_of_a_node_at_once() {
        assert_eq!(impaired("dd.dd.dddd.d...d"), "........xxxxx...");
        assert_eq!(impaired("uuuu.uuud."), "..xx...x..");
    }

    #[test]
    fn probation_doubles_with_each_relapse_and_is_forgotten() {
        let mut probation = Probation::default();
        assert!(!probation.is_running(Duration::ZERO));
        let mut length_after_fault_at = |second: u64| {
            probation.update(true, Duration::from_secs(second));
            probation.update(false, Duration::from_secs(second + 1));
            (0..).find(|later| !probation.is_running(Duration::from_secs(second + later))).unwrap()
        };
        assert_eq!([0, 100, 200, 400, 800, 1400, 9000].map(&mut length_after_fault_at), [30, 60, 120, 240, 480, 480, 30]);
    }

    #[test]
    fn periodic_cuts_keep_a_node_on_probation_and_rare_ones_never_start_it() {
        for period in (5..=120).chain(130..200) {
            let mut cuts = CutHistory::default();
            let mut probation = Probation::default();
            for second in 0..period * 10 {
                let now = Duration::from_secs(second);
                probation.update(cuts.is_repeated(second % period < 2, now), now);
                if second < period || period > 120 {
                    assert!(!probation.is_running(now), "{second} s with a period of {period} s");
                } else if second >= period * 3 || period <= 30 {
                    assert!(probation.is_running(now), "{second} s with a period of {period} s");
                }
            }
        }
    }
}
