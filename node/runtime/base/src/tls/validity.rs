//! When the certificates of a listener are valid, and what would make peers reject them.

use super::TlsError;
use super::identity::IdentityError;
use model::Timestamp;
use model::time::format_time;
use rustls::pki_types::UnixTime;
use std::fmt;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The status warns this long before an expiry, as the alert `FlotillaCertificateExpiring` does.
const WARNING_MS_MAX: i64 = 14 * 86_400_000;
/// Bytes of a subject in a message.
const SUBJECT_BYTES_MAX: usize = 128;

/// The place of a certificate in a listener's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The node's own.
    Leaf,
    /// An issuer in the node's certificate file.
    Intermediate,
    /// A trusted CA.
    Ca,
}

/// The validity period of one certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validity {
    part: Part,
    subject: String,
    not_before_ms: Timestamp,
    pub(super) not_after_ms: Timestamp,
}

impl fmt::Display for Validity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = match self.part {
            Part::Leaf => "certificate",
            Part::Intermediate => "intermediate certificate",
            Part::Ca => "CA certificate",
        };
        write!(f, "the {part} {:?}", self.subject)
    }
}

/// Why peers reject certificates that the node can load.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The validity period has ended.
    #[error("{} expired at {}", .0, format_time(.0.not_after_ms))]
    Expired(Validity),
    /// It has not begun.
    #[error("{} is not valid before {}", .0, format_time(.0.not_before_ms))]
    NotYetValid(Validity),
    /// The extended key usage lacks this purpose.
    #[error("the certificate does not allow the extended key usage {0}")]
    Usage(&'static str),
}

impl Validity {
    pub(super) fn of(part: Part, certificate: &X509Certificate<'_>) -> Self {
        let (mut subject, period) = (certificate.subject().to_string(), certificate.validity());
        subject.truncate(subject.floor_char_boundary(SUBJECT_BYTES_MAX));
        Self { part, subject, not_before_ms: period.not_before.timestamp() * 1000, not_after_ms: period.not_after.timestamp() * 1000 }
    }

    pub(super) fn fault(&self, now_ms: Timestamp) -> Option<Fault> {
        if now_ms > self.not_after_ms {
            return Some(Fault::Expired(self.clone()));
        }
        (now_ms < self.not_before_ms).then(|| Fault::NotYetValid(self.clone()))
    }

    /// Describes an expiry that is near. Tools renew short-lived certificates with a third of their life left, so a quarter is late.
    pub(super) fn warning(&self, now_ms: Timestamp) -> Option<String> {
        let ahead_ms = WARNING_MS_MAX.min((self.not_after_ms - self.not_before_ms) / 4);
        (0..ahead_ms).contains(&(self.not_after_ms - now_ms)).then(|| format!("{self} expires at {}", format_time(self.not_after_ms)))
    }
}

/// Returns the time by which rustls validates certificates.
pub(super) fn now_ms() -> Timestamp {
    UnixTime::now().as_secs().cast_signed() * 1000
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, TlsError> {
    X509Certificate::from_der(der).map(|(_, parsed)| parsed).map_err(|_| TlsError::Identity(IdentityError::Malformed))
}

/// Whether the extended key usage of a certificate allows a server.
pub(super) fn may_serve(leaf: &X509Certificate<'_>) -> bool {
    leaf.extended_key_usage().ok().flatten().is_none_or(|usage| usage.value.server_auth || usage.value.any)
}

/// Returns the periods of `leaf` and of its issuers among `others`. Of several issuers with one name, the last to expire counts.
pub(super) fn of_chain(leaf: &X509Certificate<'_>, mut others: Vec<X509Certificate<'_>>) -> Vec<Validity> {
    let (mut periods, mut issuer) = (vec![Validity::of(Part::Leaf, leaf)], leaf.issuer().as_raw().to_vec());
    loop {
        let named: Vec<_> = others.extract_if(.., |other| other.subject().as_raw() == issuer.as_slice()).collect();
        let Some(next) = named.iter().max_by_key(|other| other.validity().not_after.timestamp()) else { return periods };
        periods.push(Validity::of(Part::Intermediate, next));
        issuer = next.issuer().as_raw().to_vec();
    }
}

/// Returns the period of the CA that expires last. An older CA may stay in a bundle after its replacement.
pub(super) fn of_last_ca<'a>(cas: impl Iterator<Item = &'a [u8]>) -> Option<Validity> {
    cas.filter_map(|der| parse(der).ok()).map(|ca| Validity::of(Part::Ca, &ca)).max_by_key(|period| period.not_after_ms)
}
