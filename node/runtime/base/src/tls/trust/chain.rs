//! Verifies a chain of certificates as Go does, for servers and for clients.
//!
//! webpki finds the paths, and checks signatures and name constraints. It takes a trusted CA for a name and a key, and ignores the key
//! usage of issuers and their policy constraints. So each path that it finds is checked again here.

use super::masked::MaskedCertificate;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::{CertificateError, OtherError};
use std::cell::Cell;
use std::sync::Arc;
use x509_parser::prelude::{ASN1Time, FromDer, ParsedExtension, TbsCertificate, X509Certificate, X509Extension, X509Version};

/// The last parts of the object identifiers 2.5.29.N of the extensions that Go allows to be critical.
const KNOWN_EXTENSIONS: [u8; 12] = [14, 15, 17, 19, 30, 31, 32, 33, 35, 36, 37, 54];
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 32, 0];

/// Whom a chain authenticates.
#[derive(Clone, Copy, Debug)]
pub(in crate::tls) enum Purpose {
    Server,
    Client,
}

/// A certificate of a chain forbids its use.
#[derive(Debug, thiserror::Error)]
#[error("the certificate of \"{subject}\" {restriction}")]
pub struct RestrictedCertificate {
    subject: String,
    restriction: Restriction,
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
enum Restriction {
    #[error("has expired or is not valid yet")]
    Period,
    #[error("has an extended key usage for other purposes")]
    ExtendedKeyUsage,
    #[error("has a repeated or an unknown critical extension")]
    Extension,
    #[error("is not that of a CA that may sign certificates")]
    NotIssuer,
    #[error("allows fewer intermediate CAs")]
    PathLength,
    #[error("requires a policy that all certificates of the chain list")]
    Policy,
}

impl RestrictedCertificate {
    pub(in crate::tls) const fn is_outside_period(&self) -> bool {
        matches!(self.restriction, Restriction::Period)
    }
}

impl Restriction {
    fn of(self, certificate: &TbsCertificate<'_>) -> CertificateError {
        let error = RestrictedCertificate { subject: certificate.subject().to_string(), restriction: self };
        CertificateError::Other(OtherError(Arc::new(error)))
    }
}

/// The certificates of a CA file.
#[derive(Debug)]
pub(in crate::tls) struct TrustedCertificates {
    certificates: Vec<CertificateDer<'static>>,
    /// One for each certificate.
    anchors: Vec<TrustAnchor<'static>>,
}

impl TrustedCertificates {
    /// Skips those that are malformed.
    pub(in crate::tls) fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let with_anchor = |der: CertificateDer<'static>| {
            let anchor = webpki::anchor_from_trusted_cert(&der).ok()?.to_owned();
            Some((der, anchor))
        };
        let (certificates, anchors) = certificates.into_iter().filter_map(with_anchor).unzip();
        Self { certificates, anchors }
    }

    pub(in crate::tls) fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        self.certificates.iter().any(|trusted| trusted[..] == certificate[..])
    }

    /// Checks that `leaf` is trusted, or leads to a trusted certificate through some of `intermediates`. Does not check its name.
    pub(in crate::tls) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        // Go cannot parse such a certificate, and ends the handshake even if no path needs it.
        if let Some(repeating) = intermediates.iter().flat_map(parse).find(|sent| sent.extensions_map().is_err()) {
            return Err(Restriction::Extension.of(&repeating));
        }
        if self.contains(leaf) {
            return check_use(&parse(leaf)?, purpose, now);
        }
        let (masked, usage) = match purpose {
            Purpose::Server => (MaskedCertificate::of_server(leaf), webpki::KeyUsage::server_auth()),
            Purpose::Client => (MaskedCertificate::of_client(leaf), webpki::KeyUsage::client_auth()),
        };
        let refusal = Cell::new(None);
        let allows = |path: &[TbsCertificate<'_>], anchor: &TrustAnchor<'_>| {
            let mut roots = self.certificates.iter().zip(&self.anchors).filter(|(_, known)| *known == anchor);
            let check = |root| check_path(path, &parse(root)?, purpose, now);
            roots.any(|(root, _)| check(root).map_err(|error| refusal.set(Some(error))).is_ok())
        };
        masked.find_path(intermediates, &self.anchors, usage, now, allows).map_err(|error| {
            // These errors of webpki do not say which certificate they mean.
            let is_about_use = matches!(
                error,
                webpki::Error::CertExpired { .. } | webpki::Error::CertNotValidYet { .. } | webpki::Error::RequiredEkuNotFoundContext(_)
            );
            let mut sent = std::iter::once(leaf).chain(intermediates).filter(|_| is_about_use).flat_map(parse);
            refusal.take().or_else(|| sent.find_map(|sent| check_use(&sent, purpose, now).err())).unwrap_or_else(|| convert(error))
        })
    }
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<TbsCertificate<'a>, CertificateError> {
    X509Certificate::from_der(der).map(|parsed| parsed.1.tbs_certificate).map_err(|_| CertificateError::BadEncoding)
}

fn convert(error: webpki::Error) -> CertificateError {
    match error {
        webpki::Error::BadDer | webpki::Error::BadDerTime | webpki::Error::TrailingData(_) => CertificateError::BadEncoding,
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}

/// `path` begins with the leaf, and lacks the root.
fn check_path(path: &[TbsCertificate<'_>], root: &TbsCertificate<'_>, purpose: Purpose, now: UnixTime) -> Result<(), CertificateError> {
    path.iter().chain([root]).try_for_each(|certificate| check_use(certificate, purpose, now))?;
    path.iter().chain([root]).skip(1).zip(0..).try_for_each(|(issuer, below)| check_issuer(issuer, below))?;
    check_policies(path)
}

fn check_use(certificate: &TbsCertificate<'_>, purpose: Purpose, now: UnixTime) -> Result<(), CertificateError> {
    if !ASN1Time::from_timestamp(now.as_secs().cast_signed()).is_ok_and(|now| certificate.validity().is_valid_at(now)) {
        return Err(Restriction::Period.of(certificate));
    }
    let is_known =
        |extension: &X509Extension<'_>| matches!(extension.oid.as_bytes(), [0x55, 0x1d, last] if KNOWN_EXTENSIONS.contains(last));
    if certificate.extensions_map().is_err() || certificate.iter_extensions().any(|extension| extension.critical && !is_known(extension)) {
        return Err(Restriction::Extension.of(certificate));
    }
    let is_allowed = certificate.extended_key_usage().is_ok_and(|usage| {
        usage.is_none_or(|usage| match purpose {
            Purpose::Server => usage.value.any || usage.value.server_auth,
            Purpose::Client => usage.value.any || usage.value.client_auth,
        })
    });
    if is_allowed { Ok(()) } else { Err(Restriction::ExtendedKeyUsage.of(certificate)) }
}

fn check_issuer(issuer: &TbsCertificate<'_>, intermediates_below: u32) -> Result<(), CertificateError> {
    let may_sign = issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    if !may_sign || !issuer.is_ca() && issuer.version() != X509Version::V1 {
        return Err(Restriction::NotIssuer.of(issuer));
    }
    let length_max = issuer.basic_constraints().ok().flatten().and_then(|basic| basic.value.path_len_constraint);
    if length_max.is_some_and(|length_max| intermediates_below > length_max) { Err(Restriction::PathLength.of(issuer)) } else { Ok(()) }
}

/// Where a certificate requires a policy, all must list the same one. Unlike Go, this follows no mapping of policies, and refuses the path.
fn check_policies(path: &[TbsCertificate<'_>]) -> Result<(), CertificateError> {
    let requires = |certificate: &TbsCertificate<'_>, below: u32| {
        let constraints = certificate.policy_constraints().ok().flatten();
        constraints.and_then(|constraints| constraints.value.require_explicit_policy).is_some_and(|skipped| skipped <= below)
    };
    let Some((requiring, _)) = path.iter().zip(0..).find(|(certificate, below)| requires(certificate, *below)) else { return Ok(()) };
    let mut extensions = path.iter().flat_map(TbsCertificate::iter_extensions).map(X509Extension::parsed_extension);
    let is_mapped = extensions.any(|extension| matches!(extension, ParsedExtension::PolicyMappings(_)));
    let inhibits = |issuer: &TbsCertificate<'_>, between: u32| {
        issuer.inhibit_anypolicy().ok().flatten().is_some_and(|inhibit| inhibit.value.skip_certs <= between)
    };
    let effective = |index: usize| {
        let is_inhibited = path[index + 1..].iter().zip(0..).any(|(issuer, between)| inhibits(issuer, between));
        policies(&path[index]).filter(|policy| !is_inhibited || *policy != ANY_POLICY).collect()
    };
    let lists: Vec<Vec<_>> = (0..path.len()).map(effective).collect();
    let has_policy = lists.iter().flatten().any(|policy| lists.iter().all(|list| list.contains(policy) || list.contains(&ANY_POLICY)));
    if has_policy && !is_mapped { Ok(()) } else { Err(Restriction::Policy.of(requiring)) }
}

fn policies<'a>(certificate: &'a TbsCertificate<'_>) -> impl Iterator<Item = &'a [u8]> {
    let listed = certificate.iter_extensions().filter_map(|extension| match extension.parsed_extension() {
        ParsedExtension::CertificatePolicies(policies) => Some(policies),
        _ => None,
    });
    listed.flatten().map(|policy| policy.policy_id.as_bytes())
}
