//! The transport of production. Frames use a [`Direct`] connection, and everything else uses gRPC.

use super::gather::Boxed;
use super::{Connection, Dialer, Direct, Identity, Lane, Purpose, Transport, direct_lane, in_time};
use crate::error::{HelloError, TransportError};
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use model::{StoreId, limits};
use parking_lot::{Mutex, RwLock};
use proto::raft::raft_transport_client::RaftTransportClient;
use proto::raft::{Block, HibernateAnswer, HibernateRequest, ReadBarrierAnswer, ReadBarrierRequest};
use proto::raft::{SnapshotAck, SnapshotHeader, SnapshotTrailer};
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Silence after which a peer is asked whether it is there, and how long it may take to answer.
pub(super) const SILENCE: Duration = Duration::from_secs(5);
pub(super) const ANSWER: Duration = Duration::from_secs(3);
/// The same silence where votes and heartbeats go: once a cut is over TCP may stay silent for as long again as it took, and a new connection is
/// not.
pub(super) const CONTROL_SILENCE: Duration = Duration::from_secs(1);

type Client = RaftTransportClient<Channel>;

/// Where a lane of a store is reached: a new address is a new connection.
type ChannelKey = (StoreId, Lane, String);

struct Inner {
    identity: Identity,
    dialer: Dialer,
    addresses: RwLock<HashMap<StoreId, String>>,
    channels: Mutex<HashMap<ChannelKey, Channel>>,
}

/// A [`Transport`] over tonic.
#[derive(Clone)]
pub struct TonicTransport {
    inner: Arc<Inner>,
}

impl fmt::Debug for TonicTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TonicTransport").field("store", &self.inner.identity.store()).finish_non_exhaustive()
    }
}

impl TonicTransport {
    /// Speaks as `identity`. Addresses come by [`Transport::set_peer`], as `host:port`.
    #[must_use]
    pub fn new(identity: Identity) -> Arc<Self> {
        Self::dialling(identity, Dialer::default())
    }

    /// The same over connections that `dialer` makes.
    #[must_use]
    pub fn dialling(identity: Identity, dialer: Dialer) -> Arc<Self> {
        let inner = Inner { identity, dialer, addresses: RwLock::default(), channels: Mutex::default() };
        Arc::new(Self { inner: Arc::new(inner) })
    }
}

impl Inner {
    fn address(&self, store: StoreId) -> Result<String, TransportError> {
        if self.identity.is_fenced(store) {
            return Err(TransportError::Hello { store, source: HelloError::Fenced(store) });
        }
        self.addresses.read().get(&store).cloned().ok_or(TransportError::UnknownPeer(store))
    }

    fn client(&self, store: StoreId, lane: Lane) -> Result<Client, TransportError> {
        let address = self.address(store)?;
        let mut channels = self.channels.lock();
        let key = (store, lane, address);
        let channel = match channels.get(&key) {
            Some(channel) => channel.clone(),
            None => {
                let channel = self.dialer.channel(&endpoint(&key.2, lane).map_err(|error| unreachable(store, &error))?, Some(store));
                channels.retain(|(known, of, _), _| (*known, *of) != (store, lane));
                channels.insert(key, channel.clone());
                channel
            }
        };
        Ok(Client::new(channel)
            .max_decoding_message_size(limits::RPC_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(limits::RPC_MESSAGE_BYTES_MAX))
    }
}

fn endpoint(address: &str, lane: Lane) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(if lane == Lane::Control { CONTROL_SILENCE } else { SILENCE })
        .keep_alive_timeout(ANSWER)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(16 << 20)
        .http2_adaptive_window(false))
}

fn unreachable(store: StoreId, reason: &dyn fmt::Display) -> TransportError {
    TransportError::Unreachable { store, reason: reason.to_string() }
}

/// Names the first cause of a status that has one. Its `Display` would print the causes in debug syntax.
pub(super) fn describe(status: &tonic::Status) -> String {
    let causes = std::iter::successors(std::error::Error::source(status), |error| error.source());
    causes.last().map_or_else(|| status.to_string(), |cause| format!("{}: {cause}", status.message()))
}

/// A refusal of the peer's hello check travels as `failed precondition`.
fn failed(store: StoreId, status: &tonic::Status) -> TransportError {
    match status.code() {
        tonic::Code::FailedPrecondition => TransportError::Rejected { store, reason: status.message().to_owned() },
        tonic::Code::DeadlineExceeded => TransportError::Timeout(store),
        _ => unreachable(store, &describe(status)),
    }
}

async fn connect(inner: Arc<Inner>, store: StoreId, lane: Lane) -> Result<Connection, TransportError> {
    let (address, purpose) = (inner.address(store)?, if lane == Lane::Control { Purpose::Control } else { Purpose::Log });
    let opened = in_time(store, CONNECT_TIMEOUT, Direct::open(&inner.dialer, &address, Some(store), purpose)).await?;
    let direct = opened.map_err(|error| unreachable(store, &error))?;
    in_time(store, CONNECT_TIMEOUT, direct_lane::greet(direct, &inner.identity, store)).await?
}

/// One question and its answer, beside the streams.
async fn ask<Q, A, F>(
    inner: Arc<Inner>,
    to: StoreId,
    question: Q,
    timeout: Duration,
    call: impl FnOnce(Client, tonic::Request<Q>) -> F,
) -> Result<A, TransportError>
where
    F: Future<Output = Result<tonic::Response<A>, tonic::Status>>,
{
    let client = inner.client(to, Lane::Control)?;
    let mut request = tonic::Request::new(question);
    request.set_timeout(timeout);
    let answer = in_time(to, timeout, call(client, request)).await?;
    answer.map(tonic::Response::into_inner).map_err(|status| failed(to, &status))
}

impl Transport for TonicTransport {
    fn connect(&self, to: StoreId, lane: Lane) -> BoxFuture<'static, Result<Connection, TransportError>> {
        connect(Arc::clone(&self.inner), to, lane).boxed()
    }

    fn send_snapshot(&self, to: StoreId, blocks: BoxStream<'static, Block>) -> BoxFuture<'static, Result<SnapshotAck, TransportError>> {
        let inner = Arc::clone(&self.inner);
        async move {
            // The request has only the hello of its sender. A receiver that this store would refuse must not get it.
            drop(connect(Arc::clone(&inner), to, Lane::Log).await?);
            let answer = inner.client(to, Lane::Bulk)?.snapshot(Boxed(blocks)).await;
            answer.map(tonic::Response::into_inner).map_err(|status| failed(to, &status))
        }
        .boxed()
    }

    fn snapshot_held(
        &self,
        to: StoreId,
        header: SnapshotHeader,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<SnapshotTrailer, TransportError>> {
        let inner = Arc::clone(&self.inner);
        ask(inner, to, header, timeout, |mut client, request| async move { client.snapshot_held(request).await }).boxed()
    }

    fn read_barrier(
        &self,
        to: StoreId,
        request: ReadBarrierRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<ReadBarrierAnswer, TransportError>> {
        let inner = Arc::clone(&self.inner);
        ask(inner, to, request, timeout, |mut client, request| async move { client.read_barrier(request).await }).boxed()
    }

    fn hibernate(
        &self,
        to: StoreId,
        request: HibernateRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<HibernateAnswer, TransportError>> {
        let inner = Arc::clone(&self.inner);
        ask(inner, to, request, timeout, |mut client, request| async move { client.hibernate(request).await }).boxed()
    }

    fn set_peer(&self, store: StoreId, address: &str) {
        self.inner.addresses.write().insert(store, address.to_owned());
    }
}
