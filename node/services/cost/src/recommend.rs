//! Derives rules from the costs and readers of metrics. It does no I/O.

use super::assess::family;
use super::existing::Existing;
use super::report::{MetricCost, MetricState, Recommendation, Remedy, Savings};
use crate::usage::Source;
use meta::retention::DAY_MS;
use promql::ast::{Expr, ExprKind};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The retention periods that are recommended. They are few, so that many metrics can share one rule.
const RETENTION_DAYS: [u32; 6] = [7, 14, 30, 90, 180, 365];
/// A recommended retention is at least this many times the age of the oldest sample that is read.
const RETENTION_MARGIN: i64 = 2;
/// An aggregation is worth recording from this many queries a day, if its metrics have at least so many series.
const RECORD_QUERIES_PER_DAY_MIN: u64 = 100;
const RECORD_SERIES_MIN: u64 = 1000;

/// Returns the recommendations, the greatest saving first. Queries were recorded for `observed_ms`, which is at least the observation period.
pub(super) fn recommend(metrics: &[MetricCost], existing: &Existing, observed_ms: i64) -> Vec<Recommendation> {
    let mut families: BTreeMap<&str, Vec<&MetricCost>> = BTreeMap::new();
    metrics.iter().for_each(|metric| families.entry(family(&metric.name)).or_default().push(metric));
    let mut found = recordings(metrics, existing, observed_ms);
    for parts in families.values().filter(|parts| parts.iter().all(|part| !part.is_new)) {
        let is_droppable = |part: &&MetricCost| part.state == MetricState::Unused && !part.is_recorded && !existing.is_system;
        let (droppable, kept): (Vec<_>, Vec<_>) = parts.iter().copied().filter(|part| !part.is_dropped).partition(is_droppable);
        found.extend(dropping(&droppable, existing));
        found.extend(days_needed(parts).and_then(|days| retention(&kept, days, existing)));
    }
    found.sort_by_key(|found| Reverse((found.savings.bytes, found.savings.series, found.savings.series_read_per_day)));
    found
}

fn recommendation(parts: &[&MetricCost], remedy: Remedy, savings: Savings) -> Recommendation {
    let metrics: BTreeSet<_> = parts.iter().map(|part| part.name.clone()).collect();
    Recommendation { metrics: metrics.into_iter().collect(), remedy, savings }
}

/// Returns the bytes of a metric's samples that are older than `days`, once it has filled its retention.
fn bytes_beyond(metric: &MetricCost, days: u32, existing: &Existing) -> u64 {
    metric.bytes_per_day.unwrap_or(0).saturating_mul(existing.days_kept(&metric.name).saturating_sub(days).into())
}

fn dropping(parts: &[&MetricCost], existing: &Existing) -> Option<Recommendation> {
    let (series, bytes) = (parts.iter().map(|part| part.series).sum(), parts.iter().map(|part| bytes_beyond(part, 0, existing)).sum());
    // A drop rule saves nothing on a metric that is no longer written.
    (series > 0).then(|| recommendation(parts, Remedy::Drop, Savings { series, bytes, ..Savings::default() }))
}

/// Returns a retention that serves all readers of a family, or `None` if one of them may need any sample.
fn days_needed(parts: &[&MetricCost]) -> Option<u32> {
    let mut age_ms = 0;
    for reader in parts.iter().flat_map(|part| &part.readers) {
        age_ms = age_ms.max(reader.age_ms.filter(|_| reader.source != Source::Keep)?);
    }
    RETENTION_DAYS.into_iter().find(|days| i64::from(*days) * DAY_MS >= age_ms.saturating_mul(RETENTION_MARGIN))
}

fn retention(parts: &[&MetricCost], days: u32, existing: &Existing) -> Option<Recommendation> {
    let parts: Vec<_> = parts.iter().copied().filter(|part| existing.days_kept(&part.name) > days).collect();
    let bytes = parts.iter().map(|part| bytes_beyond(part, days, existing)).sum();
    (bytes > 0).then(|| recommendation(&parts, Remedy::Retention { days }, Savings { bytes, ..Savings::default() }))
}

fn recordings(metrics: &[MetricCost], existing: &Existing, observed_ms: i64) -> Vec<Recommendation> {
    let mut aggregates: BTreeMap<&str, (u64, Vec<&MetricCost>)> = BTreeMap::new();
    for metric in metrics {
        for (text, count) in metric.readers.iter().flat_map(|reader| &reader.aggregates) {
            let (queries, read) = aggregates.entry(text).or_default();
            *queries = (*queries).max(*count);
            if read.last().is_none_or(|last| last.name != metric.name) {
                read.push(metric);
            }
        }
    }
    let mut taken: BTreeSet<String> = metrics.iter().map(|metric| &metric.name).chain(&existing.recorded_names).cloned().collect();
    let recording = |(text, (queries, read)): (&str, (u64, Vec<&MetricCost>))| {
        let queries_per_day = (queries as f64 * DAY_MS as f64 / observed_ms.max(DAY_MS) as f64) as u64;
        let series: u64 = read.iter().map(|metric| metric.series).sum();
        if queries_per_day < RECORD_QUERIES_PER_DAY_MIN || series < RECORD_SERIES_MIN {
            return None;
        }
        let expr = promql::parse(text).ok().filter(|expr| !existing.recorded_exprs.contains(&expr.to_string()))?;
        let name = record_name(&expr, &read.first()?.name)?;
        let record =
            std::iter::once(name.clone()).chain((2..=taken.len() + 1).map(|n| format!("{name}_{n}"))).find(|name| !taken.contains(name))?;
        taken.insert(record.clone());
        let savings = Savings { series_read_per_day: series.saturating_mul(queries_per_day), ..Savings::default() };
        Some(recommendation(&read, Remedy::Record { record, expr: text.to_owned() }, savings))
    };
    aggregates.into_iter().filter_map(recording).collect()
}

/// Names an aggregation as `level:metric:operations`, which is the convention of Prometheus.
fn record_name(expr: &Expr, metric: &str) -> Option<String> {
    let ExprKind::Aggregate(aggregate) = &expr.kind else { return None };
    let level = match (aggregate.without, aggregate.grouping.join("_")) {
        (true, labels) => format!("without_{labels}"),
        (false, labels) if labels.is_empty() => "all".to_owned(),
        (false, labels) => labels,
    };
    let op = aggregate.op.as_str();
    let name = if let ExprKind::Call { function, args } = &aggregate.expr.kind {
        let argument = args.first()?.to_string();
        let range = argument.rsplit_once('[')?.1.split_once(']')?.0;
        format!("{level}:{}:{op}_{}{range}", metric.strip_suffix("_total").unwrap_or(metric), function.name)
    } else {
        format!("{level}:{metric}:{op}")
    };
    Some(name.replace(|c: char| !c.is_ascii_alphanumeric() && c != ':', "_"))
}

#[cfg(test)]
mod tests;
