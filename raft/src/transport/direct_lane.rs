//! A lane over a [`Direct`] connection. Each side sends a hello, then [`Frames`]. An empty message is a keep-alive.

use super::direct::{SERVER_TIMEOUT, SMALL_BYTES_MAX};
use super::gather::batches;
use super::tonic_client::{ANSWER, CONTROL_SILENCE, SILENCE};
use super::{Connection, Direct, FRAMES_WAITING_MAX, Identity, Inbox, Purpose, Remote};
use crate::error::{HelloError, TransportError};
use futures::StreamExt;
use futures::future::BoxFuture;
use model::StoreId;
use model::limits::RPC_MESSAGE_BYTES_MAX;
use proto::raft::frame::Body;
use proto::raft::{Frame, Frames};
use std::io;
use tokio::sync::mpsc;

fn frame(body: Body) -> Frame {
    Frame { body: Some(body), ..Frame::default() }
}

/// Exchanges hellos with `store` as the client, and starts the task of the connection.
pub(super) async fn greet(mut direct: Direct, identity: &Identity, store: StoreId) -> Result<Connection, TransportError> {
    let answer = direct.call::<Frame>(&frame(Body::Hello(identity.hello())), SERVER_TIMEOUT).await;
    let checked = match answer.map_err(|error| TransportError::Unreachable { store, reason: error.to_string() })?.body {
        Some(Body::Hello(theirs)) => identity.check(&theirs, Some(store)),
        Some(Body::Rejected(reason)) => return Err(TransportError::Rejected { store, reason }),
        _ => Err(HelloError::Missing),
    };
    checked.map_err(|source| TransportError::Hello { store, source })?;
    let (connection, carrying) = carry(direct, identity.clone(), store);
    tokio::spawn(carrying);
    Ok(connection)
}

impl Inbox {
    /// Exchanges hellos on an accepted connection of a lane, and serves it until it ends.
    pub fn serve_direct(&self, mut direct: Direct, remote: Remote) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Ok(first) = direct.reader.receive::<Frame>(SMALL_BYTES_MAX, SERVER_TIMEOUT).await else { return };
            let checked = match first.body {
                Some(Body::Hello(theirs)) => self.identity().check(&theirs, None).and_then(|store| remote.check(store).map(|()| store)),
                _ => Err(HelloError::Missing),
            };
            let answer = checked.as_ref().map_or_else(|error| Body::Rejected(error.to_string()), |_| Body::Hello(self.identity().hello()));
            if let (Ok(()), Ok(store)) = (direct.writer.send(&frame(answer)).await, checked) {
                let (connection, carrying) = carry(direct, self.identity().clone(), store);
                tokio::join!(carrying, self.serve(connection));
            }
        })
    }
}

/// Returns the queues of a greeted connection, and the future that moves their frames. That ends when the connection fails or is silent,
/// a queue is dropped, or `store` is fenced.
fn carry(direct: Direct, identity: Identity, store: StoreId) -> (Connection, impl Future<Output = ()>) {
    let Direct { purpose, mut reader, mut writer } = direct;
    let keep_alive = if purpose == Purpose::Control { CONTROL_SILENCE } else { SILENCE };
    let ((outgoing, queue), (arrived, incoming)) = (mpsc::channel(FRAMES_WAITING_MAX), mpsc::channel(FRAMES_WAITING_MAX));
    let sending = async move {
        let mut messages = batches(queue);
        while let Some(message) = tokio::time::timeout(keep_alive, messages.next()).await.unwrap_or_else(|_| Some(Frames::default())) {
            writer.send(&message).await?;
        }
        Ok::<_, io::Error>(())
    };
    let receiving = async move {
        loop {
            let message: Frames = reader.receive(RPC_MESSAGE_BYTES_MAX, keep_alive + ANSWER).await?;
            if identity.is_fenced(store) {
                return Ok::<_, io::Error>(());
            }
            for frame in message.frames {
                if arrived.send(frame.into()).await.is_err() {
                    return Ok(());
                }
            }
        }
    };
    let carrying = async move {
        let ended = tokio::select! {
            biased;
            ended = sending => ended,
            ended = receiving => ended,
        };
        if let Err(error) = ended {
            tracing::debug!(%store, ?purpose, %error, "connection ended");
        }
    };
    (Connection { outgoing, incoming }, carrying)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TestCluster, steady_config};
    use crate::transport::direct::tests::pair;
    use crate::transport::{Proven, Traffic};
    use std::time::Duration;

    const CLIENT: StoreId = StoreId(2);

    fn identity(store: StoreId) -> Identity {
        Identity::new(store, 1, "test", 1)
    }

    async fn connect(inbox: &Inbox, certified: StoreId, expected: StoreId) -> Result<Connection, TransportError> {
        let ((client, server), inbox) = (pair(Purpose::Control).await, inbox.clone());
        let remote = Traffic::default().accepted((), Proven { store: Some(certified) }).remote();
        tokio::spawn(async move { inbox.serve_direct(server, remote).await });
        greet(client, &identity(CLIENT), expected).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn c12_a_false_unexpected_or_fenced_store_is_refused() {
        let cluster = TestCluster::start(1, steady_config()).await.unwrap();
        let inbox = cluster.nodes[&StoreId(1)].groups.as_ref().unwrap().inbox();
        let refusal = connect(&inbox, StoreId(3), StoreId(1)).await.unwrap_err();
        assert_eq!(refusal.to_string(), "store 1 rejected: the certificate is of store 3, but the peer claims to be 2");
        let refusal = connect(&inbox, CLIENT, StoreId(7)).await.unwrap_err();
        assert!(refusal.to_string().contains("expected 7, reached 1"), "{refusal}");

        let mut open = connect(&inbox, CLIENT, StoreId(1)).await.unwrap();
        let request = Frame { to_replica: 99, ..frame(Body::Vote(proto::raft::VoteRequest::default())) };
        open.outgoing.send(request.clone()).await.unwrap();
        assert_eq!(open.incoming.recv().await.unwrap().frame.body, Some(Body::Rejected("replica 99 is not here".to_owned())));
        inbox.identity().fence([CLIENT]);
        open.outgoing.send(request).await.unwrap();
        assert!(open.incoming.recv().await.is_none());
        assert!(matches!(connect(&inbox, CLIENT, StoreId(1)).await, Err(TransportError::Rejected { .. })));
    }

    #[tokio::test(start_paused = true)]
    async fn i14_an_idle_connection_stays_open_and_a_silent_one_ends() {
        let (client, server) = pair(Purpose::Control).await;
        let (mut near, carrying) = carry(client, identity(CLIENT), StoreId(1));
        tokio::spawn(carrying);
        let (_far, carrying) = carry(server, identity(StoreId(1)), CLIENT);
        let mut carrying = Box::pin(carrying);
        assert!(tokio::time::timeout(Duration::from_secs(60), &mut carrying).await.is_err());
        // The server's end stays open, but is no longer polled.
        assert!(tokio::time::timeout(CONTROL_SILENCE * 2 + ANSWER, near.incoming.recv()).await.unwrap().is_none());
    }
}
