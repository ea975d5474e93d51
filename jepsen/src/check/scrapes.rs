//! The targets of the scraping workload, and the invariants that their samples must satisfy (I31).
//!
//! All targets but one always answer. Each exposes `test_steady`, which must never get a stale marker, and `test_flapping`, which comes
//! and goes and so shows that the checker sees markers. The target `down` always fails, and shows that `up` 0 is still written.

use crate::check::SeriesPoints;
use std::collections::BTreeSet;
use std::ops::Range;

/// The number of targets that answer.
pub const TARGETS: usize = 12;
/// The instance of the target that fails.
pub const DOWN: &str = "down";
/// The step at which stale markers are looked for. Slots are further apart.
pub const STALE_STEP_MS: i64 = 500;
/// The time without samples that the death of a node may cause. It holds at most one slot of 15 s.
const DEATH_GAP_MS_MAX: i64 = 6_000;

/// A `prometheus.yml` without jobs.
pub const NO_JOBS: &str = "scrape_configs: []\n";

/// Returns the `prometheus.yml` for an exporter at `address`. The path of each target is its instance.
#[must_use]
pub fn configuration(address: &str, interval_ms: i64, timeout_ms: i64) -> String {
    let target = |name: String| format!("  - {{targets: ['{address}'], labels: {{instance: '{name}', __metrics_path__: '/{name}'}}}}\n");
    let targets: String = (0..TARGETS).map(|number| number.to_string()).chain([DOWN.to_owned()]).map(target).collect();
    format!(
        "scrape_configs:\n- job_name: test\n  scrape_interval: {interval_ms}ms\n  scrape_timeout: {timeout_ms}ms\n  static_configs:\n{targets}"
    )
}

/// Returns the body with which the target at `path` answers, or `None` if it fails.
#[must_use]
pub fn exposition(path: &str, now_ms: i64, interval_ms: i64) -> Option<String> {
    let flapping = if now_ms / interval_ms % 2 == 0 { "test_flapping 1\n" } else { "" };
    (!path.ends_with(DOWN)).then(|| format!("test_steady {now_ms}\n{flapping}"))
}

/// What the cluster has stored.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// The scrape interval.
    pub interval_ms: i64,
    /// The samples of `up` and `test_steady`.
    pub samples: Vec<SeriesPoints>,
    /// The steps at which the latest sample of `up`, `test_steady` or `test_flapping` is a stale marker.
    pub stale: Vec<SeriesPoints>,
    /// The times in which a node that was in contact with the others could not reach the exporter. Its failures were real.
    pub excused: Vec<Range<i64>>,
    /// A time in which one node was killed, and nothing else went wrong.
    pub death: Option<Range<i64>>,
}

fn label<'a>(series: &'a SeriesPoints, name: &str) -> &'a str {
    series.labels.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
}

impl Observed {
    fn named<'a>(series: &'a [SeriesPoints], name: &'a str) -> impl Iterator<Item = &'a SeriesPoints> {
        series.iter().filter(move |series| label(series, "__name__") == name)
    }

    /// The number of scrapes that were checked.
    #[must_use]
    pub fn scrapes(&self) -> u64 {
        Self::named(&self.samples, "up").map(|series| series.points.len() as u64).sum()
    }

    /// Returns the violated invariants.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (name, expected) in [("up", TARGETS + 1), ("test_steady", TARGETS)] {
            let count = Self::named(&self.samples, name).count();
            found.extend((count != expected).then(|| format!("{name} has {count} series instead of {expected}")));
        }
        for series in &self.samples {
            let problems = [self.off_slot(series), self.wrong_up(series), self.gap(series)].into_iter().flatten();
            found
                .extend(problems.map(|problem| format!("{} of target {} {problem}", label(series, "__name__"), label(series, "instance"))));
        }
        for series in self.stale.iter().filter(|series| label(series, "__name__") != "test_flapping") {
            let steps: BTreeSet<i64> = series.points.iter().map(|(time_ms, _)| *time_ms).collect();
            let marker = steps.iter().find(|time_ms| !steps.contains(&(**time_ms - STALE_STEP_MS)) && !self.is_excused(**time_ms));
            let (name, instance) = (label(series, "__name__"), label(series, "instance"));
            found.extend(marker.map(|time_ms| format!("{name} of target {instance} has a false stale marker at {time_ms}")));
        }
        if Self::named(&self.stale, "test_flapping").next().is_none() {
            found.push("no series that has vanished has a stale marker".to_owned());
        }
        found
    }

    fn is_excused(&self, time_ms: i64) -> bool {
        self.excused.iter().any(|range| range.contains(&time_ms))
    }

    fn off_slot(&self, series: &SeriesPoints) -> Option<String> {
        let pair = series.points.windows(2).find(|pair| pair[1].0 <= pair[0].0 || (pair[1].0 - pair[0].0) % self.interval_ms != 0)?;
        Some(format!("has samples at {} and {}, which are not two slots", pair[0].0, pair[1].0))
    }

    fn wrong_up(&self, series: &SeriesPoints) -> Option<String> {
        let expected = if label(series, "instance") == DOWN { "0" } else { "1" };
        let mut points = series.points.iter().filter(|_| label(series, "__name__") == "up");
        points
            .find(|(time_ms, value)| value != expected && !self.is_excused(*time_ms))
            .map(|(time_ms, value)| format!("is {value} at {time_ms}"))
    }

    fn gap(&self, series: &SeriesPoints) -> Option<String> {
        let death = self.death.as_ref().filter(|_| label(series, "instance") != DOWN)?;
        let first_ms = death.start + (series.points.first()?.0 - death.start).rem_euclid(self.interval_ms);
        let slots = (0..).map(|number| first_ms + number * self.interval_ms).take_while(|slot_ms| *slot_ms < death.end);
        let missed: Vec<i64> = slots.filter(|slot_ms| series.points.iter().all(|(time_ms, _)| time_ms != slot_ms)).collect();
        (missed.len() as i64 * self.interval_ms > DEATH_GAP_MS_MAX)
            .then(|| format!("lacks the slots {missed:?} around the death of one node"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(name: &str, instance: &str, value: &str, times_ms: impl IntoIterator<Item = i64>) -> SeriesPoints {
        SeriesPoints {
            labels: vec![("__name__".into(), name.into()), ("instance".into(), instance.into())],
            points: times_ms.into_iter().map(|time_ms| (time_ms, value.to_owned())).collect(),
        }
    }

    /// The first series is `up` of target 0.
    fn correct() -> Observed {
        let slots = || (0..20).map(|slot| slot * 4_000 + 250);
        let of_target = |number: usize| ["up", "test_steady"].map(|name| series(name, &number.to_string(), "1", slots()));
        let samples = (0..TARGETS).flat_map(of_target).chain([series("up", DOWN, "0", slots())]).collect();
        let (stale, excused) = (vec![series("test_flapping", "0", "1", [500, 1_000])], Vec::from_iter(Some(8_000..9_000)));
        Observed { interval_ms: 4_000, samples, stale, excused, death: Some(40_000..60_000) }
    }

    #[test]
    fn i31_each_planted_bug_is_found() {
        let found = |plant: fn(&mut Observed)| {
            let mut observed = correct();
            plant(&mut observed);
            observed.violations().join("; ")
        };
        assert_eq!(found(|_| {}), "");
        assert_eq!(found(|observed| observed.samples[0].points[5].1 = "0".into()), "up of target 0 is 0 at 20250");
        assert!(found(|observed| observed.samples[1].points.insert(2, (4_300, "1".into()))).contains("4250 and 4300, which are not two"));
        assert!(found(|observed| drop(observed.samples[0].points.drain(11..13))).contains("lacks the slots [44250, 48250]"));
        assert!(found(|observed| observed.stale.push(series("up", "3", "1", [9_500, 10_000]))).ends_with("false stale marker at 9500"));
        assert!(found(|observed| observed.stale.clear()).starts_with("no series that has vanished"));
        assert_eq!(found(|observed| drop(observed.samples.pop())), "up has 12 series instead of 13");
    }

    #[test]
    fn i31_one_slot_for_a_death_and_real_failures_are_allowed() {
        let mut observed = correct();
        observed.samples[0].points[2].1 = "0".into();
        observed.stale.push(series("test_steady", "0", "1", [8_500, 9_000, 9_500]));
        observed.samples[0].points.remove(11);
        observed.samples[0].points.drain(4..8);
        assert_eq!(observed.violations(), Vec::<String>::new());
    }
}
