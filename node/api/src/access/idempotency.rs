//! The header `Idempotency-Key`, with which a client can repeat a creation whose response it has not received.

use super::change;
use axum::http::HeaderMap;
use rand::RngExt;
use xxhash_rust::xxh3::xxh3_128;

/// Returns the bytes for the ID of what a request creates. They are the same for requests of one principal with one key, and else random.
pub(crate) fn entropy(headers: &HeaderMap) -> [u8; 16] {
    let of_key = |key: &[u8]| xxh3_128(&[change::author().unwrap_or_default().as_bytes(), b"\n", key].concat()).to_be_bytes();
    headers.get("idempotency-key").filter(|key| !key.is_empty()).map_or_else(|| rand::rng().random(), |key| of_key(key.as_bytes()))
}
