//! The figures of one run as a file, and of many runs together.

use crate::check::Breach;
use crate::nemesis::{Class, Fault, GOALS_MS, Recovery};
use crate::report::property::{self, Property};
use crate::report::{Figures, catalog};
use crate::workloads::load::Shared;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::atomic::Ordering::Relaxed;

/// Fewer heals have no 99th percentile.
const HEALS_MIN: usize = 100;

/// The figures of one run, or the sums of many.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tally {
    /// Runs with a verdict.
    pub runs: u64,
    /// Runs in which every promise was kept.
    pub passed: u64,
    /// Runs that the harness could not finish.
    pub without_verdict: u64,
    /// Seconds of load and faults.
    pub seconds: u64,
    /// Samples acknowledged.
    pub acked: u64,
    /// Points compared in answers, during faults and at the end.
    pub compared: u64,
    /// Installed faults by kind.
    pub faults: BTreeMap<String, u64>,
    /// Faults with an end of their own that reached it.
    pub completed: BTreeMap<String, u64>,
    /// Kinds that could not happen, with the reason.
    pub skipped: BTreeMap<String, String>,
    /// Faults that hit the leader of most groups.
    pub leader_hits: u64,
    /// Power losses of all nodes at once.
    pub power_losses: u64,
    /// Broken promises by kind.
    pub breaches: BTreeMap<String, u64>,
    /// Milliseconds from a heal until all groups had leaders.
    pub leader_ms: Vec<u64>,
    /// Until the first write was acknowledged.
    pub write_ms: Vec<u64>,
    /// Until replicas were equal.
    pub equal_ms: Vec<u64>,
    /// How long replicas were watched that were not yet equal when the next fault came.
    pub unequal_ms: Vec<u64>,
    /// Heals that took longer to show than they may, in words.
    pub slow: Vec<String>,
    /// From the last heal until every group had all of its replicas.
    pub whole_ms: Vec<u64>,
    /// Deletes that were acknowledged.
    pub deletes: u64,
    /// Native histograms that were acknowledged.
    pub histograms: u64,
    /// Places for which two values were written, and of which one is known to be there.
    pub contests: u64,
    /// Digests of replicas that were compared.
    pub digests: u64,
    /// Changes that the audit log had to tell.
    pub records: u64,
    /// Samples of limited workspaces that were let in and counted.
    pub limited: u64,
    /// Operations beside a minority's fault.
    pub judged: u64,
    /// Those of them that succeeded.
    pub succeeded: u64,
    /// Starts of a node with another binary than before.
    pub version_changes: u64,
    /// The result of each property.
    pub properties: Vec<Property>,
}

impl Tally {
    /// The figures of one run.
    #[must_use]
    pub fn of(shared: &Shared, figures: &Figures) -> Self {
        let faults = &figures.faults;
        let by_name = |counts: &BTreeMap<Fault, u64>| counts.iter().map(|(fault, n)| (format!("{fault:?}"), *n)).collect();
        let breaches = Breach::ALL.into_iter().map(|b| (name_of(b), shared.findings.count(b)));
        let recoveries = &faults.recoveries_ms;
        Self {
            runs: 1,
            passed: u64::from(shared.findings.is_clean()),
            without_verdict: 0,
            seconds: figures.time.as_secs(),
            acked: shared.acked(),
            compared: figures.points_audited + shared.stats.points_read.load(Relaxed),
            faults: by_name(&faults.installed),
            completed: by_name(&faults.completed),
            skipped: faults.skipped.iter().map(|(fault, why)| (format!("{fault:?}"), why.clone())).collect(),
            leader_hits: faults.leader_hits,
            power_losses: faults.installed.get(&Fault::PowerAll).copied().unwrap_or(0) + figures.final_power_losses,
            breaches: breaches.filter(|(_, n)| *n > 0).collect(),
            leader_ms: recoveries.iter().map(|r| r.leader_ms).collect(),
            write_ms: recoveries.iter().map(|r| r.write_ms).collect(),
            equal_ms: recoveries.iter().filter_map(|r| r.equal_ms).collect(),
            unequal_ms: recoveries.iter().filter(|r| r.equal_ms.is_none()).map(|r| r.watched_ms).collect(),
            slow: recoveries.iter().filter_map(Recovery::exceeds).collect(),
            whole_ms: figures.final_whole.iter().map(|d| d.as_millis() as u64).collect(),
            deletes: figures.erased.deleted,
            histograms: shared.histograms.acked(),
            contests: shared.contests.decided(),
            digests: figures.digests,
            records: figures.recorded,
            limited: figures.limited.samples,
            judged: figures.availability.judged,
            succeeded: figures.availability.succeeded,
            version_changes: figures.version_changes,
            properties: catalog::properties(shared, figures),
        }
    }

    /// Adds another run's figures.
    pub fn add(&mut self, other: &Self) {
        self.runs += other.runs;
        self.passed += other.passed;
        self.without_verdict += other.without_verdict;
        self.seconds += other.seconds;
        self.acked += other.acked;
        self.compared += other.compared;
        self.leader_hits += other.leader_hits;
        self.power_losses += other.power_losses;
        let sums = [(&mut self.faults, &other.faults), (&mut self.completed, &other.completed), (&mut self.breaches, &other.breaches)];
        for (sum, more) in sums {
            for (name, n) in more {
                *sum.entry(name.clone()).or_default() += n;
            }
        }
        self.skipped.extend(other.skipped.clone());
        self.leader_ms.extend(&other.leader_ms);
        self.write_ms.extend(&other.write_ms);
        self.equal_ms.extend(&other.equal_ms);
        self.unequal_ms.extend(&other.unequal_ms);
        self.slow.extend(other.slow.iter().cloned());
        self.whole_ms.extend(&other.whole_ms);
        self.deletes += other.deletes;
        self.histograms += other.histograms;
        self.contests += other.contests;
        self.digests += other.digests;
        self.records += other.records;
        self.limited += other.limited;
        self.judged += other.judged;
        self.succeeded += other.succeeded;
        self.version_changes += other.version_changes;
        property::add(&mut self.properties, &other.properties);
    }

    /// What heals took longer to show than they may (I14), by the 99th percentile, in words.
    #[must_use]
    pub fn late(&self) -> Vec<String> {
        let all = [("leaders", &self.leader_ms), ("writes", &self.write_ms), ("equal replicas", &self.equal_ms)];
        let took = all.into_iter().zip(GOALS_MS).filter(|((_, ms), _)| ms.len() >= HEALS_MIN);
        let late = took.filter_map(|((what, ms), goal)| Some((what, percentile(ms, 99).filter(|took| *took > goal)?, goal)));
        late.map(|(what, took, goal)| format!("{what} came back after {took} ms, {goal} ms allowed")).collect()
    }

    /// Whether any one heal took longer to show than its goal.
    #[must_use]
    pub fn has_slow_heal(&self) -> bool {
        [&self.leader_ms, &self.write_ms, &self.equal_ms].into_iter().zip(GOALS_MS).any(|(ms, goal)| ms.iter().any(|took| *took > goal))
    }

    /// How many samples were lost, there twice, there although nobody wrote them, and other than written.
    #[must_use]
    pub fn broken_samples(&self) -> [u64; 4] {
        let breaches = |breach: Breach| self.breaches.get(&name_of(breach)).copied().unwrap_or(0);
        [Breach::Missing, Breach::Duplicated, Breach::Phantom, Breach::Wrong].map(breaches)
    }

    /// The figures in words.
    #[must_use]
    pub fn text(&self) -> String {
        let [lost, duplicated, phantom, wrong] = self.broken_samples();
        let points = self.compared;
        let compared = format_args!("{points} points compared: {lost} lost, {duplicated} duplicated, {phantom} phantom, {wrong} wrong");
        let compared = property::figures(points, compared);
        let mut text = format!(
            "runs: {} with a verdict, {} of them passed, {} without one; {} s of load and faults\n\
             samples: {} acknowledged, {compared}\n\
             broken promises: {}\n\
             properties:\n{}\
             faults: {} in all, {} hit the leader; {} power losses of the whole cluster; {} starts with another binary\n",
            self.runs,
            self.passed,
            self.without_verdict,
            self.seconds,
            self.acked,
            list(&self.breaches),
            property::table(&self.properties),
            self.faults.values().sum::<u64>(),
            self.leader_hits,
            self.power_losses,
            self.version_changes,
        );
        for (class, faults) in self.by_class() {
            let _infallible = writeln!(text, "  {} {}: {}", class.name(), faults.values().sum::<u64>(), list(&faults));
        }
        let _infallible = write!(
            text,
            "completed: {}\n\
             beside faults of a minority: {}\n\
             after undisturbed heals: leaders {}; writes {}; replicas equal {}, not yet when the next fault came {}\n\
             all replicas back after the last heal: {}\n",
            list(&self.completed),
            property::figures(self.judged, format_args!("{} of {} operations succeeded", self.succeeded, self.judged)),
            spread(&self.leader_ms),
            spread(&self.write_ms),
            spread(&self.equal_ms),
            spread(&self.unequal_ms),
            spread(&self.whole_ms),
        );
        for line in &self.slow {
            let _infallible = writeln!(text, "slow: {line}");
        }
        for (fault, why) in &self.skipped {
            let _infallible = writeln!(text, "skipped {fault}: {why}");
        }
        text
    }

    fn by_class(&self) -> BTreeMap<Class, BTreeMap<String, u64>> {
        let mut classes: BTreeMap<Class, BTreeMap<String, u64>> = BTreeMap::new();
        for fault in Fault::ALL {
            if let Some((name, count)) = self.faults.get_key_value(&format!("{fault:?}")) {
                classes.entry(fault.class()).or_default().insert(name.clone(), *count);
            }
        }
        classes
    }
}

pub(super) fn name_of(breach: Breach) -> String {
    format!("{breach:?}").to_lowercase()
}

fn list(counts: &BTreeMap<String, u64>) -> String {
    let words: Vec<String> = counts.iter().map(|(name, n)| format!("{name} {n}")).collect();
    if words.is_empty() { "none".to_string() } else { words.join(", ") }
}

/// So many of a hundred are no more than this; none of nothing.
#[must_use]
pub fn percentile(all: &[u64], percent: usize) -> Option<u64> {
    let mut sorted = all.to_vec();
    sorted.sort_unstable();
    sorted.get((sorted.len() * percent).div_ceil(100).max(1) - 1).copied()
}

/// Median, 99th percentile, maximum and count of some milliseconds.
#[must_use]
pub fn spread(ms: &[u64]) -> String {
    match [50, 99, 100].map(|percent| percentile(ms, percent)) {
        [Some(median), Some(p99), Some(max)] => format!("p50 {median} ms, p99 {p99} ms, max {max} ms (of {})", ms.len()),
        _ => "not measured".to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spread_tells_median_percentile_and_maximum() {
        assert_eq!(spread(&[30, 10, 20]), "p50 20 ms, p99 30 ms, max 30 ms (of 3)");
        let many: Vec<u64> = (1..=200).rev().collect();
        assert_eq!(spread(&many), "p50 100 ms, p99 198 ms, max 200 ms (of 200)");
        assert_eq!(spread(&[]), "not measured");
    }

    #[test]
    fn i14_heals_that_took_too_long_are_told_once_there_are_enough() {
        let mut tally = Tally { leader_ms: vec![100; 200], write_ms: vec![9000; 99], ..Tally::default() };
        tally.leader_ms[7] = 9000;
        assert!(tally.late().is_empty(), "one of two hundred, and too few");
        tally.write_ms.push(100);
        tally.leader_ms[8..10].fill(3001);
        assert_eq!(tally.late(), ["leaders came back after 3001 ms, 3000 ms allowed", "writes came back after 9000 ms, 5000 ms allowed"]);
    }

    #[test]
    fn one_heal_beyond_its_goal_is_slow() {
        let in_time = Tally { leader_ms: vec![3000], write_ms: vec![7, 5000], equal_ms: vec![60_000], ..Tally::default() };
        assert!(!in_time.has_slow_heal());
        assert!(Tally { write_ms: vec![7, 5001], ..in_time }.has_slow_heal());
    }

    #[test]
    fn sums_of_runs_keep_every_figure() {
        let one = Tally {
            runs: 1,
            passed: 1,
            acked: 5,
            compared: 7,
            faults: BTreeMap::from([("Pause".to_string(), 2)]),
            power_losses: 1,
            leader_ms: vec![4],
            ..Tally::default()
        };
        let mut sum = one.clone();
        sum.add(&one);
        assert_eq!((sum.runs, sum.passed, sum.acked, sum.compared, sum.power_losses), (2, 2, 10, 14, 2));
        assert_eq!((sum.faults["Pause"], sum.leader_ms.len()), (4, 2));
        let again: Tally = serde_json::from_str(&serde_json::to_string(&sum).unwrap()).unwrap();
        assert_eq!(again, sum);
        let text = sum.text();
        assert!(text.contains("10 acknowledged, 14 points compared: 0 lost, 0 duplicated, 0 phantom, 0 wrong\n"), "{text}");
        assert!(text.contains("beside faults of a minority: not checked\n"), "{text}");
        assert!(text.contains("faults: 4 in all, ") && text.contains("\n  process 4: Pause 4\n"), "{text}");
    }
}
