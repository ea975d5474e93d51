//! Why there is no connection, as it is counted.

use super::identity::IdentityError;
use super::trust::RestrictedCertificate;
use rustls::{CertificateError, Error, PeerIncompatible};
use std::io;

/// Why a connection was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The peer does not speak TLS where only TLS is spoken.
    Plaintext,
    /// The peer speaks only versions that are too old.
    Version,
    /// The peer and we have no cipher, group or signature in common.
    Incompatible,
    /// The peer has no certificate.
    NoCertificate,
    /// An authority that we do not trust has signed the peer's certificate.
    UnknownAuthority,
    /// The peer's certificate is over, or not yet valid.
    Expired,
    /// The peer's certificate is valid, but not of whom it has to be.
    Identity,
    /// Something else is wrong with the peer's certificate.
    Certificate,
    /// The peer does not take our certificate, or gave up.
    ByPeer,
    /// The handshake took too long.
    Timeout,
    /// Too many handshakes were under way.
    Busy,
    /// The connection broke, or what came is no TLS.
    Broken,
}

impl Reason {
    /// The label's value.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Plaintext => "plaintext",
            Self::Version => "version",
            Self::Incompatible => "incompatible",
            Self::NoCertificate => "no_certificate",
            Self::UnknownAuthority => "unknown_authority",
            Self::Expired => "expired",
            Self::Identity => "identity",
            Self::Certificate => "certificate",
            Self::ByPeer => "by_peer",
            Self::Timeout => "timeout",
            Self::Busy => "busy",
            Self::Broken => "broken",
        }
    }

    /// Reads what a handshake ended with.
    #[must_use]
    pub fn of(error: &io::Error) -> Self {
        match tls_error(error) {
            Some(error) => Self::of_tls(error),
            None if error.kind() == io::ErrorKind::TimedOut => Self::Timeout,
            None => Self::Broken,
        }
    }

    fn of_tls(error: &Error) -> Self {
        match error {
            Error::NoCertificatesPresented => Self::NoCertificate,
            Error::InvalidCertificate(error) => Self::of_certificate(error),
            // Before 1.2 nobody told which signatures they know, and that is asked for first.
            Error::PeerIncompatible(
                PeerIncompatible::SignatureAlgorithmsExtensionRequired
                | PeerIncompatible::ServerDoesNotSupportTls12Or13
                | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
                | PeerIncompatible::SupportedVersionsExtensionRequired
                | PeerIncompatible::Tls12NotOffered
                | PeerIncompatible::Tls12NotOfferedOrEnabled,
            ) => Self::Version,
            Error::PeerIncompatible(_) => Self::Incompatible,
            Error::AlertReceived(_) => Self::ByPeer,
            _ => Self::Broken,
        }
    }

    fn of_certificate(error: &CertificateError) -> Self {
        match error {
            // A chain whose issuer has a name that we know and another key: what a replaced authority signed.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => Self::UnknownAuthority,
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. } => Self::Expired,
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => Self::Identity,
            CertificateError::Other(other) if other.0.is::<IdentityError>() => Self::Identity,
            CertificateError::Other(other) if other.0.downcast_ref().is_some_and(RestrictedCertificate::is_outside_period) => Self::Expired,
            _ => Self::Certificate,
        }
    }
}

/// Whether a handshake ended because the peer does not speak TLS: it closed, or answered in another language.
#[must_use]
pub(super) fn speaks_no_tls(error: &io::Error) -> bool {
    match tls_error(error) {
        Some(error) => matches!(error, Error::InvalidMessage(_)),
        None => {
            matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe)
        }
    }
}

pub(super) fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref::<Error>()
}
