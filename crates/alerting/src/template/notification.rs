//! The data of Alertmanager's templates. It serializes to the corresponding part of a webhook's body.

use super::Value;
use super::time::Time;
use super::value::{ListKind, MapKind};
use crate::LabelSet;
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;

/// Labels or annotations.
pub type KeyValues = BTreeMap<String, String>;

/// Whether an alert, or any alert of a notification, fires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// It fires.
    #[default]
    Firing,
    /// It has ended.
    Resolved,
}

impl Status {
    /// Returns `firing` or `resolved`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Firing => "firing",
            Self::Resolved => "resolved",
        }
    }
}

/// One alert of a notification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Alert {
    /// Whether it fires.
    pub status: Status,
    /// Its labels.
    pub labels: LabelSet,
    /// Its annotations.
    pub annotations: LabelSet,
    /// When it started to fire.
    #[serde(rename = "startsAt", serialize_with = "time")]
    pub starts_at_ms: i64,
    /// When it ended; `None` while it fires, which templates see as Go's zero time.
    #[serde(rename = "endsAt", serialize_with = "optional_time")]
    pub ends_at_ms: Option<i64>,
    /// A link to its source.
    #[serde(rename = "generatorURL")]
    pub generator_url: String,
    /// The hash of its labels, as 16 hexadecimal digits.
    pub fingerprint: String,
}

/// What a template knows about a notification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Data {
    /// The name of the receiver, quoted for use in a regular expression.
    pub receiver: String,
    /// Firing if any alert fires.
    pub status: Status,
    /// The alerts.
    pub alerts: Vec<Alert>,
    /// Why the notification is sent, such as `first notification`.
    #[serde(rename = "notification_reason")]
    pub notification_reason: String,
    /// The labels that identify the group.
    pub group_labels: KeyValues,
    /// The labels that all alerts have.
    pub common_labels: KeyValues,
    /// The annotations that all alerts have.
    pub common_annotations: KeyValues,
    /// The labels of the route. They are templates until the notification is rendered.
    #[serde(skip_serializing_if = "KeyValues::is_empty")]
    pub route_labels: KeyValues,
    /// The address of the Alertmanager.
    #[serde(rename = "externalURL")]
    pub external_url: String,
}

impl Data {
    /// Quotes the name of the receiver, and derives the status and the common labels and annotations from the alerts.
    #[must_use]
    pub fn new(receiver: &str, group_labels: KeyValues, alerts: Vec<Alert>, external_url: &str, notification_reason: &str) -> Self {
        let common = |of: fn(&Alert) -> &LabelSet| {
            let mut common = alerts.first().map(of).map(LabelSet::to_map).unwrap_or_default();
            common.retain(|name, value| alerts.iter().all(|alert| of(alert)[name] == **value));
            common
        };
        Self {
            receiver: receiver.chars().flat_map(|c| r"\.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c])).collect(),
            status: if alerts.iter().any(|alert| alert.status == Status::Firing) { Status::Firing } else { Status::Resolved },
            notification_reason: notification_reason.to_owned(),
            group_labels,
            common_labels: common(|alert| &alert.labels),
            common_annotations: common(|alert| &alert.annotations),
            route_labels: KeyValues::new(),
            external_url: external_url.to_owned(),
            alerts,
        }
    }

    /// Converts the data for templates. Convert once and use the value for all fields of a notification.
    #[must_use]
    pub fn to_value(&self) -> Value {
        let fields = [
            ("Receiver", self.receiver.as_str().into()),
            ("Status", self.status.as_str().into()),
            ("Alerts", Value::list(ListKind::Alerts, self.alerts.iter().map(Alert::to_value).collect())),
            ("NotificationReason", self.notification_reason.as_str().into()),
            ("GroupLabels", key_values(&self.group_labels)),
            ("CommonLabels", key_values(&self.common_labels)),
            ("CommonAnnotations", key_values(&self.common_annotations)),
            ("RouteLabels", key_values(&self.route_labels)),
            ("ExternalURL", self.external_url.as_str().into()),
        ];
        Value::record(MapKind::Data, fields)
    }
}

impl Alert {
    fn to_value(&self) -> Value {
        let fields = [
            ("Status", self.status.as_str().into()),
            ("Labels", Value::strings_by_name(MapKind::KeyValues, self.labels.iter())),
            ("Annotations", Value::strings_by_name(MapKind::KeyValues, self.annotations.iter())),
            ("StartsAt", Time::from_ms(self.starts_at_ms).into()),
            ("EndsAt", self.ends_at_ms.map_or_else(Time::zero, Time::from_ms).into()),
            ("GeneratorURL", self.generator_url.as_str().into()),
            ("Fingerprint", self.fingerprint.as_str().into()),
        ];
        Value::record(MapKind::Alert, fields)
    }
}

fn key_values(pairs: &KeyValues) -> Value {
    Value::strings_by_name(MapKind::KeyValues, pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

fn time<S: Serializer>(time_ms: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    optional_time(&Some(*time_ms), serializer)
}

fn optional_time<S: Serializer>(time_ms: &Option<i64>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&time_ms.map_or_else(Time::zero, Time::from_ms).rfc3339())
}
