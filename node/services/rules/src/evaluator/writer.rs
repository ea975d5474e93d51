//! Writes the results of one slot. Results wait for the end of their stage, so that most groups need a single write.

use super::queries::Failure;
use crate::{RulesHandle, metrics};
use alerting::rules::{Sample, SampleValue};
use db_client::Workspace;
use db_client::query::Barriers;
use db_client::write::{RuleSample, WriteFailureKind};
use model::sample::is_stale;
use model::{Labels, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;
use tsdb::record::Value;

/// The most samples of one write. It is split on the reactor.
const BATCH_SAMPLES_MAX: usize = 2000;

#[derive(Debug)]
pub(super) struct Writer<'a> {
    node: &'a RulesHandle,
    workspace: &'a Arc<Workspace>,
    time_ms: Timestamp,
    /// Until when a write waits for the workspace's ingestion rate.
    throttle_deadline: Instant,
    /// Whether an earlier attempt at this slot may have written. Its samples stay, so conflicts with them are no failure.
    is_repeat: bool,
    /// The unwritten samples of each rule, by its index.
    pending: Vec<(usize, Vec<RuleSample>)>,
    /// The read barriers of the slot's queries. Every write clears them, so that later rules see it.
    pub(super) barriers: Arc<Barriers>,
    /// Why samples of a rule were not stored, by its index.
    pub(super) errors: BTreeMap<usize, String>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        node: &'a RulesHandle,
        workspace: &'a Arc<Workspace>,
        time_ms: Timestamp,
        deadline: Instant,
        is_repeat: bool,
    ) -> Self {
        Self {
            node,
            workspace,
            time_ms,
            throttle_deadline: deadline,
            is_repeat,
            pending: Vec::new(),
            barriers: Arc::default(),
            errors: BTreeMap::new(),
        }
    }

    /// Queues the samples of a rule, and a stale marker for each series that has `ended`.
    pub(super) async fn push(&mut self, rule: usize, samples: Vec<Sample>, ended: Vec<Labels>) -> Result<(), Failure> {
        let samples = rule_samples(self.time_ms, samples, ended);
        if samples.is_empty() {
            return Ok(());
        }
        if self.pending.iter().map(|(_, samples)| samples.len()).sum::<usize>() + samples.len() > BATCH_SAMPLES_MAX {
            self.flush().await?;
        }
        self.pending.push((rule, samples));
        Ok(())
    }

    /// Writes all queued samples. Fails only if the slot has to be repeated; what is refused for good goes to [`Writer::errors`].
    pub(super) async fn flush(&mut self) -> Result<(), Failure> {
        let pending = std::mem::take(&mut self.pending);
        if pending.len() > 1 {
            match self.write(pending.iter().flat_map(|(_, samples)| samples).cloned().collect()).await {
                // Writing the rules one by one shows which of them is refused. What was stored already does not change.
                Err(Failure::Rule { .. }) => {}
                other => return other,
            }
        }
        for (rule, samples) in pending {
            for batch in samples.chunks(BATCH_SAMPLES_MAX) {
                let mut result = self.write(batch.into()).await;
                // As in Prometheus, a refused stale marker is no failure: another rule has continued the series.
                if matches!(result, Err(Failure::Rule { .. })) && batch.iter().any(is_marker) {
                    let samples: Arc<[RuleSample]> = batch.iter().filter(|sample| !is_marker(sample)).cloned().collect();
                    result = if samples.is_empty() { Ok(()) } else { self.write(samples).await };
                }
                match result {
                    Err(Failure::Rule { reason }) => drop(self.errors.entry(rule).or_insert(reason)),
                    other => other?,
                }
            }
        }
        Ok(())
    }

    async fn write(&self, samples: Arc<[RuleSample]>) -> Result<(), Failure> {
        // No query of the slot runs until this write has ended.
        self.barriers.clear();
        loop {
            let Err(error) = self.node.writer.write(self.workspace, Arc::clone(&samples)).await else { return Ok(()) };
            match error.kind {
                WriteFailureKind::RateLimited(retry_after) if Instant::now() + retry_after < self.throttle_deadline => {
                    tokio::time::sleep(retry_after).await;
                }
                WriteFailureKind::Unavailable(_) => return Err(Failure::unavailable(error)),
                WriteFailureKind::Rejected if self.is_repeat => {
                    metrics::count_write_conflict(&self.workspace.record.id);
                    return Ok(());
                }
                _ => return Err(Failure::rule(error)),
            }
        }
    }
}

/// Returns the results of a rule, and a stale marker for each series that has `ended`.
pub(super) fn rule_samples(timestamp_ms: Timestamp, samples: Vec<Sample>, ended: Vec<Labels>) -> Vec<RuleSample> {
    let stored = |Sample { labels, value }| match value {
        SampleValue::Float(value) => RuleSample { labels, timestamp_ms, value: Value::Float(value) },
        SampleValue::Histogram(histogram) => RuleSample { labels, timestamp_ms, value: Value::Histogram(histogram) },
    };
    samples.into_iter().map(stored).chain(ended.into_iter().map(|labels| RuleSample::stale_marker(labels, timestamp_ms))).collect()
}

fn is_marker(sample: &RuleSample) -> bool {
    matches!(sample.value, Value::Float(value) if is_stale(value))
}
