//! The alerts of Alertmanager. [`alerting::alertmanager::view::answers`] has the history and the explanations. Times are in RFC 3339.

use alerting::alertmanager::alert::{Fingerprint, LabelSet};
use serde::{Deserialize, Serialize};

/// A firing alert.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Alert {
    /// Its labels.
    pub labels: LabelSet,
    /// Its annotations.
    pub annotations: LabelSet,
    /// The hash of its labels.
    pub fingerprint: Fingerprint,
    /// When it began to fire.
    pub starts_at: String,
    /// When it ends unless it is sent again.
    pub ends_at: String,
    /// When it was last sent.
    pub updated_at: String,
    /// The receivers of its routes.
    pub receivers: Vec<Receiver>,
    /// What mutes it.
    pub status: Status,
    /// The link to its source.
    #[serde(rename = "generatorURL", skip_serializing_if = "Option::is_none")]
    pub generator_url: Option<String>,
}

/// A receiver of an alert.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Receiver {
    /// Its name.
    pub name: String,
}

/// What mutes an alert.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// `active` or `suppressed`.
    pub state: String,
    /// The IDs of silences.
    pub silenced_by: Vec<String>,
    /// The inhibiting alerts.
    pub inhibited_by: Vec<Fingerprint>,
    /// The names of time intervals.
    pub muted_by: Vec<String>,
}
