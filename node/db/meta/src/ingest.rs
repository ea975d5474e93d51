//! What a workspace makes of series before it stores them: rules as people write them for Prometheus. What they do is
//! [`relabel`]'s.

use crate::cost_plan::{self, PlannedMetrics};
use crate::precondition::Version;
use model::time::{TimeError, format_duration, parse_duration};
use relabel::RelabelRule;
use serde::{Deserialize, Serialize};

/// Rules of one workspace. Set from feature level 3 on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct IngestRecord {
    /// Rules in their order.
    pub write_relabel_configs: Vec<RelabelRule>,
    /// Whether of several senders that say by `cluster` and `__replica__` that they send the same one is followed at a time.
    pub ha_deduplication: bool,
    /// How long the elected replica must be silent before another one is elected. Without it, the timeout follows the scrape interval.
    /// Set from feature level 8 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ha_failover_timeout: Option<FailoverTimeout>,
    /// Whether a series is stored from another replica if the elected one does not send it. `false` is stored from feature level 13 on.
    /// Without a choice, see [`MetaState::keeps_unmatched`](crate::MetaState::keeps_unmatched).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ha_keep_unmatched: Option<bool>,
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
        Self {
            write_relabel_configs: Vec::new(),
            ha_deduplication: true,
            ha_failover_timeout: None,
            ha_keep_unmatched: None,
            cost_plan: PlannedMetrics::new(),
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use relabel::Action;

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
