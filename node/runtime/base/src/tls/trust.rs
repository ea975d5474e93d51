//! Verifies servers by the certificates of a CA file.

pub(super) mod masked;

use super::client_provider;
use super::pem::root_store;
use masked::MaskedCertificate;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Version};

/// Returns a verifier that accepts what `trusted` have issued, and also these certificates themselves.
///
/// `openssl req -x509` marks its self-signed certificates as CAs, which rustls does not accept from a server, unlike curl and Go.
///
/// # Errors
/// There is no certificate, or one is malformed.
pub fn verifier(trusted: Vec<CertificateDer<'static>>) -> Result<Arc<dyn ServerCertVerifier>, Error> {
    let roots = root_store(&trusted)?;
    let issued = WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), client_provider()).build();
    Ok(Arc::new(CaFile { issued: issued.map_err(|error| Error::General(error.to_string()))?, roots, trusted }))
}

#[derive(Debug)]
struct CaFile {
    issued: Arc<WebPkiServerVerifier>,
    roots: Arc<RootCertStore>,
    trusted: Vec<CertificateDer<'static>>,
}

/// Checks the period and the name of a certificate that is trusted as it is.
fn verify_trusted(leaf: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> Result<(), Error> {
    let (_, parsed) = X509Certificate::from_der(leaf).map_err(|_| CertificateError::BadEncoding)?;
    let now_s = now.as_secs().cast_signed();
    if now_s > parsed.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    if now_s < parsed.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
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
        if self.trusted.iter().any(|trusted| trusted[..] == leaf[..]) {
            return verify_trusted(leaf, name, now).map(|()| ServerCertVerified::assertion());
        }
        let leaf = MaskedCertificate::of_server(leaf);
        leaf.verify_chain(rest, &self.roots, now)?;
        verify_name(&leaf.der, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(parsed) = version_1(leaf) else {
            return self.issued.verify_tls12_signature(message, &MaskedCertificate::of_server(leaf).der, dss);
        };
        let (key, mapping) = (&parsed.public_key().subject_public_key.data, client_provider().signature_verification_algorithms.mapping);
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
            return self.issued.verify_tls13_signature(message, &MaskedCertificate::of_server(leaf).der, dss);
        };
        verify_tls13_signature_with_raw_key(
            message,
            &parsed.public_key().raw.into(),
            dss,
            &client_provider().signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.issued.supported_verify_schemes()
    }
}
