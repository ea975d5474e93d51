//! Base 64 and percent-encoding, as the other modules use them.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};

/// Standard, with padding.
pub(crate) fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Standard, with padding.
pub(crate) fn from_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

/// The alphabet of tokens in URLs, without padding.
pub(crate) fn base64_url(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// The SHA-256 hash in the alphabet of tokens, as PKCE computes its challenge.
pub(crate) fn hash(bytes: &[u8]) -> String {
    base64_url(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref())
}

/// The alphabet of tokens in URLs, without padding.
pub(crate) fn from_base64_url(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}
