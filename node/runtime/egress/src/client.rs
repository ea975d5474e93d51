//! An HTTP client whose connections stay open between scrapes, within a budget.
//!
//! A connection that gets a permit of the budget is kept. Any other is closed after one response. Targets are scraped in a cycle, so
//! closing the least recently used connection instead would always close the one that is needed next.

use crate::dial::{Dial, client_builder, dial};
use crate::head::HeadReader;
use crate::{ConnectError, Connector, JobProxy, Lookups, tls};
use axum::body::Body;
use axum::http::header::PROXY_AUTHORIZATION;
use axum::http::{Extensions, Request, Response, Uri};
use base::config::ProxyConfig;
use bytes::Bytes;
use http_body_util::Full;
use http_config::TlsConfig;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioTimer;
use rustls::pki_types::ServerName;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsConnector;

const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Ends a connection attempt that continues in the background because its request has got another connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(120);
/// The read buffer, which an idle connection keeps. It also limits the head of a response.
pub(crate) const BUFFER_BYTES_MAX: usize = 32 << 10;
const HEADERS_MAX: usize = 512;
const HTTP2_STREAM_WINDOW_BYTES: u32 = 256 << 10;
const HTTP2_CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// A timeout does not close an HTTP/2 connection, so only a ping finds a dead one.
const HTTP2_PING_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}
pub(crate) type Stream = Box<dyn Io>;

/// What a [`Client`] is built from.
#[derive(Debug)]
pub struct ClientSettings {
    /// Decides which addresses are allowed.
    pub connector: Connector,
    /// The settings for `https` URLs and proxies. Without them, no server is trusted.
    pub tls: Option<TlsConfig>,
    /// Whether HTTP/2 is offered in the TLS handshake.
    pub offers_http2: bool,
    /// The proxy of all requests.
    pub proxy: Option<JobProxy>,
    /// The node's `--egress.proxy`, through which connections are opened under the policy.
    pub egress_proxy: Option<ProxyConfig>,
    /// One permit for each connection that may stay open after its response.
    pub kept_connections: Arc<Semaphore>,
    /// The budget for looking up names.
    pub lookups: Arc<Lookups>,
}

/// A pool of connections. Clones share it, and dropping the last one closes its idle connections.
#[derive(Clone)]
pub struct Client {
    pool: legacy::Client<Dial<Link>, Full<Bytes>>,
    dialer: Arc<Dialer>,
}

impl Client {
    /// Creates a client. Blocks, because it may read the system's CA certificates.
    ///
    /// # Errors
    /// A TLS setting cannot be used.
    pub fn new(settings: ClientSettings) -> Result<Self, ConnectError> {
        let http1 = tls::client(settings.tls.as_ref())?;
        let mut http2 = http1.clone();
        http2.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let name = settings.tls.as_ref().map(|tls| tls.server_name.clone()).filter(|name| !name.is_empty());
        let name = name.map(ServerName::try_from).transpose().map_err(|_| ConnectError::Invalid { setting: "tls_config.server_name" })?;
        let dialer = Arc::new(Dialer { settings, http1: Arc::new(http1).into(), http2: Arc::new(http2).into(), name });
        let shared = Arc::clone(&dialer);
        let dial = dial(move |uri| Arc::clone(&shared).connect_in_time(uri));
        let pool = client_builder()
            .timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .http1_max_buf_size(BUFFER_BYTES_MAX)
            // Targets are tested with the client of Go, which sends and accepts these.
            .http1_title_case_headers(true)
            .http1_allow_obsolete_multiline_headers_in_responses(true)
            .http1_allow_spaces_after_header_name_in_responses(true)
            .http1_max_headers(HEADERS_MAX)
            .http2_initial_stream_window_size(HTTP2_STREAM_WINDOW_BYTES)
            .http2_initial_connection_window_size(HTTP2_CONNECTION_WINDOW_BYTES)
            .http2_keep_alive_interval(HTTP2_PING_INTERVAL)
            .build(dial);
        Ok(Self { pool, dialer })
    }

    /// Opens a new connection for `uri`, and closes it without a request. The caller limits the time.
    ///
    /// # Errors
    /// No connection could be opened.
    pub async fn probe(&self, uri: &Uri) -> Result<(), ConnectError> {
        self.dialer.connect(uri).await.map(drop)
    }

    /// Sends a request that is safe to repeat. It follows no redirect, and the caller limits the time and the size of the response.
    ///
    /// A server may close an idle connection just as a request is sent. So a request that fails on a used connection is sent again.
    ///
    /// # Errors
    /// No connection could be opened, or it ended before the head of the response.
    pub async fn send(&self, mut request: Request<Full<Bytes>>) -> Result<Response<Body>, ConnectError> {
        let proxy = self.dialer.settings.proxy.as_ref().filter(|proxy| proxy.forwards(request.uri()));
        if let Some(basic) = proxy.and_then(JobProxy::authorization) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, basic);
        }
        let result = match self.pool.request(request.clone()).await {
            Err(error) if error.connect_info().is_some_and(was_used) => self.pool.request(request).await,
            result => result,
        };
        let response = result.map_err(|error| ConnectError::from_chain(&error))?;
        if let Some(Used(used)) = response.extensions().get::<Used>() {
            used.store(true, Ordering::Relaxed);
        }
        Ok(response.map(Body::new))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("connector", &self.dialer.settings.connector).finish_non_exhaustive()
    }
}

/// Whether a connection has carried a response.
#[derive(Clone, Default)]
struct Used(Arc<AtomicBool>);

fn was_used(connection: &Connected) -> bool {
    let mut extras = Extensions::new();
    connection.get_extras(&mut extras);
    extras.get::<Used>().is_some_and(|used| used.0.load(Ordering::Relaxed))
}

struct Dialer {
    settings: ClientSettings,
    http1: TlsConnector,
    http2: TlsConnector,
    name: Option<ServerName<'static>>,
}

impl Dialer {
    async fn connect_in_time(self: Arc<Self>, uri: Uri) -> Result<Link, ConnectError> {
        tokio::time::timeout(CONNECT_TIMEOUT, self.connect(&uri)).await.unwrap_or(Err(ConnectError::Connect(io::ErrorKind::TimedOut)))
    }

    async fn connect(&self, uri: &Uri) -> Result<Link, ConnectError> {
        let is_tls = uri.scheme_str() == Some("https");
        let host = uri.host().ok_or(ConnectError::Invalid { setting: "the URL" })?;
        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let is_forwarded = self.settings.proxy.as_ref().is_some_and(|proxy| proxy.forwards(uri));
        let mut stream = match &self.settings.proxy {
            None => self.open(host, port).await?,
            Some(proxy) => {
                let stream = self.open_proxy(proxy).await.map_err(|cause| ConnectError::JobProxy { cause: Box::new(cause) })?;
                if is_forwarded { stream } else { proxy.tunnel(stream, host, port).await? }
            }
        };
        let permit = Arc::clone(&self.settings.kept_connections).try_acquire_owned().ok();
        let mut is_http2 = false;
        if is_tls {
            // The pool would hold on to an HTTP/2 connection even if it is poisoned.
            let connector = if self.settings.offers_http2 && permit.is_some() { &self.http2 } else { &self.http1 };
            let name = self.name.clone().map_or_else(|| server_name(host), Ok)?;
            let secured = connector.connect(name, stream).await.map_err(|error| ConnectError::from_handshake(&error))?;
            is_http2 = secured.get_ref().1.alpn_protocol() == Some(b"h2".as_slice());
            stream = Box::new(secured);
        }
        Ok(Link { stream, head: HeadReader::default(), is_forwarded, is_http2, permit })
    }

    async fn open(&self, host: &str, port: u16) -> Result<Stream, ConnectError> {
        let ClientSettings { connector, lookups, egress_proxy, .. } = &self.settings;
        Ok(Box::new(match egress_proxy {
            Some(proxy) => crate::proxy::connect(connector, Some(proxy), host, port).await?,
            None => connector.connect_within(Some(lookups), host, port).await?,
        }))
    }

    async fn open_proxy(&self, proxy: &JobProxy) -> Result<Stream, ConnectError> {
        let stream = self.open(proxy.host(), proxy.port()).await?;
        if !proxy.is_tls() {
            return Ok(stream);
        }
        Ok(Box::new(self.http1.connect(server_name(proxy.host())?, stream).await.map_err(|error| ConnectError::from_handshake(&error))?))
    }
}

fn server_name(host: &str) -> Result<ServerName<'static>, ConnectError> {
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| ConnectError::Invalid { setting: "the host name" })
}

/// An open connection.
struct Link {
    // Declared first, so that the descriptor is closed before the permit is free.
    stream: Stream,
    head: HeadReader,
    is_forwarded: bool,
    is_http2: bool,
    permit: Option<OwnedSemaphorePermit>,
}

impl Connection for Link {
    fn connected(&self) -> Connected {
        let connected = Connected::new().proxy(self.is_forwarded).extra(Used::default());
        if self.permit.is_none() {
            // The pool does not take back a poisoned connection.
            connected.poison();
        }
        if self.is_http2 { connected.negotiated_h2() } else { connected }
    }
}

impl AsyncRead for Link {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, head, .. } = &mut *self;
        // Many servers close a TLS connection without `close_notify`. HTTP still notices a body that is shorter than announced.
        head.poll_read(stream, cx, buffer).map(|read| match read {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            read => read,
        })
    }
}

impl AsyncWrite for Link {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if !self.is_http2 {
            self.head.expect_response();
        }
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
