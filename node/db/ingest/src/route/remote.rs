//! Both ends of the RPC `Write`, which brings parts to the leader of their shard on another node.

use super::batch::BatchTarget;
use super::{Kind, Open, record_stages, write_local};
use crate::{IngestHandle, metrics};
use base::span::StageSite;
use bytes::Bytes;
use cluster::peers::{header, message_bytes_max, request};
use futures::future::{BoxFuture, join_all};
use futures::stream::{self, BoxStream, FuturesUnordered, StreamExt};
use meta::MetaState;
use model::{ShardId, StoreId};
use proto::node::write_part_reply::Outcome as Wire;
use proto::node::{Twin as WireTwin, WritePart, WritePartReply, WriteReply, WriteRequest};
use std::sync::Arc;
use std::time::Duration;
use storage::shard::runner::{Outcome, QueuedWrite, WriteReceipt};
use storage::shard::twin::Twin;
use tokio::sync::mpsc;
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
    let call = Call { node, meta, workspace, store, deadline: Instant::now() + left, may_relay: node.cluster().health().is_impaired() };
    let pack = |part: &Open| {
        let packed = if part.kind.is_import() { None } else { node.series_ids().pack(part.shard, &part.rows) };
        let (rows, unnamed) = packed.map_or_else(|| (part.rows.clone(), Vec::new()), |packed| (packed.bytes, packed.unnamed));
        (to_wire(part, rows), unnamed)
    };
    let (sent, unnamed): (Vec<_>, Vec<_>) = parts.iter().map(pack).unzip();
    let plain_bytes = parts.iter().map(|part| part.rows.len()).sum();
    let replies = tokio::time::timeout_at(call.deadline, call.send_or_join_batch(sent, plain_bytes));
    let replies = match replies.await.unwrap_or(Err(Outcome::Unknown)) {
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
            if part.pause.is_some() {
                node.batcher().note_report(part.shard, reply.is_batched);
            }
            let time = |micros: u32| Duration::from_micros(micros.into());
            record_stages(StageSite { node: store, shard: part.shard }, time(reply.queue_us), time(reply.commit_us));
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
    /// As [`Self::send`], together with the parts of other requests if the leader would make them wait.
    async fn send_or_join_batch(&self, parts: Vec<WritePart>, plain_bytes: usize) -> Result<Vec<WritePartReply>, Outcome> {
        let cluster = self.node.cluster();
        let is_for_scrapes = parts.iter().all(|part| part.is_scrape);
        let may_wait = is_for_scrapes || parts.iter().all(|part| part.pause_ms > 0);
        if !may_wait || self.may_relay || cluster.is_stopping() {
            return self.send(parts).await;
        }
        let shards: Vec<ShardId> = parts.iter().map(|part| ShardId(part.shard)).collect();
        let target = BatchTarget { store: self.store, workspace: self.workspace.to_owned(), is_for_scrapes };
        let receivers = match self.node.batcher().join(cluster, target, parts, plain_bytes) {
            Ok(receivers) => receivers,
            Err(parts) => return self.send(parts).await,
        };
        let mut replies = Vec::with_capacity(shards.len());
        for (shard, receiver) in shards.into_iter().zip(receivers) {
            replies.push(receiver.await.unwrap_or_else(|_| {
                self.node.storage().leaders().note(shard, None);
                reply_of(Outcome::Unknown.into())
            }));
        }
        Ok(replies)
    }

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
        is_scrape: part.kind.is_scrape(),
        is_rule_output: part.kind == Kind::Rule,
        is_backlog: part.kind.is_backlog(),
        pause_ms: part.pause.map_or(0, |pause| u32::try_from(pause.as_millis()).unwrap_or(u32::MAX)),
        twin: part.twin.as_ref().map(|twin| WireTwin { cluster: twin.cluster.to_string(), replica: twin.replica.to_string() }),
    }
}

/// Writes the parts that another node has sent through the local replicas, within `left`. Relays them if the request allows it.
pub fn serve(node: &IngestHandle, request: WriteRequest, left: Duration) -> BoxFuture<'_, WriteReply> {
    Box::pin(async move {
        let relay_as = request.may_relay.then_some(request.workspace.as_str());
        WriteReply { parts: join_all(start_parts(node, request.parts, relay_as, left)).await }
    })
}

/// As [`serve`], but yields the replies as they become ready, and relays nothing.
pub fn serve_each(node: Arc<IngestHandle>, request: WriteRequest, left: Duration) -> BoxStream<'static, WriteReply> {
    let count = request.parts.len().max(1);
    let (sender, mut receiver) = mpsc::channel(count);
    let write = async move {
        let _serving = node.limits().precedence().serve(&request.workspace);
        let mut running = FuturesUnordered::from_iter(start_parts(&node, request.parts, None, left));
        while let Some(reply) = running.next().await {
            let _ = sender.try_send(reply);
        }
    };
    let replies = stream::poll_fn(move |context| receiver.poll_recv(context)).ready_chunks(count).map(|parts| WriteReply { parts });
    stream::select(stream::once(write).filter_map(|()| std::future::ready(None)), replies).boxed()
}

/// Unpacks the parts and returns their writes. `relay_as` is their workspace, if they may be passed on to another leader.
fn start_parts<'a>(
    node: &'a IngestHandle,
    parts: Vec<WritePart>,
    relay_as: Option<&'a str>,
    left: Duration,
) -> Vec<BoxFuture<'a, WritePartReply>> {
    let deadline = Instant::now() + left;
    // Packed parts may expand to what a request of plain parts can hold.
    let mut bytes_left = message_bytes_max();
    let mut writes: Vec<BoxFuture<'a, WritePartReply>> = Vec::with_capacity(parts.len());
    for (position, mut part) in (0..).zip(parts) {
        let ids = unpack(node, &mut part, &mut bytes_left);
        writes.push(Box::pin(async move {
            let Some(series_ids) = ids else {
                return WritePartReply { outcome: Wire::NeedsPlainRows.into(), position, ..WritePartReply::default() };
            };
            let copy = relay_as.map(|workspace| (workspace, part.clone()));
            let mut receipt = write_part(node, part, left).await;
            if let Outcome::NotLeader(Some(store)) = receipt.outcome
                && let Some((workspace, part)) = copy.filter(|_| store != node.cluster().store_id())
            {
                let meta = node.cluster().meta().get();
                let call = Call { node, meta: &meta, workspace, store, deadline, may_relay: false };
                receipt = call.send(vec![part]).await.map_or_else(|outcome| outcome, |replies| outcome_of(&replies[0])).into();
            }
            WritePartReply { series_ids, position, ..reply_of(receipt) }
        }));
    }
    writes
}

async fn write_part(node: &IngestHandle, part: WritePart, left: Duration) -> WriteReceipt {
    let WritePart { shard, generation, batch_id, rows, is_import, is_restore, is_scrape, is_rule_output, is_backlog, twin, pause_ms } =
        part;
    let pause = (pause_ms > 0).then(|| Duration::from_millis(pause_ms.into()));
    let Ok(batch_id) = <[u8; 16]>::try_from(batch_id.as_ref()).map(u128::from_le_bytes) else {
        return Outcome::Unavailable("batch id is not 16 bytes".to_owned()).into();
    };
    let twin = twin.map(|twin| Arc::new(Twin { cluster: twin.cluster.into(), replica: twin.replica.into() }));
    let kind = match (is_import, is_scrape, is_rule_output) {
        (true, ..) => Kind::Import,
        (_, true, _) => Kind::Scrape,
        (.., true) => Kind::Rule,
        _ => Kind::Write,
    };
    let queued = QueuedWrite { batch_id, generation, rows, twin, is_restore, is_scrape, is_rule_output, is_backlog };
    write_local(node, ShardId(shard), queued, kind, pause, left).await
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

fn reply_of(WriteReceipt { outcome, is_batched, queue_time, commit_time }: WriteReceipt) -> WritePartReply {
    let (outcome, verdict, leader_store) = match outcome {
        Outcome::Applied(verdict) => (Wire::Applied, verdict.encode(), 0),
        Outcome::NotLeader(leader) => (Wire::NotLeader, Bytes::new(), leader.map_or(0, |s| s.0)),
        Outcome::Unavailable(_) => (Wire::Unavailable, Bytes::new(), 0),
        Outcome::Overloaded => (Wire::Overloaded, Bytes::new(), 0),
        Outcome::NeedsLabels => (Wire::NeedsLabels, Bytes::new(), 0),
        Outcome::Unknown => (Wire::Unknown, Bytes::new(), 0),
    };
    let micros = |time: Duration| u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
    WritePartReply {
        outcome: outcome.into(),
        verdict,
        leader_store,
        is_batched,
        queue_us: micros(queue_time),
        commit_us: micros(commit_time),
        ..WritePartReply::default()
    }
}
