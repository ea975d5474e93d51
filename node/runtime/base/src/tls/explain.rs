//! Messages for failed handshakes.

use super::trust::RestrictedCertificate;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// The likely causes if a server ends a handshake without naming one.
pub const UNNAMED_CAUSES: &str = "the server may require a client certificate, or offer no supported version and cipher suite: TLS 1.2 or \
                                  1.3 with ECDHE and AES-GCM or ChaCha20-Poly1305";

/// Returns the library's message, except where that is the debug output of one of our errors.
pub(super) fn describe(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other)) if other.0.is::<RestrictedCertificate>() => other.to_string(),
        _ => error.to_string(),
    }
}

/// Describes the error of a client, with its likely cause. `ca_setting` says where the user lists the trusted CAs.
#[must_use]
pub fn for_client(error: &Error, ca_setting: &str) -> String {
    use AlertDescription as Alert;
    let text = describe(error);
    let hint = match error {
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. } | CertificateError::NotValidForName) => {
            return "the certificate is not valid for the server name, which must be among its subject alternative names".to_owned();
        }
        Error::AlertReceived(Alert::HandshakeFailure | Alert::ProtocolVersion | Alert::InsufficientSecurity)
        | Error::PeerIncompatible(_) => UNNAMED_CAUSES.to_owned(),
        Error::AlertReceived(Alert::CertificateRequired) => "the server requires a client certificate".to_owned(),
        Error::AlertReceived(
            Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::UnsupportedCertificate,
        ) => "the server refuses the client certificate; see its log".to_owned(),
        // rustls passes this error of webpki on without a variant of its own.
        Error::InvalidCertificate(_) if text.contains("UnsupportedCertVersion") => {
            format!("a certificate of the server's chain has version 1, so it must itself be in {ca_setting}")
        }
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            format!("put the certificate of the server or of its CA in {ca_setting}")
        }
        Error::InvalidCertificate(CertificateError::BadSignature) => format!("{ca_setting} may have another certificate of the same name"),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => "the server does not speak TLS on this port".to_owned(),
        _ => return text,
    };
    format!("{text}; {hint}")
}
