//! Evaluates rules without a cluster, as an ideal server and as a plain Prometheus would.

use super::sources::{Input, NEVER};
use super::{DEFAULT_INTERVAL_MS, LOOKBACK_MS};
use alerting::rules::{ALERTS, AlertState, Evaluation, Rule, RuleGroup, RuleKind, RuleState, Sample, SampleValue};
use alerting::rules::{Alert, Change, Lifecycle, slot_at, slot_offset_ms};
use model::Labels;
use model::sample::stale_nan;
use promql::budget::BYTES_MAX_DEFAULT;
use promql::{Budget, MemorySource, Plan, QueryParams, RawSeries, Value};
use std::collections::BTreeMap;
use std::ops::Range;

/// Alertmanager resolves an alert this long after Prometheus has stopped, at the latest.
const EXPIRY_MS: i64 = 240_000;

/// For each alert, the times from a page to its "resolved". One that has not ended lasts until [`NEVER`].
#[derive(Clone, Default)]
pub(super) struct Incidents(pub(super) BTreeMap<Labels, Vec<Range<i64>>>);

impl Incidents {
    pub(super) fn of(&self, alert: &Labels) -> &[Range<i64>] {
        self.0.get(alert).map_or(&[], Vec::as_slice)
    }

    /// Notes that an alert fires from `time_ms` until `end_ms`. That replaces the end of a current incident.
    pub(super) fn set(&mut self, alert: &Labels, time_ms: i64, end_ms: i64) {
        let incidents = self.0.entry(alert.clone()).or_default();
        match incidents.last_mut().filter(|last| last.end > time_ms) {
            Some(last) => last.end = end_ms,
            None => incidents.extend((end_ms > time_ms).then_some(time_ms..end_ms)),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Server {
    /// It has every sample on time, and no outage.
    Ideal,
    /// It has a sample from its arrival, and is restarted by each outage.
    Plain,
    /// As the plain one, but its alerts outlast an outage, which does not count towards `for`.
    Resumed,
    /// As the resumed one, on all samples that ever arrive, and with the slots that read only those from before an outage.
    Patient,
    /// As the patient one, with one more slot, for which no further sample may have been due yet. A slot that reads only the gap does not
    /// end its pending alerts.
    Eager,
    /// As the eager one, if its wait for samples has ended during the next outage.
    Belated,
}

/// The rule groups by namespace.
pub(super) type Namespaces = BTreeMap<String, Vec<RuleGroup>>;

pub(super) struct Reference<'a> {
    server: Server,
    inputs: &'a [Input],
    outages: &'a [Range<i64>],
    /// The results of rules, with stale markers.
    pub(super) recorded: BTreeMap<Labels, RawSeries>,
    pub(super) incidents: Incidents,
}

/// What a reference keeps of one rule.
#[derive(Default)]
struct RuleMemory {
    alerts: RuleState,
    written: Vec<Labels>,
}

impl<'a> Reference<'a> {
    /// Evaluates the slots that the default workspace has in `times`.
    pub(super) fn new(server: Server, rules: &Namespaces, inputs: &'a [Input], outages: &'a [Range<i64>], times: Range<i64>) -> Self {
        let mut slots = Vec::new();
        for (namespace, group) in rules.iter().flat_map(|(namespace, groups)| groups.iter().map(move |group| (namespace, group))) {
            let interval_ms = group.interval_ms.unwrap_or(DEFAULT_INTERVAL_MS);
            let first_ms = slot_at(times.start, interval_ms, slot_offset_ms(&format!("default/{namespace}"), &group.name, interval_ms));
            slots.extend((first_ms + interval_ms..times.end).step_by(interval_ms as usize).map(|slot_ms| (slot_ms, namespace, group)));
        }
        slots.sort_by_key(|(slot_ms, ..)| *slot_ms);
        let mut reference = Self { server, inputs, outages, recorded: BTreeMap::new(), incidents: Incidents::default() };
        let mut memories: BTreeMap<(&str, &str, usize), RuleMemory> = BTreeMap::new();
        let reads_gap = |sample_ms: i64| outages.iter().any(|outage| (outage.start..outage.end + 5000).contains(&sample_ms));
        // A node notices the end of an outage within this time, and a Prometheus is no faster.
        let start_up_ms = if server == Server::Plain { 2000 } else { 0 };
        let mut outages = outages.iter().filter(|_| server != Server::Ideal).peekable();
        for (slot_ms, namespace, group) in slots {
            let sample_ms = slot_ms - group.query_offset_ms.unwrap_or(0);
            while let Some(outage) = outages.next_if(|outage| outage.end + start_up_ms <= slot_ms) {
                memories.values_mut().for_each(|memory| reference.pass_outage(memory, outage));
            }
            let needed_ms = match server {
                Server::Patient => sample_ms,
                Server::Eager | Server::Belated => sample_ms - 10_000,
                Server::Ideal | Server::Plain | Server::Resumed => slot_ms,
            };
            let is_down = outages.peek().is_some_and(|outage| outage.start <= needed_ms);
            for (index, rule) in group.rules.iter().enumerate() {
                let memory = memories.entry((namespace, &group.name, index)).or_default();
                let before =
                    (is_down || matches!(server, Server::Eager | Server::Belated) && reads_gap(sample_ms)).then(|| memory.alerts.clone());
                if !is_down {
                    reference.evaluate(rule, memory, slot_ms, sample_ms);
                }
                for alert in before.iter().flat_map(RuleState::alerts).filter(|alert| alert.state() == AlertState::Pending) {
                    if is_down || memory.alerts.get(alert.key()).is_none() {
                        let active_at_ms = alert.lifecycle.active_at_ms + group.interval_ms.unwrap_or(DEFAULT_INTERVAL_MS);
                        memory
                            .alerts
                            .apply(Change::Put(Alert { lifecycle: Lifecycle { active_at_ms, ..alert.lifecycle }, ..alert.clone() }));
                    }
                }
            }
        }
        reference
    }

    fn pass_outage(&mut self, memory: &mut RuleMemory, outage: &Range<i64>) {
        if self.server == Server::Plain {
            for alert in std::mem::take(memory).alerts.alerts().filter(|alert| alert.state() == AlertState::Firing) {
                self.incidents.set(&alert.labels, outage.start, outage.start + EXPIRY_MS);
            }
        }
    }

    fn evaluate(&mut self, rule: &Rule, memory: &mut RuleMemory, time_ms: i64, sample_ms: i64) {
        let Some(result) = self.query(&rule.expr, time_ms, sample_ms) else { return };
        if rule.kind == RuleKind::Recording {
            return self.record(memory, sample_ms, rule.record(result, 0).unwrap());
        }
        let evaluation = Evaluation { time_ms, limit: 0, external_labels: &Labels::empty(), external_url: "", query: &|_| Ok(Vec::new()) };
        let outcome = memory.alerts.evaluate(rule, &result, &evaluation);
        for transition in outcome.changes.into_iter().filter_map(|change| memory.alerts.apply(change)) {
            if [transition.from, transition.to].contains(&AlertState::Firing) {
                self.incidents.set(&transition.alert.labels, time_ms, if transition.to == AlertState::Firing { NEVER } else { time_ms });
            }
        }
        self.record(memory, sample_ms, outcome.samples);
    }

    /// Returns `None` if the query fails.
    fn query(&self, text: &str, now_ms: i64, sample_ms: i64) -> Option<Vec<Sample>> {
        let arrived_by_ms = match self.server {
            Server::Ideal => NEVER,
            Server::Plain | Server::Resumed => now_ms,
            Server::Belated => self.outages.iter().map(|outage| outage.end).find(|end_ms| *end_ms > now_ms).unwrap_or(now_ms),
            Server::Patient | Server::Eager => NEVER - 1,
        };
        let arrived = |input: &Input| {
            let samples = input.series.timestamps.iter().zip(&input.series.values).zip(&input.arrivals_ms);
            let (timestamps, values) = samples.filter(|(_, arrival_ms)| **arrival_ms <= arrived_by_ms).map(|(sample, _)| sample).unzip();
            RawSeries::floats(input.series.labels.clone(), timestamps, values)
        };
        let is_named = |series: &RawSeries| text.contains(series.labels.metric_name());
        let inputs = self.inputs.iter().filter(|input| is_named(&input.series)).map(arrived);
        let source = MemorySource::new(inputs.chain(self.recorded.values().filter(|series| is_named(series)).cloned()).collect());
        let plan = Plan::new(&promql::parse(text).unwrap(), QueryParams { lookback_ms: LOOKBACK_MS, ..QueryParams::instant(sample_ms) });
        let output = plan.unwrap().evaluate(text, &source, &Budget::new(1 << 30, BYTES_MAX_DEFAULT)).ok()?;
        let Value::Vector { samples, .. } = output.value else { panic!("{text} is not a vector") };
        let convert = |sample: promql::VectorSample| match sample.value {
            promql::SampleValue::Float(value) => Sample { labels: sample.labels, value: SampleValue::Float(value) },
            promql::SampleValue::Histogram(_) => panic!("{text} has a histogram"),
        };
        Some(samples.into_iter().map(convert).collect())
    }

    fn record(&mut self, memory: &mut RuleMemory, time_ms: i64, mut samples: Vec<Sample>) {
        samples.retain(|sample| sample.labels.metric_name() == ALERTS || sample.labels.metric_name().contains(':'));
        let previous = std::mem::replace(&mut memory.written, samples.iter().map(|sample| sample.labels.clone()).collect());
        let mut values: BTreeMap<Labels, f64> = previous.into_iter().map(|labels| (labels, stale_nan())).collect();
        for Sample { labels, value } in samples {
            let SampleValue::Float(value) = value else { panic!("{labels} is a histogram") };
            values.insert(labels, value);
        }
        for (labels, value) in values {
            let series = self.recorded.entry(labels.clone()).or_insert_with(|| RawSeries { labels, ..RawSeries::default() });
            series.timestamps.push(time_ms);
            series.values.push(value);
        }
    }
}
