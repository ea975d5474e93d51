//! Opens TCP connections to addresses that the policy allows.

use crate::{ConnectError, Policy};
use base::config::Address;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use std::{fmt, io};
use tokio::net::TcpStream;

/// Addresses of one host that are tried.
const ADDRESSES_MAX: usize = 8;
/// How long an address may take while the host has further ones.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the current addresses of the RPC listeners of all nodes.
pub type RpcAddresses = Box<dyn Fn() -> Vec<Address> + Send + Sync>;

/// Opens connections, with or without the policy.
pub enum Connector {
    /// For addresses that a workspace chooses.
    Checked {
        /// The egress policy.
        policy: Policy,
        /// The listeners that are always denied.
        rpc_addresses: RpcAddresses,
    },
    /// For addresses in the node's own configuration.
    Unchecked,
}

impl Connector {
    /// Resolves `host` once and connects to the very address that was checked, so a name cannot change its meaning in between.
    ///
    /// # Errors
    /// The host has no address, the policy allows none, or none accepts a connection.
    #[expect(clippy::disallowed_methods, reason = "receivers are not nodes; a simulation intercepts messages before they get here")]
    pub async fn connect(&self, host: &str, port: u16) -> Result<TcpStream, ConnectError> {
        let addresses = self.addresses(host, port).await?;
        let mut failure = io::ErrorKind::TimedOut;
        for (index, address) in addresses.iter().enumerate() {
            let attempt = TcpStream::connect(address);
            let result =
                if index + 1 < addresses.len() { tokio::time::timeout(FALLBACK_TIMEOUT, attempt).await } else { Ok(attempt.await) };
            match result {
                Ok(Ok(stream)) => return stream.set_nodelay(true).map(|()| stream).map_err(|error| ConnectError::Connect(error.kind())),
                Ok(Err(error)) => failure = error.kind(),
                Err(_) => failure = io::ErrorKind::TimedOut,
            }
        }
        Err(ConnectError::Connect(failure))
    }

    /// Returns the allowed addresses of `host`. Fails if there is none.
    pub(crate) async fn addresses(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, ConnectError> {
        let mut addresses = resolve(host, port).await.ok_or(ConnectError::Resolve)?;
        let Self::Checked { policy, rpc_addresses } = self else { return Ok(addresses) };
        let mut rpc = Vec::new();
        for listener in rpc_addresses().into_iter().filter(|listener| listener.port() == port) {
            // The port stays denied on private addresses even if the name of the node does not resolve.
            rpc.extend(resolve(listener.host(), port).await.unwrap_or_else(|| vec![(Ipv4Addr::UNSPECIFIED, port).into()]));
        }
        let mut denial = None;
        addresses.retain(|address| policy.check(*address, &rpc).map_err(|reason| denial = denial.or(Some(reason))).is_ok());
        match denial {
            Some(denial) if addresses.is_empty() => Err(denial.into()),
            _ => Ok(addresses),
        }
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Checked { policy, .. } => f.debug_struct("Checked").field("policy", policy).finish_non_exhaustive(),
            Self::Unchecked => f.write_str("Unchecked"),
        }
    }
}

/// Returns at least one address. An IP address is not looked up.
async fn resolve(host: &str, port: u16) -> Option<Vec<SocketAddr>> {
    let found = tokio::net::lookup_host((host.trim_matches(['[', ']']), port)).await.ok()?;
    let canonical = |mut address: SocketAddr| {
        address.set_ip(address.ip().to_canonical());
        address
    };
    Some(found.map(canonical).take(ADDRESSES_MAX).collect::<Vec<_>>()).filter(|addresses| !addresses.is_empty())
}
