//! Checks the certificates of clients as a server in Go does.
//!
//! rustls alone refuses what `openssl` makes by default, and does not look at the period and the constraints of a CA that it trusts.

use super::client_provider;
use super::trust::masked::MaskedCertificate;
use crate::config::ClientPolicy;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::net::IpAddr;
use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, X509Certificate, X509Version};

#[derive(Debug)]
pub(super) struct ClientVerifier {
    policy: ClientPolicy,
    cas: Vec<CertificateDer<'static>>,
    subjects: Vec<DistinguishedName>,
    allowed_names: Option<Vec<String>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    pub(super) fn new(policy: ClientPolicy, cas: Vec<CertificateDer<'static>>, allowed_names: Option<Vec<String>>) -> Self {
        let subjects = cas.iter().filter_map(|ca| parse(ca)).map(|ca| ca.subject().as_raw().to_vec().into()).collect();
        Self { policy, cas, subjects, allowed_names, algorithms: client_provider().signature_verification_algorithms }
    }

    fn verify_chain(&self, leaf: &CertificateDer<'_>, rest: &[CertificateDer<'_>], now: UnixTime) -> Result<(), CertificateError> {
        check_use(&parse(leaf).ok_or(CertificateError::BadEncoding)?, now)?;
        if self.cas.iter().any(|ca| ca[..] == leaf[..]) {
            return Ok(());
        }
        let is_usable = |issuer: &X509Certificate<'_>| may_issue(issuer) && check_use(issuer, now).is_ok();
        let issuers: Vec<_> = rest.iter().filter(|der| parse(der).is_some_and(|issuer| is_usable(&issuer))).cloned().collect();
        let leaf = MaskedCertificate::of_client(leaf);
        let has_issued = |der: &CertificateDer<'_>| {
            let Some(ca) = parse(der).filter(is_usable) else { return false };
            let depth_max = ca.basic_constraints().ok().flatten().and_then(|basic| basic.value.path_len_constraint);
            leaf.leads_client_to(der, &issuers, depth_max.map_or(usize::MAX, |depth| depth as usize), now)
        };
        if self.cas.iter().any(has_issued) { Ok(()) } else { Err(CertificateError::UnknownIssuer) }
    }
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|parsed| parsed.1)
}

/// Checks that a certificate of a chain is valid now, and allows the authentication of clients.
fn check_use(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    if !ASN1Time::from_timestamp(now.as_secs().cast_signed()).is_ok_and(|now| certificate.validity().is_valid_at(now)) {
        return Err(CertificateError::Expired);
    }
    let is_allowed =
        certificate.extended_key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.client_auth || usage.value.any));
    if is_allowed { Ok(()) } else { Err(CertificateError::InvalidPurpose) }
}

fn may_issue(certificate: &X509Certificate<'_>) -> bool {
    let may_sign = certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    may_sign && (certificate.is_ca() || certificate.version() == X509Version::V1)
}

fn alternative_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) | GeneralName::URI(text) => Some((*text).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(*bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_canonical().to_string())
        }
        _ => None,
    };
    let names = certificate.subject_alternative_name().ok().flatten();
    names.iter().flat_map(|names| &names.value.general_names).filter_map(text).collect()
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.policy.is_required || self.allowed_names.is_some()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.policy.is_verified {
            self.verify_chain(leaf, rest, now)?;
        }
        let names = alternative_names(&parse(leaf).ok_or(CertificateError::BadEncoding)?);
        if self.allowed_names.as_ref().is_some_and(|allowed| names.iter().all(|name| !allowed.contains(name))) {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &MaskedCertificate::of_client(leaf).der, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &MaskedCertificate::of_client(leaf).der, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
