//! Fetches the cost report, and shows it as a table.

use super::{Output, Workspace, decode, size};
use crate::ctl::CtlError;
use crate::ctl::alerts::show::{escaped, table};
use axum::http::Method;
use cost::usage::{Reader, Source};
use cost::{MetricCost, MetricState, Report};
use model::time::{format_duration, format_time};
use std::collections::{BTreeMap, BTreeSet};

const DEFAULT_LIMIT: usize = 50;

#[derive(Debug, clap::Args)]
pub(super) struct Filter {
    /// Show only the metrics whose whole name matches this regular expression.
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<String>,
    /// Show only the metrics in this state.
    #[arg(long, value_parser = ["used", "unused", "unknown"])]
    state: Option<String>,
    /// Show this many metrics, or all for 0. Default: 50.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

impl Filter {
    pub(super) fn is_set(&self) -> bool {
        self.pattern.is_some() || self.state.is_some() || self.limit.is_some()
    }
}

/// Returns the report with all metrics.
pub(super) async fn fetch(workspace: &Workspace<'_>) -> Result<Report, CtlError> {
    Ok(decode(&workspace.caller.ask(Method::GET, &workspace.path("cost"), &[("limit", "0".to_owned())]).await?)?)
}

pub(super) fn by_name(report: &Report) -> BTreeMap<&str, &MetricCost> {
    report.metrics.iter().map(|metric| (metric.name.as_str(), metric)).collect()
}

pub(super) async fn run(workspace: &Workspace<'_>, filter: &Filter) -> Result<Output, CtlError> {
    let mut query = vec![("limit", filter.limit.unwrap_or(DEFAULT_LIMIT).to_string())];
    query.extend(filter.pattern.clone().map(|pattern| ("match", pattern)));
    query.extend(filter.state.clone().map(|state| ("state", state)));
    let data = workspace.caller.ask(Method::GET, &workspace.path("cost"), &query).await?;
    Ok(Output { text: show(&decode(&data)?), data })
}

fn show(report: &Report) -> String {
    let header = ["METRIC", "STATE", "SERIES", "NEW SERIES/DAY", "BYTES/DAY", "READERS", "NEEDED LABELS"];
    let mut lines = vec![table(&header, report.metrics.iter().map(row)), String::new()];
    let (shown, total, series) = (report.metrics.len(), report.metrics_total, report.series_total);
    lines.push(format!("{shown} of {total} metrics shown. The workspace has {series} active series."));
    lines.push(report.measured_day_ms.map_or_else(
        || "No day of samples has been measured yet.".to_owned(),
        |day_ms| {
            let how = if report.is_extrapolated { "extrapolated from a part of" } else { "measured on" };
            format!("It adds {} per day and replica, {how} the day from {}.", size(report.bytes_per_day_total), format_time(day_ms))
        },
    ));
    lines.extend(report.tiers.map(|tiers| {
        format!("It holds {} on each replica's disks and {} in the cold store.", size(tiers.local_bytes), size(tiers.cold_bytes))
    }));
    lines.push(observation(report));
    let unverified = unverified_readers(report);
    if !unverified.is_empty() {
        lines.push(format!("{} broad or unparsed reader(s) may read any metric; `flotilla ctl cost plan` lists them.", unverified.len()));
    }
    if !report.recommendations.is_empty() {
        lines.push(format!("`flotilla ctl cost plan` prints {} recommendation(s).", report.recommendations.len()));
    }
    lines.join("\n")
}

/// Says what the state `unused` rests on.
pub(super) fn observation(report: &Report) -> String {
    report.observed_since_ms.map_or_else(
        || "Queries are not recorded, so no metric counts as unused.".to_owned(),
        |since_ms| {
            let (since, period) = (format_time(since_ms), format_duration(report.observation_ms));
            format!("Queries are recorded since {since}. A metric counts as unused after {period} without a reader.")
        },
    )
}

fn row(metric: &MetricCost) -> Vec<String> {
    let or_dash = |text: Option<String>| text.filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned());
    let state = match metric.state {
        MetricState::Used => "used",
        MetricState::Unused => "unused",
        MetricState::Unknown => "unknown",
    };
    let mut counts = BTreeMap::new();
    for reader in &metric.readers {
        *counts.entry(reader.source).or_insert(0) += if reader.source == Source::Query { reader.count.max(1) } else { 1 };
    }
    let readers: Vec<_> = counts.into_iter().map(|(source, count)| format!("{}:{count}", kind(source))).collect();
    let labels = metric.needed_labels.as_ref().map_or_else(|| "all".to_owned(), |labels| Vec::from_iter(labels.iter().cloned()).join(","));
    vec![
        escaped(&metric.name),
        state.to_owned(),
        metric.series.to_string(),
        or_dash(metric.new_series_per_day.map(|series| series.to_string())),
        or_dash(metric.bytes_per_day.map(size)),
        or_dash(Some(readers.join(" "))),
        or_dash((!metric.readers.is_empty()).then(|| escaped(&labels))),
    ]
}

pub(super) const fn kind(source: Source) -> &'static str {
    match source {
        Source::Query => "query",
        Source::Rule => "rule",
        Source::Dashboard => "dashboard",
        Source::Page => "page",
        Source::Keep => "keep",
        Source::Destination => "destination",
    }
}

pub(in crate::ctl) fn describe(reader: &Reader) -> String {
    format!("{} {}", kind(reader.source), reader.name).trim_end().to_owned()
}

/// Describes the broad readers and the unparsed expressions, in the words by which a plan acknowledges them.
pub(super) fn unverified_readers(report: &Report) -> BTreeSet<String> {
    let broad = report.broad_readers.iter().map(|reader| format!("broad {}", describe(reader)));
    broad.chain(report.unparsed.iter().map(|one| format!("unparsed {} {}: {}", kind(one.source), one.name, one.expression))).collect()
}
