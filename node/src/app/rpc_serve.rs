//! The RPC listener: first only probes are answered on it, then, on the same socket, everything.

mod direct;

use crate::rpc::{NodeService, ProbeOnly};
use axum::http::{Request, Response};
use base::connections::{self, Bounded};
use base::host::Listen;
use base::tls::accept::{Acceptor, incoming};
use cluster::peers::message_bytes_max;
use direct::DirectServer;
use futures::future::Either;
use proto::node::node_rpc_server::{NodeRpc, NodeRpcServer};
use raft::transport::{Inbox, Traffic};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::transport::Server;
use tower::Service;

const STOP_PATIENCE: Duration = Duration::from_secs(2);
/// The calls that a peer may give up before this node has read them. More end the connection, with all its other calls. A short stall of
/// this node can leave several for each workspace.
const ABANDONED_CALLS_MAX: usize = 16_384;

/// A bound RPC socket.
pub(super) struct RpcServer<L: Listen> {
    listener: Arc<Bounded<L>>,
    tls: Option<Arc<Acceptor>>,
    traffic: Traffic,
    running: Mutex<Option<Running>>,
}

/// Something that serves on the socket.
#[derive(Debug)]
pub(super) struct Running {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Running {
    /// Takes no more connections and ends those that are open.
    pub(super) async fn stop(mut self) {
        self.stop.cancel();
        if tokio::time::timeout(STOP_PATIENCE, &mut self.task).await.is_err() {
            self.task.abort();
        }
    }
}

impl<L: Listen> RpcServer<L> {
    pub(super) fn new(listener: L, tls: Option<Arc<Acceptor>>, traffic: Traffic) -> Self {
        let listener = Bounded::rpc(listener, connections::budget().rpc_connections.into());
        Self { listener: Arc::new(listener), tls, traffic, running: Mutex::new(None) }
    }

    /// Answers probes until stopped.
    pub(super) fn serve_probes(&self, service: ProbeOnly) -> Running {
        self.run(node_rpc(service), None)
    }

    /// Serves everything until [`RpcServer::stop`].
    pub(super) fn serve(&self, service: NodeService, inbox: Inbox) {
        let grpc = ByPath { node: node_rpc(service.clone()), raft: raft::transport::server(inbox.clone()) };
        let running = self.run(grpc, Some((service, inbox)));
        *self.running.lock().unwrap_or_else(PoisonError::into_inner) = Some(running);
    }

    pub(super) async fn stop(self) {
        let running = self.running.into_inner().unwrap_or_else(PoisonError::into_inner);
        if let Some(running) = running {
            running.stop().await;
        }
    }

    fn run<S>(&self, service: S, direct: Option<(NodeService, Inbox)>) -> Running
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
    {
        let stop = CancellationToken::new();
        let direct = DirectServer::new(direct, stop.clone());
        let incoming = direct.divert(incoming(Arc::clone(&self.listener), self.tls.clone()), self.traffic.clone());
        let stopped = stop.clone().cancelled_owned();
        let task = tokio::spawn(base::task::essential("RPC server", async move {
            if let Err(e) = builder().serve_with_incoming_shutdown(service, incoming, stopped).await {
                tracing::error!(error = %e, "RPC server ended");
            }
            direct.finish().await;
        }));
        Running { stop, task }
    }
}

fn node_rpc<T: NodeRpc>(service: T) -> NodeRpcServer<T> {
    NodeRpcServer::new(service).max_decoding_message_size(message_bytes_max()).max_encoding_message_size(message_bytes_max())
}

fn builder() -> Server {
    Server::builder()
        .tcp_nodelay(true)
        .http2_max_pending_accept_reset_streams(Some(ABANDONED_CALLS_MAX))
        .http2_keepalive_interval(Some(Duration::from_secs(5)))
        .http2_keepalive_timeout(Some(Duration::from_secs(3)))
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(16 << 20)
}

/// Both services on one socket: a gRPC path begins with the service's name.
#[derive(Clone)]
struct ByPath<N, R> {
    node: N,
    raft: R,
}

impl<N, R> Service<Request<Body>> for ByPath<N, R>
where
    N: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    R: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + NamedService,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<R::Future, N::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        match (self.node.poll_ready(cx), self.raft.poll_ready(cx)) {
            (Poll::Ready(Ok(())), Poll::Ready(Ok(()))) => Poll::Ready(Ok(())),
            _ => Poll::Pending,
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let is_raft =
            request.uri().path().strip_prefix('/').and_then(|path| path.strip_prefix(R::NAME)).is_some_and(|rest| rest.starts_with('/'));
        if is_raft { Either::Left(self.raft.call(request)) } else { Either::Right(self.node.call(request)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{StreamExt, stream};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    const HEADERS: u8 = 1;
    const RST_STREAM: u8 = 3;
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const GOAWAY: u8 = 7;

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, payload.len() as u8, kind, flags][..], &stream.to_be_bytes(), payload].concat()
    }

    /// Returns whether a connection still works after the server has found so many calls that were begun and cancelled.
    async fn outlasts(abandoned: usize) -> bool {
        let mut sent = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, &[])].concat();
        for stream in (1..).step_by(2).take(abandoned) {
            // `POST http://a/` in HPACK, with the flag END_HEADERS, and the error CANCEL.
            sent.extend([frame(HEADERS, 4, stream, b"\x83\x86\x84\x01\x01a"), frame(RST_STREAM, 0, stream, &[0, 0, 0, 8])].concat());
        }
        sent.extend(frame(PING, 0, 0, &[0; 8]));
        let (mut client, server) = tokio::io::duplex(sent.len());
        client.write_all(&sent).await.unwrap();
        let service = tower::service_fn(|_: Request<Body>| std::future::pending::<Result<Response<Body>, Infallible>>());
        tokio::spawn(builder().serve_with_incoming(service, stream::iter([Ok::<_, Infallible>(server)]).chain(stream::pending())));
        loop {
            let mut header = [0; 9];
            client.read_exact(&mut header).await.unwrap();
            if [PING, GOAWAY].contains(&header[3]) {
                return header[3] == PING;
            }
            client.read_exact(&mut vec![0; header[2].into()]).await.unwrap();
        }
    }

    #[tokio::test]
    async fn calls_that_a_peer_gave_up_during_a_stall_do_not_end_its_connection() {
        assert_eq!([outlasts(10_000).await, outlasts(ABANDONED_CALLS_MAX + 1).await], [true, false]);
    }
}
