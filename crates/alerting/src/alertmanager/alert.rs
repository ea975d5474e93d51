//! Alerts, their fingerprints, and how a repeated alert is merged with the stored one.

use super::Shared;
use super::limits::ALERT_BYTES_MAX;
use model::Timestamp;
use model::labels::quote;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;

pub use crate::LabelSet;

/// The end time of a firing alert from a rule.
pub const NEVER: Timestamp = Timestamp::MAX;

/// Alertmanager's 64-bit hash of a label set. Written as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint(pub u64);

impl Fingerprint {
    /// What a fingerprint in a list counts for in a size limit.
    pub const BYTES: usize = 20;

    /// Computes FNV-1a over the sorted names and values, each followed by the byte 0xff.
    #[must_use]
    pub fn of(labels: &LabelSet) -> Self {
        let bytes = labels.iter().flat_map(|(name, value)| [name, value]).flat_map(|text| text.bytes().chain([0xff]));
        Self(bytes.fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)))
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl Serialize for Fingerprint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Fingerprint {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        u64::from_str_radix(&String::deserialize(deserializer)?, 16).map(Self).map_err(serde::de::Error::custom)
    }
}

/// Returns what a map of texts counts for in a size limit.
#[must_use]
pub fn labels_bytes(labels: &BTreeMap<String, String>) -> usize {
    labels.iter().map(|(name, value)| name.len() + value.len() + 8).sum()
}

/// Formats labels as Alertmanager does in group keys: `{a="1", b="2"}`.
#[must_use]
pub fn format_labels(labels: &LabelSet) -> String {
    let pairs: Vec<String> = labels.iter().map(|(name, value)| format!("{name}={}", quote(value))).collect();
    format!("{{{}}}", pairs.join(", "))
}

/// Orders alerts as in a notification: by `job`, by `instance`, by the number of labels, and then by the labels.
#[must_use]
pub fn notification_order(a: &LabelSet, b: &LabelSet) -> Ordering {
    let by = |name: &str| {
        let [a, b] = [a.get(name), b.get(name)];
        (a.is_none(), a).cmp(&(b.is_none(), b))
    };
    by("job").then_with(|| by("instance")).then_with(|| labels_order(a, b))
}

/// Orders label sets as Alertmanager does: by the number of labels, and then by the labels.
#[must_use]
pub fn labels_order(a: &LabelSet, b: &LabelSet) -> Ordering {
    a.len().cmp(&b.len()).then_with(|| {
        // A label that only one of the two has sorts that one last.
        let first_difference = a.iter().zip(b.iter()).find(|(a, b)| a != b);
        first_difference.map_or(Ordering::Equal, |(a, b)| b.0.cmp(a.0).then_with(|| a.1.cmp(b.1)))
    })
}

/// What decides when an alert ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Expiry {
    /// The client gave the end time.
    Client,
    /// The client gave no end time, so `resolve_timeout` applies.
    Timeout,
    /// A rule of the workspace resolves it.
    Rule,
}

/// An alert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Alert {
    /// The labels, which identify it.
    pub labels: LabelSet,
    /// The annotations.
    pub annotations: LabelSet,
    /// The link to its source.
    pub generator_url: Shared<String>,
    /// When it started firing.
    pub starts_at_ms: Timestamp,
    /// When it ends or ended.
    pub ends_at_ms: Timestamp,
    /// Where the end time comes from.
    pub expiry: Expiry,
}

impl Alert {
    /// Whether it has ended.
    #[must_use]
    pub fn is_resolved(&self, now_ms: Timestamp) -> bool {
        self.ends_at_ms <= now_ms
    }

    /// What it counts for in a size limit.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.labels.bytes() + self.annotations.bytes() + self.generator_url.len() + 128
    }

    /// Returns what is stored when `new` arrives while `self` is stored. Alerts whose time ranges overlap are merged.
    #[must_use]
    pub fn merge(&self, mut new: Self, now_ms: Timestamp) -> Self {
        let is_inside = |time_ms| self.starts_at_ms < time_ms && time_ms < self.ends_at_ms;
        if new.expiry == Expiry::Rule || !(is_inside(new.starts_at_ms) || is_inside(new.ends_at_ms)) {
            return new;
        }
        new.starts_at_ms = new.starts_at_ms.min(self.starts_at_ms);
        let may_keep_end = if new.is_resolved(now_ms) { self.is_resolved(now_ms) } else { self.expiry != Expiry::Timeout };
        if may_keep_end {
            new.ends_at_ms = new.ends_at_ms.max(self.ends_at_ms);
        }
        new
    }
}

/// An alert as a client posts it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PostedAlert {
    /// The labels. Those with an empty value are dropped.
    pub labels: LabelSet,
    /// The annotations.
    pub annotations: LabelSet,
    /// The link to its source.
    pub generator_url: String,
    /// When it started firing.
    pub starts_at_ms: Option<Timestamp>,
    /// When it ends or ended.
    pub ends_at_ms: Option<Timestamp>,
}

/// Why a posted alert is not stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AlertError {
    /// It ends before it starts.
    #[error("start time must be before end time")]
    EndsBeforeStart,
    /// It has no label with a value.
    #[error("at least one label pair required")]
    NoLabels,
    /// A label has an empty name.
    #[error("invalid label set: invalid name \"\"")]
    EmptyLabelName,
    /// An annotation has an empty name.
    #[error("invalid annotations: invalid name \"\"")]
    EmptyAnnotationName,
    /// It exceeds the size limit.
    #[error("the alert has {bytes} bytes, which exceeds the limit of {ALERT_BYTES_MAX}")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
}

impl PostedAlert {
    /// What it counts for in a size limit.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.labels.bytes() + self.annotations.bytes() + self.generator_url.len() + 128
    }

    /// Fills in the missing times and validates the alert.
    ///
    /// # Errors
    /// See [`AlertError`].
    pub fn complete(mut self, now_ms: Timestamp, resolve_timeout_ms: i64) -> Result<Alert, AlertError> {
        self.labels = self.labels.without_empty();
        let starts_at_ms = self.starts_at_ms.or(self.ends_at_ms).unwrap_or(now_ms);
        let ends_at_ms = self.ends_at_ms.unwrap_or(now_ms.saturating_add(resolve_timeout_ms));
        let faults = [
            (ends_at_ms < starts_at_ms, AlertError::EndsBeforeStart),
            (self.labels.is_empty(), AlertError::NoLabels),
            (self.labels.get("").is_some(), AlertError::EmptyLabelName),
            (self.annotations.get("").is_some(), AlertError::EmptyAnnotationName),
            (self.bytes() > ALERT_BYTES_MAX, AlertError::TooLarge { bytes: self.bytes() }),
        ];
        if let Some((_, error)) = faults.into_iter().find(|(applies, _)| *applies) {
            return Err(error);
        }
        let expiry = if self.ends_at_ms.is_some() { Expiry::Client } else { Expiry::Timeout };
        let Self { labels, annotations, generator_url, .. } = self;
        Ok(Alert { labels, annotations, generator_url: generator_url.into(), starts_at_ms, ends_at_ms, expiry })
    }
}
