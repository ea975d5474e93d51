//! For how long each piece of work has stood still, and whether it is overdue. Reads no clock and does no I/O.
//!
//! Only the time in which the node runs counts, so work is not overdue just because the node was down.

use super::Work;
use model::Timestamp;
use model::time::{duration, millis};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long after a start the stored timers wait for their work to be found again. Replicas have to open first.
const INHERITED_MAX: Duration = Duration::from_secs(600);
/// The timers are stored again when one of them has advanced by this part of its patience.
const STORED_STEPS: i64 = 16;
/// A shorter patience is not worth a write.
const STORED_PATIENCE_MIN: Duration = Duration::from_secs(300);

/// For how long one piece of work has been seen unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Timer {
    mark: u64,
    /// When it was first seen.
    since_ms: Timestamp,
    running_ms: i64,
}

/// Work that has been unfinished for too long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overdue {
    /// The work.
    pub work: Work,
    /// Since when it is due.
    pub due_ms: Timestamp,
}

/// The last findings of one probe.
#[derive(Debug, Default)]
struct Findings {
    /// The monotonic time.
    at: Duration,
    work: BTreeMap<String, (Work, Timer)>,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// By the number of the probe.
    findings: BTreeMap<usize, Findings>,
    /// The timers of the previous process that no probe has claimed.
    inherited: BTreeMap<String, Timer>,
    started: Duration,
}

fn key(work: &Work) -> String {
    let (workspace, destination) = (work.workspace.as_deref().unwrap_or_default(), work.destination().unwrap_or_default());
    [work.duty.name(), work.state.name(), workspace, &work.what, destination].join("/")
}

impl Ledger {
    /// `now` is the monotonic time.
    pub(super) fn new(inherited: BTreeMap<String, Timer>, now: Duration) -> Self {
        Self { findings: BTreeMap::new(), inherited, started: now }
    }

    /// Replaces the findings of a probe.
    pub(super) fn update(&mut self, probe: usize, found: Vec<Work>, now: Duration, now_ms: Timestamp) {
        if now >= self.started + INHERITED_MAX {
            self.inherited.clear();
        }
        let before = self.findings.remove(&probe).unwrap_or_default();
        let passed_ms = millis(now.saturating_sub(before.at));
        let timed = found.into_iter().map(|work| {
            let key = key(&work);
            let continued = before.work.get(&key).map(|(_, timer)| Timer { running_ms: timer.running_ms + passed_ms, ..*timer });
            let known = continued.or(self.inherited.remove(&key)).filter(|timer| timer.mark == work.mark);
            let timer = known.unwrap_or(Timer { mark: work.mark, since_ms: now_ms, running_ms: 0 });
            (key, (work, timer))
        });
        let work = timed.collect();
        self.findings.insert(probe, Findings { at: now, work });
    }

    fn all(&self) -> impl Iterator<Item = (&String, &(Work, Timer))> {
        self.findings.values().flat_map(|findings| &findings.work)
    }

    /// Returns the overdue work by duty, the oldest first.
    pub(super) fn overdue(&self, now_ms: Timestamp) -> Vec<Overdue> {
        let judge = |(_, (work, timer)): (_, &(Work, Timer))| {
            let is_late = work.due_ms.is_none_or(|due_ms| now_ms.saturating_sub(due_ms) > millis(work.allowed));
            let has_stood_still = duration(timer.running_ms) >= work.patience;
            (is_late && has_stood_still).then(|| Overdue { work: work.clone(), due_ms: work.due_ms.unwrap_or(timer.since_ms) })
        };
        let mut overdue: Vec<Overdue> = self.all().filter_map(judge).collect();
        overdue.sort_by_key(|one| (one.work.duty, one.due_ms));
        overdue
    }

    fn lasting(&self) -> impl Iterator<Item = (&String, &(Work, Timer))> {
        self.all().filter(|(_, (work, _))| work.patience >= STORED_PATIENCE_MIN)
    }

    /// Returns the timers that the next process continues.
    pub(super) fn timers(&self) -> BTreeMap<String, Timer> {
        self.inherited.clone().into_iter().chain(self.lasting().map(|(key, (_, timer))| (key.clone(), *timer))).collect()
    }

    /// Returns a value that changes when [`Self::timers`] is worth storing again.
    pub(super) fn steps(&self) -> BTreeMap<String, i64> {
        let step = |(key, (work, timer)): (&String, &(Work, Timer))| {
            let step = (timer.running_ms.saturating_mul(STORED_STEPS) / millis(work.patience)).min(STORED_STEPS);
            (step > 0).then(|| (key.clone(), step))
        };
        self.lasting().filter_map(step).chain(self.inherited.keys().map(|key| (key.clone(), 0))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::duty::{Duty, HOUR, MINUTE};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    /// The model counts the minutes in which the node has run and seen the same mark.
    #[test]
    fn work_is_overdue_exactly_when_it_has_stood_still_for_its_patience_of_running_time() {
        let mut verdicts = [0, 0];
        for seed in 0..50 {
            let mut random = StdRng::seed_from_u64(seed);
            let (mut ledger, mut now, mut now_ms) = (Ledger::default(), Duration::ZERO, 0);
            let (mut mark, mut still_minutes, mut is_fresh) = (0, None::<u32>, true);
            for _ in 0..1000 {
                match random.random_range(0..100) {
                    0 => (mark, still_minutes) = (mark + 1, None),
                    1..4 => {
                        (ledger, now, is_fresh) = (Ledger::new(ledger.timers(), Duration::ZERO), Duration::ZERO, true);
                        now_ms += random.random_range(0..millis(HOUR) * 100);
                        ledger.update(0, Vec::new(), now, now_ms);
                    }
                    _ => {}
                }
                (now, now_ms) = (now + MINUTE, now_ms + millis(MINUTE));
                let minutes = *still_minutes.insert(still_minutes.map_or(0, |minutes| minutes + u32::from(!is_fresh)));
                is_fresh = false;
                ledger.update(0, vec![Work::waiting(Duty::Cooling, "a day", HOUR).at(mark)], now, now_ms);
                assert_eq!(ledger.overdue(now_ms).len(), usize::from(minutes >= 60), "seed {seed}");
                verdicts[usize::from(minutes >= 60)] += 1;
            }
        }
        assert!(verdicts.iter().all(|count| *count > 1000), "{verdicts:?}");
    }

    #[test]
    fn work_with_a_due_time_is_overdue_although_it_advances_and_finished_work_is_forgotten() {
        let mut ledger = Ledger::default();
        let behind = |name: &str, due_ms| Work::due(Duty::Forwarding, "a sample", due_ms, MINUTE).named(name);
        ledger.update(0, vec![behind("a", 5), behind("b", 60_000), behind("c", 1)], MINUTE, 100_000);
        assert_eq!(ledger.overdue(100_000).iter().map(|one| one.due_ms).collect::<Vec<_>>(), [1, 5]);
        ledger.update(1, vec![Work::waiting(Duty::Repairs, "a day", HOUR)], MINUTE, 100_000);
        let mut next = Ledger::new(ledger.timers(), Duration::ZERO);
        assert_eq!(next.timers().len(), 1);
        next.update(0, Vec::new(), INHERITED_MAX, 0);
        assert!(next.timers().is_empty() && next.overdue(i64::MAX).is_empty());
    }
}
