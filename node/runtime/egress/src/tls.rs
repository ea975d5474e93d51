//! Builds TLS clients from a workspace's `tls_config`. These functions may read the system's CA certificates, so they block.

use crate::ConnectError;
use http_config::{TlsConfig, TlsVersion};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, DigitallySignedStruct, InconsistentKeys, RootCertStore, SignatureScheme};
use std::fmt;
use std::sync::{Arc, LazyLock};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const BAD_CA: ConnectError = ConnectError::Invalid { setting: "tls_config.ca" };
const BAD_CERTIFICATE: ConnectError = ConnectError::Invalid { setting: "tls_config.cert or tls_config.key" };
const BAD_SETTINGS: ConnectError = ConnectError::Invalid { setting: "tls_config" };

/// Read once, because there are hundreds of files.
static SYSTEM_VERIFIER: LazyLock<Option<Arc<dyn ServerCertVerifier>>> =
    LazyLock::new(|| verifier(rustls_native_certs::load_native_certs().certs));

/// As in Go, malformed certificates are skipped. Returns `None` if no other is left.
fn verifier(mut trusted: Vec<CertificateDer<'static>>) -> Option<Arc<dyn ServerCertVerifier>> {
    trusted.retain(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
    base::tls::trust::verifier(trusted).ok()
}

/// Without a `config`, the client trusts no server. That suffices for `http` URLs.
pub(crate) fn client(config: Option<&TlsConfig>) -> Result<ClientConfig, ConnectError> {
    let provider = base::tls::client_provider();
    let schemes = provider.signature_verification_algorithms.supported_schemes();
    let is_wanted = |version| {
        config.is_none_or(|tls| tls.min_version.is_none_or(|min| min <= version) && tls.max_version.is_none_or(|max| version <= max))
    };
    let versions = [(TlsVersion::V1_2, &rustls::version::TLS12), (TlsVersion::V1_3, &rustls::version::TLS13)];
    let versions: Vec<_> = versions.into_iter().filter(|(version, _)| is_wanted(*version)).map(|(_, protocol)| protocol).collect();
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&versions).map_err(|_| BAD_SETTINGS)?;
    let Some(config) = config else {
        let mut plain = builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        // The cache of sessions takes 14 KiB, and each workspace has clients of its own.
        plain.resumption = rustls::client::Resumption::disabled();
        return Ok(plain);
    };
    let builder = if config.insecure_skip_verify {
        builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate(schemes)))
    } else if config.ca.is_empty() {
        match SYSTEM_VERIFIER.clone() {
            Some(verifier) => builder.dangerous().with_custom_certificate_verifier(verifier),
            None => builder.with_root_certificates(RootCertStore::empty()),
        }
    } else {
        // Each section is read by itself, so that a damaged one does not hide the next.
        let sections = config.ca.split_inclusive("-----END CERTIFICATE-----");
        let trusted = sections.filter_map(|section| CertificateDer::from_pem_slice(section.as_bytes()).ok()).collect();
        builder.dangerous().with_custom_certificate_verifier(verifier(trusted).ok_or(BAD_CA)?)
    };
    if config.cert.is_empty() {
        return Ok(builder.with_no_client_auth());
    }
    let key = PrivateKeyDer::from_pem_slice(config.key.expose().as_bytes()).map_err(|_| BAD_CERTIFICATE)?;
    let key = base::tls::client_key(key).ok_or(BAD_CERTIFICATE)?;
    let certified = CertifiedKey::new(certificates(&config.cert).ok_or(BAD_CERTIFICATE)?, key);
    // rustls cannot parse a certificate of version 1 to compare the keys. The server decides whether it accepts one.
    if certified.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
        return Err(ConnectError::Invalid { setting: "tls_config.key does not belong to tls_config.cert, so the pair" });
    }
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified))))
}

/// A handshake with one server, ready to run.
pub struct Handshake {
    connector: TlsConnector,
    name: ServerName<'static>,
}

impl Handshake {
    /// Prepares a handshake that sends and verifies `name`. Blocks.
    ///
    /// # Errors
    /// A setting of `config` cannot be used.
    pub fn new(config: &TlsConfig, name: ServerName<'static>) -> Result<Self, ConnectError> {
        Ok(Self { connector: Arc::new(client(Some(config))?).into(), name })
    }

    /// Starts TLS on an open connection.
    ///
    /// # Errors
    /// The handshake failed.
    pub async fn run(self, stream: TcpStream) -> Result<TlsStream<TcpStream>, ConnectError> {
        self.connector.connect(self.name, stream).await.map_err(|error| ConnectError::from_handshake(&error))
    }
}

impl fmt::Debug for Handshake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handshake").field("name", &self.name).finish_non_exhaustive()
    }
}

fn certificates(pem: &str) -> Option<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>().ok().filter(|chain| !chain.is_empty())
}

/// The verifier of `insecure_skip_verify`.
///
/// It does not check the signature of the handshake either. That would prove only that the server has the key of a certificate that anyone
/// can make, and would fail for certificates of version 1 and for keys that rustls does not implement.
#[derive(Debug)]
struct AnyCertificate(Vec<SignatureScheme>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        [&self.0[..], &[SignatureScheme::ED448]].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine;

    fn with_certificate(der: &[u8], key: &rcgen::KeyPair) -> Result<ClientConfig, ConnectError> {
        let cert = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", base64::prelude::BASE64_STANDARD.encode(der));
        client(Some(&TlsConfig { cert: cert.into(), key: key.serialize_pem().into(), insecure_skip_verify: true, ..TlsConfig::default() }))
    }

    #[test]
    fn a_client_certificate_may_have_version_1_but_not_another_key() {
        let made = rcgen::generate_simple_self_signed(["client".to_owned()]).unwrap();
        let mut der = made.cert.der().to_vec();
        let error = with_certificate(&der, &rcgen::KeyPair::generate().unwrap()).unwrap_err();
        assert!(error.to_string().contains("does not belong"), "{error}");

        let version = der.windows(5).position(|field| field == [0xa0, 3, 2, 1, 2]).unwrap() + 4;
        der[version] = 0;
        assert!(with_certificate(&der, &made.signing_key).unwrap().client_auth_cert_resolver.has_certs());
    }
}
