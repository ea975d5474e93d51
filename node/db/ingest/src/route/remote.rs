//! Both ends of the RPC `Write`, which brings parts to the leader of their shard on another node.

use super::{Kind, Open, write_local};
use crate::{IngestHandle, metrics};
use bytes::Bytes;
use cluster::peers::{header, message_bytes_max, request};
use futures::future::{BoxFuture, join_all};
use meta::{LEVEL_PACKED_ROWS, MetaState};
use model::{ShardId, StoreId};
use proto::node::write_part_reply::Outcome as Wire;
use proto::node::{Twin as WireTwin, WritePart, WritePartReply, WriteReply, WriteRequest};
use std::sync::Arc;
use std::time::Duration;
use storage::shard::runner::{Outcome, QueuedWrite};
use storage::shard::twin::Twin;
use tokio::time::Instant;
use tsdb::rows::packed::{self, Unpacked};
use tsdb::verdict::PartVerdict;

/// Makes one attempt at writing `parts` through `store`. Parts that it cannot unpack are sent again at once, with plain rows.
pub(super) async fn write(
    node: &IngestHandle,
    meta: &MetaState,
    workspace: &str,
    store: StoreId,
    parts: Vec<Open>,
    left: Duration,
) -> Vec<(Open, Outcome)> {
    let call = Call { node, meta, workspace, store, deadline: Instant::now() + left, may_relay: node.cluster().is_impaired() };
    let may_pack = meta.level >= LEVEL_PACKED_ROWS;
    let pack = |part: &Open| {
        let packed = if may_pack && !part.kind.is_import() { node.series_ids().pack(part.shard, &part.rows) } else { None };
        let (rows, unnamed) = packed.map_or_else(|| (part.rows.clone(), Vec::new()), |packed| (packed.bytes, packed.unnamed));
        (to_wire(part, rows), unnamed)
    };
    let (sent, unnamed): (Vec<_>, Vec<_>) = parts.iter().map(pack).unzip();
    // The RPC of another request has that request's deadline.
    let merged = tokio::time::timeout_at(call.deadline, node.merger().send(store, sent, |parts| call.send(parts)));
    let replies = match merged.await.unwrap_or(Err(Outcome::Unknown)) {
        Ok(replies) => replies,
        Err(outcome) => return parts.into_iter().map(|part| (part, outcome.clone())).collect(),
    };
    let (mut done, mut again) = (Vec::new(), Vec::new());
    for ((part, unnamed), reply) in parts.into_iter().zip(unnamed).zip(replies) {
        if reply.outcome() == Wire::NeedsPlainRows {
            metrics::count_resent_part();
            node.series_ids().forget(part.shard, &part.rows);
            again.push(part);
        } else {
            node.series_ids().learn(part.shard, &unnamed, &reply.series_ids, node.known());
            done.push((part, outcome_of(&reply)));
        }
    }
    if !again.is_empty() {
        let sent = again.iter().map(|part| to_wire(part, part.rows.clone())).collect();
        match call.send(sent).await {
            Ok(replies) => done.extend(again.into_iter().zip(replies.iter().map(outcome_of))),
            Err(outcome) => done.extend(again.into_iter().map(|part| (part, outcome.clone()))),
        }
    }
    done
}

struct Call<'a> {
    node: &'a IngestHandle,
    meta: &'a MetaState,
    workspace: &'a str,
    store: StoreId,
    deadline: Instant,
    /// Whether `store` is to pass on the parts of shards that it does not lead.
    may_relay: bool,
}

impl Call<'_> {
    /// Returns one reply for each part, or the outcome of all.
    fn send(&self, parts: Vec<WritePart>) -> BoxFuture<'_, Result<Vec<WritePartReply>, Outcome>> {
        let Self { node, meta, workspace, store, deadline, may_relay } = *self;
        Box::pin(async move {
            let record = meta.stores.get(&store.0).ok_or_else(|| Outcome::Unavailable(format!("store {store} is not known")))?;
            let mut client =
                node.cluster().peers().client(&record.report.rpc_address).map_err(|error| Outcome::Unavailable(error.to_string()))?;
            let left = deadline.saturating_duration_since(Instant::now());
            let shards: Vec<ShardId> = parts.iter().map(|part| ShardId(part.shard)).collect();
            let header = Some(header(&node.cluster().cluster_id(), node.cluster().store_id().0, left));
            let message = WriteRequest { header, workspace: workspace.to_owned(), parts, may_relay };
            let error = match node.cluster().while_heard(store, client.write(request(message, left))).await {
                Some(Ok(reply)) if reply.get_ref().parts.len() == shards.len() => return Ok(reply.into_inner().parts),
                Some(Ok(_)) => "the reply has another number of parts".to_owned(),
                Some(Err(status)) => status.to_string(),
                None => "the node does not answer pings, or is impaired".to_owned(),
            };
            tracing::debug!(store = store.0, error, "no response to a forwarded write");
            shards.into_iter().for_each(|shard| node.storage().leaders().note(shard, None));
            // The request may have arrived.
            Err(Outcome::Unknown)
        })
    }
}

fn to_wire(part: &Open, rows: Bytes) -> WritePart {
    WritePart {
        shard: part.shard.0,
        generation: part.generation,
        batch_id: Bytes::copy_from_slice(&part.batch_id.to_le_bytes()),
        rows,
        is_import: part.kind.is_import(),
        is_restore: part.kind == Kind::Restore,
        is_scrape: part.kind == Kind::Scrape,
        twin: part.twin.as_ref().map(|twin| WireTwin { cluster: twin.cluster.to_string(), replica: twin.replica.to_string() }),
    }
}

/// Writes the parts that another node has sent through the local replicas, within `left`. Relays them if the request allows it.
pub fn serve(node: &IngestHandle, request: WriteRequest, left: Duration) -> BoxFuture<'_, WriteReply> {
    Box::pin(async move {
        let WriteRequest { workspace, parts, may_relay, .. } = request;
        let (workspace, deadline) = (workspace.as_str(), Instant::now() + left);
        // Packed parts may expand to what a request of plain parts can hold.
        let mut bytes_left = message_bytes_max();
        let write = |mut part: WritePart| {
            let ids = unpack(node, &mut part, &mut bytes_left);
            async move {
                let Some(series_ids) = ids else {
                    return WritePartReply { outcome: Wire::NeedsPlainRows.into(), ..WritePartReply::default() };
                };
                let copy = may_relay.then(|| part.clone());
                let outcome = match (write_part(node, part, left).await, copy) {
                    (Outcome::NotLeader(Some(store)), Some(part)) if store != node.cluster().store_id() => {
                        let meta = node.cluster().meta().get();
                        let call = Call { node, meta: &meta, workspace, store, deadline, may_relay: false };
                        call.send(vec![part]).await.map_or_else(|outcome| outcome, |replies| outcome_of(&replies[0]))
                    }
                    (outcome, _) => outcome,
                };
                WritePartReply { series_ids, ..reply_of(outcome) }
            }
        };
        WriteReply { parts: join_all(parts.into_iter().map(write).collect::<Vec<_>>()).await }
    })
}

async fn write_part(node: &IngestHandle, part: WritePart, left: Duration) -> Outcome {
    let WritePart { shard, generation, batch_id, rows, is_import, is_restore, is_scrape, twin } = part;
    let Ok(batch_id) = <[u8; 16]>::try_from(batch_id.as_ref()).map(u128::from_le_bytes) else {
        return Outcome::Unavailable("batch id is not 16 bytes".to_owned());
    };
    let twin = twin.map(|twin| Arc::new(Twin { cluster: twin.cluster.into(), replica: twin.replica.into() }));
    write_local(node, ShardId(shard), QueuedWrite { batch_id, generation, rows, twin, is_restore, is_scrape }, is_import, left).await
}

/// Replaces packed rows with plain ones, and returns the series IDs for the reply. Returns `None` if that is not possible.
fn unpack(node: &IngestHandle, part: &mut WritePart, bytes_left: &mut usize) -> Option<Vec<u32>> {
    if part.is_import || !packed::is_packed(&part.rows) {
        return Some(Vec::new());
    }
    // Without a replica, `write_local` refuses the part.
    let Some(local) = node.storage().shards().get(ShardId(part.shard)) else { return Some(Vec::new()) };
    let unpacked = packed::unpack(&local.shard, &part.rows, bytes_left);
    let Unpacked { rows, ids } = unpacked.inspect_err(|error| tracing::debug!(shard = part.shard, %error, "cannot unpack rows")).ok()?;
    part.rows = rows;
    Some(ids.into_iter().map(|id| id.map_or(0, |id| id + 1)).collect())
}

fn outcome_of(reply: &WritePartReply) -> Outcome {
    match reply.outcome() {
        Wire::Applied => PartVerdict::decode(&reply.verdict).map_or(Outcome::Unknown, Outcome::Applied),
        Wire::NotLeader => Outcome::NotLeader(Some(StoreId(reply.leader_store)).filter(|s| s.0 != 0)),
        Wire::Unavailable | Wire::NeedsPlainRows => Outcome::Unavailable("the leader's node cannot accept the write now".to_owned()),
        Wire::Overloaded => Outcome::Overloaded,
        Wire::NeedsLabels => Outcome::NeedsLabels,
        Wire::Unknown => Outcome::Unknown,
    }
}

fn reply_of(outcome: Outcome) -> WritePartReply {
    let (outcome, verdict, leader_store) = match outcome {
        Outcome::Applied(verdict) => (Wire::Applied, verdict.encode(), 0),
        Outcome::NotLeader(leader) => (Wire::NotLeader, Bytes::new(), leader.map_or(0, |s| s.0)),
        Outcome::Unavailable(_) => (Wire::Unavailable, Bytes::new(), 0),
        Outcome::Overloaded => (Wire::Overloaded, Bytes::new(), 0),
        Outcome::NeedsLabels => (Wire::NeedsLabels, Bytes::new(), 0),
        Outcome::Unknown => (Wire::Unknown, Bytes::new(), 0),
    };
    WritePartReply { outcome: outcome.into(), verdict, leader_store, series_ids: Vec::new() }
}
