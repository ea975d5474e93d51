//! Encrypts what comes in the clear, so that clients without TLS can talk to nodes that want it.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};

/// One node's tunnel; dropping it closes all connections.
#[derive(Debug)]
pub struct Tunnel {
    /// Where it takes connections in the clear.
    pub address: SocketAddr,
    accept: JoinHandle<()>,
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.accept.abort();
    }
}

impl Tunnel {
    /// Leads to `target`, whose certificate must come from the authority in a file.
    ///
    /// # Errors
    /// The file is no certificate, or there is no port.
    pub async fn start(target: SocketAddr, authority: &Path) -> io::Result<Self> {
        let connector = connector(authority).map_err(io::Error::other)?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        Ok(Self { address, accept: tokio::spawn(accept(listener, target, connector)) })
    }
}

fn connector(authority: &Path) -> Result<TlsConnector, String> {
    let mut roots = RootCertStore::empty();
    let certificate = CertificateDer::from_pem_file(authority).map_err(|e| e.to_string())?;
    roots.add(certificate).map_err(|e| e.to_string())?;
    #[expect(deprecated, reason = "the provider that the product uses")]
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(|e| e.to_string())?;
    Ok(TlsConnector::from(Arc::new(builder.with_root_certificates(roots).with_no_client_auth())))
}

async fn accept(listener: TcpListener, target: SocketAddr, connector: TlsConnector) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(carry(stream, target, connector.clone()));
    }
}

/// Carries bytes until either side closes; whoever sends a request sees what went wrong.
async fn carry(mut client: TcpStream, target: SocketAddr, connector: TlsConnector) -> io::Result<()> {
    let node = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let mut node = connector.connect(ServerName::from(target.ip()), node).await?;
    tokio::io::copy_bidirectional(&mut client, &mut node).await.map(drop)
}
