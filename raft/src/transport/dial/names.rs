//! Resolves the names of peers, and keeps connections in line with them.
//!
//! While a DNS cache holds an old record, a name can lead to another node that has taken over the address. Such a connection is healthy
//! for TCP and HTTP/2, so nothing else would ever replace it.

use futures::future::{BoxFuture, Shared};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, TryFutureExt};
use model::backoff::Backoff;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// How long the result of a lookup is reused. Every Raft group retries a peer that is down, and each retry needs its address.
const ANSWER_AGE_MAX: Duration = Duration::from_millis(500);
/// The delay before the next address of a name is tried, while earlier attempts continue.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// The interval between checks of a connection's name doubles from the first value to the second.
const CHECK_INTERVAL: Backoff = Backoff::doubling(Duration::from_secs(1), Duration::from_secs(10));
/// Consecutive answers that must lack a connection's address before it is closed. Name servers disagree while a record changes.
const MISSES_MAX: u32 = 3;
/// How long a check waits for the new address to accept a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

type Name = (String, u16);
type LookUp = dyn Fn(Name) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> + Send + Sync;

#[derive(Clone)]
struct Answer {
    received: Instant,
    addresses: Result<Vec<SocketAddr>, Arc<io::Error>>,
}

impl Answer {
    fn new(addresses: io::Result<Vec<SocketAddr>>) -> Self {
        Self { received: Instant::now(), addresses: addresses.map_err(Arc::new) }
    }
}

/// Runs at most one lookup per name at a time. A lookup outlives its callers, so one that is slower than the connect timeout serves a
/// later attempt.
pub(super) struct Resolver {
    look_up: Box<LookUp>,
    lookups: Mutex<HashMap<Name, Shared<BoxFuture<'static, Answer>>>>,
    /// The last successful answer for each name, which serves while DNS is down. The names of the peers bound it.
    last_known: Arc<Mutex<HashMap<Name, Vec<SocketAddr>>>>,
}

impl Resolver {
    /// Uses the resolver of the operating system.
    pub(super) fn system() -> Arc<Self> {
        Self::new(|name| async move { Ok(tokio::net::lookup_host(name).await?.collect()) }.boxed())
    }

    fn new(look_up: impl Fn(Name) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { look_up: Box::new(look_up), lookups: Mutex::default(), last_known: Arc::default() })
    }

    /// Connects to an IP address, or to the first address of a name that accepts.
    pub(super) async fn connect(self: &Arc<Self>, host: &str, port: u16) -> io::Result<PeerStream> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(PeerStream { tcp: connect_any(&[(address, port).into()]).await?, moved: None });
        }
        let name = (host.to_owned(), port);
        let tcp = self.connect_name(&name).await?;
        let moved = Arc::clone(self).wait_for_move(name, tcp.peer_addr()?).boxed();
        Ok(PeerStream { tcp, moved: Some(moved) })
    }

    /// Tries the last known addresses if the lookup fails, and while it is slow.
    async fn connect_name(&self, name: &Name) -> io::Result<TcpStream> {
        let last_known = self.last_known.lock().get(name).cloned();
        let Some(last_known) = last_known else { return connect_any(&self.resolve(name).await?).await };
        let fallback = sleep(ATTEMPT_DELAY).then(|()| connect_any(&last_known));
        let resolved = tokio::select! {
            biased;
            resolved = self.resolve(name) => resolved,
            Ok(tcp) = fallback => return Ok(tcp),
        };
        match resolved {
            Ok(addresses) => connect_any(&addresses).await,
            Err(error) => connect_any(&last_known).await.or(Err(error)),
        }
    }

    async fn resolve(&self, name: &Name) -> io::Result<Vec<SocketAddr>> {
        let lookup = {
            let mut lookups = self.lookups.lock();
            lookups.retain(|_, lookup| lookup.clone().now_or_never().is_none_or(|answer| answer.received.elapsed() < ANSWER_AGE_MAX));
            let start = || {
                let last_known = Arc::clone(&self.last_known);
                let key = name.clone();
                let lookup = (self.look_up)(name.clone()).inspect_ok(move |addresses| {
                    last_known.lock().insert(key, addresses.clone());
                });
                let task = tokio::spawn(lookup.map(Answer::new));
                task.map(|joined| joined.unwrap_or_else(|error| Answer::new(Err(error.into())))).boxed().shared()
            };
            lookups.entry(name.clone()).or_insert_with(start).clone()
        };
        lookup.await.addresses.map_err(|error| io::Error::new(error.kind(), error))
    }

    /// Returns when `name` has left `connected` for an address that accepts connections. A name that does not resolve, or that resolves
    /// to an unreachable address, never costs a working connection.
    async fn wait_for_move(self: Arc<Self>, name: Name, connected: SocketAddr) {
        let (mut interval, mut misses) = (CHECK_INTERVAL.first(), 0);
        loop {
            sleep(interval).await;
            interval = CHECK_INTERVAL.after(interval);
            let Ok(addresses) = self.resolve(&name).await else { continue };
            if addresses.iter().any(|address| address.ip() == connected.ip()) {
                misses = 0;
            } else if misses + 1 < MISSES_MAX {
                (interval, misses) = (CHECK_INTERVAL.first(), misses + 1);
            } else if let Ok(Ok(_)) = timeout(PROBE_TIMEOUT, connect_any(&addresses)).await {
                tracing::info!(host = name.0, old = %connected, new = ?addresses, "the name of a node has a new address; reconnecting");
                return;
            }
        }
    }
}

/// Returns the first connection that is established, or the last error.
#[allow(clippy::disallowed_methods, reason = "what dialers are made of")]
async fn connect_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let (mut waiting, mut running) = (addresses.iter().copied(), FuturesUnordered::new());
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    loop {
        running.extend(waiting.next().map(TcpStream::connect));
        match timeout(ATTEMPT_DELAY, running.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(error))) => failure = error,
            Ok(None) => return Err(failure),
            Err(_) => {}
        }
    }
}

/// A TCP connection whose reads fail once the name that it was made for has moved to another address.
pub(super) struct PeerStream {
    pub(super) tcp: TcpStream,
    /// Absent for a connection to an IP address.
    moved: Option<BoxFuture<'static, ()>>,
}

impl AsyncRead for PeerStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.tcp).poll_read(cx, buffer);
        if read.is_pending() && self.moved.as_mut().is_some_and(|moved| moved.poll_unpin(cx).is_ready()) {
            // A future must not be polled after it has completed.
            self.moved = Some(std::future::ready(()).boxed());
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the name of the peer has a new address")));
        }
        read
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(cx, bytes)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, slices: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.tcp.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "real sockets")]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpSocket};

    async fn listen(ip: &str) -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind((ip, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    /// Returns a socket that keeps its port and refuses connections.
    fn refuse(ip: &str) -> (TcpSocket, SocketAddr) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((ip.parse::<IpAddr>().unwrap(), 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        (socket, address)
    }

    /// Gives the answers in turn, where `None` is a failed lookup, and then repeats the last. Also returns the number of lookups.
    fn scripted(answers: Vec<Option<SocketAddr>>, delay: Duration) -> (Arc<Resolver>, Arc<AtomicUsize>) {
        let lookups = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&lookups);
        let resolver = Resolver::new(move |_| {
            let answer = answers[counted.fetch_add(1, Ordering::Relaxed).min(answers.len() - 1)];
            sleep(delay).map(move |()| answer.map(|address| vec![address]).ok_or_else(|| io::Error::other("unknown name"))).boxed()
        });
        (resolver, lookups)
    }

    #[tokio::test]
    async fn a_connection_ends_when_its_name_has_moved() {
        let ((_old, old), (_new, new)) = (listen("127.0.0.1").await, listen("127.0.0.2").await);
        let (resolver, _) = scripted(vec![Some(old), Some(new)], Duration::ZERO);
        let mut stream = resolver.connect("peer", 1).await.unwrap();
        for _ in 0..2 {
            let read = timeout(Duration::from_secs(120), stream.read_u8()).await.unwrap();
            assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
        }
        assert_eq!(resolver.connect("peer", 1).await.unwrap().tcp.peer_addr().unwrap(), new);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_survives_failed_lookups_disagreeing_servers_and_dead_addresses() {
        let (own, (_other, other), (_dead, dead)) = ("127.0.0.1:1".parse().unwrap(), listen("127.0.0.2").await, refuse("127.0.0.3"));
        let disagreeing = [Some(other), Some(other), Some(own)].repeat(5);
        for answers in [vec![None], disagreeing, vec![Some(dead)]] {
            let (resolver, lookups) = scripted(answers, Duration::ZERO);
            assert!(timeout(Duration::from_secs(300), resolver.wait_for_move(("peer".to_owned(), 1), own)).await.is_err());
            assert!((20..60).contains(&lookups.load(Ordering::Relaxed)), "{lookups:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_lookup_serves_a_later_attempt_and_a_failure_is_not_kept() {
        let (name, address) = (("peer".to_owned(), 1), "127.0.0.1:1".parse().unwrap());
        let (resolver, lookups) = scripted(vec![None, Some(address)], Duration::from_secs(5));
        for _ in 0..2 {
            assert!(timeout(Duration::from_secs(2), resolver.resolve(&name)).await.is_err());
        }
        for _ in 0..2 {
            let answer = timeout(Duration::from_secs(2), resolver.resolve(&name)).await.unwrap();
            assert_eq!(answer.unwrap_err().to_string(), "unknown name");
        }
        assert_eq!(lookups.load(Ordering::Relaxed), 1);
        sleep(ANSWER_AGE_MAX).await;
        assert_eq!(resolver.resolve(&name).await.unwrap(), [address]);
    }

    #[tokio::test]
    async fn addresses_that_refuse_or_do_not_answer_are_skipped() {
        let ((_live, live), (_dead, dead), (socket, silent)) = (listen("127.0.0.1").await, refuse("127.0.0.2"), refuse("127.0.0.3"));
        // The kernel ignores connection requests to a listener whose queue is full.
        let _silent = socket.listen(0).unwrap();
        let _queued = TcpStream::connect(silent).await.unwrap();
        let connected = timeout(Duration::from_secs(60), connect_any(&[dead, silent, live])).await.unwrap();
        assert_eq!(connected.unwrap().peer_addr().unwrap(), live);
        assert_eq!(connect_any(&[dead]).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(connect_any(&[]).await.unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[tokio::test]
    async fn the_last_answer_serves_while_lookups_fail_or_hang() {
        let (_old, old) = listen("127.0.0.1").await;
        let (_new, new) = listen("127.0.0.2").await;
        let found = |address| std::future::ready(Ok(vec![address])).boxed();
        let failed = || std::future::ready(Err(io::Error::other("no server"))).boxed();
        let hung = || std::future::pending().boxed();
        let answers = Mutex::new([found(old), failed(), hung(), found(new), hung(), failed()].into_iter());
        let resolver = Resolver::new(move |_| answers.lock().next().unwrap());
        for expected in [old, old, old, new, new, new] {
            resolver.lookups.lock().clear();
            let stream = timeout(Duration::from_secs(60), resolver.connect("peer", 1)).await.unwrap().unwrap();
            assert_eq!(stream.tcp.peer_addr().unwrap(), expected);
        }
    }
}
