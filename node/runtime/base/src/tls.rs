//! Encrypted connections: HTTPS for clients, mutual TLS between nodes.
//!
//! | module | does |
//! |---|---|
//! | [`identity`] | what a certificate says of its holder |
//! | [`material`] | certificates, keys and authorities, from files to what rustls takes |
//! | [`pem`] | reading PEM files |
//! | [`validity`] | validity periods, and faults that peers would reject |
//! | [`trust`] | verifying chains, and a server by a CA file |
//! | [`web_file`], `clients` | the `tls_server_config` of Prometheus, and its checks of clients |
//! | [`watched`] | the same files again when they change |
//! | [`accept`] | the server's side of a handshake, bounded in time and number |
//! | [`connect`] | the client's side between nodes |
//! | [`stream`] | a connection that may be encrypted |
//! | [`refusal`] | why there is no connection, as it is counted |
//! | [`explain`] | the same as a message |
//! | [`authority`] | a cluster's own certificate authority |
//!
//! A change of files holds for connections that come after it; those that are open go on. See `docs/internals/security.md`.

pub mod accept;
pub mod authority;
mod clients;
pub mod connect;
mod curves;
pub mod explain;
pub mod identity;
pub mod material;
pub mod pem;
pub mod refusal;
pub mod stream;
#[cfg(test)]
mod tests;
pub mod trust;
pub mod validity;
pub mod watched;
pub mod web_file;

pub use accept::Acceptor;
pub use connect::NodeConnector;
pub use curves::{client_key, client_provider};
pub use material::TlsError;
pub use stream::MaybeTls;

use crate::config::{Config, TlsMode};
use model::StoreId;
use rustls::crypto::CryptoProvider;
use std::sync::Arc;
use std::time::Duration;
use watched::Watched;

/// How often files are looked at.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The one implementation of the primitives.
#[expect(deprecated, reason = "the other provider, which has post-quantum algorithms, is a second C library")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// TLS between nodes.
#[derive(Clone, Debug)]
pub struct NodeTls {
    files: Arc<Watched>,
    /// Takes other nodes' connections.
    pub acceptor: Arc<Acceptor>,
    /// Dials other nodes.
    pub connector: NodeConnector,
}

impl NodeTls {
    /// Tells which store this node is, once it is known: from now on only certificates are taken up that can be its.
    ///
    /// # Errors
    /// The certificate in use is another store's.
    pub fn set_store(&self, store: StoreId) -> Result<(), TlsError> {
        self.files.set_store(store)
    }
}

/// What is wrong with a node's certificates, as sentences for operators.
#[derive(Clone, Debug, Default)]
pub struct CertificateReport {
    /// Why peers reject the certificates in use, and why new files are refused.
    pub faults: Vec<String>,
    /// The certificates that expire soon.
    pub expiring: Vec<String>,
}

/// What a node's settings ask for.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    /// For clients; none where HTTP is not encrypted.
    pub web: Option<Arc<Acceptor>>,
    /// For nodes; none where nothing between them is encrypted.
    pub rpc: Option<NodeTls>,
    watched: Vec<Arc<Watched>>,
}

impl Tls {
    /// Reads all files that the settings name.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn open(config: &Config) -> Result<Self, TlsError> {
        let mut tls = Self::default();
        let web = &config.web.tls;
        if web.mode != TlsMode::Off {
            let web_file = config.replacement.as_ref().and_then(|replacement| replacement.web_file.clone());
            let source = match web_file.filter(|path| [&web.cert_file, &web.key_file, &web.client_ca_file].contains(&&Some(path.clone()))) {
                Some(path) => material::Source::WebFile(web_file::WebFileSource { path, settings: web.clone() }),
                None => material::Source::Web(web.clone()),
            };
            let files = Arc::new(Watched::open("web", source)?);
            tls.web = Some(Arc::new(Acceptor::for_web(Arc::clone(&files), web.mode)));
            tls.watched.push(files);
        }
        let rpc = &config.rpc.tls;
        if rpc.mode != TlsMode::Off {
            let source = material::Source::Rpc { files: rpc.clone(), cluster: config.cluster.name.clone() };
            let files = Arc::new(Watched::open("rpc", source)?);
            let acceptor = Arc::new(Acceptor::for_rpc(Arc::clone(&files), rpc.mode));
            let connector = NodeConnector::new(Arc::clone(&files), rpc.mode);
            tls.rpc = Some(NodeTls { files: Arc::clone(&files), acceptor, connector });
            tls.watched.push(files);
        }
        Ok(tls)
    }

    /// Returns what is wrong with the certificates of all listeners.
    #[must_use]
    pub fn report(&self) -> CertificateReport {
        let mut all = CertificateReport::default();
        for report in self.watched.iter().map(|files| files.report()) {
            all.faults.extend(report.faults);
            all.expiring.extend(report.expiring);
        }
        all
    }

    /// Looks at the files until dropped, regularly and whenever `reloads` changes, and takes up what has changed.
    pub async fn watch(self, mut reloads: tokio::sync::watch::Receiver<()>) {
        let mut rounds = tokio::time::interval(LOOK_INTERVAL);
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !self.watched.is_empty() {
            tokio::select! {
                _ = rounds.tick() => {}
                Ok(()) = reloads.changed() => {}
            }
            for files in &self.watched {
                let files = Arc::clone(files);
                if crate::task::blocking(move || files.look()).await.is_err() {
                    return;
                }
            }
        }
    }
}
