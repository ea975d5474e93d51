//! The client's side between nodes.

use super::identity::{CertificateId, check_store};
use super::refusal::{Reason, speaks_no_tls};
use super::watched::Watched;
use crate::config::TlsMode;
use crate::metrics;
use futures::FutureExt;
use model::StoreId;
use raft::transport::{Dialer, Target, Wire, connect_tcp};
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Dials other nodes; cheap to clone.
#[derive(Clone, Debug)]
pub struct NodeConnector {
    files: Arc<Watched>,
    mode: TlsMode,
}

impl NodeConnector {
    /// Dials with the certificate that is in use when a connection begins.
    #[must_use]
    pub fn new(files: Arc<Watched>, mode: TlsMode) -> Self {
        Self { files, mode }
    }

    /// Makes channels that are encrypted.
    #[must_use]
    pub fn dialer(&self) -> Dialer {
        let connector = self.clone();
        Dialer::secured(move |target| {
            let connector = connector.clone();
            async move { connector.connect(&target).await }.boxed()
        })
    }

    /// Connects to a node. Where TLS is optional, one that does not speak it is spoken to in the clear; a node whose certificate is refused never is.
    ///
    /// # Errors
    /// There is no connection, or the peer is not who it has to be.
    pub async fn connect(&self, target: &Target) -> io::Result<Box<dyn Wire>> {
        match self.handshake(target).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) if self.mode == TlsMode::Optional && speaks_no_tls(&error) => {
                Ok(Box::new(connect_tcp(&target.host, target.port).await?))
            }
            Err(error) => {
                if error.get_ref().is_some() {
                    let reason = Reason::of(&error);
                    metrics::count_tls_refusal(self.files.door, "connect", reason.label());
                    if reason != Reason::Broken {
                        tracing::warn!(host = target.host, port = target.port, reason = reason.label(), %error, "connection to a node refused");
                    }
                }
                Err(error)
            }
        }
    }

    async fn handshake(&self, target: &Target) -> io::Result<TlsStream<impl Wire + use<>>> {
        let material = self.files.current();
        let config = material.client.clone().ok_or_else(|| io::Error::other("no certificate for connections to nodes"))?;
        let stream = connect_tcp(&target.host, target.port).await?;
        // Only told to the peer: whose certificate it is counts, not which address led to it.
        let name = ServerName::try_from(target.host.clone()).or_else(|_| ServerName::try_from("node")).map_err(io::Error::other)?;
        let stream = TlsConnector::from(config).connect(name, stream).await?;
        if let Some(store) = target.store {
            check_peer(&stream, material.cluster.as_deref().unwrap_or_default(), store)?;
        }
        Ok(stream)
    }
}

fn check_peer(stream: &TlsStream<impl Wire>, cluster: &str, store: StoreId) -> io::Result<()> {
    let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let leaf = leaf.ok_or_else(|| io::Error::other(rustls::Error::NoCertificatesPresented))?;
    let checked = CertificateId::of_node(leaf, cluster).and_then(|certified| check_store(certified, store));
    let refused = |error| rustls::CertificateError::Other(rustls::OtherError(Arc::new(error)));
    checked.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, rustls::Error::InvalidCertificate(refused(error))))
}
