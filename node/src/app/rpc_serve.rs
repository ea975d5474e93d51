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
