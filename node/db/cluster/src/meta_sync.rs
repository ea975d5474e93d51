//! Transfers the meta state between nodes: as deltas where the sender still has them, and otherwise whole.

use crate::ClusterHandle;
use crate::peers::{Peers, header, request};
use base::task;
use bytes::Bytes;
use futures::future::BoxFuture;
use meta::MetaState;
use meta::command::DecodeError;
use meta::state::{Delta, Version};
use model::{ShardId, StoreId};
use proto::node::{FetchMetaReply, FetchMetaRequest, MetaPiece};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a streamed state may make no progress.
const PIECE_TIMEOUT: Duration = Duration::from_secs(10);
/// A state is streamed if its inline settings exceed one piece, because nothing limits their sum to the size of a message.
const PIECE_BYTES: usize = 1 << 20;
const HISTORY_BYTES_MAX: usize = 2 << 20;
const HISTORY_DELTAS_MAX: usize = 1024;

/// The deltas that led to this node's state, oldest first, each with the version that it applies to.
#[derive(Debug, Default)]
pub(crate) struct History {
    deltas: VecDeque<(Version, Bytes)>,
    bytes: usize,
}

impl History {
    /// Appends the delta between two consecutive states of this node.
    pub(crate) fn record(&mut self, before: &MetaState, after: &MetaState) {
        let Some(Ok(delta)) = before.is_at_floor().then(|| Delta::between(before, after)) else {
            *self = Self::default();
            return;
        };
        let encoded = delta.encode();
        self.bytes += encoded.len();
        self.deltas.push_back((before.version(), encoded));
        while self.bytes > HISTORY_BYTES_MAX || self.deltas.len() > HISTORY_DELTAS_MAX {
            self.bytes -= self.deltas.pop_front().map_or(0, |(_, oldest)| oldest.len());
        }
    }

    /// Returns the deltas from `version` to the newest state; none if that version is unknown or too old.
    pub(crate) fn since(&self, version: Version) -> Vec<Bytes> {
        self.deltas.iter().skip_while(|(from, _)| *from != version).map(|(_, delta)| delta.clone()).collect()
    }
}

/// Answers `FetchMeta`.
#[must_use]
pub fn answer(node: &ClusterHandle, request: &FetchMetaRequest) -> FetchMetaReply {
    let known = Version { revision: request.revision, time_reports: request.time_reports, recoveries: request.recoveries };
    let (state, deltas) = node.meta().with_deltas_since(known);
    let mut reply = FetchMetaReply { revision: state.revision, store_id: node.store_id().0, deltas, ..FetchMetaReply::default() };
    if reply.deltas.is_empty() && (state.revision, state.time_reports) > (known.revision, known.time_reports) {
        reply.is_large = is_large(&state);
        if !reply.is_large {
            reply.state = state.encode();
        }
    }
    reply
}

fn is_large(state: &MetaState) -> bool {
    let inline = state.workspaces.values().map(|one| one.service.document_bytes() - one.content_ids().map(|id| id.bytes).sum::<usize>());
    inline.sum::<usize>() > PIECE_BYTES
}

/// Answers `StreamMeta`.
///
/// # Errors
/// The node is stopping.
pub async fn pieces(node: &ClusterHandle) -> Result<Vec<MetaPiece>, Status> {
    let state = node.meta().get();
    let encoded = task::blocking(move || state.encode()).await.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(encoded.chunks(PIECE_BYTES).map(|piece| MetaPiece { data: encoded.slice_ref(piece) }).collect())
}

/// Fetches the state from a majority of the meta group's voters, or else of all voting stores. Returns whether one has answered.
///
/// This needs no leader. A change of access is committed by the first kind of majority, and gets its cluster time from the second, whose
/// nodes then fetch it. A node that reaches either kind therefore learns of it.
pub fn fetch_from_majority(node: &ClusterHandle) -> BoxFuture<'_, bool> {
    Box::pin(async move {
        let meta = node.meta().get();
        let members: BTreeSet<StoreId> = meta.record(ShardId::META).map(|record| record.voting_stores().collect()).unwrap_or_default();
        let voters = meta.voting_stores();
        // A lost store may have had the address of another, which has a higher ID and must not count twice.
        let mut addresses = BTreeSet::from([node.config().rpc.advertise_address.to_string()]);
        let mut peers: Vec<_> = node.others().into_iter().rev().collect();
        peers.retain(|(store, address)| addresses.insert(address.clone()) && voters.contains(store));
        peers.sort_by_cached_key(|(store, _)| (!node.health().is_reachable(*store), !members.contains(store)));
        let (mut peers, mut answered) = (peers.into_iter(), BTreeSet::from([node.store_id()]));
        while [&members, &voters].iter().all(|all| !model::is_majority(all.intersection(&answered).count(), all.len())) {
            let Some((store, address)) = peers.next() else { return false };
            if matches!(fetch(node, &address).await, Some(Ok(()))) {
                answered.insert(store);
            }
        }
        true
    })
}

/// Brings this node's view up to that of the node at `address`. Returns `None` if that node does not answer.
pub(crate) async fn fetch(node: &ClusterHandle, address: &str) -> Option<Result<(), DecodeError>> {
    let known = node.meta().get();
    match fetch_since(node, address, known).await? {
        // A delta that does not apply would otherwise be sent again and again.
        Err(_) => fetch_since(node, address, Arc::default()).await,
        result => Some(result),
    }
}

async fn fetch_since(node: &ClusterHandle, address: &str, known: Arc<MetaState>) -> Option<Result<(), DecodeError>> {
    let Version { revision, time_reports, recoveries } = known.version();
    let header = Some(header(&node.cluster_id(), node.store_id().0, FETCH_TIMEOUT));
    let reply = download(node.peers(), address, FetchMetaRequest { header, revision, time_reports, recoveries }).await?;
    if crate::fence::rejects_reply(node, reply.store_id) {
        return None;
    }
    if reply.state.is_empty() {
        return Some(node.meta().publish_deltas(known, &reply.deltas));
    }
    Some(MetaState::decode(&reply.state).map(|state| node.meta().publish(Arc::new(state))))
}

/// Returns the state of the node at `address` to a node that does not serve yet, if it arrives within `wait`.
pub(crate) async fn state_at(peers: &Peers, address: &str, cluster_id: &str, wait: Duration) -> Option<MetaState> {
    let message = FetchMetaRequest { header: Some(header(cluster_id, 0, wait)), ..FetchMetaRequest::default() };
    MetaState::decode(&timeout(wait, download(peers, address, message)).await.ok()??.state).ok()
}

/// Returns the reply to `FetchMeta`, with the state in it even if that had to be streamed.
async fn download(peers: &Peers, address: &str, message: FetchMetaRequest) -> Option<FetchMetaReply> {
    let mut client = peers.client(address).ok()?;
    let mut reply = client.fetch_meta(request(message.clone(), FETCH_TIMEOUT)).await.ok()?.into_inner();
    if reply.is_large {
        let mut whole = Vec::new();
        let mut stream = timeout(PIECE_TIMEOUT, client.stream_meta(message)).await.ok()?.ok()?.into_inner();
        while let Some(piece) = timeout(PIECE_TIMEOUT, stream.message()).await.ok()?.ok()? {
            whole.extend_from_slice(&piece.data);
        }
        reply.state = whole.into();
    }
    Some(reply)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::MetaView;
    use meta::MetaCommand;
    use meta::testing::{founded, workspace};

    #[test]
    fn deltas_pass_from_node_to_node_until_the_history_has_dropped_them() {
        let mut state = MetaState { level: meta::FLOOR, ..founded(&["", "", ""]) };
        let [member, first, second] = [(); 3].map(|()| MetaView::default());
        [&member, &first, &second].into_iter().for_each(|view| view.publish(Arc::new(state.clone())));
        let old = state.version();
        workspace(&mut state, "w", 3);
        member.publish(Arc::new(state.clone()));
        let mut report = |now_ms| {
            state.apply(MetaCommand::ReportTime { store_id: 1, now_ms, synced: None });
            member.publish(Arc::new(state.clone()));
        };
        report(1);
        for (from, to) in [(&member, &first), (&first, &second)] {
            let (_, deltas) = from.with_deltas_since(old);
            assert_eq!(deltas.len(), 2);
            to.publish_deltas(to.get(), &deltas).unwrap();
            assert_eq!(to.get(), member.get());
        }
        assert!(member.with_deltas_since(Version { recoveries: 1, ..old }).1.is_empty(), "the same revision of another history");
        (0..HISTORY_DELTAS_MAX as i64).for_each(report);
        assert!(member.with_deltas_since(old).1.is_empty());
    }
}
