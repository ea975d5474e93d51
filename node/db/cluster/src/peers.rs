//! Connections to other nodes: one lazily connected channel per address, shared by all requests.

use futures::future::join_all;
use model::limits::RPC_MESSAGE_BYTES_MAX;
use parking_lot::RwLock;
use proto::node::node_rpc_client::NodeRpcClient;
use proto::node::{Header, ProbeReply, ProbeRequest};
use raft::transport::Dialer;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};

/// Clients by address.
#[derive(Debug)]
pub struct Peers {
    dialer: Dialer,
    /// The user agent of all requests.
    process: String,
    channels: RwLock<HashMap<String, Channel>>,
}

/// An address that is none.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{address} is not an address: {detail}")]
pub struct BadAddress {
    /// What was given.
    pub address: String,
    /// What is wrong.
    pub detail: String,
}

impl Default for Peers {
    fn default() -> Self {
        Self::dialling(Dialer::default())
    }
}

impl Peers {
    /// Connects as `dialer` does.
    #[must_use]
    pub fn dialling(dialer: Dialer) -> Self {
        Self { dialer, process: crate::floor::announcement(), channels: RwLock::default() }
    }

    /// Returns clients whose requests describe their sender as `process`, in the header `user-agent`.
    pub(crate) fn of_process(self, process: String) -> Self {
        Self { process, ..Self::dialling(self.dialer) }
    }

    /// Returns what makes the connections, and counts their bytes.
    #[must_use]
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// A client of the node at `address` (`host:port`); connects when first used, reconnects by itself.
    ///
    /// # Errors
    /// The address cannot be one.
    pub fn client(&self, address: &str) -> Result<NodeRpcClient<Channel>, BadAddress> {
        let known = self.channels.read().get(address).cloned();
        let channel = match known {
            Some(channel) => channel,
            None => {
                let channel = self.dialer.channel(&endpoint(address, &self.process)?, None);
                self.channels.write().entry(address.to_owned()).or_insert(channel).clone()
            }
        };
        Ok(NodeRpcClient::new(channel).max_decoding_message_size(message_bytes_max()).max_encoding_message_size(message_bytes_max()))
    }

    /// Returns what the node at `address` tells of itself, if it answers within `timeout`.
    pub(crate) async fn probe(&self, address: &str, timeout: Duration) -> Option<ProbeReply> {
        let mut client = self.client(address).ok()?;
        Some(tokio::time::timeout(timeout, client.probe(request(ProbeRequest {}, timeout))).await.ok()?.ok()?.into_inner())
    }

    /// Probes all `addresses` at once, and returns those that answer.
    pub(crate) async fn probe_all(&self, addresses: &BTreeSet<String>, timeout: Duration) -> Vec<(String, ProbeReply)> {
        let probes: Vec<_> = addresses.iter().map(|address| self.probe(address, timeout)).collect();
        addresses.iter().zip(join_all(probes).await).filter_map(|(address, reply)| Some((address.clone(), reply?))).collect()
    }
}

/// The largest message either side takes: a remote-write request may put all its rows into one part.
#[must_use]
pub fn message_bytes_max() -> usize {
    model::limits::REMOTE_WRITE_DECODED_BYTES_MAX * 2 + RPC_MESSAGE_BYTES_MAX
}

fn endpoint(address: &str, process: &str) -> Result<Endpoint, BadAddress> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .and_then(|endpoint| endpoint.user_agent(process))
        .map_err(|e| BadAddress { address: address.to_owned(), detail: e.to_string() })?;
    Ok(endpoint
        .connect_timeout(Duration::from_secs(2))
        .http2_keep_alive_interval(Duration::from_secs(5))
        .keep_alive_timeout(Duration::from_secs(3))
        .keep_alive_while_idle(true)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(16 << 20))
}

/// The header of a request; `timeout` is what is left for the callee.
#[must_use]
pub fn header(cluster_id: &str, from_store: u64, timeout: Duration) -> Header {
    Header { cluster_id: cluster_id.to_owned(), from_store, timeout_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX) }
}

/// A request that carries its deadline to the callee, for gRPC and in its header alike.
pub fn request<T>(message: T, timeout: Duration) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(timeout);
    request
}
