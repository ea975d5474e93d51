//! Reads the measurements, the readers and the settings of a workspace, and assembles its report.

use super::assess::assess;
use super::existing::Existing;
use super::measure::{Measured, Reads};
use super::recommend::recommend;
use super::report::{MetricCost, Report};
use crate::CostHandle;
use crate::usage::{self, Reader, Usage};
use db_client::CallError;
use db_client::statistics::Statistics;
use futures::future::BoxFuture;
use meta::state::WorkspaceRecord;
use model::Timestamp;
use rule_definitions::definition::{self, LoadError, Namespace};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The memory of a metric's figures, its recommendation and their JSON, without texts.
const METRIC_BYTES: usize = 1024;
/// The memory of a text in a set, without its characters.
const TEXT_BYTES: usize = 48;
/// A text exists this often at the peak.
const TEXT_COPIES: usize = 4;

/// What the report of one workspace needs besides its measurements.
#[derive(Debug)]
pub struct ReportInputs {
    workspace: WorkspaceRecord,
    namespaces: Vec<Arc<Namespace>>,
    policy_labels: BTreeSet<String>,
    usage: Usage,
}

/// Why there is no report.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    /// The readers cannot be read.
    #[error(transparent)]
    Usage(#[from] CallError),
    /// The rules cannot be read.
    #[error(transparent)]
    Rules(#[from] LoadError),
}

impl ReportInputs {
    /// Reads the rules and the readers of a workspace. `policy_labels` are the labels that access policies for it refer to.
    ///
    /// # Errors
    /// Any input is missing. A report is never partial.
    pub fn read<'a>(
        node: &'a CostHandle,
        workspace: &'a WorkspaceRecord,
        policy_labels: BTreeSet<String>,
    ) -> BoxFuture<'a, Result<Arc<Self>, ReportError>> {
        Box::pin(async move {
            let mut namespaces = Vec::new();
            for (name, stored) in &workspace.service.rules {
                namespaces.extend(definition::load(&node.definitions, &workspace.id, name, stored).await?.ok());
            }
            let usage = usage::read(node, &workspace.id).await?;
            Ok(Arc::new(Self { workspace: workspace.clone(), namespaces, policy_labels, usage }))
        })
    }

    /// Measures the workspace, and returns the report with all metrics.
    ///
    /// # Errors
    /// A shard does not answer, or the report needs too much memory.
    pub fn report<S: Statistics>(self: Arc<Self>, node: &CostHandle, statistics: S) -> BoxFuture<'_, Result<Report, S::Error>> {
        Box::pin(async move {
            let now_ms = node.metadata.time().latest();
            let reads = Reads { statistics: &statistics, workspace: &self.workspace };
            let mut measured = reads.measure(now_ms).await?;
            if self.usage.is_observed(now_ms) {
                measured.established = Some(reads.established(now_ms, self.usage.observation_ms).await?);
            }
            let assembled = node.local.compute(move || {
                let existing = Existing::new(&self.workspace, &self.namespaces, self.policy_labels.clone());
                assemble(measured, &self.usage, &existing, now_ms, &statistics)
            });
            assembled.await?
        })
    }
}

fn assemble<S: Statistics>(
    measured: Measured,
    usage: &Usage,
    existing: &Existing,
    now_ms: Timestamp,
    memory: &S,
) -> Result<Report, S::Error> {
    let mut metrics = Vec::new();
    let always_needed_bytes = text_bytes(&existing.labels);
    for (name, (series, volume)) in measured.metrics {
        let readers = usage.readers(&name);
        memory.hold((METRIC_BYTES + text_bytes([&name]) + always_needed_bytes + readers.iter().map(reader_bytes).sum::<usize>()) as u64)?;
        metrics.push(MetricCost {
            series,
            new_series_per_day: measured.has_churn.then(|| volume.map_or(0, |volume| volume.new_series)),
            samples_per_day: volume.map(|volume| volume.samples),
            bytes_per_day: volume.map(|volume| volume.bytes),
            readers,
            is_recorded: existing.is_recorded(&name),
            is_dropped: existing.is_dropped(&name),
            is_new: measured.established.as_ref().is_some_and(|names| !names.contains(&name)),
            ..MetricCost::new(name)
        });
    }
    metrics.sort_by_key(|metric| Reverse((metric.bytes_per_day, metric.series)));
    let observed_ms = usage.observed_since_ms.map(|since_ms| now_ms.saturating_sub(since_ms).max(0));
    let observed_ms = observed_ms.filter(|observed_ms| *observed_ms >= usage.observation_ms);
    assess(&mut metrics, observed_ms.is_some(), &existing.labels);
    let new = metrics.iter().filter(|metric| metric.is_new).map(|metric| metric.name.as_str()).collect();
    let unread_rules = usage.unread_rules(now_ms, &new);
    Ok(Report {
        observed_since_ms: usage.observed_since_ms,
        observation_ms: usage.observation_ms,
        is_observed: observed_ms.is_some(),
        measured_day_ms: measured.day_ms,
        is_extrapolated: measured.is_extrapolated,
        metrics_total: metrics.len(),
        series_total: metrics.iter().map(|metric| metric.series).sum(),
        bytes_per_day_total: metrics.iter().filter_map(|metric| metric.bytes_per_day).sum(),
        tiers: None,
        broad_readers: usage.broad.clone(),
        unparsed: usage.unparsed.clone(),
        unread_rules,
        ended: Some(usage.ended.iter().filter(|entry| !existing.is_planned(entry)).cloned().collect()),
        recommendations: observed_ms.map(|observed_ms| recommend(&metrics, existing, observed_ms)).unwrap_or_default(),
        metrics,
    })
}

fn text_bytes<'a>(texts: impl IntoIterator<Item = &'a String>) -> usize {
    texts.into_iter().map(|text| TEXT_BYTES + TEXT_COPIES * text.len()).sum()
}

fn reader_bytes(reader: &Reader) -> usize {
    let texts = reader.labels.iter().flatten().chain(reader.aggregates.iter().map(|(text, _)| text)).chain([&reader.name]);
    2 * size_of::<Reader>() + text_bytes(texts)
}
