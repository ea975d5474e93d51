//! The entry point for live samples: memory admission, splitting, the ingestion rate, routing, retries on a stale shard map, and metering.

mod backlog;
mod election;
mod error;
mod internal;
mod memory;
mod order;
mod otlp;
mod result;
#[cfg(test)]
mod tests;

pub use crate::split::RuleSample;
pub use backlog::{ImportRight, Sender};
pub use db_client::write::OwnSample;
pub use error::{ForbiddenCause, RefusedBacklog, RejectedCause, UnavailableCause, WriteError};
pub use memory::Reservation;
pub use otlp::{Exported, OtlpRequest, write_otlp};
pub use result::{Accepted, WriteOutcome, Written};

use crate::IngestHandle;
use crate::admit::AdmitLimits;
use crate::decode::{BodyLimits, DecodeError, Version, claimed_bytes};
use crate::import::{Backlog, BacklogSelection, ImportedBacklog};
use crate::known::KnownSeries;
use crate::metrics;
use crate::otlp::{OtlpError, StaleMarker, endings, translate};
use crate::route::{self, Kind, PartOutcome, RouteError};
use crate::scrape::{Batch, BatchSlice};
use crate::split::{ShardWrite, SplitRequest, SplitRules, Splitter};
use backlog::{BacklogPlan, Circumstances};
use base::scope::Scope;
use base::span;
use bytes::Bytes;
use cluster::view::Workspace;
use db_client::scrape::RateUse;
use futures::future::BoxFuture;
use limits::leases::{self, Metered};
use memory::SplitBudget;
use model::ShardId;
use model::backoff::Backoff;
use result::conclude;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// When a sender should repeat a write that has failed for now.
pub const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a newer shard map is waited for before the shards are asked again.
const MAP_BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(2));
/// Bodies that decode to at most this are split on the reactor's thread: it takes about a millisecond, two if all series are new.
const INLINE_BYTES: usize = 1 << 20;

/// Where the samples of a write come from.
#[derive(Debug)]
pub enum Source {
    /// A remote write request.
    RemoteWrite {
        /// The protocol version.
        version: Version,
        /// The body, still compressed.
        body: Bytes,
        /// The memory of the write.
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
    /// One slot of a scraped target, from [`crate::scrape::write_batches`]. It is relabeled already, and the scope does not apply to it.
    Scrape {
        /// All samples of the slot.
        batch: Arc<Batch>,
        /// Those that are written now.
        slice: BatchSlice,
        /// The memory of the write.
        reservation: Reservation,
    },
}

impl Source {
    fn rate_use(&self) -> RateUse {
        match self {
            Self::RemoteWrite { .. } | Self::Otlp(_) => RateUse::Plain,
            Self::Rules(_) => RateUse::Borrowing,
            Self::Internal(_) | Self::StaleMarkers(_) => RateUse::Free,
            Self::Scrape { slice, .. } => slice.rate_use,
        }
    }

    /// The other sources are small, and never wait for memory.
    fn reservation(&self) -> Option<&Reservation> {
        match self {
            Self::RemoteWrite { reservation, .. } | Self::Scrape { reservation, .. } => Some(reservation),
            Self::Otlp(request) => Some(&request.reservation),
            Self::StaleMarkers(_) | Self::Internal(_) | Self::Rules(_) => None,
        }
    }

    fn kind(&self) -> Kind {
        match self {
            Self::RemoteWrite { .. } | Self::Otlp(_) | Self::StaleMarkers(_) => Kind::Write,
            Self::Internal(_) | Self::Rules(_) => Kind::Rule,
            Self::Scrape { .. } => Kind::Scrape,
        }
    }
}

/// Writes the samples of `source` to a workspace, if all its series are in `scope`.
///
/// Dropping the future leaves parts that may or may not be applied; repeating the write is safe.
pub fn write<'a>(node: &'a IngestHandle, workspace: &'a Arc<Workspace>, scope: &'a Scope, source: Source) -> BoxFuture<'a, WriteOutcome> {
    traced(node, run_stages(node, workspace, scope, source, None))
}

/// As [`write()`], for a remote write, an OTLP request or a spooled scrape, whose samples may be older than the workspace's windows.
pub fn write_from<'a>(
    node: &'a IngestHandle,
    workspace: &'a Arc<Workspace>,
    sender: Sender<'a>,
    source: Source,
) -> BoxFuture<'a, WriteOutcome> {
    traced(node, run_stages(node, workspace, sender.scope, source, Some(sender)))
}

fn traced<'a>(
    node: &'a IngestHandle,
    stages: impl Future<Output = Result<WriteOutcome, WriteError>> + Send + 'a,
) -> BoxFuture<'a, WriteOutcome> {
    let work = async move { stages.await.unwrap_or_else(WriteOutcome::failed) };
    Box::pin(node.cluster().tracer().trace("write", None, work, |outcome| outcome.result.is_ok()))
}

/// Runs the stages of a write. An error ends it before the shards have reported their results.
async fn run_stages(
    node: &IngestHandle,
    workspace: &Arc<Workspace>,
    scope: &Scope,
    source: Source,
    sender: Option<Sender<'_>>,
) -> Result<WriteOutcome, WriteError> {
    span::set_workspace(&workspace.record.id);
    let splitting = span::stage("split");
    let mut context = WriteContext::new(node, workspace, scope, &source);
    let mut split = context.split(Some(node.known())).await?;
    let backlog = match sender.map(|sender| context.plan_backlog(&split, sender)).transpose()?.flatten() {
        Some(plan) => Box::pin(context.take_backlog(&mut split, &plan)).await?.map(|backlog| (backlog, plan)),
        None => None,
    };
    drop(splitting);
    span::timed("rate_limit", context.charge(&split)).await?;
    let imported = match backlog {
        Some((backlog, plan)) => Some(span::timed("import", Box::pin(context.import(backlog, plan, &split))).await?),
        None => None,
    };
    let outcomes = span::timed("replicate", context.send_by_newest_map(&mut split)).await?;
    split.unlearn(&rejected_by_limits(&outcomes));
    node.known().learn(&split.learned, &split.twins);
    Ok(context.finish(split, outcomes, imported.as_ref()))
}

/// What the stages of one write share.
struct WriteContext<'a> {
    node: &'a IngestHandle,
    /// Replaced when a shard has a newer map.
    workspace: Arc<Workspace>,
    scope: &'a Scope,
    source: &'a Source,
    kind: Kind,
    /// The samples that are imported, and so are left out of the parts.
    backlog: Option<Arc<BacklogSelection>>,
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
        Self {
            node,
            workspace: Arc::clone(workspace),
            scope,
            source,
            kind: source.kind(),
            backlog: None,
            admit,
            deadline: route::deadline(node),
        }
    }

    /// Decides about the samples that are older than the out-of-order window, if there are any.
    fn plan_backlog(&self, split: &SplitRequest, sender: Sender<'_>) -> Result<Option<BacklogPlan>, WriteError> {
        let (cluster, workspace) = (self.node.cluster(), &self.workspace.record);
        let now_ms = cluster.time().estimate().unwrap_or_else(|_| cluster.clock().now_ms());
        let ordered_before_ms = backlog::window_start_ms(now_ms, workspace.limits.out_of_order_window_ms);
        let Some(oldest_ms) = split.oldest_ms.filter(|oldest_ms| *oldest_ms < ordered_before_ms) else { return Ok(None) };
        backlog::plan(Circumstances { meta: &cluster.meta().get(), workspace, now_ms, oldest_ms }, sender)
    }

    /// Takes the samples that are to be imported out of `split`.
    async fn take_backlog(&mut self, split: &mut SplitRequest, plan: &BacklogPlan) -> Result<Option<Backlog>, WriteError> {
        self.kind = if self.kind == Kind::Scrape { Kind::LateScrape } else { plan.live };
        let Some(range_ms) = plan.imported_ms.clone() else { return Ok(None) };
        // An import needs the labels that the series cache has left out.
        let parts: Arc<[ShardWrite]> = self.split(None).await?.parts.into();
        let selection = Arc::new(BacklogSelection { range_ms });
        self.backlog = Some(Arc::clone(&selection));
        *split = self.without_backlog(std::mem::take(split)).await?;
        let keeps_named_replicas = self.workspace.record.service.ingest.ha_keep_unmatched == Some(true);
        Ok(Some(Backlog { parts, selection, keeps_named_replicas }))
    }

    async fn without_backlog(&self, mut split: SplitRequest) -> Result<SplitRequest, WriteError> {
        let Some(selection) = self.backlog.clone() else { return Ok(split) };
        let remove = move || {
            split.samples -= selection.remove_from(&mut split.parts).map_err(malformed)?;
            Ok(split)
        };
        self.node.writes().run(remove).await?
    }

    /// Imports a backlog. The live samples in `split` have been charged, and get their full time afterwards.
    async fn import(&mut self, backlog: Backlog, plan: BacklogPlan, split: &SplitRequest) -> Result<ImportedBacklog, WriteError> {
        let imported = async {
            Box::pin(self.announce(backlog.clone())).await?;
            backlog::settle(backlog.import(self.node, &self.workspace, &plan.scope, plan.import).await, plan.import == Kind::Import)
        };
        let imported = imported.await;
        self.deadline = route::deadline(self.node);
        let refund =
            |_: &WriteError| self.node.limits().leases().put_back(Metered::Samples, &self.workspace.record.id, split.samples.into());
        imported.inspect_err(refund)
    }

    /// Decodes and validates the source, and sorts its rows by shard. The rows of `known` series have no labels.
    async fn split(&self, known: Option<&Arc<KnownSeries>>) -> Result<SplitRequest, WriteError> {
        match self.source {
            Source::RemoteWrite { version, body, reservation } => self.split_remote_write(known, *version, body, reservation).await,
            Source::Otlp(request) => loop {
                let (message, attempt, meta) = (request.message.clone(), request.attempt(), self.node.cluster().meta().get());
                let work = move |splitter: &mut Splitter, workspace: &Workspace, rules: &SplitRules<'_>| {
                    let translation = attempt.translation(&meta, &workspace.record);
                    Ok(translate(splitter, &message, &translation, rules)?)
                };
                let result = self.split_with(known, request.is_small(), work).await;
                if !matches!(result, Err(WriteError::Otlp(OtlpError::TooManySeries { .. }))) || !request.raise_budget().await? {
                    return result;
                }
            },
            Source::StaleMarkers(markers) => {
                let markers = Arc::clone(markers);
                let work =
                    move |splitter: &mut Splitter, _: &Workspace, rules: &SplitRules<'_>| Ok(endings::split(splitter, &markers, rules));
                self.split_with(None, false, work).await
            }
            Source::Scrape { batch, slice, reservation } => {
                let has_all_labels = known.is_none();
                let bytes = batch.split_bytes(slice, has_all_labels);
                reservation.grow_to(bytes).await?;
                let batch = Arc::clone(batch);
                let slice = slice.clone();
                let work = move |_: &mut Splitter, _: &Workspace, rules: &SplitRules<'_>| batch.split_slice(&slice, rules, has_all_labels);
                let split = self.split_with(None, bytes <= INLINE_BYTES, work).await?;
                reservation.claim().shrink_to(split.bytes());
                Ok(split)
            }
            Source::Internal(samples) => Ok(internal::split(&self.workspace, samples)),
            Source::Rules(samples) => internal::split_rules(&self.workspace, samples, &self.admit),
        }
    }

    /// Splits within a budget that is reserved first, and again within the measured one if that does not suffice.
    async fn split_remote_write(
        &self,
        known: Option<&Arc<KnownSeries>>,
        version: Version,
        body: &Bytes,
        reservation: &Reservation,
    ) -> Result<SplitRequest, WriteError> {
        let mut budget = SplitBudget::first(version, body, self.node.cluster().config().storage.memory_bytes);
        let mut is_small = claimed_bytes(body) <= INLINE_BYTES;
        loop {
            reservation.grow_to(budget.total_bytes()).await?;
            let input = body.clone();
            let work = move |splitter: &mut Splitter, _: &Workspace, rules: &SplitRules<'_>| {
                let rules = SplitRules { bytes_max: budget.rows_bytes, measured_bytes_max: budget.rows_bytes_max(), ..*rules };
                Ok(splitter.split(version, &input, &BodyLimits::default(), &rules)?)
            };
            match self.split_with(known, is_small, work).await {
                Err(WriteError::Decode(DecodeError::OverBudget { needed, .. })) => budget = budget.raised(needed)?,
                result => return result.inspect(|split| reservation.claim().shrink_to(body.len() + split.bytes())),
            }
            is_small = false;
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
        let reservation = self.source.reservation().cloned();
        let counts_pairs_once = node.cluster().meta().get().counts_pairs_once(&workspace.record);
        let separates_operator_shards = node.cluster().meta().get().separates_operator_shards(&workspace.record);
        let work = move || {
            let _reservation = reservation;
            let generations = workspace.generations.as_ref().map_err(|error| UnavailableCause::ShardMap(*error))?;
            let rules = SplitRules {
                known: known.as_deref(),
                required: scope.sets(),
                relabel: workspace.relabel.get().map_err(|error| UnavailableCause::RelabelRules(Box::new(error.clone())))?,
                follows_twins: workspace.record.service.ingest.ha_deduplication,
                counts_pairs_once,
                separates_operator_shards,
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
        let take = match self.source.rate_use() {
            RateUse::Plain => leases::take,
            RateUse::Borrowing => leases::take_for_rule,
            RateUse::Free => return Ok(()),
        };
        let record = &self.workspace.record;
        let SplitRequest { samples, metadata, .. } = *split;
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
            let outcomes = self.send_with_missing_labels(std::mem::take(&mut split.parts)).await?;
            if !outcomes.iter().any(|outcome| matches!(outcome, PartOutcome::StaleMap(_))) || Instant::now() + wait >= self.deadline {
                return Ok(outcomes);
            }
            metrics::count_ingested(&self.workspace.record.id, outcomes.iter().map(PartOutcome::accepted).sum());
            // While a generation is pending, there is no newer map. The shards are then asked again.
            if let Some(newer) = self.node.cluster().meta().newer_map(&self.workspace.record, Instant::now() + wait).await {
                self.workspace = newer;
            }
            wait = MAP_BACKOFF.after(wait);
            drop(std::mem::take(split));
            *split = self.without_backlog(self.split(Some(self.node.known())).await?).await?;
        }
    }

    /// Sends the parts of one split, those with unknown series once more with their labels.
    async fn send_with_missing_labels(&self, mut parts: Vec<ShardWrite>) -> Result<Vec<PartOutcome>, WriteError> {
        let outcomes = self.send(&parts).await;
        if !outcomes.contains(&PartOutcome::NeedsLabels) {
            return Ok(outcomes);
        }
        // The reservation covers only one set of rows.
        parts.iter_mut().for_each(|part| part.rows = Bytes::new());
        let whole = self.without_backlog(self.split(None).await?).await?;
        let Again { parts, mut outcomes, accepted } = Again::of(&parts, whole.parts, outcomes);
        metrics::count_ingested(&self.workspace.record.id, accepted);
        outcomes.extend(self.send(&parts).await);
        Ok(outcomes)
    }

    async fn send(&self, parts: &[ShardWrite]) -> Vec<PartOutcome> {
        let Self { node, kind, deadline, .. } = *self;
        let id = &self.workspace.record.id;
        if order::is_one_turn(parts) {
            return route::write(node, id, kind, parts, deadline).await;
        }
        let mut turns = order::Turns::new(parts);
        while let Some(next) = turns.next_parts() {
            turns.record(Box::pin(route::write(node, id, kind, &next, deadline)).await);
            if Instant::now() >= deadline {
                break;
            }
        }
        turns.finish()
    }

    /// Combines the outcomes of the parts, and meters the write.
    fn finish(&self, mut split: SplitRequest, mut outcomes: Vec<PartOutcome>, imported: Option<&ImportedBacklog>) -> WriteOutcome {
        if !self.scope.is_all() {
            outcomes.iter_mut().for_each(PartOutcome::hide_growth);
        }
        if outcomes.iter().any(|outcome| matches!(outcome, PartOutcome::Final(verdict) if verdict.excess.is_some())) {
            self.node.series_refusals().note(&self.workspace.record);
        }
        let mut outcome = conclude(&self.workspace.record.id, std::mem::take(&mut split.rejected), &outcomes);
        if let Some(imported) = imported.filter(|_| !matches!(outcome.result, Err(WriteError::Unavailable { .. }))) {
            backlog::add_imported(&mut outcome, imported);
        }
        if matches!(self.source, Source::Otlp(_)) {
            outcome.written.rejected = outcome.written.rejected.min(split.points.into());
        }
        if self.source.rate_use() != RateUse::Free {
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

/// This node has built the rows itself, so they are never malformed.
fn malformed(error: tsdb::rows::RowError) -> WriteError {
    UnavailableCause::Route(RouteError::Unavailable(error.to_string())).into()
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
