//! The receiving side: checks every block, stages beside the present state, and lets openraft flip.

use super::arrival::Origin;
use crate::group::{Group, Inner};
use crate::groups::Registry;
use crate::metrics;
use crate::state_machine::{Durable, SnapshotData};
use crate::transport::{Identity, convert};
use crate::types::{SnapshotMeta, Vote, point_of};
use futures::StreamExt;
use futures::stream::BoxStream;
use model::{ReplicaId, ShardId};
use openraft::Snapshot;
use openraft::async_runtime::WatchReceiver;
use proto::raft::{Block, SnapshotAck, SnapshotHeader, SnapshotTrailer, block::Body, snapshot_ack};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::Semaphore;

/// Snapshots one node takes in at a time.
pub(crate) const RECEIVES_MAX: usize = 4;

/// Bounds what a node takes in.
#[derive(Debug)]
pub(crate) struct Receivers {
    room: Semaphore,
}

impl Default for Receivers {
    fn default() -> Self {
        Self { room: Semaphore::new(RECEIVES_MAX) }
    }
}

type Blocks = BoxStream<'static, Result<Block, String>>;

/// A snapshot that was announced to one of our replicas.
struct Announced {
    group: Group,
    vote: Vote,
    meta: SnapshotMeta,
    origin: Origin,
    held: SnapshotTrailer,
}

/// What has arrived of the snapshot that a header announces, by transfers that broke off.
pub(crate) async fn held(identity: &Identity, registry: &Registry, header: SnapshotHeader) -> SnapshotTrailer {
    match open(identity, registry, header) {
        Ok(announced) => announced.group.inner.arrival.held(announced.origin).await,
        Err(_) => SnapshotTrailer::default(),
    }
}

/// Takes in one snapshot; answers with our vote once it is in force, or refused because we know a higher one.
pub(crate) async fn receive(receivers: &Receivers, identity: &Identity, registry: &Registry, mut blocks: Blocks) -> SnapshotAck {
    let announced = match next(&mut blocks).await {
        Ok(Body::Header(header)) => open(identity, registry, header),
        Ok(_) => Err("the first block is not a header".to_owned()),
        Err(reason) => Err(reason),
    };
    let (taken, is_kept) = match announced {
        Ok(announced) => {
            let taken = take(receivers, &announced, blocks).await;
            let is_kept = taken.is_err() && announced.group.inner.arrival.held(announced.origin).await.blocks > 0;
            (taken, is_kept)
        }
        Err(reason) => (Err(reason), false),
    };
    metrics::count_snapshot("received", taken.is_ok());
    let result = match taken {
        Ok(vote) => snapshot_ack::Result::Vote(convert::vote_to_proto(&vote)),
        Err(reason) => snapshot_ack::Result::Rejected(reason),
    };
    SnapshotAck { result: Some(result), is_kept }
}

fn open(identity: &Identity, registry: &Registry, header: SnapshotHeader) -> Result<Announced, String> {
    let origin = Origin::of(&header);
    let SnapshotHeader { hello, to_replica, vote, last, membership, held, .. } = header;
    identity.check(&hello.ok_or("no hello")?, None).map_err(|error| error.to_string())?;
    let group = registry.replica(ReplicaId(to_replica)).ok_or_else(|| format!("replica {to_replica} is not here"))?;
    let vote = convert::vote_from_proto(vote.as_ref()).map_err(|error| error.to_string())?;
    let membership = membership.ok_or("no membership")?;
    let last_membership = convert::stored_membership_from_proto(&membership).map_err(|error| error.to_string())?;
    let meta = SnapshotMeta { last_log_id: last.as_ref().map(convert::log_id_from_proto), last_membership };
    Ok(Announced { group, vote, meta, origin, held: held.unwrap_or_default() })
}

async fn take(receivers: &Receivers, announced: &Announced, mut blocks: Blocks) -> Result<Vote, String> {
    let _room = receivers.room.try_acquire().map_err(|_| "too many snapshots at once".to_owned())?;
    let Announced { group, vote, meta, origin, held } = announced;
    let Inner { arrival, raft, state_machine, .. } = &*group.inner;
    // What arrived whole may be on its way into force, though its sender has not heard of it.
    drop(arrival.flip().await);
    // A leader that has not heard of its successor must not push aside what comes from that one.
    let known = raft.metrics().borrow_watched().vote;
    if known > *vote {
        return Ok(known);
    }
    let point = meta.last_log_id.map(point_of).ok_or("a snapshot of nothing")?;
    if state_machine.durable().is_some_and(|durable| durable.point.index >= point.index) {
        return Ok(known);
    }
    check_room(group)?;
    let durable = Durable { point, membership: convert::stored_membership_to_bytes(&meta.last_membership) };
    let turn = arrival.begin(*origin, *held, Arc::clone(state_machine), durable).await?;
    let trailer = loop {
        match next(&mut blocks).await? {
            Body::Data(data) => {
                check_room(group)?;
                metrics::count_snapshot_bytes("received", data.len());
                arrival.write(turn, data).await?;
            }
            Body::Trailer(trailer) => break trailer,
            Body::Header(_) => return Err("a second header".to_owned()),
        }
    };
    // It needs its sender no more: should the connection break now, nothing of it is to be sent again.
    let installed = tokio::spawn(install(group.clone(), turn, trailer, *vote, meta.clone()));
    installed.await.map_err(|error| error.to_string())?
}

/// Keeps snapshots from filling a disk: they lie beside the present state. The meta group's are small, and help the cluster.
fn check_room(group: &Group) -> Result<(), String> {
    let is_full = group.inner.config.disk_full.load(Ordering::Relaxed) && group.shard() != ShardId::META;
    if is_full { Err("too little free disk space".to_owned()) } else { Ok(()) }
}

/// Puts in force what has arrived whole.
async fn install(group: Group, turn: u64, trailer: SnapshotTrailer, vote: Vote, meta: SnapshotMeta) -> Result<Vote, String> {
    let Inner { arrival, raft, .. } = &*group.inner;
    let _flip = arrival.flip().await;
    let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(arrival.finish(turn, trailer).await?) };
    let installed = raft.install_full_snapshot(vote, snapshot).await.map_err(|error| error.to_string())?;
    Ok(installed.vote)
}

async fn next(blocks: &mut Blocks) -> Result<Body, String> {
    let block = blocks.next().await.ok_or("the snapshot ended without a trailer")??;
    let body = block.body.ok_or("an empty block")?;
    if let Body::Data(data) = &body
        && crc32c::crc32c(data) != block.crc32c
    {
        return Err("a block's checksum differs".to_owned());
    }
    Ok(body)
}
