//! Finds the series that a group has stopped writing.
//!
//! A node remembers the series of the slot that it evaluated last. Where it cannot, such as after a failover or an edit, it reads them
//! from storage: a series belongs to the group if it matches an output, and its newest sample lies exactly on one of the group's slots.

use super::queries::Failure;
use super::state::Cursor;
use crate::RulesHandle;
use alerting::rules::{ALERT_NAME, ALERTS, ALERTS_FOR_STATE, Sample};
use meta::state::WorkspaceRecord;
use model::labels::METRIC_NAME;
use model::sample::is_stale;
use model::time::millis;
use model::{Labels, Matcher, Timestamp};
use promql::RawSeries;
use rule_definitions::definition::{Group, Output};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// How many slots are read. More than one, because a rule that fails writes nothing and keeps its series.
const SLOTS_READ: i64 = 5;

pub(super) fn selectors(output: &Output) -> Vec<Vec<Matcher>> {
    let names = if output.is_alert { vec![ALERTS, ALERTS_FOR_STATE] } else { vec![output.name.as_str()] };
    let selector = |metric: &str| {
        let own = [(METRIC_NAME, metric)].into_iter().chain(output.is_alert.then_some((ALERT_NAME, output.name.as_str())));
        let labels = output.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        own.chain(labels).map(|(name, value)| Matcher::equal(name, value)).collect()
    };
    names.into_iter().map(selector).collect()
}

fn has_labels_of(output: &Output, series: &Labels) -> bool {
    output.labels.iter().all(|(name, value)| series.get(name).unwrap_or_default() == value)
}

/// Reads the series of `outputs` that the group wrote in the slots up to `last`, and that nobody has continued or ended up to `until_ms`.
/// `behind_ms` is how far its slowest rule is behind `last`, if rules are behind.
pub(super) async fn read_live_series<'a>(
    node: &RulesHandle,
    workspace: &WorkspaceRecord,
    outputs: impl IntoIterator<Item = &'a Output>,
    last: Cursor,
    behind_ms: Option<i64>,
    until_ms: Timestamp,
) -> Result<BTreeSet<Labels>, Failure> {
    let config = &node.local.config().query;
    let matcher_sets: Vec<_> = outputs.into_iter().collect::<BTreeSet<_>>().into_iter().flat_map(selectors).collect();
    let lookback_ms = millis(config.lookback_delta);
    let has_expired =
        behind_ms.is_none() && until_ms.saturating_sub(last.sample_ms()) > lookback_ms.max(last.interval_ms.saturating_mul(3));
    if matcher_sets.is_empty() || has_expired {
        return Ok(BTreeSet::new());
    }
    let after_ms = last.sample_ms().saturating_sub(last.interval_ms.saturating_mul(SLOTS_READ).min(lookback_ms) + behind_ms.unwrap_or(0));
    let found = node.querier.select(workspace, matcher_sets, after_ms..=until_ms.max(last.sample_ms())).await;
    match found.map_err(Failure::from) {
        Ok(found) => node.local.compute(move || live_series(&found, last)).await.map_err(Failure::unavailable),
        Err(Failure::Rule { reason }) => {
            tracing::warn!(workspace = workspace.id, reason, "cannot read the series of a rule group, so they end without stale markers");
            Ok(BTreeSet::new())
        }
        Err(unavailable) => Err(unavailable),
    }
}

fn live_series(found: &[RawSeries], last: Cursor) -> BTreeSet<Labels> {
    // After resharding, several shards can have samples of one series.
    let mut newest: BTreeMap<&Labels, Option<(Timestamp, bool)>> = BTreeMap::new();
    for series in found {
        let known = newest.entry(&series.labels).or_default();
        *known = newest_sample(series).max(*known);
    }
    let is_own = |time_ms: Timestamp| time_ms <= last.sample_ms() && (last.sample_ms() - time_ms) % last.interval_ms.max(1) == 0;
    let live = newest.into_iter().filter(|(_, sample)| sample.is_some_and(|(time_ms, is_stale)| !is_stale && is_own(time_ms)));
    live.map(|(labels, _)| labels.clone()).collect()
}

/// Returns the time of the newest sample, and whether it is a stale marker.
fn newest_sample(series: &RawSeries) -> Option<(Timestamp, bool)> {
    let float = series.timestamps.last().zip(series.values.last()).map(|(time_ms, value)| (*time_ms, is_stale(*value)));
    float.max(series.histograms.last().map(|sample| (sample.timestamp_ms, sample.histogram.is_stale())))
}

/// The series that each rule of a group wrote last.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    /// By the index of the rule.
    previous: Vec<Vec<Labels>>,
    /// The series that were read from storage, by the index of the last rule that can write them, or the number of rules if none can.
    recovered: BTreeMap<usize, Vec<Labels>>,
    /// Those of them that no rule has written in this slot yet.
    unclaimed: HashSet<Labels>,
}

impl Tracker {
    /// Starts from the result of [`read_live_series`].
    pub(super) fn recover(group: &Group, live: BTreeSet<Labels>) -> Self {
        let mut by_name: BTreeMap<(bool, &str), Vec<usize>> = BTreeMap::new();
        for (index, rule) in group.compiled.iter().enumerate() {
            by_name.entry((rule.output.is_alert, &rule.output.name)).or_default().push(index);
        }
        let mut tracker = Self { previous: vec![Vec::new(); group.compiled.len()], ..Self::default() };
        for series in live {
            let alert = series.get(ALERT_NAME).filter(|_| matches!(series.metric_name(), ALERTS | ALERTS_FOR_STATE));
            let names = [Some((false, series.metric_name())), alert.map(|name| (true, name))];
            let candidates = names.iter().flatten().filter_map(|name| by_name.get(name)).flatten().copied();
            let owner = candidates.filter(|index| has_labels_of(&group.compiled[*index].output, &series)).max();
            let owner = owner.unwrap_or(group.compiled.len());
            tracker.recovered.entry(owner).or_default().push(series.clone());
            tracker.unclaimed.insert(series);
        }
        tracker
    }

    /// Notes what a rule writes in this slot, and returns the series that it has stopped writing.
    pub(super) fn advance(&mut self, rule: usize, samples: &[Sample]) -> Vec<Labels> {
        let current: Vec<Labels> = samples.iter().map(|sample| sample.labels.clone()).collect();
        if !self.unclaimed.is_empty() {
            current.iter().for_each(|series| _ = self.unclaimed.remove(series));
        }
        let mut ended = self.take_unclaimed(rule);
        if self.previous[rule] != current {
            let continued: HashSet<&Labels> = current.iter().collect();
            ended.extend(self.previous[rule].iter().filter(|series| !continued.contains(series)).cloned());
            self.previous[rule] = current;
        }
        ended
    }

    /// Replaces the series of a rule whose stale markers are known otherwise.
    pub(super) fn replace(&mut self, rule: usize, series: Vec<Labels>) {
        series.iter().for_each(|series| _ = self.unclaimed.remove(series));
        self.take_unclaimed(rule);
        self.previous[rule] = series;
    }

    /// Notes that a rule has failed. As in Prometheus, its series end only when it succeeds without them.
    pub(super) fn keep(&mut self, rule: usize) {
        let series = self.take_unclaimed(rule);
        self.previous[rule].extend(series);
    }

    /// Returns the series of rules that have been removed.
    pub(super) fn finish(&mut self) -> Vec<Labels> {
        let ended = self.take_unclaimed(self.previous.len());
        self.unclaimed.shrink_to_fit();
        ended
    }

    fn take_unclaimed(&mut self, owner: usize) -> Vec<Labels> {
        let mut series = self.recovered.remove(&owner).unwrap_or_default();
        series.retain(|series| self.unclaimed.remove(series));
        series
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alerting::rules::SampleValue;
    use model::sample::stale_nan;
    use rule_definitions::definition::test_group as group;

    fn series(name: &str, instance: &str) -> Labels {
        Labels::from_pairs([(METRIC_NAME, name), ("instance", instance)])
    }

    fn samples(series: &[&Labels]) -> Vec<Sample> {
        series.iter().map(|labels| Sample { labels: (*labels).clone(), value: SampleValue::Float(1.0) }).collect()
    }

    #[test]
    fn only_series_whose_newest_sample_is_on_a_slot_are_live() {
        let stored = |instance, times: &[i64], last_value| {
            let values = (1..=times.len()).map(|n| if n == times.len() { last_value } else { 1.0 }).collect();
            RawSeries::floats(series("a", instance), times.to_vec(), values)
        };
        let found = [
            stored("live", &[80, 90], 1.0),
            stored("failing", &[70], 1.0),
            stored("moved", &[80], 1.0),
            stored("foreign", &[85], 1.0),
            stored("taken", &[90, 95], 1.0),
            stored("moved", &[90], stale_nan()),
        ];
        let live = live_series(&found, Cursor { slot_ms: 93, interval_ms: 10, query_offset_ms: 3 });
        assert_eq!(live, BTreeSet::from([series("a", "failing"), series("a", "live")]));
    }

    #[test]
    fn recovered_series_end_unless_a_rule_writes_them_or_fails() {
        let group = group("{record: a, expr: x}, {record: a, expr: y}, {record: b, expr: z}");
        let [first, second, gone, failing, removed] =
            [("a", "1"), ("a", "2"), ("a", "3"), ("b", "1"), ("c", "1")].map(|(n, i)| series(n, i));
        let mut tracker = Tracker::recover(&group, [&first, &second, &gone, &failing, &removed].into_iter().cloned().collect());
        assert_eq!(tracker.advance(0, &samples(&[&first])), []);
        assert_eq!(tracker.advance(1, &samples(&[&second])), [gone]);
        tracker.keep(2);
        assert_eq!(tracker.finish(), [removed]);

        assert_eq!(tracker.advance(0, &[]), [first]);
        assert_eq!(tracker.advance(1, &samples(&[&second])), []);
        assert_eq!(tracker.advance(2, &[]), [failing]);
        assert_eq!(tracker.finish(), []);
    }
}
