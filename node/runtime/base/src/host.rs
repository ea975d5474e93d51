//! What a node takes from the machine that it runs on: sockets, clocks and the disk of its log. A simulation gives it others.

mod bind;

use crate::config::Address;
use model::Clock;
use model::clock::SystemClock;
use raft::transport::{Dialer, limit_stalls};
use raft::{FatalHandler, LogEngine, MachineTap, OpenError, RocksEngine, RocksOptions};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tonic::transport::server::Connected;

/// A bound socket.
pub trait Listen: Send + Sync + 'static {
    /// A connection.
    type Stream: AsyncRead + AsyncWrite + Connected + Send + Unpin + 'static;

    /// Waits for the next connection.
    ///
    /// # Errors
    /// See `accept(2)`.
    fn accept(&self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send;

    /// The port, which the system has chosen if the address had 0.
    ///
    /// # Errors
    /// See `getsockname(2)`. Only a socket of the system knows it.
    fn port(&self) -> io::Result<u16> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Lets connections end that make no progress, where there is a kernel to do it.
    ///
    /// # Errors
    /// See [`limit_stalls`].
    fn limit_stalls(&self) -> io::Result<()> {
        Ok(())
    }
}

impl Listen for TcpListener {
    type Stream = TcpStream;

    async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, peer) = TcpListener::accept(self).await?;
        // Requests are small and waited for. A socket that refuses the option is closed already; serving it finds out.
        let _ = stream.set_nodelay(true);
        // A listener for both families reports an IPv4 peer as `::ffff:a.b.c.d`.
        Ok((stream, SocketAddr::new(peer.ip().to_canonical(), peer.port())))
    }

    fn port(&self) -> io::Result<u16> {
        Ok(self.local_addr()?.port())
    }

    fn limit_stalls(&self) -> io::Result<()> {
        limit_stalls(self)
    }
}

/// Takes the connections of several sockets. There must be at least one.
impl<L: Listen> Listen for Vec<L> {
    type Stream = L::Stream;

    async fn accept(&self) -> io::Result<(L::Stream, SocketAddr)> {
        if let [only] = &self[..] {
            return only.accept().await;
        }
        futures::future::select_all(self.iter().map(|listener| Box::pin(listener.accept()))).await.0
    }
}

/// A machine.
pub trait Host: Send + Sync + 'static {
    /// What it listens with.
    type Listener: Listen;

    /// Listens on an address.
    ///
    /// # Errors
    /// The address cannot be listened on.
    fn bind(&self, address: &Address) -> impl Future<Output = io::Result<Self::Listener>> + Send;

    /// How other nodes are reached.
    fn dialer(&self) -> Dialer;

    /// Its clocks.
    fn clock(&self) -> Arc<dyn Clock>;

    /// Opens the log of all groups.
    ///
    /// # Errors
    /// See [`OpenError`].
    fn open_log(&self, path: &Path, options: RocksOptions) -> Result<Arc<dyn LogEngine>, OpenError>;

    /// What happens when it is no longer known what is durable.
    fn fatal(&self) -> FatalHandler;

    /// Who watches the state machines: nobody, outside of a simulation.
    fn tap(&self) -> MachineTap {
        MachineTap::default()
    }
}

/// The machine that this process runs on.
#[derive(Clone, Copy, Debug, Default)]
pub struct System;

impl Host for System {
    type Listener = TcpListener;

    async fn bind(&self, address: &Address) -> io::Result<TcpListener> {
        bind::bind(address).await
    }

    fn dialer(&self) -> Dialer {
        Dialer::default()
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(SystemClock::default())
    }

    fn open_log(&self, path: &Path, options: RocksOptions) -> Result<Arc<dyn LogEngine>, OpenError> {
        Ok(Arc::new(RocksEngine::open(path, options)?))
    }

    fn fatal(&self) -> FatalHandler {
        FatalHandler::default()
    }
}
