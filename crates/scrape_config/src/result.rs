//! What a scrape returns.

use crate::job::Protocol;
use bytes::Bytes;
use std::time::Duration;

/// The body of a successful response, decompressed.
#[derive(Debug)]
pub struct Body {
    /// The content.
    pub bytes: Bytes,
    /// The format that the content type or the fallback names.
    pub protocol: Protocol,
}

/// One attempt to scrape a target.
#[derive(Debug)]
pub struct Attempt {
    /// The time of the slot, which is the timestamp of the samples.
    pub slot_ms: i64,
    /// How long the request took.
    pub duration: Duration,
    /// The timeout of the target.
    pub timeout: Duration,
    /// The body, if the request succeeded.
    pub body: Option<Body>,
    /// Whether the request failed because the body was too large.
    pub is_too_large: bool,
}

/// The metadata of a metric family in the latest scrape.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct FamilyMetadata {
    /// The name of the family.
    pub metric: String,
    /// Its type, as the HTTP API spells it.
    #[serde(rename = "type")]
    pub metric_type: String,
    /// Its help text.
    pub help: String,
    /// Its unit.
    pub unit: String,
}
