//! Certificates, keys and authorities, from files to what rustls takes.

use super::identity::{CertificateId, IdentityError};
use super::pem::{authorities, certificates, certified_key, root_store};
use super::provider;
use super::validity::{self, Fault, Validity};
use super::web_file::WebFileSource;
use crate::config::{ClientAuth, RpcTls, WebTls};
use model::{StoreId, Timestamp};
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, OtherError, PeerIncompatible, RootCertStore,
    ServerConfig, SignatureScheme,
};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("{path}: {source}")]
    Io {
        /// Which file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A file holds something else.
    #[error("{path} holds no {expected} in PEM")]
    Pem {
        /// Which file.
        path: PathBuf,
        /// What it should hold.
        expected: &'static str,
    },
    /// The key has an unsupported type, or is damaged.
    #[error(
        "{path}: the key cannot be used; the certificate's key type is {certified}, and the supported types are RSA with 2048 to 4096 \
         bits, ECDSA P-256, ECDSA P-384 and Ed25519"
    )]
    KeyType {
        /// The key's file.
        path: PathBuf,
        /// The type of the key in the certificate.
        certified: String,
    },
    /// The key is encrypted.
    #[error("{path}: the key needs a passphrase; remove it with `openssl pkey`")]
    EncryptedKey {
        /// The key's file.
        path: PathBuf,
    },
    /// The key belongs to another certificate.
    #[error("{path} is not the key of the certificate in {cert_file}")]
    KeyMismatch {
        /// The key's file.
        path: PathBuf,
        /// The certificate's file.
        cert_file: PathBuf,
    },
    /// Peers would reject the certificate.
    #[error(transparent)]
    Fault(Fault),
    /// Certificate, key and authorities do not fit together.
    #[error("{path}: {source}")]
    Refused {
        /// The certificate's file, or the authorities'.
        path: PathBuf,
        /// Why.
        source: Error,
    },
    /// A node's own certificate is not one that other nodes would take.
    #[error("own certificate: {0}")]
    Identity(IdentityError),
    /// The web configuration of Prometheus is invalid, or asks for something that is not supported.
    #[error("--web.config.file {path}: {cause}")]
    WebFile {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        cause: String,
    },
    /// The settings name no file.
    #[error("{setting} names no file")]
    NoFile {
        /// Which setting.
        setting: &'static str,
    },
}

/// Where certificates come from.
#[derive(Clone, Debug)]
pub enum Source {
    /// Files of the API's listener.
    Web(WebTls),
    /// The same, as the web configuration of Prometheus names them.
    WebFile(WebFileSource),
    /// Files of connections between nodes.
    Rpc {
        /// The files.
        files: RpcTls,
        /// The cluster whose nodes are let in.
        cluster: String,
    },
}

/// What files came to.
#[derive(Debug)]
pub struct Material {
    /// For connections that are accepted.
    pub server: Arc<ServerConfig>,
    /// For connections to other nodes; none for the API's listener.
    pub client: Option<Arc<ClientConfig>>,
    /// The cluster's name; none for the API's listener.
    pub cluster: Option<String>,
    /// The store that the own certificate names.
    pub store: Option<StoreId>,
    /// The periods of the own certificate, its issuers, and the CA.
    pub(super) periods: Vec<Validity>,
    /// An extended key usage that the listener needs and the own certificate lacks.
    pub(super) missing_usage: Option<&'static str>,
}

impl Source {
    /// All files that are read.
    #[must_use]
    pub fn paths(&self) -> Vec<PathBuf> {
        let named = match self {
            Self::WebFile(source) => return source.paths(),
            Self::Web(files) => [&files.cert_file, &files.key_file, &files.client_ca_file],
            Self::Rpc { files, .. } => [&files.cert_file, &files.key_file, &files.ca_file],
        };
        named.into_iter().flatten().cloned().collect()
    }

    /// Reads the files and checks that they fit together. Blocks.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn load(&self) -> Result<Material, TlsError> {
        match self {
            Self::Web(files) => web(files),
            Self::WebFile(source) => source.load(),
            Self::Rpc { files, cluster } => rpc(files, cluster),
        }
    }
}

impl Material {
    /// Returns the first expiry among the certificates.
    #[must_use]
    pub fn expires_ms(&self) -> Timestamp {
        self.periods.iter().map(|period| period.not_after_ms).min().unwrap_or(0)
    }

    /// Returns why peers reject the certificates at this time.
    pub(super) fn faults(&self, now_ms: Timestamp) -> Vec<Fault> {
        self.periods.iter().filter_map(|period| period.fault(now_ms)).chain(self.missing_usage.map(Fault::Usage)).collect()
    }
}

struct Own {
    path: PathBuf,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    periods: Vec<Validity>,
    may_serve: bool,
}

impl Own {
    fn read(cert_file: Option<&PathBuf>, key_file: Option<&PathBuf>, settings: [&'static str; 2]) -> Result<Self, TlsError> {
        let path = cert_file.ok_or(TlsError::NoFile { setting: settings[0] })?;
        let (chain, key) = certified_key(path, key_file.ok_or(TlsError::NoFile { setting: settings[1] })?)?;
        let leaf = validity::parse(&chain[0])?;
        let periods = validity::of_chain(&leaf, chain[1..].iter().filter_map(|der| validity::parse(der).ok()).collect());
        let may_serve = validity::may_serve(&leaf);
        Ok(Self { path: path.clone(), chain: chain.clone(), key, periods, may_serve })
    }

    fn refused(&self) -> impl Fn(Error) -> TlsError + use<> {
        let path = self.path.clone();
        move |source| TlsError::Refused { path: path.clone(), source }
    }
}

fn web(files: &WebTls) -> Result<Material, TlsError> {
    let mut own = Own::read(files.cert_file.as_ref(), files.key_file.as_ref(), ["web.tls_cert_file", "web.tls_key_file"])?;
    let refused = own.refused();
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13, &TLS12]).map_err(&refused)?;
    let builder = match files.client_auth {
        ClientAuth::Off => builder.with_no_client_auth(),
        asked => {
            let ca_file = files.client_ca_file.as_ref().ok_or(TlsError::NoFile { setting: "web.tls_client_ca_file" })?;
            own.periods.extend(validity::of_last_ca(certificates(ca_file)?.iter().map(|ca| &ca[..])));
            let verifier = WebPkiClientVerifier::builder_with_provider(authorities(ca_file)?, provider());
            let verifier = if asked == ClientAuth::Optional { verifier.allow_unauthenticated() } else { verifier };
            builder.with_client_cert_verifier(verifier.build().map_err(|e| unusable(ca_file, &e))?)
        }
    };
    let mut server = builder.with_single_cert(own.chain, own.key).map_err(&refused)?;
    // A client that offers both gets HTTP/1.1: only there can unescaped query strings be accepted (`http::request_target`).
    server.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
    if files.client_auth != ClientAuth::Off {
        without_resumption(&mut server);
    }
    let missing_usage = (!own.may_serve).then_some("serverAuth");
    Ok(Material { server: Arc::new(server), client: None, cluster: None, store: None, periods: own.periods, missing_usage })
}

fn rpc(files: &RpcTls, cluster: &str) -> Result<Material, TlsError> {
    let mut own = Own::read(files.cert_file.as_ref(), files.key_file.as_ref(), ["rpc.tls_cert_file", "rpc.tls_key_file"])?;
    let refused = own.refused();
    let ca_file = files.ca_file.as_ref().ok_or(TlsError::NoFile { setting: "rpc.tls_ca_file" })?;
    let roots = authorities(ca_file)?;
    let verifier = Arc::new(OfCluster::new(Arc::clone(&roots), cluster).map_err(|e| unusable(ca_file, &e))?);
    // What other nodes would refuse is refused here first, where someone looks.
    let store = CertificateId::of_node(&own.chain[0], cluster).map_err(TlsError::Identity)?;
    verifier.verify_chain(&own.chain[0], &own.chain[1..], UnixTime::now()).map_err(&refused)?;
    let missing_usage =
        verifier.clients.verify_client_cert(&own.chain[0], &own.chain[1..], UnixTime::now()).is_err().then_some("clientAuth");
    let cas = certificates(ca_file)?;
    let issuers = cas.iter().filter(|ca| has_issued(ca, &own.chain));
    own.periods.extend(validity::of_last_ca(issuers.map(|ca| &ca[..])));

    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]).map_err(&refused)?;
    let builder = builder.with_client_cert_verifier(Arc::clone(&verifier) as Arc<dyn ClientCertVerifier>);
    let mut server = builder.with_single_cert(own.chain.clone(), own.key.clone_key()).map_err(&refused)?;
    server.alpn_protocols = vec![b"h2".to_vec()];
    without_resumption(&mut server);

    let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]).map_err(&refused)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let mut client = builder.with_client_auth_cert(own.chain, own.key).map_err(&refused)?;
    client.alpn_protocols = vec![b"h2".to_vec()];
    client.resumption = Resumption::disabled();
    Ok(Material {
        server: Arc::new(server),
        client: Some(Arc::new(client)),
        cluster: Some(cluster.to_owned()),
        store,
        periods: own.periods,
        missing_usage,
    })
}

/// Whether `chain` leads to `ca`. The names do not tell, because a CA and its replacement have the same one.
fn has_issued(ca: &CertificateDer<'_>, chain: &[CertificateDer<'_>]) -> bool {
    let (Ok(roots), Ok(leaf)) = (root_store(std::slice::from_ref(ca)), ParsedCertificate::try_from(&chain[0])) else { return false };
    let algorithms = provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&leaf, &roots, &chain[1..], UnixTime::now(), algorithms).is_ok()
}

/// A resumed session would let in whose certificate is over by now.
pub(super) fn without_resumption(server: &mut ServerConfig) {
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
}

fn unusable(path: &Path, error: &dyn std::error::Error) -> TlsError {
    TlsError::Refused { path: path.to_owned(), source: Error::General(error.to_string()) }
}

/// Takes nodes of one cluster, on both sides of a connection.
#[derive(Debug)]
struct OfCluster {
    roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
    provider: Arc<CryptoProvider>,
    cluster: String,
}

impl OfCluster {
    fn new(roots: Arc<RootCertStore>, cluster: &str) -> Result<Self, rustls::server::VerifierBuilderError> {
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider()).build()?;
        Ok(Self { roots, clients, provider: provider(), cluster: cluster.to_owned() })
    }

    /// Checks that the chain ends at one of our authorities and may stand for a server. Who it is matters, not under which address it was
    /// reached.
    fn verify_chain(&self, leaf: &CertificateDer<'_>, rest: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&ParsedCertificate::try_from(leaf)?, &self.roots, rest, now, algorithms)
    }

    fn verify_name(&self, leaf: &CertificateDer<'_>) -> Result<(), Error> {
        let checked = CertificateId::of_node(leaf, &self.cluster);
        checked.map(drop).map_err(|error| Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(error)))))
    }

    fn verify_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, leaf, dss, &self.provider.signature_verification_algorithms)
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Between nodes only 1.3 is spoken.
fn no_tls12() -> Result<HandshakeSignatureValid, Error> {
    Err(Error::PeerIncompatible(PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig))
}

impl ServerCertVerifier for OfCluster {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_chain(leaf, rest, now)?;
        self.verify_name(leaf)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        no_tls12()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, leaf, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

impl ClientCertVerifier for OfCluster {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.clients.verify_client_cert(leaf, rest, now)?;
        self.verify_name(leaf)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        no_tls12()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, leaf, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}
