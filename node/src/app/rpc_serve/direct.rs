//! Separates the direct connections on the RPC port from those of gRPC, and serves them.

use crate::rpc::NodeService;
use base::tls::stream::{MaybeTls, Rewound};
use futures::StreamExt;
use futures::stream::BoxStream;
use raft::transport::{Direct, Inbox, Metered, Purpose, Remote, Traffic, Wire};
use std::io;
use tokio::io::AsyncReadExt;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

type Accepted<S> = Metered<Rewound<MaybeTls<S>>>;

/// The direct connections of one listener. Dropping it closes them.
pub(super) struct DirectServer {
    shared: Shared,
    _close: DropGuard,
}

#[derive(Clone)]
struct Shared {
    /// `None` until the node has joined a cluster. Its direct connections are closed until then.
    services: Option<(NodeService, Inbox)>,
    tasks: TaskTracker,
    /// Ends pings. Lanes stay open until `closed`, because other nodes that stop at the same time still need a quorum.
    stopping: CancellationToken,
    closed: CancellationToken,
}

impl DirectServer {
    pub(super) fn new(services: Option<(NodeService, Inbox)>, stopping: CancellationToken) -> Self {
        let closed = CancellationToken::new();
        Self { _close: closed.clone().drop_guard(), shared: Shared { services, tasks: TaskTracker::new(), stopping, closed } }
    }

    /// Counts the bytes of all `incoming` connections, serves the direct ones, and returns the others.
    pub(super) fn divert<S: Wire + 'static>(
        &self,
        incoming: BoxStream<'static, io::Result<MaybeTls<S>>>,
        traffic: Traffic,
    ) -> BoxStream<'static, io::Result<Accepted<S>>> {
        let shared = self.shared.clone();
        let sort = move |accepted: io::Result<MaybeTls<S>>| {
            let (shared, traffic) = (shared.clone(), traffic.clone());
            async move {
                let mut stream = match accepted {
                    Ok(stream) => stream,
                    Err(error) => return Some(Err(error)),
                };
                let (first, proven) = (stream.read_u8().await.ok()?, stream.proven());
                let stream = traffic.accepted(Rewound::new(first, stream), proven);
                if first != Direct::FIRST_BYTE {
                    return Some(Ok(stream));
                }
                let serving = shared.clone().serve(stream.remote(), Box::new(stream));
                shared.tasks.spawn(shared.closed.run_until_cancelled_owned(serving));
                None
            }
        };
        // The listener limits the connections, and evicts those that send nothing.
        incoming.map(sort).buffer_unordered(usize::MAX).filter_map(std::future::ready).boxed()
    }

    /// Waits until the peers have closed their connections.
    pub(super) async fn finish(self) {
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}

impl Shared {
    async fn serve(self, remote: Remote, wire: Box<dyn Wire>) {
        let Some((node, inbox)) = self.services else { return };
        let Ok(direct) = Direct::accept(wire).await else { return };
        match direct.purpose() {
            Purpose::Control | Purpose::Log => inbox.serve_direct(direct, remote).await,
            Purpose::Ping => {
                // After a refusal the peer pings by gRPC, and gets the reason.
                self.stopping.run_until_cancelled(direct.serve(|request| node.answer_ping(&remote, request).ok())).await;
            }
        }
    }
}
