//! Hides the extensions of a certificate that restrict nothing, and for which rustls refuses it while Go accepts it.
//!
//! rustls has no option for them. So it validates a copy in which they are unknown and not critical, and each signature is checked against
//! the original bytes.

use crate::tls::client_provider;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{Error, RootCertStore};
use std::ops::Range;
use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate, X509Extension, X509Version};

/// The last part of the object identifier 2.5.29.127, which names no extension.
const UNASSIGNED: u8 = 127;

/// The first field of a certificate of version 3. One of version 1 lacks it.
const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];

/// A certificate and its copy.
#[derive(Debug)]
pub(in crate::tls) struct MaskedCertificate<'a> {
    /// The copy.
    pub(in crate::tls) der: CertificateDer<'static>,
    /// The bytes that the issuer has signed, and their place in the copy. Empty if the certificate is malformed.
    original: &'a [u8],
    signed: Range<usize>,
}

impl<'a> MaskedCertificate<'a> {
    /// Also hides that the certificate may act as a CA.
    pub(super) fn of_server(original: &'a [u8]) -> Self {
        Self::new(original, |extension| {
            is_permissive(extension) || matches!(extension.parsed_extension(), ParsedExtension::BasicConstraints(basic) if basic.ca)
        })
    }

    /// Also makes a certificate of version 1 one of version 3.
    pub(in crate::tls) fn of_client(original: &'a [u8]) -> Self {
        let masked = Self::of_server(original);
        let is_version_1 = X509Certificate::from_der(original).is_ok_and(|parsed| parsed.1.version() == X509Version::V1);
        let Some(fields) = Any::from_der(masked.original).ok().filter(|_| is_version_1) else { return masked };
        let signed = sequence(&[&VERSION_3, fields.1.data].concat());
        let signature = &original[masked.signed.end..];
        let der = sequence(&[&signed, signature].concat());
        let end = der.len() - signature.len();
        Self { der: der.into(), original: masked.original, signed: end - signed.len()..end }
    }

    fn new(original: &'a [u8], is_hidden: fn(&X509Extension<'_>) -> bool) -> Self {
        let mut der = original.to_vec();
        let mut signed = 0..0;
        if let Ok((_, parsed)) = X509Certificate::from_der(original) {
            signed = range_of(parsed.tbs_certificate.as_ref(), original).unwrap_or_default();
            let hidden = parsed.extensions().iter().filter(|extension| is_hidden(extension));
            for identifier in hidden.filter_map(|extension| range_of(extension.oid.as_bytes(), original)) {
                der[identifier.end - 1] = UNASSIGNED;
                // A BOOLEAN of one byte.
                if let [1, 1, is_critical, ..] = &mut der[identifier.end..] {
                    *is_critical = 0;
                }
            }
        }
        Self { der: der.into(), original: &original[signed.clone()], signed }
    }

    /// Checks that this certificate of a server leads to one of `roots`. Does not check its name.
    pub(super) fn verify_chain(&self, intermediates: &[CertificateDer<'_>], roots: &RootCertStore, now: UnixTime) -> Result<(), Error> {
        self.with_copies(intermediates, |copies, algorithms| {
            verify_server_cert_signed_by_trust_anchor(&ParsedCertificate::try_from(&self.der)?, roots, copies, now, algorithms)
        })
    }

    /// Whether this certificate of a client leads to `ca` through at most `depth_max` intermediates.
    pub(in crate::tls) fn leads_client_to(
        &self,
        ca: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        depth_max: usize,
        now: UnixTime,
    ) -> bool {
        let Ok(anchor) = webpki::anchor_from_trusted_cert(ca) else { return false };
        let Ok(leaf) = webpki::EndEntityCert::try_from(&self.der) else { return false };
        self.with_copies(intermediates, |copies, algorithms| {
            let anchors = [anchor];
            let path = leaf.verify_for_usage(algorithms, &anchors, copies, now, webpki::KeyUsage::client_auth(), None, None);
            path.is_ok_and(|path| path.intermediate_certificates().count() <= depth_max)
        })
    }

    /// Calls `verify` with copies of the intermediates, and with algorithms that check each signature against its original.
    fn with_copies<T>(
        &self,
        intermediates: &[CertificateDer<'_>],
        verify: impl FnOnce(&[CertificateDer<'_>], &[&dyn SignatureVerificationAlgorithm]) -> T,
    ) -> T {
        let issuers: Vec<_> = intermediates.iter().map(|der| MaskedCertificate::new(der, is_permissive)).collect();
        let copies: Vec<_> = issuers.iter().map(|issuer| CertificateDer::from(&issuer.der[..])).collect();
        let chain: Vec<_> = issuers.iter().chain([self]).collect();
        let supported = client_provider().signature_verification_algorithms.all;
        let unmasking: Vec<_> = supported.iter().map(|algorithm| Unmasking { algorithm: *algorithm, chain: &chain }).collect();
        let algorithms: Vec<_> = unmasking.iter().map(|algorithm| algorithm as &dyn SignatureVerificationAlgorithm).collect();
        verify(&copies, &algorithms)
    }
}

/// Encodes a SEQUENCE in DER.
fn sequence(content: &[u8]) -> Vec<u8> {
    let mut length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    if content.len() >= 0x80 {
        length.insert(0, 0x80 | length.len() as u8);
    }
    [&[0x30], &length[..], content].concat()
}

/// Whether an extension allows any use of the key, or lists policies, of which this client requires none.
fn is_permissive(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::ExtendedKeyUsage(usage) => usage.any,
        ParsedExtension::CertificatePolicies(_) | ParsedExtension::InhibitAnyPolicy(_) => extension.critical,
        _ => false,
    }
}

/// Returns the position of `part`, if it is a slice of `whole` and not empty.
fn range_of(part: &[u8], whole: &[u8]) -> Option<Range<usize>> {
    let start = part.as_ptr().addr().checked_sub(whole.as_ptr().addr())?;
    Some(start..start + part.len()).filter(|range| !range.is_empty() && range.end <= whole.len())
}

/// Checks the signature of a copy against its original.
#[derive(Debug)]
struct Unmasking<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    chain: &'a [&'a MaskedCertificate<'a>],
}

impl SignatureVerificationAlgorithm for Unmasking<'_> {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let masked = self.chain.iter().find(|masked| masked.der[masked.signed.clone()] == *message);
        self.algorithm.verify_signature(public_key, masked.map_or(message, |masked| masked.original), signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
