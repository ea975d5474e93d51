//! Hides the extensions of a certificate for which rustls refuses it while Go accepts it.
//!
//! rustls has no option for them. So it validates a copy in which they are unknown and not critical, and each signature is checked against
//! the original bytes.

use crate::tls::client_provider;
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use std::ops::Range;
use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{FromDer, ParsedExtension, TbsCertificate, X509Certificate, X509Extension, X509Version};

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

    /// Looks for a path to one of `anchors` that `allows` accepts. It gets the originals, beginning with this certificate.
    pub(super) fn find_path(
        &self,
        intermediates: &[CertificateDer<'_>],
        anchors: &[TrustAnchor<'_>],
        usage: webpki::KeyUsage,
        now: UnixTime,
        allows: impl Fn(&[TbsCertificate<'_>], &TrustAnchor<'_>) -> bool,
    ) -> Result<(), webpki::Error> {
        let issuers: Vec<_> = intermediates.iter().map(|der| MaskedCertificate::new(der, is_permissive)).collect();
        let copies: Vec<_> = issuers.iter().map(|issuer| CertificateDer::from(&issuer.der[..])).collect();
        let chain: Vec<_> = issuers.iter().chain([self]).collect();
        let supported = client_provider().signature_verification_algorithms.all;
        let unmasking: Vec<_> = supported.iter().map(|algorithm| Unmasking { algorithm: *algorithm, chain: &chain }).collect();
        let algorithms: Vec<_> = unmasking.iter().map(|algorithm| algorithm as &dyn SignatureVerificationAlgorithm).collect();
        // Several certificates can have the same copy, so this finds the original as the check of the signature does.
        let parse_original = |copy: CertificateDer<'_>| {
            let masked = chain.iter().find(|masked| masked.der[..] == copy[..])?;
            TbsCertificate::from_der(original_of(masked.signed_copy(), &chain)?).ok().map(|parsed| parsed.1)
        };
        let check = |path: &webpki::VerifiedPath<'_>| {
            let copies = std::iter::once(path.end_entity().der()).chain(path.intermediate_certificates().map(webpki::Cert::der));
            let originals = copies.map(parse_original).collect::<Option<Vec<_>>>().ok_or(webpki::Error::BadDer)?;
            if allows(&originals, path.anchor()) { Ok(()) } else { Err(webpki::Error::UnknownIssuer) }
        };
        let leaf = webpki::EndEntityCert::try_from(&self.der)?;
        leaf.verify_for_usage(&algorithms, anchors, &copies, now, usage, None, Some(&check)).map(drop)
    }

    fn signed_copy(&self) -> &[u8] {
        &self.der[self.signed.clone()]
    }
}

fn original_of<'a>(signed_copy: &[u8], chain: &[&MaskedCertificate<'a>]) -> Option<&'a [u8]> {
    chain.iter().find(|masked| masked.signed_copy() == signed_copy).map(|masked| masked.original)
}

/// Encodes a SEQUENCE in DER.
fn sequence(content: &[u8]) -> Vec<u8> {
    let mut length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    if content.len() >= 0x80 {
        length.insert(0, 0x80 | length.len() as u8);
    }
    [&[0x30], &length[..], content].concat()
}

/// Whether an extension allows any use of the key, or concerns policies, which the caller of `find_path` checks.
fn is_permissive(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::ExtendedKeyUsage(usage) => usage.any,
        ParsedExtension::CertificatePolicies(_) | ParsedExtension::InhibitAnyPolicy(_) | ParsedExtension::PolicyConstraints(_) => {
            extension.critical
        }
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
        self.algorithm.verify_signature(public_key, original_of(message, self.chain).unwrap_or(message), signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
