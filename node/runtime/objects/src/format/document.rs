//! A document: JSON, compressed with LZ4, in an envelope.

use super::envelope::{Keys, compress, decompress};
use crate::error::{ObjectError, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Returns the bytes of the object `name`.
///
/// # Panics
/// The document has a map whose keys are neither text nor numbers.
#[must_use]
pub fn encode(keys: &Keys, name: &str, document: &impl Serialize) -> Vec<u8> {
    let mut payload = Vec::new();
    compress(&serde_json::to_vec(document).expect("documents have only text and number keys"), &mut payload);
    keys.seal(name, payload)
}

/// Reads what [`encode`] wrote.
///
/// # Errors
/// The object is damaged, or of a newer format.
pub fn decode<T: DeserializeOwned>(keys: &Keys, name: &str, sealed: &[u8]) -> Result<T> {
    let json = decompress(&keys.open(name, sealed)?).ok_or_else(|| ObjectError::malformed(name, "invalid compression"))?;
    serde_json::from_slice(&json).map_err(|error| ObjectError::malformed(name, error))
}
