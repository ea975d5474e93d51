//! Opens tunnels through the operator's HTTP proxy.
//!
//! A proxy that resolves a name may get another address than this node did. So the proxy is given an address that has passed the egress
//! policy, and a name only if the operator lists it or has chosen the URL.

use crate::ConnectError;
use crate::connector::Connector;
use base::client::AGENT;
use base::config::ProxyConfig;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

const HEAD_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 64;
/// The time for resolving a name that the proxy may resolve. A network with only a proxy may drop DNS queries.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects to `host` under the policy of `connector`, through the proxy unless the host is exempt.
pub(crate) async fn connect(connector: &Connector, proxy: Option<&ProxyConfig>, host: &str, port: u16) -> Result<TcpStream, ConnectError> {
    let Some(proxy) = proxy.filter(|proxy| !proxy.bypass.iter().any(|pattern| pattern.matches(host))) else {
        return connector.connect(host, port).await;
    };
    let name = format!("{host}:{port}");
    let targets = match connector {
        Connector::Unchecked => vec![name],
        Connector::Checked { .. } if proxy.hosts.iter().any(|pattern| pattern.matches(host)) => {
            let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, connector.addresses(host, port)).await;
            targets(Some(name), lookup.unwrap_or(Err(ConnectError::Resolve)))?
        }
        Connector::Checked { .. } | Connector::Source { .. } => targets(None, connector.addresses(host, port).await)?,
    };
    let mut failure = ConnectError::Resolve;
    for target in targets {
        match tunnel(proxy, &target).await {
            Ok(stream) => return Ok(stream),
            // The proxy may reach another address of the host.
            Err(error @ ConnectError::ProxyRefused { .. }) => failure = error,
            Err(error) => return Err(error),
        }
    }
    Err(failure)
}

/// Returns what the proxy is asked to connect to. `listed` is the name and port if the proxy may resolve the name.
fn targets(listed: Option<String>, allowed: Result<Vec<SocketAddr>, ConnectError>) -> Result<Vec<String>, ConnectError> {
    match (listed, allowed) {
        (Some(name), Ok(_) | Err(ConnectError::Resolve)) => Ok(vec![name]),
        (None, Ok(addresses)) => Ok(addresses.iter().map(ToString::to_string).collect()),
        (None, Err(ConnectError::Resolve)) => Err(ConnectError::ProxyResolve),
        (_, Err(error)) => Err(error),
    }
}

async fn tunnel(proxy: &ProxyConfig, target: &str) -> Result<TcpStream, ConnectError> {
    let failed = |cause| ConnectError::Proxy { cause: Box::new(cause) };
    let mut stream = Connector::Unchecked.connect(proxy.address.host(), proxy.address.port()).await.map_err(failed)?;
    let authorization =
        proxy.credentials.as_ref().map(|user| format!("Proxy-Authorization: Basic {}\r\n", BASE64_STANDARD.encode(user.expose())));
    let request =
        format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\nUser-Agent: {AGENT}\r\n{}\r\n", authorization.unwrap_or_default());
    match exchange(&mut stream, &request).await.ok_or_else(|| failed(ConnectError::Interrupted))? {
        200..300 => Ok(stream),
        status => Err(ConnectError::ProxyRefused { status }),
    }
}

/// Returns the status of the response. Nothing follows the head of a success, because HTTP and TLS servers wait for their client.
pub(crate) async fn exchange(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), request: &str) -> Option<u16> {
    stream.write_all(request.as_bytes()).await.ok()?;
    stream.flush().await.ok()?;
    let mut head = Vec::with_capacity(1024);
    while head.len() < HEAD_BYTES_MAX && stream.read_buf(&mut head).await.ok()? > 0 {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut response = httparse::Response::new(&mut headers);
        if response.parse(&head).ok()?.is_complete() {
            return response.code;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_name_goes_to_the_proxy_if_the_node_cannot_resolve_it() {
        assert_eq!(targets(Some("a.test:443".to_owned()), Err(ConnectError::Resolve)), Ok(vec!["a.test:443".to_owned()]));
        assert_eq!(targets(None, Err(ConnectError::Resolve)), Err(ConnectError::ProxyResolve));
    }
}
