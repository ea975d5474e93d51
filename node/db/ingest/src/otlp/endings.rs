//! Finds the series that a point without a recorded value ends but does not name.
//!
//! Such a point has no sum, and may lack bounds or quantiles. Any node can have received the earlier points, so only storage knows
//! which series the point had.

use crate::split::sink::{Observation, Origin};
use crate::split::{SplitRequest, SplitRules, Splitter};
use model::labels::LabelsBuilder;
use model::sample::{is_stale, stale_nan};
use model::{Labels, Matcher, Timestamp};
use promql::RawSeries;
use relabel::Relabel;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use tsdb::record::{Record, Value};

/// The labels in which the series of one point differ.
const VARYING: [&str; 2] = ["le", "quantile"];

/// A histogram or summary point without a recorded value.
#[derive(Clone, Debug)]
pub struct Ending {
    pub(crate) timestamp_ms: Timestamp,
    /// The series that the point may have had.
    pub(crate) selectors: Vec<Selector>,
    /// Whether the point stands for a native histogram. Without buckets, a `_count` or `_sum` beside it belongs to another metric.
    pub(crate) is_native: bool,
}

/// One stored series, or all that differ only in the label `varying`.
#[derive(Clone, Debug)]
pub(crate) struct Selector {
    /// The labels as stored, without `varying`.
    pub(crate) labels: Labels,
    pub(crate) varying: Option<&'static str>,
    /// The HA replica that sent the point.
    pub(crate) replica: Option<String>,
}

/// A stale marker for a stored series.
#[derive(Clone, Debug)]
pub struct StaleMarker {
    /// The labels as stored, and the label of the HA replica.
    pub(crate) labels: Labels,
    pub(crate) timestamp_ms: Timestamp,
}

impl Ending {
    /// The memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        let bytes = |s: &Selector| size_of::<Selector>() + s.labels.heap_bytes() + s.replica.as_ref().map_or(0, String::len);
        size_of::<Self>() + self.selectors.iter().map(bytes).sum::<usize>()
    }
}

/// Sets of matchers that select at least the series of `endings`.
pub(crate) fn matcher_sets(endings: &[Ending]) -> Vec<Vec<Matcher>> {
    let distinct: BTreeSet<&Labels> = endings.iter().flat_map(|ending| &ending.selectors).map(|selector| &selector.labels).collect();
    distinct.into_iter().map(|labels| labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect()).collect()
}

/// Returns a marker for each series in `found` that a query would still see at the time of its ending. `endings` is sorted by time.
pub(crate) fn markers<'f>(endings: &[Ending], found: impl Iterator<Item = &'f RawSeries>, lookback_ms: i64) -> Vec<StaleMarker> {
    // After resharding, several shards can have samples of one series.
    let mut pieces: BTreeMap<&Labels, Vec<&RawSeries>> = BTreeMap::new();
    found.for_each(|series| pieces.entry(&series.labels).or_default().push(series));
    let mut selected: BTreeMap<(Labels, Option<&str>), Vec<&Labels>> = BTreeMap::new();
    for &labels in pieces.keys() {
        for varying in VARYING.into_iter().filter(|name| labels.get(name).is_some()).map(Some).chain([None]) {
            selected.entry((labels.filtered(|name| Some(name) != varying), varying)).or_default().push(labels);
        }
    }
    let series_of = |selector: &Selector| selected.get(&(selector.labels.clone(), selector.varying)).map_or(&[][..], Vec::as_slice);
    let (mut markers, mut ended) = (Vec::new(), BTreeSet::new());
    for &Ending { timestamp_ms, ref selectors, is_native } in endings {
        if is_native && selectors.iter().any(|selector| selector.varying.is_some() && series_of(selector).is_empty()) {
            continue;
        }
        for (selector, &labels) in selectors.iter().flat_map(|selector| series_of(selector).iter().map(move |labels| (selector, labels))) {
            let newest = pieces[labels].iter().filter_map(|series| newest_sample(series, timestamp_ms)).max();
            if let Some((newest_ms, false)) = newest
                && (1..lookback_ms).contains(&timestamp_ms.saturating_sub(newest_ms))
                && ended.insert((labels, newest_ms, &selector.replica))
            {
                let mut sent = LabelsBuilder::from_labels(labels);
                if let Some(replica) = &selector.replica {
                    sent.set(crate::twins::REPLICA, replica);
                }
                markers.push(StaleMarker { labels: sent.build(), timestamp_ms });
            }
        }
    }
    markers
}

/// The time of the newest float up to `until_ms`, and whether it is a stale marker.
fn newest_sample(series: &RawSeries, until_ms: Timestamp) -> Option<(Timestamp, bool)> {
    let at = series.timestamps.partition_point(|time_ms| *time_ms <= until_ms).checked_sub(1)?;
    Some((series.timestamps[at], is_stale(*series.values.get(at)?)))
}

/// Splits markers under the sender's policy and HA deduplication. Their labels are relabeled already.
pub(crate) fn split(splitter: &mut Splitter, markers: &[StaleMarker], rules: &SplitRules<'_>) -> SplitRequest {
    let rules = SplitRules { relabel: Relabel::NONE, known: None, ..*rules };
    let Ok(split) = splitter.split_produced::<Infallible>(0, &rules, |sink| {
        for marker in markers {
            let record = Record { timestamp_ms: marker.timestamp_ms, start_ms: 0, value: Value::Float(stale_nan()) };
            sink.add(marker.labels.iter(), &Observation { record, exemplars: &[], exemplar_labels: &[] }, Origin::Stored);
        }
        Ok(())
    });
    split
}
