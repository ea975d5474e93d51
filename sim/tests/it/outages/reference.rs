//! Evaluates rules at every slot, on all samples, without a cluster.

use super::LOOKBACK_MS;
use alerting::rules::{AlertState, Evaluation, RuleKind, RuleState, Sample, SampleValue, parse_file, slot_at, slot_offset_ms};
use model::Labels;
use model::sample::stale_nan;
use promql::budget::BYTES_MAX_DEFAULT;
use promql::{Budget, MemorySource, Plan, QueryParams, RawSeries, Value};
use std::collections::BTreeMap;
use std::ops::Range;

/// For the labels of each alert, the times of its notifications. They alternate between firing and resolved.
pub(super) type Timeline = BTreeMap<String, Vec<i64>>;

pub(super) struct Reference {
    /// The input and the recorded series.
    pub(super) series: BTreeMap<Labels, RawSeries>,
    pub(super) notifications: Timeline,
}

impl Reference {
    fn query(&self, text: &str, time_ms: i64) -> Vec<Sample> {
        let plan = Plan::new(&promql::parse(text).unwrap(), QueryParams { lookback_ms: LOOKBACK_MS, ..QueryParams::instant(time_ms) });
        let source = MemorySource::new(self.series.values().cloned().collect());
        let output = plan.unwrap().evaluate(text, &source, &Budget::new(1 << 30, BYTES_MAX_DEFAULT)).unwrap();
        let Value::Vector { samples, .. } = output.value else { panic!("{text} is not a vector") };
        let convert = |sample: promql::VectorSample| match sample.value {
            promql::SampleValue::Float(value) => Sample { labels: sample.labels, value: SampleValue::Float(value) },
            promql::SampleValue::Histogram(_) => panic!("{text} has a histogram"),
        };
        samples.into_iter().map(convert).collect()
    }

    /// Appends the result of the only rule that writes `metric`.
    fn record(&mut self, metric: &str, time_ms: i64, samples: Vec<Sample>) {
        let known = self.series.keys().filter(|labels| labels.metric_name() == metric);
        let mut values: BTreeMap<Labels, f64> = known.map(|labels| (labels.clone(), stale_nan())).collect();
        for Sample { labels, value } in samples {
            let SampleValue::Float(value) = value else { panic!("{labels} is a histogram") };
            values.insert(labels, value);
        }
        for (labels, value) in values {
            let series = self.series.entry(labels.clone()).or_insert_with(|| RawSeries { labels, ..RawSeries::default() });
            series.timestamps.push(time_ms);
            series.values.push(value);
        }
    }
}

/// Evaluates the slots that the namespace `main` of the default workspace has in `times`.
pub(super) fn evaluate(rules: &str, input: Vec<RawSeries>, times: Range<i64>) -> Reference {
    let groups = parse_file(rules.as_bytes(), &|_| Ok(())).unwrap().groups;
    let mut slots = Vec::new();
    for group in &groups {
        let interval_ms = group.interval_ms.unwrap();
        let first_ms = slot_at(times.start, interval_ms, slot_offset_ms("default/main", &group.name, interval_ms)) + interval_ms;
        slots.extend((first_ms..times.end).step_by(interval_ms as usize).map(|slot_ms| (slot_ms, group)));
    }
    slots.sort_by_key(|(slot_ms, _)| *slot_ms);
    let series = input.into_iter().map(|series| (series.labels.clone(), series)).collect();
    let mut reference = Reference { series, notifications: Timeline::new() };
    let mut states: BTreeMap<&str, RuleState> = BTreeMap::new();
    for (time_ms, group) in slots {
        let sample_ms = time_ms - group.query_offset_ms.unwrap();
        for rule in &group.rules {
            let result = reference.query(&rule.expr, sample_ms);
            if rule.kind == RuleKind::Recording {
                reference.record(&rule.name, sample_ms, rule.record(result, 0).unwrap());
                continue;
            }
            let state = states.entry(&rule.expr).or_default();
            let evaluation =
                Evaluation { time_ms, limit: 0, external_labels: &Labels::empty(), external_url: "", query: &|_| Ok(Vec::new()) };
            for change in state.evaluate(rule, &result, &evaluation).changes {
                if let Some(transition) = state.apply(change).filter(|change| [change.from, change.to].contains(&AlertState::Firing)) {
                    reference.notifications.entry(transition.alert.labels.to_string()).or_default().push(time_ms);
                }
            }
        }
    }
    reference
}
