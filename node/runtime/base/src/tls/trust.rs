//! Verifies servers by the certificates of a CA file.

pub(super) mod chain;
pub(super) mod masked;

pub use chain::RestrictedCertificate;

use super::client_provider;
use super::pem::root_store;
use chain::{Purpose, TrustedCertificates};
use masked::MaskedCertificate;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use std::sync::Arc;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Version};

/// Returns a verifier that accepts what `trusted` have issued, and also these certificates themselves.
///
/// `openssl req -x509` marks its self-signed certificates as CAs, which rustls does not accept from a server, unlike curl and Go.
///
/// # Errors
/// There is no certificate, or one is malformed.
pub fn verifier(trusted: Vec<CertificateDer<'static>>) -> Result<Arc<dyn ServerCertVerifier>, Error> {
    if root_store(&trusted)?.is_empty() {
        return Err(Error::General("there is no certificate".to_owned()));
    }
    Ok(Arc::new(CaFile { trusted: TrustedCertificates::new(trusted), algorithms: client_provider().signature_verification_algorithms }))
}

#[derive(Debug)]
struct CaFile {
    trusted: TrustedCertificates,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Checks the name of a certificate that is trusted as it is.
fn verify_trusted_name(leaf: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let (_, parsed) = X509Certificate::from_der(leaf).map_err(|_| CertificateError::BadEncoding)?;
    // Without `-addext`, openssl writes only a common name.
    let is_common_name = |text: &str| text.eq_ignore_ascii_case(&name.to_str());
    if matches!(parsed.subject_alternative_name(), Ok(None))
        && parsed.subject().iter_common_name().any(|common| common.as_str().is_ok_and(is_common_name))
    {
        return Ok(());
    }
    if parsed.version() == X509Version::V1 {
        return Err(CertificateError::NotValidForName.into());
    }
    verify_name(&MaskedCertificate::of_server(leaf).der, name)
}

fn verify_name(leaf: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    verify_server_name(&ParsedCertificate::try_from(leaf)?, name).or_else(|error| find_wildcard(leaf, name).ok_or(error))
}

/// Finds a wildcard for `name`. Unlike Go, rustls ignores those with a single further label, such as `*.internal`.
fn find_wildcard(leaf: &CertificateDer<'_>, name: &ServerName<'_>) -> Option<()> {
    let ServerName::DnsName(name) = name else { return None };
    let (_, domain) = name.as_ref().trim_end_matches('.').split_once('.')?;
    let wildcard = format!("*.{domain}");
    let (_, parsed) = X509Certificate::from_der(leaf).ok()?;
    let names = &parsed.subject_alternative_name().ok()??.value.general_names;
    names.iter().any(|listed| matches!(listed, GeneralName::DNSName(text) if text.eq_ignore_ascii_case(&wildcard))).then_some(())
}

/// Parses a certificate of version 1, which LibreSSL writes and rustls cannot read. Only one that is itself trusted passes verification.
fn version_1<'a>(leaf: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(leaf).ok().map(|(_, parsed)| parsed).filter(|parsed| parsed.version() == X509Version::V1)
}

impl ServerCertVerifier for CaFile {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trusted.verify(leaf, rest, Purpose::Server, now)?;
        match self.trusted.contains(leaf) {
            true => verify_trusted_name(leaf, name)?,
            false => verify_name(&MaskedCertificate::of_server(leaf).der, name)?,
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(parsed) = version_1(leaf) else {
            return verify_tls12_signature(message, &MaskedCertificate::of_server(leaf).der, dss, &self.algorithms);
        };
        let (key, mapping) = (&parsed.public_key().subject_public_key.data, self.algorithms.mapping);
        let mut algorithms = mapping.iter().filter(|(scheme, _)| *scheme == dss.scheme).flat_map(|(_, algorithms)| *algorithms);
        let is_valid = algorithms.any(|algorithm| algorithm.verify_signature(key, message, dss.signature()).is_ok());
        if is_valid { Ok(HandshakeSignatureValid::assertion()) } else { Err(CertificateError::BadSignature.into()) }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(parsed) = version_1(leaf) else {
            return verify_tls13_signature(message, &MaskedCertificate::of_server(leaf).der, dss, &self.algorithms);
        };
        verify_tls13_signature_with_raw_key(message, &parsed.public_key().raw.into(), dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
