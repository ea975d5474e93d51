//! Why a connection failed.

use crate::policy::Denial;
use base::causes::error_chain;
use base::tls::explain::{self, UNNAMED_CAUSES};
use std::io;

/// The failure of a connection. Workspaces read these messages, so none contains a URL, a credential or a part of a response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The egress policy allows no address of the host.
    #[error("the egress policy denies the connection: {0}")]
    Denied(#[from] Denial),
    /// The URL or a TLS setting cannot be used.
    #[error("{setting} is not valid")]
    Invalid {
        /// The setting.
        setting: &'static str,
    },
    /// The host has no address.
    #[error("cannot resolve the host name")]
    Resolve,
    /// The host was not looked up, because the lookups of other names take long.
    #[error("too many host names are being looked up")]
    LookupsBusy,
    /// No address of the host accepted a connection.
    #[error("cannot connect: {0}")]
    Connect(io::ErrorKind),
    /// The proxy cannot be reached, or does not speak HTTP.
    #[error("cannot use the proxy in --egress.proxy: {cause}")]
    Proxy {
        /// The failure of the connection to the proxy.
        cause: Box<ConnectError>,
    },
    /// The proxy did not open the tunnel.
    #[error("the proxy answered CONNECT with status code {status}{}", match status {
        403 => "; if it allows hosts by name, the operator must list this one in --egress.proxy-hosts",
        407 => "; check the credentials in --egress.proxy",
        _ => "",
    })]
    ProxyRefused {
        /// The HTTP status.
        status: u16,
    },
    /// The host has no address that the policy could check, and the proxy may not resolve it.
    #[error("cannot resolve the host name, and --egress.proxy-hosts does not allow the proxy to resolve it")]
    ProxyResolve,
    /// The proxy of a scrape job cannot be reached, or speaks another protocol.
    #[error("cannot use the proxy: {cause}")]
    JobProxy {
        /// The failure of the connection to the proxy.
        cause: Box<ConnectError>,
    },
    /// The proxy of a scrape job did not open the tunnel.
    #[error("the proxy answered CONNECT with status code {status}")]
    JobProxyRefused {
        /// The HTTP status.
        status: u16,
    },
    /// The TLS handshake failed.
    #[error("TLS handshake failed: {reason}")]
    Tls {
        /// The error of the TLS library.
        reason: String,
    },
    /// The connection ended early, or the server speaks another protocol.
    #[error("the connection ended without a valid response")]
    Interrupted,
}

impl ConnectError {
    /// Returns whether another attempt can succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        !matches!(self, Self::Denied(_) | Self::Invalid { .. })
    }

    /// Finds the cause in the chain of a library's error. The library's own messages may quote the address or the peer.
    #[must_use]
    pub fn from_chain(error: &(dyn std::error::Error + 'static)) -> Self {
        let known = |cause: &(dyn std::error::Error + 'static)| match cause.downcast_ref::<rustls::Error>() {
            Some(tls) => Some(Self::Tls { reason: explain::for_client(tls, "tls_config.ca") }),
            None => cause.downcast_ref::<Self>().cloned(),
        };
        error_chain(error).find_map(known).unwrap_or(Self::Interrupted)
    }

    /// Like [`Self::from_chain`], for an error during a TLS handshake. Some servers close the connection instead of sending an alert.
    pub(crate) fn from_handshake(error: &(dyn std::error::Error + 'static)) -> Self {
        match Self::from_chain(error) {
            Self::Interrupted => Self::Tls { reason: format!("the server closed the connection; {UNNAMED_CAUSES}") },
            cause => cause,
        }
    }
}
