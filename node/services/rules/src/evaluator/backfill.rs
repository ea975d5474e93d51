//! Evaluates the recording rules of a group at its past slots, and imports the results.

mod replace;

pub use replace::{ReplaceError, Replacement};

use super::queries::{Failure, Querier};
use super::slots::Schedule;
use crate::RulesHandle;
use alerting::rules::{Rule, RuleKind, Sample, SampleValue};
use db_client::Workspace;
use db_client::import_summary::Summary;
use db_client::write::{Series, WriteFailureKind};
use futures::future::BoxFuture;
use model::sample::stale_nan;
use model::time::format_time;
use model::{Labels, Timestamp};
use promql::{Plan, QueryParams};
use rule_definitions::definition::{CompiledRule, Group};
use rule_definitions::settings;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::record::{Record, Value};

/// The part of a backfill that one call does. Times are those of samples, so the query offset does not shift them.
#[derive(Clone, Copy, Debug)]
pub struct Batch {
    /// The beginning of the batch.
    pub start_ms: Timestamp,
    /// The end of the whole backfill, inclusive.
    pub end_ms: Timestamp,
    /// The most slots of the batch; at least 1.
    pub slots_max: u32,
    /// Whether the slot before the batch has been backfilled, so that its series may need stale markers.
    pub is_continued: bool,
}

/// What a [`Batch`] did.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Backfilled {
    /// The slots that were evaluated.
    pub slots: i64,
    /// What became of the samples, stale markers included.
    #[serde(flatten)]
    pub samples: Summary,
    /// The beginning of the next batch; none at the end.
    pub next_start_ms: Option<Timestamp>,
}

/// Why a batch is incomplete. Repeating a batch is safe.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BackfillError {
    /// A shard or this node is unavailable.
    #[error("{reason}")]
    Unavailable {
        /// Why.
        reason: String,
    },
    /// A rule has failed.
    #[error("rule {rule:?}, in the slots from {}: {reason}", format_time(*start_ms))]
    Rule {
        /// Its name.
        rule: String,
        /// The first slot of the batch.
        start_ms: Timestamp,
        /// Why.
        reason: String,
    },
}

/// Consecutive slots, by the times of their samples.
#[derive(Clone, Copy, Debug)]
struct Slots {
    /// The first slot that is evaluated.
    first_ms: Timestamp,
    /// The first slot that is written.
    start_ms: Timestamp,
    last_ms: Timestamp,
    interval_ms: i64,
}

/// Backfills one batch. Each rule is imported before the next one is evaluated, so later rules see earlier ones.
///
/// # Errors
/// See [`BackfillError`].
pub fn backfill<'a>(
    node: &'a RulesHandle,
    workspace: &'a Arc<Workspace>,
    namespace: &'a str,
    group: &'a Arc<Group>,
    batch: Batch,
) -> BoxFuture<'a, Result<Backfilled, BackfillError>> {
    Box::pin(async move {
        let settings =
            settings::of(&node.definitions, workspace).await.map_err(|error| BackfillError::Unavailable { reason: error.to_string() })?;
        let schedule = Schedule::new(&workspace.record, namespace, &group.definition, &settings, node.local.config());
        let interval_ms = schedule.interval_ms;
        let (start_ms, end_ms) = (schedule.sample_at(batch.start_ms - 1).saturating_add(interval_ms), schedule.sample_at(batch.end_ms));
        if start_ms > end_ms {
            return Ok(Backfilled::default());
        }
        let unavailable = |reason: String| BackfillError::Unavailable { reason };
        let analyzed = Arc::clone(group);
        let is_stepwise = node.local.compute(move || is_stepwise(&analyzed)).await.map_err(|error| unavailable(error.to_string()))?;
        let count = ((end_ms - start_ms) / interval_ms + 1).min(if is_stepwise { 1 } else { batch.slots_max.into() });
        let last_ms = start_ms + (count - 1) * interval_ms;
        let slots = Slots { first_ms: if batch.is_continued { start_ms - interval_ms } else { start_ms }, start_ms, last_ms, interval_ms };
        let mut done = Backfilled { slots: count, samples: Summary::default(), next_start_ms: (last_ms < end_ms).then_some(last_ms + 1) };
        for (index, (rule, _)) in group.rules().enumerate().filter(|(_, (rule, _))| rule.kind == RuleKind::Recording) {
            done.samples.add(backfill_rule(node, workspace, namespace, group, index, slots, is_stepwise).await.map_err(|failure| {
                match failure {
                    Failure::Unavailable { reason } => unavailable(reason),
                    Failure::Rule { reason } => BackfillError::Rule { rule: rule.name.clone(), start_ms, reason },
                }
            })?);
        }
        Ok(done)
    })
}

/// Whether a range query would give other results than one instant query per slot: a rule reads its own series or those of a later
/// rule, or refers to the bounds of the query.
fn is_stepwise(group: &Group) -> bool {
    let is_recording = |rule: &Rule| rule.kind == RuleKind::Recording;
    let needs_steps = |(index, compiled): (usize, &CompiledRule)| {
        let Ok(plan) = Plan::new(&compiled.expr, QueryParams::instant(0)) else { return false };
        let mut later = group.definition.rules[index..].iter().filter(|rule| is_recording(rule));
        let text = compiled.expr.to_string();
        ["start()", "end()", "step()", "range()"].iter().any(|call| text.contains(call))
            || later.any(|rule| plan.fragments().iter().any(|select| rule.is_read_by(&select.matchers)))
    };
    group.compiled.iter().enumerate().filter(|(index, _)| is_recording(&group.definition.rules[*index])).any(needs_steps)
}

async fn backfill_rule(
    node: &RulesHandle,
    workspace: &Arc<Workspace>,
    namespace: &str,
    group: &Arc<Group>,
    index: usize,
    slots: Slots,
    is_stepwise: bool,
) -> Result<Summary, Failure> {
    let CompiledRule { text, expr, .. } = &group.compiled[index];
    let settings = settings::of(&node.definitions, workspace).await.map_err(Failure::unavailable)?;
    let querier =
        |time_ms| {
            Querier::new(node, workspace, time_ms, Instant::now() + node.local.config().query.timeout)
                .with_settings(&settings)
                .with_sources(workspace, namespace, &group.definition)
        };
    let (mut results, mut matrix) = (BTreeMap::new(), Vec::new());
    if is_stepwise {
        for time_ms in [slots.first_ms, slots.start_ms].into_iter().skip(usize::from(slots.first_ms == slots.start_ms)) {
            results.insert(time_ms, querier(time_ms).run(text, expr, Duration::ZERO).await.samples?);
        }
    } else {
        matrix = querier(slots.first_ms).run_range(text, expr, slots.last_ms, slots.interval_ms).await?;
    }
    let group = Arc::clone(group);
    let work = move || {
        for promql::Series { labels, points, histograms } in matrix {
            let floats = points.into_iter().map(|(time_ms, value)| (time_ms, SampleValue::Float(value)));
            for (time_ms, value) in floats.chain(histograms.into_iter().map(|(time_ms, value)| (time_ms, SampleValue::Histogram(value)))) {
                results.entry(time_ms).or_insert_with(Vec::new).push(Sample { labels: labels.clone(), value });
            }
        }
        record(&group.definition.rules[index], group.definition.limit, results, slots)
    };
    let series = node.local.compute(work).await.map_err(Failure::unavailable)??;
    let imported = node.writer.import(workspace, series).await;
    imported.map_err(|error| {
        if matches!(error.kind, WriteFailureKind::Unavailable(_)) { Failure::unavailable(error) } else { Failure::rule(error) }
    })
}

/// Turns the results of a rule's query at each slot into the rule's series, with a stale marker wherever one ends.
fn record(rule: &Rule, limit: u64, results: BTreeMap<Timestamp, Vec<Sample>>, slots: Slots) -> Result<Vec<Series>, Failure> {
    let mut recorded: BTreeMap<Labels, Vec<(Timestamp, SampleValue)>> = BTreeMap::new();
    for (time_ms, result) in results {
        for Sample { labels, value } in rule.record(result, limit).map_err(Failure::rule)? {
            recorded.entry(labels).or_default().push((time_ms, value));
        }
    }
    let series = |(labels, points): (Labels, Vec<(Timestamp, SampleValue)>)| {
        let mut series = Series { labels, ..Series::default() };
        let mut points = points.into_iter().peekable();
        while let Some((timestamp_ms, value)) = points.next() {
            match value {
                _ if timestamp_ms < slots.start_ms => {}
                SampleValue::Float(value) => series.floats.push(model::Sample { timestamp_ms, value }),
                SampleValue::Histogram(value) => series.records.push(Record { timestamp_ms, start_ms: 0, value: Value::Histogram(value) }),
            }
            let next_ms = timestamp_ms.saturating_add(slots.interval_ms);
            if timestamp_ms < slots.last_ms && points.peek().is_none_or(|(time_ms, _)| *time_ms != next_ms) {
                series.floats.push(model::Sample { timestamp_ms: next_ms, value: stale_nan() });
            }
        }
        series
    };
    Ok(recorded.into_iter().map(series).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rule_definitions::definition::test_group as group;

    #[test]
    fn groups_with_feedback_are_evaluated_slot_by_slot() {
        assert!(!is_stepwise(&group("{record: a, expr: up}, {record: b, expr: 'a + ALERTS'}, {alert: C, expr: 'up @ end()'}")));
        for rules in ["{record: a, expr: a + 1}", "{record: a, expr: b}, {record: b, expr: up}", "{record: a, expr: 'up @ end()'}"] {
            assert!(is_stepwise(&group(rules)), "{rules}");
        }
    }
}
