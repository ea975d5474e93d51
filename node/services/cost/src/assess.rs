//! Decides whether each metric is used, and which of its labels are needed.

use super::report::{MetricCost, MetricState};
use std::collections::BTreeSet;

pub(super) const PART_SUFFIXES: [&str; 3] = ["_bucket", "_sum", "_count"];
const BUCKET_LABEL: &str = "le";

/// Returns the name that all parts of a histogram or summary share. That name may itself end like a part, so all suffixes are removed.
pub(super) fn family(mut name: &str) -> &str {
    while let Some(base) = PART_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix)) {
        name = base;
    }
    name
}

/// Sets the state and the needed labels of metrics whose readers are set. `is_observed` says that queries were recorded for the whole
/// observation period. A metric that is new has not been observed for that long, and nor has its family.
/// Every metric needs `always_needed`.
pub(super) fn assess(metrics: &mut [MetricCost], is_observed: bool, always_needed: &BTreeSet<String>) {
    let read: BTreeSet<_> =
        metrics.iter().filter(|metric| !metric.readers.is_empty()).map(|metric| family(&metric.name).to_owned()).collect();
    let new: BTreeSet<_> = metrics.iter().filter(|metric| metric.is_new).map(|metric| family(&metric.name).to_owned()).collect();
    for metric in metrics {
        metric.is_new = new.contains(family(&metric.name));
        (metric.state, metric.needed_labels) = match read.contains(family(&metric.name)) {
            true => (MetricState::Used, needed_labels(metric, always_needed)),
            false if is_observed && !metric.is_new => (MetricState::Unused, needed_labels(metric, always_needed)),
            false => (MetricState::Unknown, None),
        };
    }
}

fn needed_labels(metric: &MetricCost, always_needed: &BTreeSet<String>) -> Option<BTreeSet<String>> {
    let mut labels = always_needed.clone();
    labels.extend(metric.name.ends_with("_bucket").then(|| BUCKET_LABEL.to_owned()));
    for reader in &metric.readers {
        labels.extend(reader.labels.as_ref()?.iter().cloned());
    }
    Some(labels)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::usage::{Reader, Source};

    fn set(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    pub(crate) fn reader(age_ms: Option<i64>) -> Reader {
        Reader { source: Source::Query, name: String::new(), labels: None, age_ms, last_read_ms: None, count: 1, aggregates: Vec::new() }
    }

    pub(crate) fn metric(name: &str, readers: Vec<Reader>) -> MetricCost {
        MetricCost { series: 10, bytes_per_day: Some(100), readers, ..MetricCost::new(name.to_owned()) }
    }

    #[test]
    fn a_metric_is_unused_only_if_its_whole_family_had_no_reader_during_the_observation() {
        use MetricState::{Unknown, Unused, Used};
        let states = |is_observed| {
            let mut metrics = ["h_bucket", "h_sum", "h", "h_count_count", "h_total"].map(|name| metric(name, Vec::new()));
            metrics[0].readers.push(reader(None));
            assess(&mut metrics, is_observed, &BTreeSet::new());
            metrics.map(|metric| metric.state)
        };
        assert_eq!(states(true), [Used, Used, Used, Used, Unused]);
        assert_eq!(states(false), [Used, Used, Used, Used, Unknown]);
    }

    #[test]
    fn a_new_metric_and_its_family_are_unknown() {
        let mut metrics = ["h_bucket", "h_sum", "old"].map(|name| metric(name, Vec::new()));
        metrics[0].is_new = true;
        assess(&mut metrics, true, &BTreeSet::new());
        assert_eq!(metrics.map(|metric| metric.state), [MetricState::Unknown, MetricState::Unknown, MetricState::Unused]);
    }

    #[test]
    fn needed_labels_are_those_of_all_readers_and_settings() {
        let needing = |labels: &[&str]| Reader { labels: Some(set(labels)), ..reader(None) };
        let mut metrics = [
            metric("h_bucket", vec![needing(&["job"]), needing(&["code"])]),
            metric("all", vec![needing(&["job"]), reader(None)]),
            metric("unknown", Vec::new()),
        ];
        assess(&mut metrics, false, &set(&["team"]));
        assert_eq!(metrics.map(|metric| metric.needed_labels), [Some(set(&["code", "job", "le", "team"])), None, None]);
    }
}
