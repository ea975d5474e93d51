//! Both ends of the RPC `Scan`.

use super::{Page, Scanned, Step, StepOptions, Target, run_local};
use crate::StorageHandle;
use crate::read::fragment_service::{COPIES, ReadError};
use crate::read::frames::{FrameReader, put_samples};
use crate::read::route::Route;
use crate::read::scatter::{client_of, error_of, sets_from_wire, sets_to_wire, status_of};
use crate::shard::LocalShard;
use cluster::peers::{header, request};
use model::{ShardId, StoreId};
use promql::source::RawSeries;
use proto::node::{ScanList, ScanPage, ScanReply, ScanRequest, scan_request};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::time::Instant;
use tonic::{Code, Status};
use tsdb::TimeRange;
use tsdb::rows::RowError;

/// Runs a step on another node.
pub(super) async fn call(
    node: &StorageHandle,
    target: Target<'_>,
    step: &Step,
    options: StepOptions,
    route: &mut Route<'_>,
    deadline: Instant,
) -> Result<Scanned, ReadError> {
    let shard = target.shard;
    let store = route.next_store().ok_or_else(|| ReadError::Unavailable { shard, reason: "no replica can be read".to_owned() })?;
    let ask = |store| Box::pin(request_step(node, target, step, options, store, deadline));
    let reply = route.respond(store, ask(store), ask).await?;
    receive(node, shard, reply).await
}

/// Runs a step on `store`, without a hedge.
pub(super) async fn call_store(
    node: &StorageHandle,
    target: Target<'_>,
    step: &Step,
    options: StepOptions,
    store: StoreId,
    deadline: Instant,
) -> Result<Scanned, ReadError> {
    receive(node, target.shard, request_step(node, target, step, options, store, deadline).await?).await
}

async fn receive(node: &StorageHandle, shard: ShardId, reply: ScanReply) -> Result<Scanned, ReadError> {
    let decoded =
        node.cluster().compute(move || decode(reply)).await.map_err(|error| ReadError::Unavailable { shard, reason: error.to_string() })?;
    decoded.map_err(|error| ReadError::BadAnswer { shard, reason: error.to_string() })
}

async fn request_step(
    node: &StorageHandle,
    target: Target<'_>,
    step: &Step,
    options: StepOptions,
    store: StoreId,
    deadline: Instant,
) -> Result<ScanReply, ReadError> {
    let shard = target.shard;
    let unavailable = |reason: String| ReadError::Unavailable { shard, reason };
    let mut client = client_of(node, shard, store)?;
    let left = deadline.saturating_duration_since(Instant::now());
    let message = ScanRequest {
        header: Some(header(&node.cluster().cluster_id(), node.cluster().store_id().0, left)),
        workspace: target.workspace.to_owned(),
        shard: shard.0,
        after_ms: target.range.after_ms,
        to_ms: target.range.to_ms,
        step: Some(step_to_wire(step)),
        may_download: options.may_download,
        skips_barrier: options.skips_barrier,
    };
    match tokio::time::timeout_at(deadline, node.cluster().while_heard(store, Box::pin(client.scan(request(message, left))))).await {
        Ok(Some(Ok(reply))) => Ok(reply.into_inner()),
        Ok(Some(Err(status))) if status.code() == Code::Unimplemented => {
            Err(unavailable(format!("store {store} runs a version that lacks this step of a scan")))
        }
        Ok(Some(Err(status))) => Err(error_of(shard, &status)),
        Ok(None) | Err(_) => Err(unavailable(format!("store {store} did not answer in time"))),
    }
}

/// Runs a step on the local replica for another node.
///
/// # Errors
/// The request is malformed, or the replica cannot be read.
pub async fn serve(
    node: &StorageHandle,
    local: Arc<LocalShard>,
    request: ScanRequest,
    deadline: Instant,
    cancelled: Arc<AtomicBool>,
) -> Result<ScanReply, Status> {
    let step = match request.step.ok_or_else(|| Status::unimplemented("unknown step of a scan"))? {
        scan_request::Step::List(ScanList { matcher_sets, known_revision, added_name, added_value }) => {
            let added_label = (!added_name.is_empty()).then_some((added_name, added_value));
            Step::List { matcher_sets: sets_from_wire(&matcher_sets)?, known_revision, added_label }
        }
        scan_request::Step::Page(ScanPage { ids, bytes_max, newest_only }) => {
            Step::Page { ids, bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX), newest_only }
        }
    };
    let range = TimeRange { after_ms: request.after_ms, to_ms: request.to_ms };
    let options = StepOptions { may_download: request.may_download, skips_barrier: request.skips_barrier };
    let scanned = run_local(node, local, range, step, options, deadline, cancelled).await.map_err(|error| status_of(&error))?;
    // A step has a bounded size and never waits for memory, because a stream that has begun cannot release its own.
    let bytes = size_of_val(&scanned.ids[..]) + scanned.page.series.iter().map(RawSeries::heap_bytes).sum::<usize>();
    let _memory = node.admit_read(false).pinned((COPIES * bytes) as u64);
    node.cluster().compute(move || encode(scanned)).await.map_err(|error| Status::unavailable(error.to_string()))
}

fn step_to_wire(step: &Step) -> scan_request::Step {
    match step {
        Step::List { matcher_sets, known_revision, added_label } => {
            let (added_name, added_value) = added_label.clone().unwrap_or_default();
            let matcher_sets = sets_to_wire(matcher_sets);
            scan_request::Step::List(ScanList { matcher_sets, known_revision: *known_revision, added_name, added_value })
        }
        Step::Page { ids, bytes_max, newest_only } => {
            scan_request::Step::Page(ScanPage { ids: ids.clone(), bytes_max: *bytes_max as u64, newest_only: *newest_only })
        }
    }
}

pub(super) fn encode(Scanned { ids, page, downloaded }: Scanned) -> ScanReply {
    let mut series = Vec::new();
    page.series.iter().for_each(|one| put_samples(&mut series, one));
    ScanReply { ids, series: series.into(), complete: page.complete as u64, read_to_ms: page.read_to_ms, downloaded: downloaded.to_wire() }
}

pub(super) fn decode(reply: ScanReply) -> Result<Scanned, RowError> {
    let (mut reader, mut series) = (FrameReader::new(&reply.series), Vec::new());
    while !reader.is_done() {
        series.push(reader.samples()?);
    }
    let page = Page { series, complete: usize::try_from(reply.complete).unwrap_or(usize::MAX), read_to_ms: reply.read_to_ms };
    Ok(Scanned { ids: reply.ids, page, downloaded: reply.downloaded.unwrap_or_default().into() })
}
