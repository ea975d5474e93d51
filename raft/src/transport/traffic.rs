//! Counts the bytes on the connections between nodes, by peer. The counts exclude the framing of TLS and TCP.

use super::Proven;
use crate::error::HelloError;
use model::StoreId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// What a connection knows about its other end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerName {
    /// Its store.
    Store(StoreId),
    /// The `host:port` that was dialed.
    Address(String),
}

/// Bytes exchanged with one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Exchanged {
    /// To the peer.
    pub sent: u64,
    /// From the peer.
    pub received: u64,
}

#[derive(Debug, Default)]
struct Counts {
    sent: AtomicU64,
    received: AtomicU64,
}

impl Counts {
    fn take(&self) -> Exchanged {
        Exchanged { sent: self.sent.swap(0, Ordering::Relaxed), received: self.received.swap(0, Ordering::Relaxed) }
    }
}

/// The counts of all connections of a node. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Traffic(Arc<Mutex<BTreeMap<PeerName, Arc<Counts>>>>);

impl Traffic {
    /// Returns the bytes since the last call, and forgets the peers that have no connection.
    #[must_use]
    pub fn take(&self) -> Vec<(PeerName, Exchanged)> {
        let mut taken = Vec::new();
        self.0.lock().retain(|peer, counts| {
            let is_connected = Arc::strong_count(counts) > 1;
            taken.push((peer.clone(), counts.take()));
            is_connected
        });
        taken
    }

    /// Counts an accepted connection. Its bytes appear once its peer has passed [`Remote::check`].
    pub fn accepted<S>(&self, stream: S, proven: Proven) -> Metered<S> {
        Metered { stream, remote: Remote(Arc::new(RemoteState { proven, traffic: self.clone(), ..RemoteState::default() })) }
    }

    pub(super) fn dialed<S>(&self, stream: S, peer: PeerName) -> Metered<S> {
        let metered = self.accepted(stream, Proven::default());
        metered.remote.name(peer);
        metered
    }
}

#[derive(Debug, Default)]
struct RemoteState {
    proven: Proven,
    traffic: Traffic,
    /// The bytes before the peer was known.
    unnamed: Counts,
    named: OnceLock<Arc<Counts>>,
}

/// The other end of a connection; cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Remote(Arc<RemoteState>);

impl Remote {
    /// Returns the sender of a request that arrived on a [`Metered`] connection. Nothing is known about the sender of any other.
    #[must_use]
    pub fn of<T>(request: &tonic::Request<T>) -> Self {
        request.extensions().get().cloned().unwrap_or_default()
    }

    /// Checks which store the peer claims to be, and counts the connection for that store.
    ///
    /// # Errors
    /// Its certificate is another store's.
    pub fn check(&self, store: StoreId) -> Result<(), HelloError> {
        self.0.proven.check(store)?;
        self.name(PeerName::Store(store));
        Ok(())
    }

    fn name(&self, peer: PeerName) {
        let counts = self.0.named.get_or_init(|| Arc::clone(self.0.traffic.0.lock().entry(peer).or_default()));
        let Exchanged { sent, received } = self.0.unnamed.take();
        counts.sent.fetch_add(sent, Ordering::Relaxed);
        counts.received.fetch_add(received, Ordering::Relaxed);
    }

    fn counts(&self) -> &Counts {
        self.0.named.get().map_or(&self.0.unnamed, Arc::as_ref)
    }
}

/// A connection whose bytes are counted.
#[derive(Debug)]
pub struct Metered<S> {
    stream: S,
    remote: Remote,
}

impl<S> Metered<S> {
    /// Returns its other end.
    #[must_use]
    pub fn remote(&self) -> Remote {
        self.remote.clone()
    }

    fn count_sent(&self, written: io::Result<usize>) -> Poll<io::Result<usize>> {
        Poll::Ready(written.inspect(|bytes| {
            self.remote.counts().sent.fetch_add(*bytes as u64, Ordering::Relaxed);
        }))
    }
}

impl<S> Connected for Metered<S> {
    type ConnectInfo = Remote;

    fn connect_info(&self) -> Remote {
        self.remote()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.remote.counts().received.fetch_add((buffer.filled().len() - before) as u64, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        self.count_sent(written)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, context: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, parts));
        self.count_sent(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn both_ends_count_every_byte_once_and_a_closed_connection_is_forgotten() {
        let (traffic, (near, far)) = (Traffic::default(), tokio::io::duplex(64));
        let (address, store) = (PeerName::Address("a:1".to_owned()), PeerName::Store(StoreId(2)));
        let mut dialed = traffic.dialed(near, address.clone());
        let mut accepted = traffic.accepted(far, Proven { store: Some(StoreId(2)) });
        dialed.write_u32(7).await.unwrap();
        accepted.read_u32().await.unwrap();
        assert!(accepted.remote().check(StoreId(3)).is_err());
        assert_eq!(traffic.take(), [(address.clone(), Exchanged { sent: 4, received: 0 })]);

        accepted.remote().check(StoreId(2)).unwrap();
        accepted.write_u8(1).await.unwrap();
        dialed.read_u8().await.unwrap();
        drop((dialed, accepted));
        assert_eq!(traffic.take(), [(store, Exchanged { sent: 1, received: 4 }), (address, Exchanged { sent: 0, received: 1 })]);
        assert_eq!(traffic.take(), []);
    }
}
