//! How long the guarantee lets an alert or a recording rule wait, given when its inputs arrived.

use super::LOOKBACK_MS;
use super::reference::Namespaces;
use super::sources::{Input, NEVER};
use alerting::rules::{Rule, RuleKind};
use model::{Labels, Matcher};
use promql::{Plan, QueryParams};
use std::ops::Range;

/// A notification may be this much later than that of the plain Prometheus, or than the end of a wait.
pub(super) const GRACE_MS: i64 = 30_000;
const SILENCE_MS_MAX: i64 = 90_000;
const RETRY_MS: i64 = 50_000;
const STALL_MS: i64 = 15_000;
const BACKLOG_MS_MAX: i64 = 600_000;
/// The query offset of the generated rules covers this delay.
const ON_TIME_MS: i64 = 14_000;

/// The inputs of an alert or of a recorded metric.
pub(super) struct Bounds<'a> {
    inputs: Vec<&'a Input>,
    outages: &'a [Range<i64>],
}

impl<'a> Bounds<'a> {
    /// `labels` are those of an alert or of a recorded series.
    pub(super) fn of(labels: &Labels, rules: &Namespaces, inputs: &'a [Input], outages: &'a [Range<i64>]) -> Self {
        let rules: Vec<&Rule> = rules.values().flatten().flat_map(|group| &group.rules).collect();
        let is_own = |input: &Input| {
            ["job", "instance"].iter().all(|name| labels.get(name).is_none_or(|value| input.series.labels.get(name) == Some(value)))
        };
        let name = labels.get("alertname").unwrap_or(labels.metric_name());
        let mut reached: Vec<&Rule> = rules.iter().copied().filter(|rule| rule.name == name).collect();
        let direct = reached.len();
        let mut found = Vec::new();
        let mut next = 0;
        while let Some(rule) = reached.get(next).copied() {
            let is_whole = next >= direct || rule.kind == RuleKind::Recording;
            for matchers in selectors(rule) {
                let is_read = |input: &Input| matchers.iter().all(|one| one.matches(input.series.labels.get(&one.name).unwrap_or("")));
                found.extend(inputs.iter().filter(|input| is_read(input) && (is_whole || is_own(input))));
                let writers: Vec<&Rule> =
                    rules.iter().copied().filter(|rule| rule.is_read_by(&matchers) && !reached.contains(rule)).collect();
                reached.extend(writers);
            }
            next += 1;
        }
        Self { inputs: found, outages }
    }

    /// From when until when the samples of the first input were on their way, if that took over a second.
    pub(super) fn delays(&self) -> Vec<Range<i64>> {
        let delays =
            self.inputs.iter().take(1).flat_map(|input| times_and_arrivals(input)).map(|(time_ms, arrival_ms)| time_ms..arrival_ms);
        delays.filter(|delay| delay.end - delay.start > 1000).collect()
    }

    /// The longest steady lag of an input.
    pub(super) fn lag_ms(&self) -> i64 {
        self.inputs.iter().map(|input| input.lag_ms).max().unwrap_or(0)
    }

    /// Returns the latest time for a notification that the plain Prometheus sends at `time_ms`.
    pub(super) fn deadline_ms(&self, time_ms: i64) -> i64 {
        let extend = |deadline_ms: i64, outage: &Range<i64>| match outage.start <= deadline_ms {
            true => self.inputs.iter().map(|input| wait_end_ms(input, outage)).fold(outage.end, i64::max) + GRACE_MS,
            false => 0,
        };
        self.outages.iter().fold(time_ms + GRACE_MS, |deadline_ms, outage| deadline_ms.max(extend(deadline_ms, outage)))
    }

    /// Whether the two newest samples that a regular input has taken by `time_ms` are lost.
    pub(super) fn is_unfilled(&self, time_ms: i64) -> bool {
        self.inputs.iter().filter(|input| input.series.labels.get("job") != Some("batch")).any(|input| {
            let taken = input.series.timestamps.partition_point(|taken_ms| *taken_ms <= time_ms);
            input.arrivals_ms[..taken].ends_with(&[NEVER; 2])
        })
    }

    /// Whether an input has taken its last sample before `time_ms`. The cluster cannot tell that from samples that an outage has cost.
    pub(super) fn has_ended(&self, time_ms: i64) -> bool {
        self.inputs.iter().any(|input| input.series.timestamps.last().is_some_and(|last_ms| *last_ms < time_ms))
    }

    /// Whether every sample has arrived on time, or in a backlog that rules must wait for.
    pub(super) fn is_complete(&self, end_ms: i64) -> bool {
        let is_awaited = |input: &Input, time_ms: i64, arrival_ms: i64| {
            // The wait counts from the first outage that has delayed the sample.
            let outage = self.outages.iter().find(|outage| time_ms >= outage.start - ON_TIME_MS && time_ms <= caught_up_ms(input, outage));
            // A backlog can pause because of another outage.
            let previous_ms =
                input.arrivals_ms.iter().chain(self.outages.iter().map(|outage| &outage.end)).filter(|ms| **ms < arrival_ms).max();
            let is_flowing = previous_ms.is_some_and(|previous_ms| arrival_ms - previous_ms < STALL_MS);
            outage.is_some_and(|outage| {
                // The lag does not shrink while only newer samples arrive.
                let is_overtaken = times_and_arrivals(input)
                    .any(|(newer_ms, newer_arrival_ms)| newer_ms > time_ms && newer_arrival_ms < arrival_ms - 5000);
                let is_in_time = is_flowing && !is_overtaken || arrival_ms < outage.end + SILENCE_MS_MAX - 5000;
                is_resumed(input, outage) && is_in_time && arrival_ms <= caught_up_ms(input, outage)
            })
        };
        self.inputs.iter().all(|input| {
            let times = &input.series.timestamps;
            // Nothing shows what is missing of a series that begins or ends in an outage.
            let is_cut = |time_ms: &i64| self.outages.iter().any(|outage| (outage.start - 30_000..outage.end + 5000).contains(time_ms));
            let mut samples = times.iter().zip(&input.arrivals_ms).filter(|(time_ms, _)| **time_ms < end_ms - ON_TIME_MS);
            let first_outage_ms = self.outages.first().map_or(NEVER, |outage| outage.start);
            input.is_punctual
                && !times.first().into_iter().chain(times.last()).any(is_cut)
                && samples.all(|(time_ms, arrival_ms)| {
                    *arrival_ms <= (time_ms + ON_TIME_MS).max(first_outage_ms - 30_000) || is_awaited(input, *time_ms, *arrival_ms)
                })
        })
    }
}

fn selectors(rule: &Rule) -> Vec<Vec<Matcher>> {
    let plan = Plan::new(&promql::parse(&rule.expr).unwrap(), QueryParams { lookback_ms: LOOKBACK_MS, ..QueryParams::instant(0) });
    plan.unwrap().fragments().iter().map(|select| select.matchers.clone()).collect()
}

fn times_and_arrivals(input: &Input) -> impl Iterator<Item = (i64, i64)> {
    input.series.timestamps.iter().copied().zip(input.arrivals_ms.iter().copied())
}

/// Returns the first arrival after the start of an outage.
fn resumed_ms(input: &Input, outage: &Range<i64>) -> i64 {
    input.arrivals_ms.iter().copied().filter(|arrival_ms| *arrival_ms > outage.end - 3000).min().unwrap_or(NEVER)
}

fn is_resumed(input: &Input, outage: &Range<i64>) -> bool {
    resumed_ms(input, outage) < outage.end + SILENCE_MS_MAX - 5000
}

/// Returns when the backlog of an outage has arrived, with the samples that were taken meanwhile.
fn caught_up_ms(input: &Input, outage: &Range<i64>) -> i64 {
    let samples = input.series.timestamps.iter().zip(&input.arrivals_ms).filter(|(_, arrival_ms)| **arrival_ms < NEVER);
    let extend = |end_ms: i64, (time_ms, arrival_ms): (&i64, &i64)| match *time_ms <= end_ms && arrival_ms - time_ms > 2000 {
        true => end_ms.max(*arrival_ms),
        false => end_ms,
    };
    samples.fold(resumed_ms(input, outage), extend).min(outage.end + BACKLOG_MS_MAX)
}

/// Returns until when a rule may wait for an input after an outage.
fn wait_end_ms(input: &Input, outage: &Range<i64>) -> i64 {
    let times = &input.series.timestamps;
    let is_live = times.first().is_some_and(|first_ms| *first_ms < outage.end) && times.last() > Some(&(outage.start - 60_000));
    let has_ended = times.last() < Some(&outage.end);
    // A gap before samples from the outage looks like requests that are still retried.
    let samples = times.iter().zip(&input.arrivals_ms).filter(|(time_ms, _)| (outage.start - 30_000..outage.end).contains(time_ms));
    let has_hole = samples.clone().skip_while(|(_, arrival_ms)| **arrival_ms < NEVER).any(|(_, arrival_ms)| *arrival_ms < NEVER);
    // So does any gap of a pushed series, for a shorter time.
    let is_pushed = input.series.labels.get("job") != Some("scraped");
    let retried_ms = if is_pushed && samples.clone().any(|(_, arrival_ms)| *arrival_ms == NEVER) { outage.end + RETRY_MS } else { 0 };
    match input.is_punctual && is_live {
        true if is_resumed(input, outage) && !has_ended && !has_hole => caught_up_ms(input, outage).max(retried_ms),
        true => outage.end + SILENCE_MS_MAX,
        // A steady lag has grown in the outage, and shrinks with the first samples after it.
        false if input.lag_ms > 0 => outage.end + STALL_MS,
        false => outage.end,
    }
}
