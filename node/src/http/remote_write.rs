//! Remote write: decode, admit and split off the reactor, route, and tell the sender what `invariants.md` C7 says.

use super::error::WriteError;
use super::extract::{ReadLimits, read_body};
use crate::access::Scope;
use crate::ingest::admit::AdmitLimits;
use crate::ingest::check_headers;
use crate::ingest::decode::{BodyLimits, Version, claimed_bytes};
use crate::ingest::known::KnownSeries;
use crate::ingest::route::{self, PartOutcome};
use crate::ingest::split::{Contents, Part, SplitRequest, SplitRules};
use crate::ingest::verdict::Rejections;
use crate::limits::leases::{self, Metered};
use crate::meta::LEVEL_QUOTAS;
use crate::meta::view::Workspace;
use crate::metrics;
use crate::node::Node;
use axum::body::Body;
use axum::http::header::CONTENT_LENGTH;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use model::ShardId;
use model::limits::{REMOTE_WRITE_COMPRESSED_BYTES_MAX, REMOTE_WRITE_DECODED_BYTES_MAX, REQUEST_BODY_TIMEOUT};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::verdict::PartVerdict;

const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a newer shard map is waited for before the shards are asked again, at first.
const MAP_PATIENCE: Duration = Duration::from_millis(100);
const MAP_PATIENCE_MAX: Duration = Duration::from_secs(2);
/// Bodies that decode to at most this are split on the reactor's thread: it takes about a millisecond, two if all series are new.
const INLINE_BYTES: usize = 1 << 20;

/// Floats, histograms and exemplars that version 2 tells its sender are stored. Those that rules drop and those of a sender that is not
/// followed count as well: Prometheus takes a success without them for a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Written {
    samples: u64,
    histograms: u64,
    exemplars: u64,
}

impl Written {
    fn add(&mut self, verdict: &PartVerdict) {
        let stored = u64::from(verdict.accepted) + u64::from(verdict.unchanged) + u64::from(verdict.deduplicated);
        self.samples += stored.saturating_sub(u64::from(verdict.histograms));
        self.histograms += u64::from(verdict.histograms);
        self.exemplars += u64::from(verdict.exemplars);
    }

    fn add_dropped(&mut self, Contents { samples, histograms, exemplars }: Contents) {
        self.samples += u64::from(samples);
        self.histograms += u64::from(histograms);
        self.exemplars += u64::from(exemplars);
    }

    fn tell(self, headers: &mut HeaderMap) {
        for (name, count) in [
            ("x-prometheus-remote-write-samples-written", self.samples),
            ("x-prometheus-remote-write-histograms-written", self.histograms),
            ("x-prometheus-remote-write-exemplars-written", self.exemplars),
        ] {
            headers.insert(HeaderName::from_static(name), HeaderValue::from(count));
        }
    }
}

/// The body of a request, compressed as it came.
#[derive(Clone)]
struct Sent {
    version: Version,
    body: Bytes,
    /// Series that the sender may write.
    writes: Scope,
}

/// Stores what one request holds, if all its series are in `writes`. Requests of version 2 are told how much of it is stored, whatever
/// the status.
pub async fn handle(node: &Node, workspace: &Arc<Workspace>, writes: &Scope, request: Request<Body>) -> Response {
    let version = match check_headers(request.headers()) {
        Ok(version) => version,
        Err(error) => return refused(error.into()),
    };
    let (mut response, written) = match store(node, workspace, version, writes, request).await {
        Ok((written, Ok(status))) => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = status;
            (response, written)
        }
        Ok((written, Err(error))) => (refused(error), written),
        Err(error) => (refused(error), Written::default()),
    };
    if version == Version::V2 {
        written.tell(response.headers_mut());
    }
    response
}

fn refused(error: WriteError) -> Response {
    metrics::count_refused_write(error.reason());
    error.into_response()
}

/// What is stored, and what the sender is told; see [`WriteError`]: that decides whether it drops or repeats the request.
async fn store(
    node: &Node,
    workspace: &Arc<Workspace>,
    version: Version,
    writes: &Scope,
    request: Request<Body>,
) -> Result<(Written, Result<StatusCode, WriteError>), WriteError> {
    node.precedence.give_way(&workspace.record.id).await;
    let (head, body) = request.into_parts();
    let limits = ReadLimits { bytes: REMOTE_WRITE_COMPRESSED_BYTES_MAX, time: REQUEST_BODY_TIMEOUT };
    let no_room = || WriteError::NoRoom { retry_after: RETRY_AFTER };
    let room = node.write_room.take(announced_bytes(&head.headers)).ok_or_else(no_room)?;
    let body = read_body(&head.headers, body, limits).await?;
    // Decoded, and once more as rows on their way to the shards.
    let decoded = claimed_bytes(&body).min(REMOTE_WRITE_DECODED_BYTES_MAX);
    let _room = node.write_room.grow(room, 2 * decoded).await.ok_or_else(no_room)?;
    // A sender drops what is refused, so only a time that a majority has reached expires anything (`invariants.md` C5); the shard judges the rest.
    let retention_ms = workspace.record.limits.retention_ms;
    let oldest_ms = node.meta.confirmed_ms().map_or(i64::MIN, |now_ms| now_ms.saturating_sub(retention_ms));
    let admit = AdmitLimits::of(&workspace.record.quotas, oldest_ms);
    let body = Sent { version, body, writes: writes.clone() };
    let id = &workspace.record.id;
    let deadline = Instant::now() + route::BUDGET;
    let (mut split, outcomes) = write_by_newest_map(node, workspace, &body, admit, deadline).await?;
    split.unlearn(&not_begun(&outcomes));
    node.known.learn(&split.learned, &split.twins);
    let (mut written, told) = conclude(id, split.rejected, &outcomes);
    if matches!(told, Err(WriteError::Unavailable { .. })) {
        // All of it comes again.
        node.leases.put_back(Metered::Samples, id, u64::from(split.samples));
    } else {
        node.leases.put_back(Metered::Samples, id, outcomes.iter().map(PartOutcome::deduplicated).sum());
        split.discarded.iter().for_each(|(reason, samples)| discard(node, id, reason, *samples));
        written.add_dropped(split.dropped);
        if split.exemplars_dropped > 0 {
            metrics::count_exemplars_dropped(id, u64::from(split.exemplars_dropped));
        }
    }
    Ok((written, told))
}

/// Splits the request by the newest shard map and writes its parts; again as long as a shard has a newer map. What was stored already is
/// met again unchanged, so that the last round's verdicts tell of the whole request, and of each sample once (`invariants.md` C8).
async fn write_by_newest_map(
    node: &Node,
    workspace: &Arc<Workspace>,
    body: &Sent,
    admit: AdmitLimits,
    deadline: Instant,
) -> Result<(SplitRequest, Vec<PartOutcome>), WriteError> {
    let mut workspace = Arc::clone(workspace);
    let mut patience = MAP_PATIENCE;
    let mut is_charged = false;
    loop {
        let split = split(node, &workspace, body.clone(), admit, Some(&node.known)).await?;
        if !std::mem::replace(&mut is_charged, true) {
            charge(node, &workspace, &split).await?;
            // The leader of the meta group may have been asked since the last lull.
            node.precedence.give_way(&workspace.record.id).await;
        }
        let outcomes = write_parts(node, &workspace, body, admit, &split, deadline).await?;
        if !outcomes.iter().any(|outcome| matches!(outcome, PartOutcome::StaleMap(_))) || Instant::now() + patience >= deadline {
            return Ok((split, outcomes));
        }
        metrics::count_ingested(&workspace.record.id, outcomes.iter().map(PartOutcome::accepted).sum());
        // While a generation is pending there is none to be had: then the shards are asked again.
        workspace = node.meta.newer_map(&workspace.record, Instant::now() + patience).await.unwrap_or(workspace);
        patience = (patience * 2).min(MAP_PATIENCE_MAX);
    }
}

/// Takes what a request brings from the workspace's ingestion rate.
async fn charge(node: &Node, workspace: &Workspace, split: &SplitRequest) -> Result<(), WriteError> {
    let SplitRequest { samples, metadata, .. } = *split;
    let Err(retry_after) = leases::take(node, &workspace.record, Metered::Samples, samples).await else { return Ok(()) };
    node.precedence.refused(&workspace.record.id);
    discard(node, &workspace.record.id, "rate_limited", samples);
    let limit = workspace.record.quotas.ingestion_rate.unwrap_or(0.0);
    Err(WriteError::RateLimited { limit, samples, metadata, retry_after })
}

/// Places in the request of series that shards did not begin because of a limit.
fn not_begun(outcomes: &[PartOutcome]) -> BTreeSet<u32> {
    let excess = |outcome: &PartOutcome| match outcome {
        PartOutcome::Final(verdict) | PartOutcome::StaleMap(verdict) => verdict.excess.as_ref().map(|excess| excess.ordinals.clone()),
        PartOutcome::NeedsLabels | PartOutcome::Unfinished { .. } => None,
    };
    outcomes.iter().filter_map(excess).flatten().collect()
}

/// Counts samples that reach no shard.
fn discard(node: &Node, workspace: &str, reason: &'static str, samples: u32) {
    metrics::count_discarded(workspace, reason, u64::from(samples));
    node.ledger.discard(workspace, reason, u64::from(samples));
}

/// Writes the parts of one split, those with unknown series once more with their labels.
async fn write_parts(
    node: &Node,
    workspace: &Arc<Workspace>,
    body: &Sent,
    admit: AdmitLimits,
    split: &SplitRequest,
    deadline: Instant,
) -> Result<Vec<PartOutcome>, WriteError> {
    let id = &workspace.record.id;
    let outcomes = route::write(node, id, &split.parts, deadline).await;
    if !outcomes.contains(&PartOutcome::NeedsLabels) {
        return Ok(outcomes);
    }
    let whole = self::split(node, workspace, body.clone(), admit, None).await?;
    let Again { parts, mut outcomes, accepted } = Again::of(&split.parts, whole.parts, outcomes);
    metrics::count_ingested(id, accepted);
    outcomes.extend(route::write(node, id, &parts, deadline).await);
    Ok(outcomes)
}

/// Bytes that the body will have, as far as its head tells.
fn announced_bytes(headers: &HeaderMap) -> usize {
    let announced = headers.get(CONTENT_LENGTH).and_then(|v| v.to_str().ok()).and_then(|v| v.parse().ok());
    announced.unwrap_or(REMOTE_WRITE_COMPRESSED_BYTES_MAX).min(REMOTE_WRITE_COMPRESSED_BYTES_MAX)
}

/// All parts of the shards that did not know a series go once more, with labels; what was stored already is met again unchanged.
///
/// What goes out a second time, and what stands of the first.
#[derive(Debug)]
struct Again {
    /// With labels.
    parts: Vec<Part>,
    /// Of the shards that nothing goes to again.
    outcomes: Vec<PartOutcome>,
    /// Samples that were accepted where parts go again: there they will be unchanged.
    accepted: u64,
}

impl Again {
    /// Parts are told by their shard and generation and not by their place: rows with labels are longer, so more parts may be needed.
    fn of(sent: &[Part], mut whole: Vec<Part>, outcomes: Vec<PartOutcome>) -> Self {
        let home = |part: &Part| (part.shard, part.generation);
        let lacking = sent.iter().zip(&outcomes).filter(|(_, outcome)| **outcome == PartOutcome::NeedsLabels);
        let lacking: BTreeSet<(ShardId, u64)> = lacking.map(|(part, _)| home(part)).collect();
        whole.retain(|part| lacking.contains(&home(part)));
        let mut again = Self { parts: whole, outcomes: Vec::new(), accepted: 0 };
        for (part, outcome) in sent.iter().zip(outcomes) {
            match outcome {
                _ if !lacking.contains(&home(part)) => again.outcomes.push(outcome),
                outcome => again.accepted += outcome.accepted(),
            }
        }
        again
    }
}

async fn split(
    node: &Node,
    workspace: &Arc<Workspace>,
    sent: Sent,
    admit: AdmitLimits,
    known: Option<&Arc<KnownSeries>>,
) -> Result<SplitRequest, WriteError> {
    let unavailable = |text: String| WriteError::Unavailable { text, retry_after: RETRY_AFTER };
    let inline = claimed_bytes(&sent.body) <= INLINE_BYTES && workspace.relabel.is_ready();
    let (workspace, splitters, known) = (Arc::clone(workspace), Arc::clone(&node.splitters), known.cloned());
    // Older binaries would write what twins send twice.
    let is_understood = node.meta.get().level >= LEVEL_QUOTAS;
    let work = move || {
        let generations = workspace.generations.as_ref().map_err(|e| unavailable(e.to_string()))?;
        let rules = SplitRules {
            known: known.as_deref(),
            required: sent.writes.sets(),
            relabel: workspace.relabel.get().map_err(|e| unavailable(e.to_string()))?,
            follows_twins: is_understood && workspace.record.service.ingest.ha_deduplication,
            ..SplitRules::new(&admit, generations, workspace.record.placement_key)
        };
        let split = splitters.with(|splitter| splitter.split(sent.version, &sent.body, &BodyLimits::default(), &rules))?;
        match &split.forbidden {
            Some(series) => Err(WriteError::Forbidden { text: forbidden(series, &sent.writes) }),
            None => Ok(split),
        }
    };
    if inline { work() } else { node.writes.run(work).await.map_err(|e| unavailable(e.to_string()))? }
}

fn forbidden(series: &str, writes: &Scope) -> String {
    format!("not authorized to perform: aps:RemoteWrite for series {series}: only series within {writes} may be written")
}

/// 204, 400 or 503 from what became of all parts, and what is stored; 202 if all of it was passed over, because another sender of the
/// same series is followed. With a part whose outcome is not known nothing is counted: the sender repeats all of it.
fn conclude(workspace: &str, mut rejected: Rejections, outcomes: &[PartOutcome]) -> (Written, Result<StatusCode, WriteError>) {
    let mut unfinished = None;
    let mut written = Written::default();
    let (mut stored, mut deduplicated) = (0, 0);
    for outcome in outcomes {
        match outcome {
            PartOutcome::Final(verdict) => {
                written.add(verdict);
                stored += u64::from(verdict.accepted) + u64::from(verdict.unchanged);
                deduplicated += u64::from(verdict.deduplicated);
                metrics::count_ingested(workspace, u64::from(verdict.accepted));
                if let Some(excess) = &verdict.excess {
                    rejected.push(excess.first_ordinal(), excess.total(), || excess.message());
                }
                if let Some(error) = &verdict.first_error {
                    rejected.push(error.ordinal, verdict.rejected_total(), || error.message());
                }
            }
            PartOutcome::Unfinished { reason } => unfinished = Some(reason.as_str()),
            PartOutcome::NeedsLabels => unfinished = Some("a shard did not take the labels of a series"),
            PartOutcome::StaleMap(_) => unfinished = Some("the shard map is being updated"),
        }
    }
    if let Some(reason) = unfinished {
        return (Written::default(), Err(WriteError::Unavailable { text: reason.to_owned(), retry_after: RETRY_AFTER }));
    }
    if deduplicated > 0 {
        metrics::count_deduplicated(workspace, deduplicated);
    }
    outcomes.iter().for_each(|outcome| count_refused(workspace, outcome));
    if !rejected.is_empty() {
        return (written, Err(WriteError::Rejected { text: rejected.body() }));
    }
    (written, Ok(if stored == 0 && deduplicated > 0 { StatusCode::ACCEPTED } else { StatusCode::NO_CONTENT }))
}

/// Counts what a shard refused for good, of a request that does not come again.
fn count_refused(workspace: &str, outcome: &PartOutcome) {
    let PartOutcome::Final(verdict) = outcome else { return };
    if verdict.exemplars_dropped > 0 {
        metrics::count_exemplars_dropped(workspace, u64::from(verdict.exemplars_dropped));
    }
    for (reason, samples) in tsdb::verdict::reasons().zip(verdict.refused()).filter(|(_, samples)| *samples > 0) {
        metrics::count_discarded(workspace, reason, u64::from(samples));
    }
}

#[cfg(test)]
mod tests;
