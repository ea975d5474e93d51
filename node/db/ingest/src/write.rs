//! The entry point for live samples: memory admission, splitting, the ingestion rate, routing, retries on a stale shard map, and metering.

mod error;
mod internal;
mod order;
mod otlp;
mod result;
#[cfg(test)]
mod tests;

pub use crate::split::RuleSample;
pub use error::WriteError;
pub use internal::OwnSample;
pub use otlp::{Exported, OtlpRequest, write_otlp};
pub use result::{Accepted, Written};

use crate::IngestHandle;
use crate::admit::AdmitLimits;
use crate::decode::{BodyLimits, Version, claimed_bytes};
use crate::known::KnownSeries;
use crate::metrics;
use crate::otlp::{OtlpError, StaleMarker, endings, translate};
use crate::route::{self, PartOutcome};
use crate::scrape::Batch;
use crate::split::{Findings, Part, SplitRequest, SplitRules, Splitter};
use base::scope::Scope;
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
}

/// Reserves memory for a body of `bytes` before it is read. A workspace over its ingestion rate waits for the others first.
///
/// # Errors
/// [`WriteError::NoRoom`] if other writes hold the memory.
pub async fn reserve(node: &IngestHandle, workspace: &Workspace, bytes: usize) -> Result<Reservation, WriteError> {
    node.precedence().give_way(&workspace.record.id).await;
    node.write_room().take(bytes).map(Reservation).ok_or(WriteError::NoRoom { retry_after: RETRY_AFTER })
}

/// Writes the samples of `source` to a workspace, if all its series are in `scope`.
///
/// Returns what is stored together with the result, because the valid samples of a rejected write stay. Dropping the future leaves
/// parts that may or may not be applied; repeating the write is safe.
pub fn write<'a>(
    node: &'a IngestHandle,
    workspace: &'a Arc<Workspace>,
    scope: &'a Scope,
    source: Source,
) -> BoxFuture<'a, (Written, Result<Accepted, WriteError>)> {
    Box::pin(async move {
        match store(node, workspace, scope, source).await {
            Ok((written, result, _)) => (written, result),
            Err(error) => (Written::default(), Err(error)),
        }
    })
}

/// The outer error means that no shard has reported a result.
async fn store(
    node: &IngestHandle,
    workspace: &Arc<Workspace>,
    scope: &Scope,
    source: Source,
) -> Result<(Written, Result<Accepted, WriteError>, Findings), WriteError> {
    let source = &match source {
        Source::RemoteWrite { version, body, reservation: Reservation(room) } => {
            // Decoded, and once more as rows on their way to the shards.
            let decoded = claimed_bytes(&body).min(REMOTE_WRITE_DECODED_BYTES_MAX);
            let room = node.write_room().grow(room, 2 * decoded).await.ok_or(WriteError::NoRoom { retry_after: RETRY_AFTER })?;
            Source::RemoteWrite { version, body, reservation: Reservation(room) }
        }
        other => other,
    };
    // Senders drop rejected samples, so retention is checked here only by a time that a majority has confirmed (`invariants.md` C5).
    let retention_ms = workspace.record.limits.retention_ms;
    // Just after the clocks have gone back, that time is still ahead.
    let oldest_ms = node.meta().confirmed_ms().map_or(i64::MIN, |ms| ms.min(node.clock().now_ms()).saturating_sub(retention_ms));
    let admit = AdmitLimits::of(&workspace.record.quotas, oldest_ms);
    let id = &workspace.record.id;
    let deadline = Instant::now() + route::BUDGET;
    let (mut split, mut outcomes) = write_by_newest_map(node, workspace, (source, scope), admit, deadline).await?;
    if !scope.is_all() {
        outcomes.iter_mut().for_each(PartOutcome::hide_growth);
    }
    split.unlearn(&rejected_by_limits(&outcomes));
    node.known().learn(&split.learned, &split.twins);
    if node.config().legacy.series_memory_503 && matches!(source, Source::RemoteWrite { .. } | Source::Otlp(_)) {
        outcomes.extend(result::lack_of_memory(&outcomes));
    }
    let (mut written, result) = conclude(id, split.rejected, &outcomes);
    if matches!(source, Source::Otlp(_)) {
        written.rejected = written.rejected.min(split.points.into());
    }
    if !source.is_metered() {
        return Ok((written, result, split.findings));
    }
    if matches!(result, Err(WriteError::Unavailable { .. })) {
        // The sender will repeat the whole request.
        node.leases().put_back(Metered::Samples, id, u64::from(split.samples));
    } else {
        node.leases().put_back(Metered::Samples, id, outcomes.iter().map(PartOutcome::deduplicated).sum());
        split.discarded.iter().for_each(|(reason, samples)| discard(node, id, reason, *samples));
        written.add_dropped(split.dropped);
        if split.exemplars_dropped > 0 {
            metrics::count_exemplars_dropped(id, u64::from(split.exemplars_dropped));
        }
    }
    Ok((written, result, split.findings))
}

/// Splits the request and writes its parts, and repeats that while a shard has a newer map. Samples of earlier rounds count as unchanged,
/// so the results of the last round cover each sample of the request once (`invariants.md` C8).
async fn write_by_newest_map(
    node: &IngestHandle,
    workspace: &Arc<Workspace>,
    (source, scope): (&Source, &Scope),
    admit: AdmitLimits,
    deadline: Instant,
) -> Result<(SplitRequest, Vec<PartOutcome>), WriteError> {
    let mut workspace = Arc::clone(workspace);
    let mut wait = MAP_BACKOFF.first();
    let mut is_charged = !source.is_metered();
    loop {
        let split = split(node, &workspace, (source, scope), admit, Some(node.known())).await?;
        if !std::mem::replace(&mut is_charged, true) {
            charge(node, &workspace, &split).await?;
            // Charging may have waited for the meta group, and other workspaces may have become busy meanwhile.
            node.precedence().give_way(&workspace.record.id).await;
        }
        let outcomes = write_parts(node, &workspace, (source, scope), admit, &split, deadline).await?;
        if !outcomes.iter().any(|outcome| matches!(outcome, PartOutcome::StaleMap(_))) || Instant::now() + wait >= deadline {
            return Ok((split, outcomes));
        }
        metrics::count_ingested(&workspace.record.id, outcomes.iter().map(PartOutcome::accepted).sum());
        // While a generation is pending, there is no newer map. The shards are then asked again.
        workspace = node.meta().newer_map(&workspace.record, Instant::now() + wait).await.unwrap_or(workspace);
        wait = MAP_BACKOFF.after(wait);
    }
}

/// Charges the samples of a request to the workspace's ingestion rate.
async fn charge(node: &IngestHandle, workspace: &Workspace, split: &SplitRequest) -> Result<(), WriteError> {
    let SplitRequest { samples, metadata, .. } = *split;
    let Err(retry_after) = leases::take(node, &workspace.record, Metered::Samples, samples).await else { return Ok(()) };
    node.precedence().refused(&workspace.record.id);
    discard(node, &workspace.record.id, "rate_limited", samples);
    let limit = workspace.record.quotas.ingestion_rate.unwrap_or(0.0);
    Err(WriteError::RateLimited { limit, samples, metadata, retry_after })
}

/// Returns the positions in the request of the new series that a limit has rejected.
fn rejected_by_limits(outcomes: &[PartOutcome]) -> BTreeSet<u32> {
    let excess = |outcome: &PartOutcome| match outcome {
        PartOutcome::Final(verdict) | PartOutcome::StaleMap(verdict) => verdict.excess.as_ref().map(|excess| excess.ordinals.clone()),
        PartOutcome::NeedsLabels | PartOutcome::Unfinished(_) => None,
    };
    outcomes.iter().filter_map(excess).flatten().collect()
}

/// Counts samples that reach no shard.
fn discard(node: &IngestHandle, workspace: &str, reason: &'static str, samples: u32) {
    metrics::count_discarded(workspace, reason, u64::from(samples));
    node.ledger().discard(workspace, reason, u64::from(samples));
}

/// Writes the parts of one split, those with unknown series once more with their labels.
async fn write_parts(
    node: &IngestHandle,
    workspace: &Arc<Workspace>,
    (source, scope): (&Source, &Scope),
    admit: AdmitLimits,
    split: &SplitRequest,
    deadline: Instant,
) -> Result<Vec<PartOutcome>, WriteError> {
    let id = &workspace.record.id;
    let outcomes = send(node, id, source, &split.parts, deadline).await;
    if !outcomes.contains(&PartOutcome::NeedsLabels) {
        return Ok(outcomes);
    }
    let whole = self::split(node, workspace, (source, scope), admit, None).await?;
    let Again { parts, mut outcomes, accepted } = Again::of(&split.parts, whole.parts, outcomes);
    metrics::count_ingested(id, accepted);
    outcomes.extend(send(node, id, source, &parts, deadline).await);
    Ok(outcomes)
}

async fn send(node: &IngestHandle, workspace: &str, source: &Source, parts: &[Part], deadline: Instant) -> Vec<PartOutcome> {
    if matches!(source, Source::Scrape(_)) {
        return route::write_scrape(node, workspace, parts, deadline).await;
    }
    if !parts.iter().any(|part| part.follows) {
        return route::write(node, workspace, parts, deadline).await;
    }
    let mut turns = order::Turns::new(parts);
    while let Some(next) = turns.next_parts() {
        turns.record(Box::pin(route::write(node, workspace, &next, deadline)).await);
    }
    turns.finish()
}

/// The second attempt after some shards did not know a series. All parts of those shards are sent again, with labels.
#[derive(Debug)]
struct Again {
    /// The parts to send.
    parts: Vec<Part>,
    /// The results of the other shards.
    outcomes: Vec<PartOutcome>,
    /// Samples that the first attempt has stored, and that the second will report as unchanged.
    accepted: u64,
}

impl Again {
    /// Matches parts by shard and not by position, because rows with labels are longer and may need more parts.
    fn of(sent: &[Part], mut whole: Vec<Part>, outcomes: Vec<PartOutcome>) -> Self {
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

async fn split(
    node: &IngestHandle,
    workspace: &Arc<Workspace>,
    (source, scope): (&Source, &Scope),
    admit: AdmitLimits,
    known: Option<&Arc<KnownSeries>>,
) -> Result<SplitRequest, WriteError> {
    match source {
        Source::RemoteWrite { version, body, .. } => {
            let (version, body, is_small) = (*version, body.clone(), claimed_bytes(body) <= INLINE_BYTES);
            let work = move |splitter: &mut Splitter, _: &Workspace, rules: &SplitRules<'_>| {
                Ok(splitter.split(version, &body, &BodyLimits::default(), rules)?)
            };
            split_with(node, (workspace, scope), admit, known, is_small, work).await
        }
        Source::Otlp(request) => loop {
            let (message, attempt) = (request.message.clone(), request.attempt());
            let work = move |splitter: &mut Splitter, workspace: &Workspace, rules: &SplitRules<'_>| {
                Ok(translate(splitter, &message, &attempt.translation(&workspace.record.service.otlp, &workspace.record.limits), rules)?)
            };
            let result = split_with(node, (workspace, scope), admit, known, request.is_small(), work).await;
            if !matches!(result, Err(WriteError::Otlp(OtlpError::TooManySeries { .. }))) || !request.raise_budget(node).await? {
                return result;
            }
        },
        Source::StaleMarkers(markers) => {
            let markers = Arc::clone(markers);
            let work = move |splitter: &mut Splitter, _: &Workspace, rules: &SplitRules<'_>| Ok(endings::split(splitter, &markers, rules));
            split_with(node, (workspace, scope), admit, None, false, work).await
        }
        Source::Scrape(batch) => {
            let (batch, has_all_labels) = (Arc::clone(batch), known.is_none());
            let is_small = batch.split_bytes(has_all_labels) <= INLINE_BYTES;
            let work = move |_: &mut Splitter, _: &Workspace, rules: &SplitRules<'_>| batch.split(rules, has_all_labels);
            split_with(node, (workspace, scope), admit, None, is_small, work).await
        }
        Source::Internal(samples) => Ok(internal::split(workspace, samples)),
        Source::Rules(samples) => internal::split_rules(workspace, samples, &admit),
    }
}

/// Runs `split` under the workspace's rules and the sender's scope; on the reactor's thread if the request `is_small`.
async fn split_with(
    node: &IngestHandle,
    (workspace, scope): (&Arc<Workspace>, &Scope),
    admit: AdmitLimits,
    known: Option<&Arc<KnownSeries>>,
    is_small: bool,
    split: impl FnOnce(&mut Splitter, &Workspace, &SplitRules<'_>) -> Result<SplitRequest, WriteError> + Send + 'static,
) -> Result<SplitRequest, WriteError> {
    let unavailable = |text: String| WriteError::Unavailable { text, retry_after: RETRY_AFTER };
    let scope = scope.clone();
    let inline = is_small && workspace.relabel.is_ready();
    let (workspace, splitters, known) = (Arc::clone(workspace), Arc::clone(node.splitters()), known.cloned());
    // Older binaries would store the samples of both HA replicas.
    let is_understood = node.meta().get().level >= LEVEL_QUOTAS;
    let work = move || {
        let generations = workspace.generations.as_ref().map_err(|e| unavailable(e.to_string()))?;
        let rules = SplitRules {
            known: known.as_deref(),
            required: scope.sets(),
            relabel: workspace.relabel.get().map_err(|e| unavailable(e.to_string()))?,
            follows_twins: is_understood && workspace.record.service.ingest.ha_deduplication,
            ..SplitRules::new(&admit, generations, workspace.record.placement_key)
        };
        let split = splitters.with(|splitter| split(splitter, &workspace, &rules))?;
        match &split.forbidden {
            Some(series) => Err(WriteError::Forbidden { text: forbidden(series, &scope) }),
            None => Ok(split),
        }
    };
    if inline { work() } else { node.writes().run(work).await.map_err(|e| unavailable(e.to_string()))? }
}

fn forbidden(series: &str, writes: &Scope) -> String {
    format!("not authorized to perform: aps:RemoteWrite for series {series}: only series within {writes} may be written")
}
