//! Reads certificates and keys from PEM files.

use super::TlsError;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::io;
use std::path::Path;
use std::sync::Arc;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::public_key::PublicKey;

/// The largest file that is read. It holds hundreds of CAs.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Names of key algorithms and curves, by OID.
const KEY_TYPES: [(&str, &str); 9] = [
    ("1.2.840.10045.3.1.7", "ECDSA P-256"),
    ("1.3.132.0.34", "ECDSA P-384"),
    ("1.3.132.0.35", "ECDSA P-521"),
    ("1.3.132.0.33", "ECDSA P-224"),
    ("1.3.132.0.10", "ECDSA secp256k1"),
    ("1.3.101.112", "Ed25519"),
    ("1.3.101.113", "Ed448"),
    ("1.2.840.10040.4.1", "DSA"),
    ("1.2.840.113549.1.1.10", "RSA-PSS"),
];

/// Returns the text of a file without byte order marks. A bundle of concatenated files has one before each part.
pub(super) fn read(path: &Path) -> Result<String, TlsError> {
    let failed = |source| TlsError::Io { path: path.to_owned(), source };
    let size = std::fs::metadata(path).map_err(failed)?.len();
    if size > FILE_BYTES_MAX {
        return Err(failed(io::Error::new(io::ErrorKind::FileTooLarge, format!("{size} bytes, at most {FILE_BYTES_MAX}"))));
    }
    let bytes = std::fs::read(path).map_err(failed)?;
    // The comments between the blocks can have any encoding.
    Ok(yaml::decode_lossy(&bytes).replace('\u{feff}', ""))
}

/// Reads all certificates of a file; at least one.
///
/// # Errors
/// The file cannot be read, or holds something else.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    parse_certificates(&read(path)?, path)
}

/// `path` is where the text comes from.
pub(super) fn parse_certificates(text: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let wrong = || TlsError::Pem { path: path.to_owned(), expected: "certificate" };
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    found.ok().filter(|found| !found.is_empty()).ok_or_else(wrong)
}

/// Reads the first private key of a file.
///
/// # Errors
/// The file cannot be read, or holds none that is readable without a passphrase.
pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    parse_private_key(&read(path)?, path)
}

pub(super) fn parse_private_key(text: &str, path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| match text.contains("ENCRYPTED") {
        true => TlsError::EncryptedKey { path: path.to_owned() },
        false => TlsError::Pem { path: path.to_owned(), expected: "private key" },
    })
}

/// Reads a certificate chain and the key that belongs to it.
///
/// # Errors
/// A file cannot be read, the key has an unsupported type, or it is not the key of the first certificate.
pub(crate) fn certified_key(cert_file: &Path, key_file: &Path) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
    let (chain, key) = (certificates(cert_file)?, private_key(key_file)?);
    let Ok(signer) = super::provider().key_provider.load_private_key(key.clone_key()) else {
        return Err(TlsError::KeyType { path: key_file.to_owned(), certified: key_type(&chain[0]) });
    };
    match rustls::sign::CertifiedKey::new(chain.clone(), signer).keys_match() {
        Err(rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch)) => {
            Err(TlsError::KeyMismatch { path: key_file.to_owned(), cert_file: cert_file.to_owned() })
        }
        _ => Ok((chain, key)),
    }
}

/// Reads the CAs of a file.
///
/// # Errors
/// The file cannot be read, or holds none.
pub fn authorities(path: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    root_store(&certificates(path)?).map_err(|source| TlsError::Refused { path: path.to_owned(), source })
}

pub(super) fn root_store(certificates: &[CertificateDer<'_>]) -> Result<Arc<RootCertStore>, rustls::Error> {
    let mut roots = RootCertStore::empty();
    certificates.iter().try_for_each(|certificate| roots.add(certificate.clone()))?;
    Ok(Arc::new(roots))
}

pub(super) fn key_type(certificate: &[u8]) -> String {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return "unknown".to_owned() };
    let key = certificate.public_key();
    if let Ok(PublicKey::RSA(rsa)) = key.parsed() {
        return format!("RSA with {} bits", rsa.key_size());
    }
    let curve = key.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok()).map(|oid| oid.to_id_string());
    let oid = curve.unwrap_or_else(|| key.algorithm.algorithm.to_id_string());
    KEY_TYPES.iter().find(|(known, _)| *known == oid).map_or_else(|| format!("OID {oid}"), |(_, name)| (*name).to_owned())
}
