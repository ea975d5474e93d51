//! What a workspace makes of series before it stores them: rules as people write them for Prometheus. What they do is
//! [`crate::relabel`]'s.

use crate::cost_plan::{self, PlannedMetrics};
use crate::precondition::Version;
use model::time::{TimeError, format_duration, parse_duration};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Rules of one workspace. Older binaries cannot read them: they are set from the level [`LEVEL_QUOTAS`](super::LEVEL_QUOTAS) on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct IngestRecord {
    /// Rules in their order.
    pub write_relabel_configs: Vec<RelabelRule>,
    /// Whether of several senders that say by `cluster` and `__replica__` that they send the same one is followed at a time.
    pub ha_deduplication: bool,
    /// How long the elected replica must be silent before another one is elected. Without it, the timeout follows the scrape interval.
    /// Set from the level [`LEVEL_WRITE_RULES_V2`](super::LEVEL_WRITE_RULES_V2) on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ha_failover_timeout: Option<FailoverTimeout>,
    /// The metrics that generated rules drop. See [`Self::index_generated`].
    #[serde(skip_serializing_if = "PlannedMetrics::is_empty")]
    pub cost_plan: PlannedMetrics,
}

/// A failover timeout of 1 s to 1 h, written as a Prometheus duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct FailoverTimeout {
    ms: u32,
}

/// Why a text is not a [`FailoverTimeout`].
#[derive(Debug, thiserror::Error)]
pub enum FailoverTimeoutError {
    /// It is not a duration.
    #[error("ha_failover_timeout: {0}")]
    Syntax(#[from] TimeError),
    /// It is too short or too long.
    #[error("ha_failover_timeout: must be between 1s and 1h, got {}", format_duration(*ms))]
    OutOfRange {
        /// The duration given.
        ms: i64,
    },
}

impl FailoverTimeout {
    /// The timeout in milliseconds.
    #[must_use]
    pub fn as_ms(self) -> u32 {
        self.ms
    }
}

impl TryFrom<String> for FailoverTimeout {
    type Error = FailoverTimeoutError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match parse_duration(&text)? {
            ms @ 1000..=3_600_000 => Ok(Self { ms: ms as u32 }),
            ms => Err(FailoverTimeoutError::OutOfRange { ms }),
        }
    }
}

impl From<FailoverTimeout> for String {
    fn from(timeout: FailoverTimeout) -> Self {
        format_duration(i64::from(timeout.ms))
    }
}

impl Default for IngestRecord {
    fn default() -> Self {
        Self { write_relabel_configs: Vec::new(), ha_deduplication: true, ha_failover_timeout: None, cost_plan: PlannedMetrics::new() }
    }
}

impl IngestRecord {
    /// Whether nothing was set.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The version that a precondition is compared with.
    #[must_use]
    pub fn version(&self) -> Version {
        crate::conditional::version_of_json(self)
    }

    /// Bytes of what was written.
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        self.write_relabel_configs.iter().map(RelabelRule::text_bytes).sum::<usize>() + cost_plan::stored_bytes(&self.cost_plan)
    }
}

/// A rule as in `write_relabel_configs` of `prometheus.yml`, with Prometheus's defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Written", into = "Written")]
pub struct RelabelRule {
    /// Labels whose values are joined.
    pub source_labels: Vec<String>,
    /// What stands between them.
    pub separator: String,
    /// What all of the joined text is matched with, or each label name.
    pub regex: String,
    /// By which a hash of the joined text is divided.
    pub modulus: u64,
    /// The label that is set or compared.
    pub target_label: String,
    /// What it is set to; may refer to groups of the regex.
    pub replacement: String,
    /// What is done.
    pub action: Action,
}

impl Default for RelabelRule {
    fn default() -> Self {
        Self {
            source_labels: Vec::new(),
            separator: ";".to_owned(),
            regex: "(.*)".to_owned(),
            modulus: 0,
            target_label: String::new(),
            replacement: "$1".to_owned(),
            action: Action::Replace,
        }
    }
}

impl RelabelRule {
    /// Bytes of what was written.
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        let Self { source_labels, separator, regex, modulus: _, target_label, replacement, action: _ } = self;
        source_labels.iter().chain([separator, regex, target_label, replacement]).map(String::len).sum()
    }
}

/// A rule with what is given of it: what is absent or null has its default.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Written {
    #[serde(skip_serializing_if = "Option::is_none")]
    source_labels: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    separator: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    regex: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    modulus: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target_label: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replacement: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    action: Option<Action>,
}

impl From<Written> for RelabelRule {
    fn from(written: Written) -> Self {
        let Written { source_labels, separator, regex, modulus, target_label, replacement, action } = written;
        let default = Self::default();
        Self {
            source_labels: source_labels.unwrap_or(default.source_labels),
            separator: separator.unwrap_or(default.separator),
            regex: regex.unwrap_or(default.regex),
            modulus: modulus.unwrap_or(default.modulus),
            target_label: target_label.unwrap_or(default.target_label),
            replacement: replacement.unwrap_or(default.replacement),
            action: action.unwrap_or(default.action),
        }
    }
}

impl From<RelabelRule> for Written {
    fn from(rule: RelabelRule) -> Self {
        fn unless<T: PartialEq>(value: T, default: &T) -> Option<T> {
            (value != *default).then_some(value)
        }
        let RelabelRule { source_labels, separator, regex, modulus, target_label, replacement, action } = rule;
        let default = RelabelRule::default();
        Self {
            source_labels: unless(source_labels, &default.source_labels),
            separator: unless(separator, &default.separator),
            regex: unless(regex, &default.regex),
            modulus: unless(modulus, &default.modulus),
            target_label: unless(target_label, &default.target_label),
            replacement: unless(replacement, &default.replacement),
            action: unless(action, &default.action),
        }
    }
}

/// What a rule does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "&'static str")]
pub enum Action {
    /// Sets the target to the replacement, if the regex matches.
    Replace,
    /// Drops series that the regex does not match.
    Keep,
    /// Drops series that it matches.
    Drop,
    /// Drops series whose target is another than the joined text.
    KeepEqual,
    /// Drops series whose target is the joined text.
    DropEqual,
    /// Sets the target to a hash of the joined text, modulo `modulus`.
    HashMod,
    /// Copies labels whose names match to names made from them.
    LabelMap,
    /// Removes labels whose names match.
    LabelDrop,
    /// Removes labels whose names do not match.
    LabelKeep,
    /// Sets the target to the joined text in lower case.
    Lowercase,
    /// The same in upper case.
    Uppercase,
}

impl Action {
    const ALL: [Self; 11] = [
        Self::Replace,
        Self::Keep,
        Self::Drop,
        Self::KeepEqual,
        Self::DropEqual,
        Self::HashMod,
        Self::LabelMap,
        Self::LabelDrop,
        Self::LabelKeep,
        Self::Lowercase,
        Self::Uppercase,
    ];

    /// As Prometheus writes it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Replace => "replace",
            Self::Keep => "keep",
            Self::Drop => "drop",
            Self::KeepEqual => "keepequal",
            Self::DropEqual => "dropequal",
            Self::HashMod => "hashmod",
            Self::LabelMap => "labelmap",
            Self::LabelDrop => "labeldrop",
            Self::LabelKeep => "labelkeep",
            Self::Lowercase => "lowercase",
            Self::Uppercase => "uppercase",
        }
    }
}

impl From<Action> for &'static str {
    fn from(action: Action) -> Self {
        action.as_str()
    }
}

impl TryFrom<String> for Action {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|action| action.as_str().eq_ignore_ascii_case(&text));
        found.ok_or_else(|| format!("unknown relabel action {}", model::labels::quote(&text)))
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_have_prometheus_defaults_and_are_stored_without_them() {
        let text = r#"{"write_relabel_configs":[{"source_labels":["__name__"],"regex":"go_.*","action":"DROP"},{"regex":null,"target_label":"a","replacement":""}]}"#;
        let record: IngestRecord = serde_json::from_str(text).unwrap();
        let [drop, set] = record.write_relabel_configs.as_slice() else { panic!() };
        assert_eq!((drop.separator.as_str(), drop.replacement.as_str(), drop.action), (";", "$1", Action::Drop));
        assert_eq!((set.regex.as_str(), set.replacement.as_str(), set.action), ("(.*)", "", Action::Replace));
        assert!(record.ha_deduplication && !record.is_default());
        let written = serde_json::to_string(&record).unwrap();
        assert!(
            written.contains(r#"[{"source_labels":["__name__"],"regex":"go_.*","action":"drop"},{"target_label":"a","replacement":""}]"#)
        );
        assert_eq!(serde_json::from_str::<IngestRecord>(&written).unwrap(), record);
        let error = |text| serde_json::from_str::<RelabelRule>(text).unwrap_err().to_string();
        assert!(error(r#"{"action":"remove"}"#).contains("unknown relabel action \"remove\""));
        assert!(error(r#"{"source_label":["a"]}"#).contains("unknown field"));
    }
}
