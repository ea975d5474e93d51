//! Opens TCP connections to addresses that the policy allows.

use crate::lookups::{Lookups, ask_system};
use crate::policy::{is_internal, may_reach};
use crate::{ConnectError, Denial, Policy, SourceRule};
use base::config::Address;
use base::reach::{Reach, Zone, address_of};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::net::TcpStream;

/// How long an address may take while the host has further ones.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the current addresses of the RPC listeners of all nodes.
pub type RpcAddresses = Arc<dyn Fn() -> Vec<Address> + Send + Sync>;

/// Returns the current listeners that the scrapes of tenants must not reach.
pub type ProtectedListeners = Arc<dyn Fn() -> Vec<Protected> + Send + Sync>;

/// A listener of the cluster, or of a service that it depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protected {
    /// Where it listens.
    pub address: Address,
    /// Which addresses are denied with its port.
    pub extent: Extent,
    /// The error for them.
    pub denial: Denial,
}

/// Which addresses stand for a protected listener, in addition to those of its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// All that are not public, because the listener may have addresses that no node knows.
    Port,
    /// All that are not public while the host does not resolve.
    PortIfUnresolved,
    /// No others.
    Host,
}

/// Opens connections, with or without the policy.
#[derive(Clone)]
pub enum Connector {
    /// For addresses that a workspace chooses.
    Checked {
        /// The egress policy.
        policy: Policy,
        /// What the author of the address may reach.
        reach: Reach,
        /// The listeners that are always denied.
        rpc_addresses: RpcAddresses,
    },
    /// For the scrapes of tenants.
    Source {
        /// The egress policy.
        policy: Policy,
        /// What the source allows.
        rule: SourceRule,
        /// The listeners that are always denied.
        protected: ProtectedListeners,
    },
    /// For addresses in the node's own configuration.
    Unchecked,
}

impl Connector {
    /// Returns the connector for the addresses of another author.
    #[must_use]
    pub fn with_reach(&self, other: Reach) -> Self {
        let mut connector = self.clone();
        if let Self::Checked { reach, .. } = &mut connector {
            *reach = other;
        }
        connector
    }

    /// Returns why no address of a server is allowed, if that is known now. Opens no connection.
    pub async fn denial(&self, lookups: &Arc<Lookups>, host: &str, port: u16) -> Option<Denial> {
        // Hardly any name is denied to an operator, so it is not worth a lookup.
        if matches!(self, Self::Checked { reach: Reach { zone: Zone::Loopback, .. }, .. }) && address_of(host).is_none() {
            return None;
        }
        if let Err(ConnectError::Denied(denial)) = self.addresses_within(Some(lookups), host, port).await { Some(denial) } else { None }
    }

    /// Returns whether a connection to a server may go to an address that is not public. Opens none.
    pub async fn may_go_inside(&self, host: &str, port: u16) -> bool {
        match self.addresses(host, port).await {
            Ok(addresses) => addresses.iter().any(|address| is_internal(address.ip())),
            Err(error) => error.is_retriable(),
        }
    }

    /// Resolves `host` once and connects to the very address that was checked, so a name cannot change its meaning in between.
    ///
    /// # Errors
    /// The host has no address, the policy allows none, or none accepts a connection.
    pub async fn connect(&self, host: &str, port: u16) -> Result<TcpStream, ConnectError> {
        self.connect_within(None, host, port).await
    }

    /// Like [`Self::connect`]. Names are looked up within the budget of `lookups`.
    #[expect(clippy::disallowed_methods, reason = "receivers and targets are not nodes; a simulation intercepts requests before this")]
    pub(crate) async fn connect_within(&self, lookups: Option<&Arc<Lookups>>, host: &str, port: u16) -> Result<TcpStream, ConnectError> {
        let addresses = self.addresses_within(lookups, host, port).await?;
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
        self.addresses_within(None, host, port).await
    }

    async fn addresses_within(&self, lookups: Option<&Arc<Lookups>>, host: &str, port: u16) -> Result<Vec<SocketAddr>, ConnectError> {
        let mut addresses = resolve(lookups, host, port).await?;
        let mut denial = None;
        let mut keep = |result: Result<(), Denial>| result.map_err(|reason| denial = denial.or(Some(reason))).is_ok();
        match self {
            Self::Unchecked => {}
            Self::Checked { policy, reach, rpc_addresses } => {
                let mut rpc = Vec::new();
                for listener in rpc_addresses().into_iter().filter(|listener| listener.port() == port) {
                    // The port stays denied on private addresses even if the name of the node does not resolve.
                    rpc.extend(
                        resolve(lookups, listener.host(), port).await.unwrap_or_else(|_| vec![(Ipv4Addr::UNSPECIFIED, port).into()]),
                    );
                }
                let zone = reach.zone_of(host, port);
                addresses.retain(|address| keep(policy.check(*address, zone, &rpc)));
            }
            Self::Source { policy, rule, protected } => {
                addresses.retain(|address| keep(policy.check_source(rule, *address)));
                for listener in protected().into_iter().filter(|listener| listener.address.port() == port) {
                    let known = match resolve(lookups, listener.address.host(), port).await {
                        Err(ConnectError::Resolve) => Vec::new(),
                        known => known?,
                    };
                    let covers_port = listener.extent == Extent::Port || listener.extent == Extent::PortIfUnresolved && known.is_empty();
                    addresses
                        .retain(|address| keep(if may_reach(address.ip(), &known, covers_port) { Err(listener.denial) } else { Ok(()) }));
                }
            }
        }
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
            Self::Source { rule, .. } => f.debug_struct("Source").field("rule", rule).finish_non_exhaustive(),
            Self::Unchecked => f.write_str("Unchecked"),
        }
    }
}

/// Returns at least one address. An IP address is not looked up.
async fn resolve(lookups: Option<&Arc<Lookups>>, host: &str, port: u16) -> Result<Vec<SocketAddr>, ConnectError> {
    if let Some(ip) = address_of(host) {
        return Ok(vec![(ip, port).into()]);
    }
    let mut found = match lookups {
        Some(lookups) => lookups.run(host, ask_system).await?,
        None => {
            let host = host.to_owned();
            base::task::blocking(move || ask_system(&host)).await.unwrap_or_default()
        }
    };
    for address in &mut found {
        address.set_ip(address.ip().to_canonical());
        address.set_port(port);
    }
    if found.is_empty() { Err(ConnectError::Resolve) } else { Ok(found) }
}
