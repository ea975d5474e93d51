//! openraft's network: one [`Peer`] a group and target replica.

use super::append::{self, AppendResult, unreachable};
use super::gather::PATIENCE_MAX;
use super::mux::Mux;
use super::{Announcer, Lane, convert, in_time};
use crate::elections::Elections;
use crate::error::TransportError;
use crate::group::{Probes, Transfers};
use crate::progress::SYNC_WAIT_MAX;
use crate::snapshot::{self, Outgoing, Senders};
use crate::state_machine::SnapshotData;
use crate::transport::Identity;
use crate::types::{Node, Snapshot, TypeConfig, Vote};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use model::{ReplicaId, StoreId};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse};
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use proto::raft::frame::Body;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The part of its interval that a heartbeat may wait for others.
const HEARTBEAT_SHARE: u32 = 16;
/// With at most this many groups on the store, a timer for heartbeats would cost more than the messages that it saves.
const FEW_GROUPS: usize = 8;
/// How long an exchange waits for its connection. openraft cancels no request, so they would otherwise queue up for a dead peer.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a pre-vote or a transfer waits for its answer, unless the election timeout is longer.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Makes the peers of one group.
#[derive(Clone, Debug)]
pub(crate) struct PeerFactory {
    pub(crate) mux: Arc<Mux>,
    pub(crate) identity: Identity,
    pub(crate) replica: ReplicaId,
    pub(crate) announcer: Arc<Announcer>,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) senders: Arc<Senders>,
    pub(crate) probes: Arc<Probes>,
    pub(crate) elections: Arc<Elections>,
    /// The number of open groups on this store.
    pub(crate) open_groups: Arc<AtomicUsize>,
}

/// The way to one replica of one group.
#[derive(Debug)]
pub(crate) struct Peer {
    factory: PeerFactory,
    target: ReplicaId,
    store: StoreId,
    /// Where its appends go: heartbeats are appends without entries, on a connection of their own.
    lane: Lane,
}

impl PeerFactory {
    fn peer(&self, target: u64, node: &Node, lane: Lane) -> Peer {
        Peer { factory: self.clone(), target: ReplicaId(target), store: StoreId(node.store_id), lane }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerFactory {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &Node) -> Peer {
        self.peer(target, node, Lane::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Node) -> Peer {
        self.peer(target, node, Lane::Control)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Node) -> Peer {
        self.peer(target, node, Lane::Bulk)
    }
}

impl Peer {
    fn ids(&self) -> (ReplicaId, ReplicaId) {
        (self.factory.replica, self.target)
    }

    /// How long an append may wait for those of other groups: heartbeats may, unless a read waits for them.
    fn patience(&self, option: &RPCOption) -> Duration {
        if self.lane == Lane::Control && !self.factory.probes.are_running() && self.factory.open_groups.load(Ordering::Relaxed) > FEW_GROUPS
        {
            (option.hard_ttl() / HEARTBEAT_SHARE).min(PATIENCE_MAX)
        } else {
            Duration::ZERO
        }
    }

    async fn call(&self, body: Body, patience: Duration) -> Result<Body, TransportError> {
        let deadline = Instant::now() + patience;
        let open = self.factory.mux.open(self.store, Lane::Control, self.ids());
        let (mut requests, mut answers) =
            tokio::time::timeout_at(deadline, open).await.map_err(|_| TransportError::Timeout(self.store))??;
        requests.send(body, deadline).await?;
        answers.next(deadline).await
    }

    async fn ask_vote(
        &self,
        request: VoteRequest<TypeConfig>,
        pre_vote: bool,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let body = Body::Vote(convert::vote_request_to_proto(&request, pre_vote));
        let timeout = if pre_vote { CALL_TIMEOUT } else { SYNC_WAIT_MAX };
        match self.call(body, timeout.max(option.soft_ttl())).await {
            Ok(Body::VoteAnswer(answer)) => convert::vote_answer_from_proto(&answer).map_err(malformed),
            Ok(_) => Err(malformed("unexpected response type")),
            Err(error) => Err(unreachable(&error)),
        }
    }
}

fn malformed(reason: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, request: AppendEntriesRequest<TypeConfig>, option: RPCOption) -> AppendResult {
        let input = futures::stream::iter([request]);
        let mut answers = self.stream_append(input, option).await?;
        answers.next().await.unwrap_or_else(|| Err(malformed("no answer")))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let opened = async move {
            // openraft waits after a failure where it hands out a request, so the first is taken before anything can fail: a peer that
            // refuses at once would otherwise be tried again at once, without end.
            let Some(first) = input.next().await else { return Ok(futures::stream::empty().boxed()) };
            let input = self.factory.announcer.pace(futures::stream::iter([first]).chain(input));
            let opened = in_time(self.store, OPEN_TIMEOUT, self.factory.mux.open(self.store, self.lane, self.ids())).await;
            let (requests, answers) = opened.flatten().map_err(|error| unreachable(&error))?;
            let window = self.factory.mux.window(self.store);
            let requests = requests.with_patience(self.patience(&option));
            Ok(append::run(requests, answers, window, self.lane, input) as BoxStream<'s, AppendResult>)
        };
        opened.boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(request, false, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        // openraft has no backoff. It repeats a failed pre-vote after an election timeout, and nothing else begins an election.
        if !self.factory.elections.may_campaign(self.factory.replica) {
            return Err(RPCError::Unreachable(Unreachable::from_string("the election is postponed")));
        }
        self.ask_vote(request, true, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotData::Local(view) = snapshot.snapshot else {
            return Err(StreamingError::Unreachable(Unreachable::from_string("the snapshot holds no data")));
        };
        let transfers = Arc::clone(&self.factory.transfers);
        let hold = transfers.begin(view.durable.point.index);
        let (hello, meta) = (self.factory.identity.hello(), snapshot.meta);
        let request = Outgoing { hello, ids: self.ids(), store: self.store, vote, meta, view, transfers };
        let sent = snapshot::send(&self.factory.senders, self.factory.mux.transport(), request);
        let outcome = tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sent => sent.map(SnapshotResponse::new).map_err(|error| {
                tracing::warn!(replica = %self.target, store = %self.store, %error, "snapshot not taken");
                StreamingError::Unreachable(Unreachable::from_string(error))
            }),
        };
        drop(hold);
        outcome
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self.call(Body::Transfer(convert::transfer_to_proto(&request)), CALL_TIMEOUT.max(option.soft_ttl())).await {
            Ok(Body::TransferAnswer(answer)) => convert::transfer_answer_from_proto(&answer).map_err(malformed),
            Ok(_) => Err(malformed("unexpected response type")),
            Err(error) => Err(unreachable(&error)),
        }
    }
}
