//! The connection for the pings to one address. Every node pings every other, so their cost grows with the cluster.

use crate::ClusterHandle;
use crate::peers::request;
use proto::node::{PingReply, PingRequest};
use raft::transport::{Direct, Purpose};
use std::time::Duration;
use tokio::time::{Instant, timeout};

pub(crate) const PING_TIMEOUT: Duration = Duration::from_millis(450);
/// The pause after a node that answers pings has not accepted a direct connection.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Pings over a direct connection if there is one, and otherwise by gRPC.
#[derive(Debug, Default)]
pub(crate) struct Pinger {
    direct: Option<Direct>,
    failed_at: Option<Instant>,
}

impl Pinger {
    /// Returns within [`PING_TIMEOUT`], so that one unreachable node does not delay the pings of the others.
    pub(crate) async fn ping(&mut self, node: &ClusterHandle, address: &str, message: PingRequest) -> Option<PingReply> {
        let reply = async {
            // A timeout drops the connection, so a late reply is never taken for that of the next ping.
            if let Some(mut direct) = self.direct.take()
                && let Ok(reply) = direct.call(&message, PING_TIMEOUT).await
            {
                self.direct = Some(direct);
                return Some(reply);
            }
            Some(node.peers().client(address).ok()?.ping(request(message, PING_TIMEOUT)).await.ok()?.into_inner())
        };
        timeout(PING_TIMEOUT, Box::pin(reply)).await.ok()?
    }

    /// Opens the direct connection to a node that has just answered, if there is none.
    pub(crate) async fn connect(&mut self, node: &ClusterHandle, address: &str) {
        let is_paused = self.failed_at.is_some_and(|at| at.elapsed() < RETRY_INTERVAL);
        if self.direct.is_none() && !is_paused {
            let opened = timeout(PING_TIMEOUT, Direct::open(node.peers().dialer(), address, None, Purpose::Ping)).await;
            self.direct = opened.ok().and_then(Result::ok);
            self.failed_at = self.direct.is_none().then(Instant::now);
        }
    }
}
