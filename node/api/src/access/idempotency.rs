//! The header `Idempotency-Key`, with which a client can repeat a creation whose response it has not received.

use super::change;
use axum::http::HeaderMap;
use xxhash_rust::xxh3::xxh3_128;

/// Returns the bytes for the ID of what a request creates, if it has a key. They are the same for requests of one principal with one key.
pub(crate) fn id_bytes(headers: &HeaderMap) -> Option<[u8; 16]> {
    let key = headers.get("idempotency-key").filter(|key| !key.is_empty())?;
    Some(xxh3_128(&[change::author().unwrap_or_default().as_bytes(), b"\n", key.as_bytes()].concat()).to_be_bytes())
}
