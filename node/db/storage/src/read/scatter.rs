//! Sends a read to every shard that may hold an answer and gathers what they found.
//!
//! A shard is read from this node's own replica when there is one (behind the leader's read barrier), else from another along its [`Route`].
//! A shard that cannot answer within the deadline fails the read: never silently partial. See [`stale`] for the exception.

use super::changes::ShardChanges;
use super::fragment_service::{COPIES, Found, ReadError, ReadKind, ReadSpec, read_local};
use super::frames::FrameReader;
use super::route::Route;
use super::stale::{self, ShardRead};
use crate::StorageHandle;
use base::span::{self, StageSite};
use cluster::peers::{header, request};
use cluster::view::Workspace;
use futures::future::{BoxFuture, try_join_all};
use meta::state::WorkspaceRecord;
use model::backoff::Backoff;
use model::{MatchOp, Matcher, ShardId, StoreId, WorkspaceId};
use promql::EvalError;
use proto::node::node_rpc_client::NodeRpcClient;
use proto::node::{Matcher as WireMatcher, MatcherSet, ReadFrame, ReadRequest, matcher, read_request};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::Channel;
use tsdb::duplicates::Duplicates;

const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_millis(500));
/// After so many attempts every replica was asked, also where this node has one, which takes every other.
const KEYLESS_ATTEMPTS: usize = 6;
/// Bytes of a sample in a frame.
const SAMPLE_BYTES: u64 = 16;
/// The metadata of a status that holds the memory limit that a read exceeded.
const MEMORY_LIMIT_KEY: &str = "flotilla-memory-limit";
/// The metadata of a status that tells which error of the cold tier it is.
const COLD_KEY: &str = "flotilla-cold";

/// Reads `spec` from all shards of `workspace` whose generations meet its time range; one entry of the answer per shard. Begins again
/// by a newer shard map where a shard has one, unless the read asks for changes: what is known by an older map is of no use then.
///
/// # Errors
/// The first error of any shard, once its retries are spent.
pub async fn scatter(
    node: &StorageHandle,
    workspace: &WorkspaceRecord,
    spec: ReadSpec,
    deadline: Instant,
    cancelled: &Arc<AtomicBool>,
) -> Result<Vec<Found>, ReadError> {
    if spec.memory.is_some() {
        return read_once(node, workspace, spec, deadline, cancelled).await;
    }
    let attempt = |claim| {
        let spec = ReadSpec { memory: Some(claim), gathered: Arc::default(), ..spec.clone() };
        read_once(node, workspace, spec, deadline, cancelled)
    };
    Ok(node.admit_read(false).run(deadline, attempt).await?.0)
}

async fn read_once(
    node: &StorageHandle,
    workspace: &WorkspaceRecord,
    mut spec: ReadSpec,
    deadline: Instant,
    cancelled: &Arc<AtomicBool>,
) -> Result<Vec<Found>, ReadError> {
    if matches!(spec.kind, ReadKind::Cardinality { .. }) {
        spec.duplicates = Arc::new(Box::pin(super::duplicates::find(node, workspace, &spec, deadline, cancelled)).await?);
    }
    read_shards(node, workspace, spec, deadline, cancelled).await
}

pub(super) async fn read_shards(
    node: &StorageHandle,
    workspace: &WorkspaceRecord,
    mut spec: ReadSpec,
    deadline: Instant,
    cancelled: &Arc<AtomicBool>,
) -> Result<Vec<Found>, ReadError> {
    let mut newest: Option<Arc<Workspace>> = None;
    loop {
        let workspace = newest.as_deref().map_or(workspace, |newest| &newest.record);
        spec.known_revision = workspace.decided_rev;
        let shards = shards_in_range(workspace, spec.start_ms, spec.end_ms);
        let reads = shards.into_iter().map(|shard| read_or_substitute(node, &workspace.id, shard, &spec, deadline, cancelled));
        match try_join_all(reads).await {
            Err(ReadError::StaleMap { shard }) if !matches!(spec.kind, ReadKind::Changes) => {
                newest = Some(newer_map(node, workspace, shard, deadline).await?);
            }
            outcome => return Ok(outcome?.into_iter().flatten().collect()),
        }
    }
}

/// Waits for a newer shard map than that of `known`, after `shard` has reported one.
///
/// # Errors
/// None arrives by the deadline, or the meta group has no majority.
pub async fn newer_map(
    node: &StorageHandle,
    known: &WorkspaceRecord,
    shard: ShardId,
    deadline: Instant,
) -> Result<Arc<Workspace>, ReadError> {
    let newer = node.cluster().while_majority(ShardId::META, Box::pin(node.cluster().meta().newer_map(known, deadline))).await;
    newer.map_err(|lost| stale::unavailable(shard, &lost))?.ok_or(ReadError::StaleMap { shard })
}

/// Shards of every generation that covers some of `[start_ms, end_ms]`.
pub fn shards_in_range(workspace: &WorkspaceRecord, start_ms: i64, end_ms: i64) -> BTreeSet<ShardId> {
    let mut shards = BTreeSet::new();
    for (i, generation) in workspace.generations.iter().enumerate() {
        let until_ms = workspace.generations.get(i + 1).map_or(i64::MAX, |next| next.from_ms - 1);
        if generation.from_ms <= end_ms && until_ms >= start_ms {
            shards.extend(generation.shards.iter().copied().map(ShardId));
        }
    }
    shards
}

async fn read_or_substitute(
    node: &StorageHandle,
    workspace: &str,
    shard: ShardId,
    spec: &ReadSpec,
    deadline: Instant,
    cancelled: &Arc<AtomicBool>,
) -> Result<Option<Found>, ReadError> {
    let current = Box::pin(read_shard(node, workspace, shard, spec.clone(), deadline, Arc::clone(cancelled)));
    let substitute = |store| async move {
        let unconfirmed = ReadSpec { skips_barrier: true, ..spec.clone() };
        let result = match stale::local_replica(node, shard, store) {
            Some(local) => read_local(node, local, unconfirmed, deadline, Arc::clone(cancelled)).await,
            None => read_from(node, workspace, shard, store, &unconfirmed, deadline).await,
        };
        result.inspect_err(|error| spec.memory.iter().for_each(|claim| claim.note_error(error)))
    };
    let read = ShardRead { node, workspace, shard, known_revision: spec.known_revision, stale_reads: spec.stale_reads.as_deref() };
    read.run(current, |store| Box::pin(substitute(store))).await
}

async fn read_shard(
    node: &StorageHandle,
    workspace: &str,
    shard: ShardId,
    spec: ReadSpec,
    deadline: Instant,
    cancelled: Arc<AtomicBool>,
) -> Result<Found, ReadError> {
    let mut route = Route::new(node, shard, spec.start_ms, spec.memory.as_ref());
    for attempt in 0.. {
        let until = spec.memory.as_ref().map_or_else(|| attempt_deadline(deadline), |claim| claim.replica_deadline(deadline));
        let result = match node.answering(shard) {
            // Every other attempt asks elsewhere: the own replica may be the one that is cut off.
            Some(local) if attempt % 2 == 0 => read_local(node, local, spec.clone(), until, Arc::clone(&cancelled)).await,
            _ => read_remote(node, workspace, shard, &spec, &mut route, until).await,
        };
        let Err(error) = result else { return result };
        if let Some(claim) = &spec.memory {
            claim.note_error(&error);
        }
        wait_to_retry(node, workspace, error, attempt, deadline).await?;
    }
    Err(ReadError::Cancelled)
}

/// Waits before a shard is asked again after `error`. The first attempt is number 0.
///
/// # Errors
/// Another attempt cannot succeed, and the read would only hold its query slot: the error is final, the deadline is near, the keys of the
/// workspace are unavailable, or the shard no longer exists.
pub async fn wait_to_retry(
    node: &StorageHandle,
    workspace: &str,
    error: ReadError,
    attempt: usize,
    deadline: Instant,
) -> Result<(), ReadError> {
    let ReadError::Unavailable { shard, .. } = error else { return Err(error) };
    let backoff = BACKOFF.nth(attempt);
    let is_locked = attempt >= KEYLESS_ATTEMPTS && node.keys().is_out_of_reach(&WorkspaceId::new(workspace));
    if is_locked || Instant::now() + backoff >= deadline {
        return Err(error);
    }
    tokio::time::sleep(backoff).await;
    if node.cluster().meta().get().record(shard).is_none() {
        return Err(ReadError::Unavailable { shard, reason: "its workspace was deleted, or all its samples have expired".to_owned() });
    }
    Ok(())
}

/// One attempt may not eat the whole deadline: a replica that hangs is left for another.
pub fn attempt_deadline(deadline: Instant) -> Instant {
    deadline.min(Instant::now() + Duration::from_secs(5).max(deadline.saturating_duration_since(Instant::now()) / 2))
}

async fn read_remote(
    node: &StorageHandle,
    workspace: &str,
    shard: ShardId,
    spec: &ReadSpec,
    route: &mut Route<'_>,
    deadline: Instant,
) -> Result<Found, ReadError> {
    // Without another replica, this node's RPC service reports why its own cannot be read.
    let store = route.next_store().unwrap_or(node.cluster().store_id());
    let ask = |store| open(node, workspace, shard, store, spec, deadline);
    receive(node, shard, route.respond(store, ask(store), ask).await?, spec, deadline).await
}

/// Reads from the replica of one store.
///
/// # Errors
/// See [`ReadError`].
pub(crate) async fn read_from(
    node: &StorageHandle,
    workspace: &str,
    shard: ShardId,
    store: StoreId,
    spec: &ReadSpec,
    deadline: Instant,
) -> Result<Found, ReadError> {
    receive(node, shard, open(node, workspace, shard, store, spec, deadline).await?, spec, deadline).await
}

/// The response of a replica that has found its answer.
struct Response {
    store: StoreId,
    frames: tonic::Streaming<ReadFrame>,
}

fn open<'a>(
    node: &'a StorageHandle,
    workspace: &'a str,
    shard: ShardId,
    store: StoreId,
    spec: &'a ReadSpec,
    deadline: Instant,
) -> BoxFuture<'a, Result<Response, ReadError>> {
    Box::pin(async move {
        let _stage = span::stage_at("remote_read", StageSite { node: store, shard });
        let mut client = client_of(node, shard, store)?;
        let left = deadline.saturating_duration_since(Instant::now());
        let message = to_wire(node, workspace, shard, spec, left);
        let response = async { client.read(request(message, left)).await.map_err(|status| error_of(shard, &status)) };
        Ok(Response { store, frames: wait_for(node, shard, store, deadline, response).await?.into_inner() })
    })
}

/// Returns a client of the node of `store`, for a read of `shard`.
///
/// # Errors
/// [`ReadError::Unavailable`] if the store is not known, or its address is invalid.
pub fn client_of(node: &StorageHandle, shard: ShardId, store: StoreId) -> Result<NodeRpcClient<Channel>, ReadError> {
    let unavailable = |reason: String| ReadError::Unavailable { shard, reason };
    let meta = node.cluster().meta().get();
    let record = meta.stores.get(&store.0).ok_or_else(|| unavailable(format!("store {store} is not known")))?;
    node.cluster().peers().client(&record.report.rpc_address).map_err(|error| unavailable(error.to_string()))
}

/// Waits for `response` from the replica on `store`, until the deadline and while that store answers pings.
///
/// # Errors
/// The error of `response`, or [`ReadError::Unavailable`] if there is none in time.
pub async fn wait_for<T>(
    node: &StorageHandle,
    shard: ShardId,
    store: StoreId,
    deadline: Instant,
    response: impl Future<Output = Result<T, ReadError>>,
) -> Result<T, ReadError> {
    let unavailable = |reason: String| Err(ReadError::Unavailable { shard, reason });
    let result = match tokio::time::timeout_at(deadline, node.cluster().while_heard(store, response)).await {
        Ok(Some(result)) => result,
        Ok(None) => unavailable(format!("store {store} hangs")),
        Err(_) => unavailable(format!("store {store} did not respond in time")),
    };
    // The next attempt of a read that needs the cold store should go to the same replica, which caches the blocks.
    if result.as_ref().is_err_and(|error| !matches!(error, ReadError::NeedsDownload | ReadError::Cold { .. } | ReadError::ColdLimit { .. }))
    {
        node.leaders().note(shard, None);
    }
    result
}

async fn receive(node: &StorageHandle, shard: ShardId, response: Response, spec: &ReadSpec, deadline: Instant) -> Result<Found, ReadError> {
    let Response { store, frames: mut stream } = response;
    let frames = async {
        let mut frames = Vec::new();
        while let Some(frame) = stream.message().await.map_err(|status| error_of(shard, &status))? {
            // Samples make up nearly all of a frame.
            let samples = frame.payload.len() as u64 / SAMPLE_BYTES;
            if let ReadKind::Samples { samples_max } = spec.kind
                && spec.gathered.fetch_add(samples, Ordering::Relaxed) + samples > samples_max
            {
                return Err(ReadError::TooManySamples);
            }
            spec.hold(COPIES * frame.payload.len()).map_err(|error| error_of(shard, &status_of(&error)))?;
            frames.push(frame.payload);
        }
        Ok(frames)
    };
    let frames = wait_for(node, shard, store, deadline, frames).await?;
    gather(&spec.kind, &frames).map_err(|e| ReadError::Storage { shard, reason: e.to_string() })
}

fn gather(kind: &ReadKind, frames: &[bytes::Bytes]) -> Result<Found, tsdb::rows::RowError> {
    let mut found = match kind {
        ReadKind::Changes => return ShardChanges::read(&frames.concat()).map(Found::Changes),
        ReadKind::Cardinality { .. } | ReadKind::MovedSeries | ReadKind::DayVolume => return Ok(Found::Cardinality(frames.concat())),
        ReadKind::SeriesSample => return series_sample(&frames.concat()),
        ReadKind::Samples { .. } => Found::Samples(Vec::new()),
        ReadKind::Series => Found::Series(Vec::new()),
        ReadKind::LabelNames | ReadKind::LabelValues { .. } => Found::Texts(Vec::new()),
        ReadKind::Exemplars => Found::Exemplars(Vec::new()),
        ReadKind::Metadata { .. } => Found::Metadata(Vec::new()),
    };
    for frame in frames {
        let mut reader = FrameReader::new(frame);
        while !reader.is_done() {
            match &mut found {
                Found::Samples(series) => series.push(reader.samples()?),
                Found::Series(series) => series.push(reader.series()?),
                Found::Changes(_) | Found::Cardinality(_) | Found::SeriesSample { .. } => unreachable!("they were read above"),
                Found::Exemplars(series) => series.push(reader.exemplars()?),
                Found::Metadata(families) => families.push(reader.family()?),
                Found::Texts(texts) => texts.push(reader.text()?.to_owned()),
            }
        }
    }
    Ok(found)
}

fn series_sample(frame: &[u8]) -> Result<Found, tsdb::rows::RowError> {
    let mut reader = FrameReader::new(frame);
    let of = reader.text()?.parse().map_err(|_| tsdb::rows::RowError { offset: 0, detail: "number of series" })?;
    let mut series = Vec::new();
    while !reader.is_done() {
        series.push(reader.series()?);
    }
    Ok(Found::SeriesSample { series, of })
}

/// The status code by which a replica's node tells why it did not answer.
#[must_use]
pub fn status_of(error: &ReadError) -> tonic::Status {
    let code = match error {
        ReadError::Unavailable { .. } | ReadError::MemoryBusy | ReadError::OverBudget(EvalError::Cancelled) => tonic::Code::Unavailable,
        ReadError::NeedsDownload | ReadError::Cold { .. } | ReadError::ColdLimit { .. } => tonic::Code::Unavailable,
        ReadError::StaleMap { .. } => tonic::Code::FailedPrecondition,
        ReadError::TooManySamples | ReadError::OverBudget(_) => tonic::Code::ResourceExhausted,
        ReadError::Cancelled => tonic::Code::Cancelled,
        ReadError::Unsupported { .. } => tonic::Code::Unimplemented,
        ReadError::Storage { .. } | ReadError::BadAnswer { .. } => tonic::Code::DataLoss,
    };
    let mut status = tonic::Status::new(code, error.to_string());
    if let ReadError::OverBudget(EvalError::TooManyBytes { limit_bytes }) = error {
        status.metadata_mut().insert(MEMORY_LIMIT_KEY, (*limit_bytes).into());
    }
    let cold = match error {
        ReadError::NeedsDownload => "download",
        ReadError::Cold { .. } => "store",
        ReadError::ColdLimit { .. } => "limit",
        _ => return status,
    };
    status.metadata_mut().insert(COLD_KEY, tonic::metadata::MetadataValue::from_static(cold));
    status
}

/// Turns the status of a failed read RPC into an error.
#[must_use]
pub fn error_of(shard: ShardId, status: &tonic::Status) -> ReadError {
    if let Some(limit_bytes) = status.metadata().get(MEMORY_LIMIT_KEY).and_then(|limit| limit.to_str().ok()?.parse().ok()) {
        return ReadError::OverBudget(EvalError::TooManyBytes { limit_bytes });
    }
    match status.metadata().get(COLD_KEY).and_then(|kind| kind.to_str().ok()) {
        Some("download") => return ReadError::NeedsDownload,
        Some("store") => return ReadError::Cold { reason: status.message().to_owned() },
        Some("limit") => return ReadError::ColdLimit { reason: status.message().to_owned() },
        _ => {}
    }
    match status.code() {
        tonic::Code::FailedPrecondition => ReadError::StaleMap { shard },
        tonic::Code::Unimplemented => ReadError::Unsupported { shard },
        // The connection itself says so too, of streams: what a node says has no cause beneath it.
        tonic::Code::ResourceExhausted if std::error::Error::source(status).is_none() => ReadError::TooManySamples,
        tonic::Code::DataLoss => ReadError::Storage { shard, reason: status.message().to_owned() },
        _ => ReadError::Unavailable { shard, reason: status.message().to_owned() },
    }
}

fn to_wire(node: &StorageHandle, workspace: &str, shard: ShardId, spec: &ReadSpec, left: Duration) -> ReadRequest {
    let mut message = ReadRequest {
        header: Some(header(&node.cluster().cluster_id(), node.cluster().store_id().0, left)),
        workspace: workspace.to_owned(),
        shard: shard.0,
        known_revision: spec.known_revision,
        matcher_sets: sets_to_wire(&spec.matcher_sets),
        start_ms: spec.start_ms,
        end_ms: spec.end_ms,
        limit: spec.limit.map_or(0, |l| l as u64),
        ticket: spec.memory.as_ref().map(|claim| claim.ticket().into()),
        skips_barrier: spec.skips_barrier,
        carries_after: spec.carries_after,
        ..ReadRequest::default()
    };
    let kind = match &spec.kind {
        ReadKind::Samples { samples_max } => {
            message.samples_max = *samples_max;
            read_request::Kind::Samples
        }
        ReadKind::Series => read_request::Kind::Series,
        ReadKind::SeriesSample => read_request::Kind::SeriesSample,
        ReadKind::LabelNames => read_request::Kind::LabelNames,
        ReadKind::LabelValues { label } => {
            message.label.clone_from(label);
            read_request::Kind::LabelValues
        }
        ReadKind::Changes => read_request::Kind::Changes,
        ReadKind::Exemplars => read_request::Kind::Exemplars,
        ReadKind::Metadata { family } => {
            // A family always has a name.
            message.label = family.clone().unwrap_or_default();
            read_request::Kind::Metadata
        }
        ReadKind::Cardinality { shards, label } => {
            message.label = label.clone().unwrap_or_default();
            message.shards = *shards as u64;
            message.duplicates = spec.duplicates.get(&shard).map(|duplicates| duplicates.encode().into());
            read_request::Kind::Cardinality
        }
        ReadKind::MovedSeries => read_request::Kind::MovedSeries,
        ReadKind::DayVolume => read_request::Kind::DayVolume,
    };
    message.set_kind(kind);
    message
}

/// Sets of matchers as they travel.
#[must_use]
pub fn sets_to_wire(sets: &[Vec<Matcher>]) -> Vec<MatcherSet> {
    sets.iter().map(|set| MatcherSet { matchers: set.iter().map(matcher_to_wire).collect() }).collect()
}

fn matcher_to_wire(m: &Matcher) -> WireMatcher {
    let op = match m.op {
        MatchOp::Equal => matcher::Op::Equal,
        MatchOp::NotEqual => matcher::Op::NotEqual,
        MatchOp::Regex => matcher::Op::Regex,
        MatchOp::NotRegex => matcher::Op::NotRegex,
    };
    WireMatcher { op: op.into(), name: m.name.clone(), value: m.value.clone() }
}

/// Reads what [`sets_to_wire`] wrote.
///
/// # Errors
/// A matcher is not one.
#[allow(clippy::result_large_err)]
pub fn sets_from_wire(sets: &[MatcherSet]) -> Result<Vec<Vec<Matcher>>, tonic::Status> {
    let matcher = |m: &WireMatcher| {
        let op = match m.op() {
            matcher::Op::Equal => MatchOp::Equal,
            matcher::Op::NotEqual => MatchOp::NotEqual,
            matcher::Op::Regex => MatchOp::Regex,
            matcher::Op::NotRegex => MatchOp::NotRegex,
        };
        Matcher::new(m.name.as_str(), op, m.value.as_str()).map_err(|e| tonic::Status::invalid_argument(e.to_string()))
    };
    sets.iter().map(|set| set.matchers.iter().map(matcher).collect()).collect()
}

/// Reads a request of another node.
///
/// # Errors
/// A matcher is not one.
pub fn from_wire(request: &ReadRequest) -> Result<ReadSpec, tonic::Status> {
    let matcher_sets = sets_from_wire(&request.matcher_sets)?;
    let kind = match request.kind() {
        read_request::Kind::Samples => ReadKind::Samples { samples_max: request.samples_max },
        read_request::Kind::Series => ReadKind::Series,
        read_request::Kind::SeriesSample => ReadKind::SeriesSample,
        read_request::Kind::LabelNames => ReadKind::LabelNames,
        read_request::Kind::LabelValues => ReadKind::LabelValues { label: request.label.clone() },
        read_request::Kind::Changes => ReadKind::Changes,
        read_request::Kind::Exemplars => ReadKind::Exemplars,
        read_request::Kind::Metadata => ReadKind::Metadata { family: Some(request.label.clone()).filter(|family| !family.is_empty()) },
        read_request::Kind::MovedSeries => ReadKind::MovedSeries,
        read_request::Kind::DayVolume => ReadKind::DayVolume,
        read_request::Kind::Cardinality => ReadKind::Cardinality {
            shards: usize::try_from(request.shards).unwrap_or(usize::MAX),
            label: Some(request.label.clone()).filter(|label| !label.is_empty()),
        },
    };
    let limit = usize::try_from(request.limit).ok().filter(|l| *l > 0);
    let spec = ReadSpec { carries_after: request.carries_after, ..ReadSpec::new(kind, request.start_ms, request.end_ms) };
    let duplicates = request.duplicates.as_deref().map(Duplicates::decode).transpose();
    let duplicates = duplicates.map_err(|error| tonic::Status::invalid_argument(error.to_string()))?;
    let duplicates = Arc::new(duplicates.map(|series| (ShardId(request.shard), series)).into_iter().collect());
    Ok(ReadSpec { matcher_sets, known_revision: request.known_revision, limit, duplicates, skips_barrier: request.skips_barrier, ..spec })
}
