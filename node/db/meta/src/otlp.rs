//! How a workspace translates OpenTelemetry metrics. Names and defaults are those of the `otlp` section of `prometheus.yml`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Bytes of all attribute names in the settings of one workspace.
pub const ATTRIBUTE_NAMES_BYTES_MAX: usize = 16 << 10;

/// The OTLP settings of one workspace, stored from feature level 8 on.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct OtlpSettings {
    /// How metric and attribute names are translated.
    pub translation_strategy: TranslationStrategy,
    /// Resource attributes that become labels of every series.
    pub promote_resource_attributes: BTreeSet<String>,
    /// Whether all resource attributes become labels of every series.
    pub promote_all_resource_attributes: bool,
    /// Exceptions to `promote_all_resource_attributes`.
    pub ignore_resource_attributes: BTreeSet<String>,
    /// Whether `target_info` also has the attributes that `job` and `instance` are made from.
    pub keep_identifying_resource_attributes: bool,
    /// Whether the instrumentation scope becomes `otel_scope_*` labels.
    pub promote_scope_metadata: bool,
    /// Whether histograms with explicit bounds become native histograms with custom buckets.
    pub convert_histograms_to_nhcb: bool,
    /// Whether a label name that starts with a single underscore gets the prefix `key`.
    pub label_name_underscore_sanitization: bool,
    /// Whether consecutive underscores in a label name are kept.
    pub label_name_preserve_multiple_underscores: bool,
    /// What happens to points with delta temporality.
    pub delta: Delta,
}

/// How metric and attribute names are translated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TranslationStrategy {
    /// Special characters become underscores; unit and type suffixes are added.
    UnderscoreEscapingWithSuffixes,
    /// Special characters become underscores.
    UnderscoreEscapingWithoutSuffixes,
    /// Unit and type suffixes are added.
    #[serde(rename = "NoUTF8EscapingWithSuffixes")]
    NoUtf8EscapingWithSuffixes,
    /// Names stay as they are.
    NoTranslation,
}

/// What happens to points with delta temporality.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Delta {
    /// They are stored with a [mark](model::sample::mark_delta), by which `rate` tells them from cumulative samples. Below feature
    /// level 13 they are rejected, which gave this default its stored name.
    #[serde(rename = "reject", alias = "auto")]
    Auto,
    /// They are stored as sent.
    Store,
    /// They are stored as sent, and queries treat each as a counter that began at its start timestamp.
    Counter,
}

/// Why settings are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OtlpSettingsError {
    /// Both ways of promoting attributes are set.
    #[error("promote_all_resource_attributes and promote_resource_attributes cannot both be set")]
    PromotesTwice,
    /// Exceptions are listed, but not all attributes are promoted.
    #[error("ignore_resource_attributes requires promote_all_resource_attributes: true")]
    NothingToIgnore,
    /// A listed name is blank.
    #[error("the name of a resource attribute is empty")]
    EmptyName,
    /// The lists are too long.
    #[error("the names of resource attributes take {bytes} bytes, more than the limit of {ATTRIBUTE_NAMES_BYTES_MAX}")]
    TooLarge {
        /// Bytes of all names.
        bytes: usize,
    },
}

impl Default for OtlpSettings {
    fn default() -> Self {
        Self {
            translation_strategy: TranslationStrategy::UnderscoreEscapingWithSuffixes,
            promote_resource_attributes: BTreeSet::new(),
            promote_all_resource_attributes: false,
            ignore_resource_attributes: BTreeSet::new(),
            keep_identifying_resource_attributes: false,
            promote_scope_metadata: false,
            convert_histograms_to_nhcb: false,
            label_name_underscore_sanitization: true,
            label_name_preserve_multiple_underscores: true,
            delta: Delta::Auto,
        }
    }
}

impl OtlpSettings {
    /// Whether nothing was set.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// A warning for whoever stores these settings, if they make rates wrong. The argument is the node's feature `use-start-timestamps`.
    #[must_use]
    pub fn warning(&self, uses_start_timestamps: bool) -> Option<&'static str> {
        (self.delta == Delta::Store && !uses_start_timestamps)
            .then_some("with `delta: store`, rate and increase give wrong results for deltas; use sum_over_time, or remove the setting")
    }

    /// Bytes of the listed attribute names.
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        self.promote_resource_attributes.iter().chain(&self.ignore_resource_attributes).map(String::len).sum()
    }

    /// Whether the resource attribute `key` becomes a label of every series.
    #[must_use]
    pub fn promotes(&self, key: &str) -> bool {
        if self.promote_all_resource_attributes {
            !self.ignore_resource_attributes.contains(key)
        } else {
            self.promote_resource_attributes.contains(key)
        }
    }

    /// Trims the attribute names and checks the settings.
    ///
    /// # Errors
    /// See [`OtlpSettingsError`].
    pub fn validated(mut self) -> Result<Self, OtlpSettingsError> {
        for names in [&mut self.promote_resource_attributes, &mut self.ignore_resource_attributes] {
            *names = names.iter().map(|name| name.trim().to_owned()).collect();
            if names.contains("") {
                return Err(OtlpSettingsError::EmptyName);
            }
        }
        match (self.promote_all_resource_attributes, self.text_bytes()) {
            (true, _) if !self.promote_resource_attributes.is_empty() => Err(OtlpSettingsError::PromotesTwice),
            (false, _) if !self.ignore_resource_attributes.is_empty() => Err(OtlpSettingsError::NothingToIgnore),
            (_, bytes) if bytes > ATTRIBUTE_NAMES_BYTES_MAX => Err(OtlpSettingsError::TooLarge { bytes }),
            _ => Ok(self),
        }
    }
}

impl TranslationStrategy {
    /// Whether special characters become underscores.
    #[must_use]
    pub fn escapes(self) -> bool {
        matches!(self, Self::UnderscoreEscapingWithSuffixes | Self::UnderscoreEscapingWithoutSuffixes)
    }
}
