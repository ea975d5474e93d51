//! A rule as it is written and stored.

use serde::{Deserialize, Serialize};
use std::fmt;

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
