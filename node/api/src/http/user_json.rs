//! Reads JSON that may come from a file, which editors on Windows save with a byte order mark or as UTF-16.

use serde::de::{DeserializeOwned, Error};

/// Parses a request body as JSON.
///
/// # Errors
/// The body is not text, not JSON, or does not fit the type.
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, serde_json::Error> {
    serde_json::from_str(&yaml::decode(body).map_err(serde_json::Error::custom)?)
}
