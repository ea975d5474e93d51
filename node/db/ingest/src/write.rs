//! The entry point for live samples: memory admission, splitting, the ingestion rate, routing, retries on a stale shard map, and metering.

mod error;
mod internal;
mod order;
mod otlp;
mod result;
#[cfg(test)]
mod tests;

pub use crate::split::RuleSample;
pub use db_client::write::OwnSample;
pub use error::{ForbiddenCause, RefusedBacklog, RejectedCause, UnavailableCause, WriteError};
pub use otlp::{Exported, OtlpRequest, write_otlp};
pub use result::{Accepted, WriteOutcome, Written};

use crate::IngestHandle;
use crate::admit::AdmitLimits;
use crate::decode::{BodyLimits, Version, claimed_bytes};
use crate::known::KnownSeries;
use crate::metrics;
use crate::otlp::{OtlpError, StaleMarker, endings, translate};
use crate::route::{self, PartOutcome};
use crate::scrape::Batch;
use crate::split::{ShardWrite, SplitRequest, SplitRules, Splitter};
use base::scope::Scope;
use base::span;
use bytes::Bytes;
use cluster::view::Workspace;
use futures::future::BoxFuture;
use limits::leases::{self, Metered};
use meta::LEVEL_QUOTAS;
use model::ShardId;
use model::backoff::Backoff;
use model::limits::REMOTE_WRITE_DECODED_BYTES_MAX;
use result::conclude;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a newer shard map is waited for before the shards are asked again.
const MAP_BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(2));
/// Bodies that decode to at most this are split on the reactor's thread: it takes about a millisecond, two if all series are new.
const INLINE_BYTES: usize = 1 << 20;

/// Memory that is reserved for the body of a write, until this is dropped.
#[derive(Debug)]
pub struct Reservation(OwnedSemaphorePermit);

impl Reservation {
    /// Raises the reservation to `bytes` in total, for a body of unknown length as it arrives.
    ///
    /// # Errors
    /// [`WriteError::NoRoom`] if other writes hold the memory.
    pub fn extend_to(&mut self, node: &IngestHandle, bytes: usize) -> Result<(), WriteError> {
        node.write_room().extend_to(&mut self.0, bytes).then_some(()).ok_or(WriteError::NoRoom { retry_after: RETRY_AFTER })
    }
}

/// Where the samples of a write come from.
#[derive(Debug)]
pub enum Source {
    /// A remote write request.
    RemoteWrite {
        /// The protocol version.
        version: Version,
        /// The body, still compressed.
        body: Bytes,
        /// The memory for the body, from [`reserve`].
        reservation: Reservation,
    },
    /// The points of an OTLP export request, from [`write_otlp`].
    Otlp(Arc<OtlpRequest>),
    /// The stale markers that follow from an OTLP request. Relabel rules and the ingestion rate do not apply to them.
    StaleMarkers(Arc<[StaleMarker]>),
    /// Samples that the cluster produces itself. The scope, relabel rules and the ingestion rate do not apply to them.
    Internal(Vec<OwnSample>),
    /// Results of rules, a few thousand at most. They are validated and metered; the scope and relabel rules do not apply to them.
    Rules(Arc<[RuleSample]>),
    /// One slot of a scraped target, from [`crate::scrape::write_batch`]. It is relabeled already, and the scope does not apply to it.
    Scrape(Arc<Batch>),
}

impl Source {
    fn is_metered(&self) -> bool {
        !matches!(self, Self::Internal(_) | Self::StaleMarkers(_))
    }

    /// Extends the reservation of a remote write body to what it takes decoded, and once more as rows on their way to the shards.
    async fn reserve_decoded(self, node: &IngestHandle) -> Result<Self, WriteError> {
        let Self::RemoteWrite { version, body, reservation: Reservation(room) } = self else { return Ok(self) };
        let decoded = claimed_bytes(&body).min(REMOTE_WRITE_DECODED_BYTES_MAX);
        let room = node.write_room().grow(room, 2 * decoded).await.ok_or(WriteError::NoRoom { retry_after: RETRY_AFTER })?;
        Ok(Self::RemoteWrite { version, body, reservation: Reservation(room) })
    }
}

/// Reserves memory for a body of `bytes` before it is read. A workspace over its ingestion rate waits for the others first.
///
/// # Errors
/// [`WriteError::NoRoom`] if other writes hold the memory.
pub async fn reserve(node: &IngestHandle, workspace: &Workspace, bytes: usize) -> Result<Reservation, WriteError> {
    node.limits().precedence().give_way(&workspace.record.id).await;
    node.write_room().take(bytes).map(Reservation).ok_or(WriteError::NoRoom { retry_after: RETRY_AFTER })
}

/// Writes the samples of `source` to a workspace, if all its series are in `scope`.
///
/// Dropping the future leaves parts that may or may not be applied; repeating the write is safe.
pub fn write<'a>(node: &'a IngestHandle, workspace: &'a Arc<Workspace>, scope: &'a Scope, source: Source) -> BoxFuture<'a, WriteOutcome> {
    let work = async move { run_stages(node, workspace, scope, source).await.unwrap_or_else(WriteOutcome::failed) };
    Box::pin(node.cluster().tracer().trace("write", None, work, |outcome| outcome.result.is_ok()))
}

/// Runs the stages of a write. An error ends it before the shards have reported their results.
async fn run_stages(node: &IngestHandle, workspace: &Arc<Workspace>, scope: &Scope, source: Source) -> Result<WriteOutcome, WriteError> {
    span::set_workspace(&workspace.record.id);
    let splitting = span::stage("split");
    let source = source.reserve_decoded(node).await?;
    let mut context = WriteContext::new(node, workspace, scope, &source);
    let mut split = context.split(Some(node.known())).await?;
    drop(splitting);
    span::timed("rate_limit", context.charge(&split)).await?;
    let outcomes = span::timed("replicate", context.send_by_newest_map(&mut split)).await?;
    split.unlearn(&rejected_by_limits(&outcomes));
    node.known().learn(&split.learned, &split.twins);
    Ok(context.finish(split, outcomes))
}

/// What the stages of one write share.
struct WriteContext<'a> {
    node: &'a IngestHandle,
    /// Replaced when a shard has a newer map.
    workspace: Arc<Workspace>,
    scope: &'a Scope,
    source: &'a Source,
    admit: AdmitLimits,
    deadline: Instant,
}

impl<'a> WriteContext<'a> {
    fn new(node: &'a IngestHandle, workspace: &Arc<Workspace>, scope: &'a Scope, source: &'a Source) -> Self {
        // Senders drop rejected samples, so retention is checked here only by a time that a majority has confirmed (`invariants.md` C5).
        let retention_ms = workspace.record.limits.retention_ms;
        // Just after the clocks have gone back, that time is still ahead.
        let cluster = node.cluster();
        let oldest_ms = cluster.meta().confirmed_ms().map_or(i64::MIN, |ms| ms.min(cluster.clock().now_ms()).saturating_sub(retention_ms));
        let admit = AdmitLimits::of(&workspace.record.quotas, oldest_ms);
        Self { node, workspace: Arc::clone(workspace), scope, source, admit, deadline: route::deadline(node) }
    }

    /// Decodes and validates the source, and sorts its rows by shard. The rows of `known` series have no labels.
    async fn split(&self, known: Option<&Arc<KnownSeries>>) -> Result<SplitRequest, WriteError> {
        match self.source {
            Source::RemoteWrite { version, body, .. } => {
                let (version, body, is_small) = (*version, body.clone(), claimed_bytes(body) <= INLINE_BYTES);
                let work = move |splitter: &mut Splitter, _: &Workspace, rules: &SplitRules<'_>| {
                    Ok(splitter.split(version, &body, &BodyLimits::default(), rules)?)
                };
                self.split_with(known, is_small, work).await
            }
            Source::Otlp(request) => loop {
                let (message, attempt) = (request.message.clone(), request.attempt());
                let work = move |splitter: &mut Splitter, workspace: &Workspace, rules: &SplitRules<'_>| {
                    let translation = attempt.translation(&workspace.record.service.otlp, &workspace.record.limits);
                    Ok(translate(splitter, &message, &translation, rules)?)
                };
                let result = self.split_with(known, request.is_small(), work).await;
                if !matches!(result, Err(WriteError::Otlp(OtlpError::TooManySeries { .. }))) || !request.raise_budget(self.node).await? {
                    return result;
                }
            },
            Source::StaleMarkers(markers) => {
                let markers = Arc::clone(markers);
                let work =
                    move |splitter: &mut Splitter, _: &Workspace, rules: &SplitRules<'_>| Ok(endings::split(splitter, &markers, rules));
                self.split_with(None, false, work).await
            }
            Source::Scrape(batch) => {
                let (batch, has_all_labels) = (Arc::clone(batch), known.is_none());
                let is_small = batch.split_bytes(has_all_labels) <= INLINE_BYTES;
                let work = move |_: &mut Splitter, _: &Workspace, rules: &SplitRules<'_>| batch.split(rules, has_all_labels);
                self.split_with(None, is_small, work).await
            }
            Source::Internal(samples) => Ok(internal::split(&self.workspace, samples)),
            Source::Rules(samples) => internal::split_rules(&self.workspace, samples, &self.admit),
        }
    }

    /// Runs `split` under the workspace's rules and the sender's scope; on the reactor's thread if the request `is_small`.
    async fn split_with(
        &self,
        known: Option<&Arc<KnownSeries>>,
        is_small: bool,
        split: impl FnOnce(&mut Splitter, &Workspace, &SplitRules<'_>) -> Result<SplitRequest, WriteError> + Send + 'static,
    ) -> Result<SplitRequest, WriteError> {
        let Self { node, admit, .. } = *self;
        let scope = self.scope.clone();
        let inline = is_small && self.workspace.relabel.is_ready();
        let (workspace, splitters, known) = (Arc::clone(&self.workspace), Arc::clone(node.splitters()), known.cloned());
        // Older binaries would store the samples of both HA replicas.
        let is_understood = node.cluster().meta().get().level >= LEVEL_QUOTAS;
        let work = move || {
            let generations = workspace.generations.as_ref().map_err(|error| UnavailableCause::ShardMap(*error))?;
            let rules = SplitRules {
                known: known.as_deref(),
                required: scope.sets(),
                relabel: workspace.relabel.get().map_err(|error| UnavailableCause::RelabelRules(Box::new(error.clone())))?,
                follows_twins: is_understood && workspace.record.service.ingest.ha_deduplication,
                ..SplitRules::new(&admit, generations, workspace.record.placement_key)
            };
            let split = splitters.with(|splitter| split(splitter, &workspace, &rules))?;
            match split.forbidden {
                Some(series) => Err(WriteError::Forbidden { cause: ForbiddenCause::OutOfScope { series, scope: scope.to_string() } }),
                None => Ok(split),
            }
        };
        if inline { work() } else { node.writes().run(work).await? }
    }

    /// Charges the samples of a metered source to the workspace's ingestion rate.
    async fn charge(&self, split: &SplitRequest) -> Result<(), WriteError> {
        if !self.source.is_metered() {
            return Ok(());
        }
        let record = &self.workspace.record;
        let SplitRequest { samples, metadata, .. } = *split;
        let take = if matches!(self.source, Source::Rules(_)) { leases::take_for_rule } else { leases::take };
        if let Err(retry_after) = take(self.node.limits(), record, Metered::Samples, samples).await {
            self.node.limits().precedence().refused(&record.id);
            self.discard("rate_limited", samples);
            self.node.rate_refusals().note(record);
            let limit = record.quotas.ingestion_rate.unwrap_or(0.0);
            return Err(WriteError::RateLimited { limit, samples, metadata, retry_after });
        }
        // Charging may have waited for the meta group, and other workspaces may have become busy meanwhile.
        self.node.limits().precedence().give_way(&record.id).await;
        Ok(())
    }

    /// Sends the parts of `split`. While a shard has a newer map, replaces `split` by that map and sends it again. Samples of earlier
    /// rounds count as unchanged, so the results of the last round cover each sample of the request once (`invariants.md` C8).
    async fn send_by_newest_map(&mut self, split: &mut SplitRequest) -> Result<Vec<PartOutcome>, WriteError> {
        let mut wait = MAP_BACKOFF.first();
        loop {
            let outcomes = self.send_with_missing_labels(&split.parts).await?;
            if !outcomes.iter().any(|outcome| matches!(outcome, PartOutcome::StaleMap(_))) || Instant::now() + wait >= self.deadline {
                return Ok(outcomes);
            }
            metrics::count_ingested(&self.workspace.record.id, outcomes.iter().map(PartOutcome::accepted).sum());
            // While a generation is pending, there is no newer map. The shards are then asked again.
            if let Some(newer) = self.node.cluster().meta().newer_map(&self.workspace.record, Instant::now() + wait).await {
                self.workspace = newer;
            }
            wait = MAP_BACKOFF.after(wait);
            // The reservation covers only one set of rows.
            drop(std::mem::take(split));
            *split = self.split(Some(self.node.known())).await?;
        }
    }

    /// Sends the parts of one split, those with unknown series once more with their labels.
    async fn send_with_missing_labels(&self, parts: &[ShardWrite]) -> Result<Vec<PartOutcome>, WriteError> {
        let outcomes = self.send(parts).await;
        if !outcomes.contains(&PartOutcome::NeedsLabels) {
            return Ok(outcomes);
        }
        let whole = self.split(None).await?;
        let Again { parts, mut outcomes, accepted } = Again::of(parts, whole.parts, outcomes);
        metrics::count_ingested(&self.workspace.record.id, accepted);
        outcomes.extend(self.send(&parts).await);
        Ok(outcomes)
    }

    async fn send(&self, parts: &[ShardWrite]) -> Vec<PartOutcome> {
        let Self { node, deadline, .. } = *self;
        let id = &self.workspace.record.id;
        if matches!(self.source, Source::Scrape(_)) {
            return route::write_scrape(node, id, parts, deadline).await;
        }
        if !parts.iter().any(|part| part.follows) {
            return match self.source {
                Source::Rules(_) => route::write_rule_output(node, id, parts, deadline).await,
                _ => route::write(node, id, parts, deadline).await,
            };
        }
        let mut turns = order::Turns::new(parts);
        while let Some(next) = turns.next_parts() {
            turns.record(Box::pin(route::write(node, id, &next, deadline)).await);
        }
        turns.finish()
    }

    /// Combines the outcomes of the parts, and meters the write.
    fn finish(&self, mut split: SplitRequest, mut outcomes: Vec<PartOutcome>) -> WriteOutcome {
        if !self.scope.is_all() {
            outcomes.iter_mut().for_each(PartOutcome::hide_growth);
        }
        if outcomes.iter().any(|outcome| matches!(outcome, PartOutcome::Final(verdict) if verdict.excess.is_some())) {
            self.node.series_refusals().note(&self.workspace.record);
        }
        if self.node.cluster().config().legacy.series_memory_503 && matches!(self.source, Source::RemoteWrite { .. } | Source::Otlp(_)) {
            outcomes.extend(result::lack_of_memory(&outcomes));
        }
        let mut outcome = conclude(&self.workspace.record.id, std::mem::take(&mut split.rejected), &outcomes);
        if matches!(self.source, Source::Otlp(_)) {
            outcome.written.rejected = outcome.written.rejected.min(split.points.into());
        }
        if self.source.is_metered() {
            self.meter(&split, &outcomes, &mut outcome);
        }
        WriteOutcome { findings: split.findings, ..outcome }
    }

    /// Refunds the samples that do not count towards the ingestion rate, and counts what reached no shard.
    fn meter(&self, split: &SplitRequest, outcomes: &[PartOutcome], outcome: &mut WriteOutcome) {
        let id = &self.workspace.record.id;
        if matches!(outcome.result, Err(WriteError::Unavailable { .. })) {
            // The sender will repeat the whole request.
            self.node.limits().leases().put_back(Metered::Samples, id, u64::from(split.samples));
            return;
        }
        self.node.limits().leases().put_back(Metered::Samples, id, outcomes.iter().map(PartOutcome::deduplicated).sum());
        split.discarded.iter().for_each(|(reason, samples)| self.discard(reason, *samples));
        outcome.written.add_dropped(split.dropped);
        if split.exemplars_dropped > 0 {
            metrics::count_exemplars_dropped(id, u64::from(split.exemplars_dropped));
        }
    }

    /// Counts samples that reach no shard.
    fn discard(&self, reason: &'static str, samples: u32) {
        metrics::count_discarded(&self.workspace.record.id, reason, u64::from(samples));
        self.node.limits().ledger().discard(&self.workspace.record.id, reason, u64::from(samples));
    }
}

/// Returns the positions in the request of the new series that a limit has rejected.
fn rejected_by_limits(outcomes: &[PartOutcome]) -> BTreeSet<u32> {
    let excess = |outcome: &PartOutcome| match outcome {
        PartOutcome::Final(verdict) | PartOutcome::StaleMap(verdict) => verdict.excess.as_ref().map(|excess| excess.ordinals.clone()),
        PartOutcome::NeedsLabels | PartOutcome::Unfinished(_) => None,
    };
    outcomes.iter().filter_map(excess).flatten().collect()
}

/// The second attempt after some shards did not know a series. All parts of those shards are sent again, with labels.
#[derive(Debug)]
struct Again {
    /// The parts to send.
    parts: Vec<ShardWrite>,
    /// The results of the other shards.
    outcomes: Vec<PartOutcome>,
    /// Samples that the first attempt has stored, and that the second will report as unchanged.
    accepted: u64,
}

impl Again {
    /// Matches parts by shard and not by position, because rows with labels are longer and may need more parts.
    fn of(sent: &[ShardWrite], mut whole: Vec<ShardWrite>, outcomes: Vec<PartOutcome>) -> Self {
        let lacking = sent.iter().zip(&outcomes).filter(|(_, outcome)| **outcome == PartOutcome::NeedsLabels);
        let lacking: BTreeSet<ShardId> = lacking.map(|(part, _)| part.shard).collect();
        whole.retain(|part| lacking.contains(&part.shard));
        let mut again = Self { parts: whole, outcomes: Vec::new(), accepted: 0 };
        for (part, outcome) in sent.iter().zip(outcomes) {
            match outcome {
                _ if !lacking.contains(&part.shard) => again.outcomes.push(outcome),
                outcome => again.accepted += outcome.accepted(),
            }
        }
        again
    }
}
