//! Reads the active series of each metric, and its samples and bytes on one day, from all shards.

use db_client::statistics::Statistics;
use meta::retention::DAY_MS;
use meta::state::WorkspaceRecord;
use model::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use tsdb::volume::{DayVolume, Volume};

/// The time that one sample stands for if no series has two.
const INTERVAL_DEFAULT_MS: i64 = 60_000;
/// The longest time that one sample stands for.
const INTERVAL_MAX_MS: i64 = 300_000;

/// The time before the observation period in which a metric must have a sample to count as established.
const ESTABLISHED_WINDOW_MS: i64 = 2 * DAY_MS;
/// The oldest part of a retention, which stands in for that time if the retention is shorter than the period.
const OLDEST_KEPT_MS: i64 = 3_600_000;

/// The figures of all metrics.
#[derive(Debug, Default)]
pub(super) struct Measured {
    /// The start of the measured day.
    pub(super) day_ms: Option<Timestamp>,
    pub(super) is_extrapolated: bool,
    /// Whether [`Volume::new_series`] is meaningful.
    pub(super) has_churn: bool,
    /// The active series of each metric, and its volume on a whole day.
    pub(super) metrics: BTreeMap<String, (u64, Option<Volume>)>,
    /// The result of [`Reads::established`], once the observation period is over.
    pub(super) established: Option<BTreeSet<String>>,
}

/// The reads of one attempt.
pub(super) struct Reads<'a, S> {
    pub(super) statistics: &'a S,
    pub(super) workspace: &'a WorkspaceRecord,
}

impl<S: Statistics> Reads<'_, S> {
    /// Measures yesterday, or today if that has samples of a longer time.
    pub(super) async fn measure(&self, now_ms: Timestamp) -> Result<Measured, S::Error> {
        let today_ms = now_ms.div_euclid(DAY_MS) * DAY_MS;
        let mut day = self.day(today_ms - DAY_MS).await?;
        if day.covered_ms(today_ms) < DAY_MS {
            let today = self.day(today_ms).await?;
            if today.covered_ms(today_ms) > day.covered_ms(today_ms) {
                day = today;
            }
        }
        // A series that has moved looks new to its shard.
        let compared = day.start_ms - DAY_MS..day.start_ms + DAY_MS;
        let is_resharded = self.workspace.generations.iter().skip(1).any(|generation| compared.contains(&generation.from_ms));
        let mut measured = day.into_measured(today_ms);
        measured.has_churn &= !is_resharded;
        for active in self.statistics.active_series(now_ms).await?.series_by_metric {
            measured.metrics.entry(active.name).or_default().0 = active.count;
        }
        Ok(measured)
    }

    /// Returns the metrics that had samples before the observation period, or else at the beginning of the time that is kept of them.
    pub(super) async fn established(&self, now_ms: Timestamp, observation_ms: i64) -> Result<BTreeSet<String>, S::Error> {
        let began_ms = now_ms.saturating_sub(observation_ms);
        // The index of a stored day does not tell when on that day a series began.
        let before_ms =
            if observation_ms < DAY_MS { began_ms } else { began_ms.div_euclid(DAY_MS).saturating_mul(DAY_MS).saturating_sub(1) };
        let oldest_kept = |retention_ms: i64| now_ms.saturating_sub(retention_ms) + OLDEST_KEPT_MS.min(retention_ms / 2);
        let end_ms = before_ms.max(oldest_kept(self.workspace.limits.retention_ms));
        let mut reads = vec![(Vec::new(), end_ms)];
        for record in self.workspace.service.retention_rules.iter().filter(|record| record.deleted_before_ms.is_some()) {
            let own_end_ms = oldest_kept(i64::from(record.rule.days) * DAY_MS);
            reads.extend(record.rule.compile().ok().filter(|_| own_end_ms > end_ms).map(|matchers| (vec![matchers], own_end_ms)));
        }
        let mut names = BTreeSet::new();
        for (matcher_sets, end_ms) in reads {
            names.extend(self.statistics.metric_names(matcher_sets, end_ms - ESTABLISHED_WINDOW_MS..=end_ms).await?);
        }
        Ok(names)
    }

    async fn day(&self, start_ms: Timestamp) -> Result<StoredDay, S::Error> {
        Ok(StoredDay { start_ms, volume: self.statistics.day_volume(start_ms).await? })
    }
}

struct StoredDay {
    start_ms: Timestamp,
    volume: DayVolume,
}

impl StoredDay {
    /// Returns the time that the day's samples stand for. It excludes the time before the workspace got samples, and the rest of today.
    fn covered_ms(&self, today_ms: Timestamp) -> i64 {
        let Some((first_ms, last_ms)) = self.volume.times_ms else { return 0 };
        let mut all = Volume::default();
        self.volume.metrics.values().for_each(|volume| all += *volume);
        let interval_ms = match all.samples.saturating_sub(all.series) {
            0 => INTERVAL_DEFAULT_MS,
            gaps => (((last_ms - first_ms) as f64 * all.series as f64 / gaps as f64) as i64).min(INTERVAL_MAX_MS),
        };
        let is_from_start = self.volume.has_day_before || first_ms - self.start_ms <= interval_ms;
        let from_ms = if is_from_start { self.start_ms } else { first_ms };
        let end_ms = self.start_ms + DAY_MS;
        let to_ms = if end_ms <= today_ms { end_ms } else { end_ms.min(last_ms + interval_ms) };
        (to_ms - from_ms).max(1)
    }

    fn into_measured(self, today_ms: Timestamp) -> Measured {
        let covered_ms = self.covered_ms(today_ms);
        if covered_ms == 0 {
            return Measured::default();
        }
        let is_extrapolated = covered_ms < DAY_MS;
        let whole_day = |volume: Volume| if is_extrapolated { volume.extrapolated(DAY_MS as f64 / covered_ms as f64) } else { volume };
        let metrics = self.volume.metrics.into_iter().map(|(name, volume)| (name, (0, Some(whole_day(volume))))).collect();
        Measured { day_ms: Some(self.start_ms), is_extrapolated, has_churn: self.volume.has_day_before, metrics, established: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;
    const TODAY_MS: i64 = 20_000 * DAY_MS;

    /// Returns the samples per day of a series that has one sample a minute during `hours`, and whether they are extrapolated.
    fn per_day(start_ms: Timestamp, hours: std::ops::Range<i64>, has_day_before: bool) -> (u64, bool) {
        let volume = Volume { series: 1, samples: (hours.end - hours.start) as u64 * 60, ..Volume::default() };
        let times_ms = Some((start_ms + hours.start * HOUR_MS, start_ms + hours.end * HOUR_MS - 60_000));
        let volume = DayVolume { metrics: BTreeMap::from([("m".to_owned(), volume)]), times_ms, has_day_before };
        let measured = StoredDay { start_ms, volume }.into_measured(TODAY_MS);
        (measured.metrics["m"].1.unwrap().samples, measured.is_extrapolated)
    }

    #[test]
    fn only_the_first_day_and_today_are_extrapolated() {
        assert_eq!(per_day(TODAY_MS - DAY_MS, 0..24, false), (1440, false));
        assert_eq!(per_day(TODAY_MS - DAY_MS, 6..12, true), (360, false));
        assert_eq!(per_day(TODAY_MS - DAY_MS, 18..24, false), (1440, true));
        assert_eq!(per_day(TODAY_MS, 3..4, false), (1440, true));
        assert_eq!(per_day(TODAY_MS, 0..6, true), (1440, true));
        assert_eq!(StoredDay { start_ms: TODAY_MS, volume: DayVolume::default() }.into_measured(TODAY_MS).day_ms, None);
    }
}
