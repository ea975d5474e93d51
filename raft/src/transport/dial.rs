//! How connections to peers are made: TCP, unless they are to be encrypted or a simulation brings its own network.

mod names;

use super::{PeerName, Traffic};
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use model::StoreId;
use names::Resolver;
use socket2::SockRef;
use std::os::fd::AsFd;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::{Channel, Endpoint, Uri};

/// How long a peer's kernel may take nothing of what is sent to it.
const STALL_MAX: Duration = Duration::from_secs(3);

/// Shared by all connections of the process, like the system resolver behind it.
static RESOLVER: LazyLock<Arc<Resolver>> = LazyLock::new(Resolver::system);

/// What a connection is made of.
pub trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// Whom a connection is to reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Its host.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// Which store it has to be, where that is known.
    pub store: Option<StoreId>,
}

type Connect = dyn Fn(Target) -> BoxFuture<'static, io::Result<Box<dyn Wire>>> + Send + Sync;

/// Connects to peers, and counts the bytes of these connections; cheap to clone.
#[derive(Clone, Default)]
pub struct Dialer {
    connect: Option<Arc<Connect>>,
    traffic: Traffic,
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.connect.is_some() { "Dialer(own)" } else { "Dialer(tcp)" })
    }
}

/// Lets the kernel end a connection that makes no progress (`TCP_USER_TIMEOUT`); a listener hands that on to those that it accepts.
///
/// TCP doubles its pauses during a cut, and keeps to them when the cut is over; a new connection works at once. A shorter keep-alive would also end
/// connections that are only slow.
///
/// # Errors
/// The socket is none of TCP.
pub fn limit_stalls(socket: &impl AsFd) -> io::Result<()> {
    SockRef::from(socket).set_tcp_user_timeout(Some(STALL_MAX))
}

/// Connects over TCP; what is small goes at once, and [stalls are limited](limit_stalls).
///
/// If `host` is a name, reads fail once it has moved to another address, so that the caller connects again.
///
/// # Errors
/// Nobody listens there, or the host is unknown.
pub async fn connect_tcp(host: &str, port: u16) -> io::Result<impl Wire + use<>> {
    let stream = RESOLVER.connect(host.trim_start_matches('[').trim_end_matches(']'), port).await?;
    stream.tcp.set_nodelay(true)?;
    limit_stalls(&stream.tcp)?;
    Ok(stream)
}

impl Dialer {
    /// Connects to host and port by `connect` instead of TCP.
    pub fn simulated(connect: impl Fn(String, u16) -> BoxFuture<'static, io::Result<Box<dyn Wire>>> + Send + Sync + 'static) -> Self {
        Self::secured(move |target| connect(target.host, target.port))
    }

    /// Connects by `connect` instead of TCP, which checks that it has reached whom it was to reach.
    pub fn secured(connect: impl Fn(Target) -> BoxFuture<'static, io::Result<Box<dyn Wire>>> + Send + Sync + 'static) -> Self {
        Self { connect: Some(Arc::new(connect)), traffic: Traffic::default() }
    }

    /// Returns the counts that this dialer and its clones add to.
    #[must_use]
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// A channel to a store, if it is known to which, that connects when it is first used, and again by itself.
    #[must_use]
    pub fn channel(&self, endpoint: &Endpoint, store: Option<StoreId>) -> Channel {
        let dialer = self.clone();
        let connect = move |uri: Uri| dialer.connect(&uri, store).map(|connected| connected.map(TokioIo::new));
        endpoint.connect_with_connector_lazy(tower::service_fn(connect))
    }

    pub(super) fn connect(&self, uri: &Uri, store: Option<StoreId>) -> BoxFuture<'static, io::Result<Box<dyn Wire>>> {
        let target = Target { host: uri.host().unwrap_or_default().to_owned(), port: uri.port_u16().unwrap_or_default(), store };
        let peer = store.map_or_else(|| PeerName::Address(format!("{}:{}", target.host, target.port)), PeerName::Store);
        let connecting = match &self.connect {
            Some(connect) => connect(target),
            None => async move { Ok(Box::new(connect_tcp(&target.host, target.port).await?) as Box<dyn Wire>) }.boxed(),
        };
        let traffic = self.traffic.clone();
        async move { Ok(Box::new(traffic.dialed(connecting.await?, peer)) as Box<dyn Wire>) }.boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpStream;

    async fn end_of_writing(mut stream: Box<dyn Wire>) -> io::ErrorKind {
        tokio::io::copy(&mut tokio::io::repeat(0), &mut stream).await.unwrap_err().kind()
    }

    #[tokio::test]
    #[allow(clippy::disallowed_methods, reason = "what the kernel does is tested")]
    async fn i14_a_connection_whose_peer_takes_nothing_ends_on_either_side() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        limit_stalls(&listener).unwrap();
        let address = listener.local_addr().unwrap();
        let _deaf = TcpStream::connect(address).await.unwrap();
        let accepted = listener.accept().await.unwrap().0;
        let dialled = connect_tcp("127.0.0.1", address.port()).await.unwrap();
        let uri = format!("http://localhost:{}", address.port()).parse().unwrap();
        let of_channel = Dialer::default().connect(&uri, None).await.unwrap();
        let streams: [Box<dyn Wire>; 3] = [Box::new(accepted), Box::new(dialled), of_channel];
        let ends = futures::future::join_all(streams.map(end_of_writing));
        assert_eq!(tokio::time::timeout(20 * STALL_MAX, ends).await.unwrap(), [io::ErrorKind::TimedOut; 3]);
    }
}
