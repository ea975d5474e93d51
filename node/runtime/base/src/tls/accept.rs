//! The server's side of a handshake, bounded in time and number.

use super::explain::describe;
use super::refusal::{Reason, tls_error};
use super::stream::{MaybeTls, Rewound};
use super::watched::Watched;
use crate::config::TlsMode;
use crate::host::Listen;
use crate::metrics;
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;

/// What a TLS connection begins with: a record of the handshake.
const HANDSHAKE_RECORD: u8 = 0x16;
/// Time from a connection to the end of its handshake.
const HANDSHAKE_TIME: Duration = Duration::from_secs(10);
/// Handshakes of clients under way at once; each takes some 40 KiB. Further ones wait, within their time.
const WEB_HANDSHAKES_MAX: usize = 1024;
/// Handshakes of nodes under way at once; further connections are closed.
const RPC_HANDSHAKES_MAX: usize = 256;
/// Connections between nodes that wait for the server to take them.
const RPC_WAITING_MAX: usize = 64;
/// Pause after an accept that failed, for example for lack of memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Time between two refusals that are told in the log; all are counted.
const TELL_INTERVAL: Duration = Duration::from_secs(1);
/// What someone is told who sends HTTP where only HTTPS is spoken.
const NOT_HTTPS: &[u8] = b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\nthis port requires HTTPS\n";

/// Turns accepted connections into encrypted ones.
#[derive(Debug)]
pub struct Acceptor {
    files: Arc<Watched>,
    mode: TlsMode,
    handshakes: Semaphore,
    is_http: bool,
    time: Duration,
    /// When a refusal was last told in the log.
    told: Mutex<Option<Instant>>,
}

impl Acceptor {
    /// For clients.
    #[must_use]
    pub fn for_web(files: Arc<Watched>, mode: TlsMode) -> Self {
        Self { files, mode, handshakes: Semaphore::new(WEB_HANDSHAKES_MAX), is_http: true, time: HANDSHAKE_TIME, told: Mutex::default() }
    }

    /// For nodes.
    #[must_use]
    pub fn for_rpc(files: Arc<Watched>, mode: TlsMode) -> Self {
        Self { files, mode, handshakes: Semaphore::new(RPC_HANDSHAKES_MAX), is_http: false, time: HANDSHAKE_TIME, told: Mutex::default() }
    }

    /// The same with another bound of time.
    #[must_use]
    pub fn within(self, time: Duration) -> Self {
        Self { time, ..self }
    }

    /// Whether a refusal may be told: whoever reaches the port could fill the log otherwise.
    fn may_tell(&self) -> bool {
        let mut told = self.told.lock();
        let now = Instant::now();
        let may = told.is_none_or(|at| now - at >= TELL_INTERVAL);
        if may {
            *told = Some(now);
        }
        may
    }

    /// Takes one connection through its handshake; a refusal is counted. Dropping the future closes it.
    ///
    /// # Errors
    /// Why the connection was refused.
    pub async fn secure<S>(&self, stream: S) -> Result<MaybeTls<S>, Reason>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let secured = tokio::time::timeout(self.time, self.handshake(stream)).await.unwrap_or(Err(Reason::Timeout));
        match &secured {
            Ok(stream) => metrics::count_handshake(self.files.door, stream.is_tls()),
            Err(reason) => metrics::count_tls_refusal(self.files.door, "accept", reason.label()),
        }
        secured
    }

    async fn handshake<S>(&self, mut stream: S) -> Result<MaybeTls<S>, Reason>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        // A connection that says nothing holds nobody up.
        let first = stream.read_u8().await.map_err(|_| Reason::Broken)?;
        if first != HANDSHAKE_RECORD {
            return match self.mode {
                TlsMode::Required => {
                    if self.is_http && first.is_ascii_uppercase() {
                        tell_not_https(&mut stream).await;
                    }
                    Err(Reason::Plaintext)
                }
                TlsMode::Off | TlsMode::Optional => Ok(MaybeTls::Plain(Rewound::new(first, stream))),
            };
        }
        let _place = self.handshakes.acquire().await.map_err(|_| Reason::Busy)?;
        let material = self.files.for_handshake().await.ok_or(Reason::Certificate)?;
        let acceptor = TlsAcceptor::from(Arc::clone(&material.server));
        let accepted = acceptor.accept(Rewound::new(first, stream)).await;
        accepted.map(|stream| MaybeTls::Tls(Box::new(stream))).map_err(|error| {
            match tls_error(&error) {
                Some(cause @ rustls::Error::InvalidCertificate(_)) if self.is_http && self.may_tell() => {
                    tracing::warn!(cause = describe(cause), "a client certificate is refused");
                }
                _ => tracing::debug!(door = self.files.door, %error, "handshake"),
            }
            Reason::of(&error)
        })
    }
}

/// Answers a request that came in the clear. What it sends beside its first bytes is not waited for.
async fn tell_not_https<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S) {
    // What lies unread when a socket closes takes the answer along.
    let mut head = [0; 4096];
    let told = async {
        let _ = stream.read(&mut head).await?;
        stream.write_all(NOT_HTTPS).await?;
        stream.shutdown().await
    };
    let _: io::Result<()> = told.await;
}

/// Connections of a listener that outlives the stream, each through its handshake; many handshakes go on at once.
pub fn incoming<L: Listen>(listener: Arc<L>, acceptor: Option<Arc<Acceptor>>) -> BoxStream<'static, io::Result<MaybeTls<L::Stream>>> {
    let Some(acceptor) = acceptor else {
        let accept = |listener: Arc<L>| async move {
            let accepted = listener.accept().await.map(|(stream, _)| MaybeTls::Bare(stream));
            Some((accepted, listener))
        };
        return futures::stream::unfold(listener, accept).boxed();
    };
    let (ready, waiting) = mpsc::channel(RPC_WAITING_MAX);
    tokio::spawn(crate::task::essential("TLS listener", accept_all(listener, acceptor, ready)));
    ReceiverStream::new(waiting).boxed()
}

async fn accept_all<L: Listen>(listener: Arc<L>, acceptor: Arc<Acceptor>, ready: mpsc::Sender<io::Result<MaybeTls<L::Stream>>>) {
    let mut handshakes: JoinSet<()> = JoinSet::new();
    loop {
        let accepted: io::Result<(L::Stream, SocketAddr)> = tokio::select! {
            biased;
            () = ready.closed() => return,
            Some(_) = handshakes.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(_) if handshakes.len() >= RPC_HANDSHAKES_MAX => {
                metrics::count_tls_refusal(acceptor.files.door, "accept", Reason::Busy.label());
            }
            Ok((stream, peer)) => {
                let (acceptor, ready) = (Arc::clone(&acceptor), ready.clone());
                handshakes.spawn(async move {
                    match acceptor.secure(stream).await {
                        // Where nobody takes it the server is ending.
                        Ok(stream) => drop(ready.send(Ok(stream)).await),
                        Err(Reason::Broken) => {}
                        Err(_) if !acceptor.may_tell() => {}
                        Err(reason) => tracing::warn!(%peer, reason = reason.label(), "connection of a node refused"),
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "accept");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}
