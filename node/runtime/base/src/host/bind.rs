//! Opens listening sockets.

use crate::config::Address;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::{Instant, sleep};

/// How long a start waits for a busy port: what the process that died before it may need to let go.
const BUSY_PORT_PATIENCE: Duration = Duration::from_secs(5);

const BUSY_PORT_RETRY: Duration = Duration::from_millis(50);

/// Connections that the kernel holds until they are accepted.
const LISTEN_BACKLOG: u32 = 1024;

/// Listens on an address, and tries again for five seconds while the port is busy.
///
/// # Errors
/// The port stays busy, or the address cannot be listened on for another reason.
pub(super) async fn bind(address: &Address) -> io::Result<TcpListener> {
    bind_within(address, BUSY_PORT_PATIENCE).await
}

async fn bind_within(address: &Address, patience: Duration) -> io::Result<TcpListener> {
    let deadline = Instant::now() + patience;
    loop {
        match listen(address).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => sleep(BUSY_PORT_RETRY).await,
            outcome => return outcome,
        }
    }
}

/// Listens on one address, or for `[::]` on every address of IPv4 and IPv6, whatever `net.ipv6.bindv6only` says.
#[allow(clippy::disallowed_methods, reason = "what `host::System` binds with")]
async fn listen(address: &Address) -> io::Result<TcpListener> {
    if address.host().parse() != Ok(Ipv6Addr::UNSPECIFIED) {
        return TcpListener::bind((address.host(), address.port())).await;
    }
    match TcpSocket::new_v6() {
        Ok(socket) => {
            socket2::SockRef::from(&socket).set_only_v6(false)?;
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv6Addr::UNSPECIFIED, address.port()).into())?;
            socket.listen(LISTEN_BACKLOG)
        }
        // The kernel has no IPv6.
        Err(_) => TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await,
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "real sockets")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_address_without_a_host_takes_both_families_and_ipv4_peers_keep_their_address() {
        let listener = bind(&Address::parse(":0").unwrap()).await.unwrap();
        let bound = listener.local_addr().unwrap();
        assert_eq!(bound.is_ipv6(), TcpSocket::new_v6().is_ok());
        let client = tokio::net::TcpStream::connect((Ipv4Addr::LOCALHOST, bound.port())).await.unwrap();
        let (_, peer) = crate::host::Listen::accept(&listener).await.unwrap();
        assert_eq!(peer, client.local_addr().unwrap());
    }

    #[tokio::test]
    async fn start_waits_for_a_busy_port() {
        let first = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = Address::new("127.0.0.1", first.local_addr().unwrap().port());
        let second = tokio::spawn({
            let address = address.clone();
            async move { bind(&address).await }
        });
        sleep(Duration::from_millis(200)).await;
        assert!(!second.is_finished());
        drop(first);
        let listener = second.await.unwrap().unwrap();
        assert_eq!(listener.local_addr().unwrap().port(), address.port());
    }

    #[tokio::test]
    async fn start_gives_up_on_a_port_that_stays_busy() {
        let first = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = Address::new("127.0.0.1", first.local_addr().unwrap().port());
        let (begin, patience) = (Instant::now(), Duration::from_millis(120));
        let error = bind_within(&address, patience).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        assert!(begin.elapsed() >= patience);
    }
}
