//! The sending side: reads the checkpoint on a thread that may block, at a bounded rate, from where the receiver has it.

use super::view::Place;
use super::{SNAPSHOT_BLOCK_BYTES_MAX, SnapshotView};
use crate::error::TransportError;
use crate::group::Transfers;
use crate::metrics;
use crate::transport::{Transport, convert};
use crate::types::{SnapshotMeta, Vote};
use futures::{Stream, StreamExt, stream};
use model::{ReplicaId, StoreId};
use proto::raft::{Block, Hello, SnapshotAck, SnapshotHeader, SnapshotTrailer, block::Body, snapshot_ack};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

/// Snapshots one node sends at a time.
const SENDS_MAX: usize = 2;
/// Blocks read ahead of the network.
const BLOCKS_AHEAD: usize = 2;
/// How long a receiver may take to tell what it holds: it may be writing a block just then.
const HELD_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a receiver is asked again whose connection broke.
const RETRY: Duration = Duration::from_millis(200);
/// How long such a receiver may be away before others are sent theirs.
const BREAK_MAX: Duration = Duration::from_secs(30);

/// Bounds what a node sends.
#[derive(Debug)]
pub(crate) struct Senders {
    room: Semaphore,
    bytes_per_second: u64,
    /// Checkpoints sent since the start.
    views: AtomicU64,
}

impl Senders {
    pub(crate) fn new(bytes_per_second: u64) -> Arc<Self> {
        Arc::new(Self { room: Semaphore::new(SENDS_MAX), bytes_per_second: bytes_per_second.max(1), views: AtomicU64::new(0) })
    }
}

/// One snapshot to be sent.
pub(crate) struct Outgoing {
    pub(crate) hello: Hello,
    pub(crate) ids: (ReplicaId, ReplicaId),
    pub(crate) store: StoreId,
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) view: Arc<SnapshotView>,
    pub(crate) transfers: Arc<Transfers>,
}

impl Outgoing {
    /// What is sent first; nothing is held as yet.
    fn header(&self, senders: &Senders) -> SnapshotHeader {
        SnapshotHeader {
            hello: Some(self.hello.clone()),
            to_replica: self.ids.1.0,
            from_replica: self.ids.0.0,
            vote: Some(convert::vote_to_proto(&self.vote)),
            last: self.meta.last_log_id.map(convert::log_id_to_proto),
            membership: Some(convert::stored_membership_to_proto(&self.meta.last_membership)),
            view: self.view.number(|| senders.views.fetch_add(1, Ordering::Relaxed) + 1),
            held: None,
        }
    }

    fn unreachable(&self, reason: impl Into<String>) -> TransportError {
        TransportError::Unreachable { store: self.store, reason: reason.into() }
    }
}

/// Why a transfer ended without a vote.
enum Failure {
    /// The connection broke: what has arrived is there yet.
    Broken(TransportError),
    /// Going on at once would be in vain.
    Ended(TransportError),
}

/// Sends a snapshot and returns the receiver's vote once it is installed there, or refused for a higher vote. What the receiver has of it from
/// transfers that broke off is not sent again.
pub(crate) async fn send(senders: &Senders, transport: &Arc<dyn Transport>, request: Outgoing) -> Result<Vote, TransportError> {
    let sent = pass(senders, transport, &request).await;
    metrics::count_snapshot("sent", sent.is_ok());
    sent
}

async fn pass(senders: &Senders, transport: &Arc<dyn Transport>, request: &Outgoing) -> Result<Vote, TransportError> {
    let header = request.header(senders);
    // Who does not answer takes no room from others.
    let mut held = ask(transport, request.store, &header).await?;
    let _room = match senders.room.try_acquire() {
        Ok(room) => room,
        Err(_) => {
            let room = senders.room.acquire().await.map_err(|_| request.unreachable("closed"))?;
            held = ask(transport, request.store, &header).await?;
            room
        }
    };
    loop {
        let error = match transfer(senders, transport, request, &header, &held).await {
            Ok(vote) => return Ok(vote),
            Err(Failure::Ended(error)) => return Err(error),
            Err(Failure::Broken(error)) => error,
        };
        // The room is kept for a while: if others began now, what has arrived would be given up before there is room again.
        match tokio::time::timeout(BREAK_MAX, reached_again(transport, request.store, &header)).await {
            Ok(now) if now.blocks > held.blocks => held = now,
            _ => return Err(error),
        }
    }
}

/// What the receiver holds of the snapshot that the header announces.
async fn ask(transport: &Arc<dyn Transport>, store: StoreId, header: &SnapshotHeader) -> Result<SnapshotTrailer, TransportError> {
    transport.snapshot_held(store, header.clone(), HELD_TIMEOUT).await
}

/// The same once the receiver answers, a moment from now at the earliest.
async fn reached_again(transport: &Arc<dyn Transport>, store: StoreId, header: &SnapshotHeader) -> SnapshotTrailer {
    loop {
        tokio::time::sleep(RETRY).await;
        if let Ok(held) = ask(transport, store, header).await {
            return held;
        }
    }
}

/// Sends what the receiver does not hold.
async fn transfer(
    senders: &Senders,
    transport: &Arc<dyn Transport>,
    request: &Outgoing,
    header: &SnapshotHeader,
    held: &SnapshotTrailer,
) -> Result<Vote, Failure> {
    let (store, receiver, transfers) = (request.store, request.ids.1, &request.transfers);
    // Another checkpoint may be readable where this one is not.
    let unreadable = |reason: String| {
        transfers.forget(&request.view);
        Failure::Ended(request.unreachable(reason))
    };
    transfers.keep(&request.view, receiver);
    let place = request.view.behind(held).await.map_err(unreadable)?;
    let resumed = place.passed;
    let header = SnapshotHeader { held: Some(resumed), ..header.clone() };
    let (blocks, queue) = mpsc::channel(BLOCKS_AHEAD);
    let reading = read_blocks(request, place, blocks);
    let header = stream::iter([Block { body: Some(Body::Header(header)), crc32c: 0 }]);
    let sending = transport.send_snapshot(store, header.chain(paced(queue, senders.bytes_per_second)).boxed());
    // A receiver that has gone away drops the queue, which ends the reading.
    let (ack, read) = tokio::join!(sending, reading);
    // The source's own failure explains more than the receiver's complaint about a missing trailer.
    read.map_err(unreadable)?;
    let ack = ack.map_err(|error| match error {
        TransportError::Unreachable { .. } | TransportError::Timeout(_) => Failure::Broken(error),
        _ => Failure::Ended(error),
    });
    if !matches!(&ack, Ok(SnapshotAck { result: Some(snapshot_ack::Result::Rejected(_)), .. })) {
        metrics::count_snapshot_resumed(resumed.bytes);
    }
    let ack = ack?;
    if !ack.is_kept {
        transfers.end(receiver);
    }
    let vote = match ack.result {
        Some(snapshot_ack::Result::Vote(vote)) => {
            convert::vote_from_proto(Some(&vote)).map_err(|error| request.unreachable(error.to_string()))
        }
        Some(snapshot_ack::Result::Rejected(reason)) => Err(TransportError::Rejected { store, reason }),
        None => Err(request.unreachable("empty answer")),
    };
    vote.map_err(Failure::Ended)
}

fn paced(queue: mpsc::Receiver<Block>, bytes_per_second: u64) -> impl Stream<Item = Block> + Send + 'static {
    let mut due = Instant::now();
    ReceiverStream::new(queue).then(move |block: Block| {
        let bytes = if let Some(Body::Data(data)) = &block.body { data.len() } else { 0 };
        let takes = Duration::from_micros(u64::try_from(bytes).unwrap_or(u64::MAX).saturating_mul(1_000_000) / bytes_per_second);
        // A timer that is late does not lower the rate, and a longer delay is not made up for in a burst.
        due = (due + takes).max(Instant::now() + takes / 2);
        async move {
            if bytes > 0 {
                tokio::time::sleep_until(due).await;
                metrics::count_snapshot_bytes("sent", bytes);
            }
            block
        }
    })
}

/// Reads until the end, a failure, or the receiver's going away.
async fn read_blocks(request: &Outgoing, mut place: Place, blocks: mpsc::Sender<Block>) -> Result<(), String> {
    loop {
        if !request.transfers.goes_on(&request.view) {
            return Err("the log behind the snapshot is gone: the next one follows".to_owned());
        }
        let (data, further) = request.view.next(place).await?;
        place = further;
        let Some(data) = data else { break };
        if data.len() > SNAPSHOT_BLOCK_BYTES_MAX {
            return Err(format!("block of {} bytes exceeds {SNAPSHOT_BLOCK_BYTES_MAX}", data.len()));
        }
        let crc32c = crc32c::crc32c(&data);
        if blocks.send(Block { body: Some(Body::Data(data)), crc32c }).await.is_err() {
            return Ok(());
        }
    }
    // A receiver that has gone away has said why.
    let _ = blocks.send(Block { body: Some(Body::Trailer(place.passed)), crc32c: 0 }).await;
    Ok(())
}
