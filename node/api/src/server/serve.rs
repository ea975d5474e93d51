//! The accept loop: HTTP/1.1 and HTTP/2 without negotiation, bounded heads, bounded connections, graceful drain.

use super::drain::drain_on_drop;
use super::request_target::EscapedQueries;
use crate::http::alias;
use crate::http::asker::{OverTls, Pause, PeerAddress};
use crate::http::extract::holding;
use axum::body::{Body, Bytes, HttpBody};
use axum::http::{Request, Response, StatusCode};
use axum::response::IntoResponse;
use axum::{BoxError, Router};
use base::connections::{self, Activity, Bounded};
use base::host::Listen;
use base::tls::{Acceptor, MaybeTls};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};

use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use model::limits::HTTP_HEAD_BYTES_MAX;
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tower::Service;

/// Pause after an accept that failed, for example for lack of memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// What connections may cost.
#[derive(Clone, Copy, Debug)]
pub struct ServeLimits {
    /// Connections open at once; a further one replaces an idle one, or waits in the listener's backlog.
    pub connections: usize,
    /// Bytes of a request's head; more is 431.
    pub head_bytes: usize,
    /// Time from the first byte of a head to its last, and for an idle HTTP/1 connection to send one.
    pub head_time: Duration,
    /// Streams of one HTTP/2 connection at once.
    pub streams: u32,
    /// Time that open requests get after the shutdown began.
    pub drain: Duration,
}

impl Default for ServeLimits {
    fn default() -> Self {
        Self {
            connections: connections::budget().http_connections.into(),
            head_bytes: HTTP_HEAD_BYTES_MAX,
            head_time: Duration::from_secs(75),
            streams: 250,
            drain: Duration::from_secs(30),
        }
    }
}

/// How a server ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Drained {
    /// Connections cut because they outlived the drain.
    pub cut: usize,
}

/// Serves `router` on a listener until `shutdown` completes, encrypted if it comes with an acceptor; then takes no connection, lets open requests end, and cuts what is
/// left after [`ServeLimits::drain`]. Dropping the future cuts all connections.
pub async fn serve<L: Listen>(
    listener: L,
    tls: Option<Arc<Acceptor>>,
    router: Router,
    limits: ServeLimits,
    shutdown: impl Future<Output = ()>,
) -> Drained {
    let listener = Bounded::web(listener, limits.connections);
    let draining = CancellationToken::new();
    let builder = connection_builder(&limits);
    let mut connections = JoinSet::new();
    tokio::pin!(shutdown);
    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut shutdown => break,
            Some(_) = connections.join_next() => continue,
            accepted = accept(&listener) => accepted,
        };
        match accepted {
            Ok((stream, peer)) => {
                let activity = Some(stream.activity());
                let (builder, router, draining, tls) = (builder.clone(), router.clone(), draining.clone(), tls.clone());
                connections.spawn(async move {
                    if let Some(stream) = secured(stream, tls, &draining).await {
                        let is_tls = stream.is_tls();
                        serve_connection(&builder, stream, peer, is_tls, activity, router, &draining).await;
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "accept");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    draining.cancel();
    let all_done = async { while connections.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(limits.drain, all_done).await;
    let cut = connections.len();
    connections.shutdown().await;
    Drained { cut }
}

/// A connection after its handshake; none if it was refused or the server ends.
async fn secured<S>(stream: S, tls: Option<Arc<Acceptor>>, draining: &CancellationToken) -> Option<MaybeTls<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let Some(tls) = tls else { return Some(MaybeTls::Bare(stream)) };
    tokio::select! {
        secured = tls.secure(stream) => secured.ok(),
        () = draining.cancelled() => None,
    }
}

async fn accept<L: Listen>(listener: &L) -> io::Result<(L::Stream, PeerAddress)> {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => return Ok((stream, PeerAddress(peer))),
            Err(error) if is_of_one_connection(&error) => {}
            Err(error) => return Err(error),
        }
    }
}

fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset)
}

/// Builds what speaks HTTP on one connection within `limits`.
#[must_use]
pub fn connection_builder(limits: &ServeLimits) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).max_buf_size(limits.head_bytes).header_read_timeout(limits.head_time);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(u32::try_from(limits.head_bytes).unwrap_or(u32::MAX))
        .max_concurrent_streams(limits.streams)
        .max_pending_accept_reset_streams(20)
        .keep_alive_interval(Duration::from_secs(30))
        .keep_alive_timeout(Duration::from_secs(20));
    builder
}

/// Serves one connection of any kind (plain or TLS) to its end; when `draining` is cancelled it ends after its open requests.
pub async fn serve_connection<I>(
    builder: &Builder<TokioExecutor>,
    stream: I,
    peer: PeerAddress,
    is_tls: bool,
    activity: Option<Arc<Activity>>,
    router: Router,
    draining: &CancellationToken,
) where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = TowerToHyperService::new(WithPeer { router, peer, is_tls, activity, pace: Arc::default(), draining: draining.clone() });
    let connection = builder.serve_connection(TokioIo::new(EscapedQueries::new(stream)), service);
    tokio::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = draining.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "connection");
    }
}

/// The router of one connection: resolves the aliases of paths, and tells every request who sent it.
#[derive(Clone)]
struct WithPeer {
    router: Router,
    peer: PeerAddress,
    is_tls: bool,
    activity: Option<Arc<Activity>>,
    pace: Arc<parking_lot::Mutex<super::sender_pace::SenderPace>>,
    draining: CancellationToken,
}

impl<B> Service<Request<B>> for WithPeer
where
    B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        <Router as Service<Request<B>>>::poll_ready(&mut self.router, cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        // hyper refuses a head only if it is incomplete at the limit, and one read can go beyond that.
        if head_bytes(&request) > HTTP_HEAD_BYTES_MAX {
            return std::future::ready(Ok(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE.into_response())).boxed();
        }
        alias::resolve(&mut request);
        request.extensions_mut().insert(self.peer);
        if self.is_tls {
            request.extensions_mut().insert(OverTls);
        }
        let pause = self.activity.as_ref().and_then(|activity| activity.pause());
        if let Some(pause) = pause.filter(|pause| self.pace.lock().may_wait(tokio::time::Instant::now(), *pause)) {
            request.extensions_mut().insert(Pause(pause));
        }
        // A request is in progress until its response body has been sent.
        let in_progress = self.activity.as_ref().map(Activity::begin_request);
        let request = request.map(|body| drain_on_drop(Body::new(body), &self.draining));
        self.router.call(request).map_ok(move |response| response.map(|body| holding(body, in_progress))).boxed()
    }
}

fn head_bytes<B>(request: &Request<B>) -> usize {
    let target_bytes = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    target_bytes + request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>()
}

#[cfg(test)]
mod tests;
