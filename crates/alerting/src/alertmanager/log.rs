//! The notification log: what each integration of a group was last told, and what it is about to be told.

use super::Shared;
use super::alert::Fingerprint;
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A set of alerts.
pub type AlertSet = Shared<BTreeSet<Fingerprint>>;

/// Why a notification is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The group started firing.
    First,
    /// More alerts fire.
    NewAlerts,
    /// Some alerts were resolved.
    SomeResolved,
    /// No alert fires any more.
    AllResolved,
    /// Nothing changed for `repeat_interval`.
    Repeat,
}

impl Reason {
    /// Alertmanager's text for it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::First => "first notification",
            Self::NewAlerts => "new alerts added",
            Self::SomeResolved => "some alerts resolved",
            Self::AllResolved => "all alerts resolved",
            Self::Repeat => "repeat interval elapsed",
        }
    }
}

/// The point at which a flush read the alerts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mark {
    /// The time of the flush.
    pub time_ms: Timestamp,
    /// The revision of the alerts.
    pub revision: u64,
}

/// The content of a notification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Notification {
    /// A hash of its content and of its predecessor, so that every repetition has the same ID.
    pub id: String,
    /// Why it is sent.
    pub reason: Reason,
    /// The flush that decided on it.
    pub mark: Mark,
    /// The firing alerts.
    pub firing: AlertSet,
    /// The resolved alerts.
    pub resolved: AlertSet,
}

/// A notification that is committed and has no final result yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Intent {
    /// What is sent.
    pub notification: Notification,
    /// The number of recorded attempts.
    pub attempts: u32,
}

/// A notification that was delivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delivered {
    /// What was sent.
    pub notification: Notification,
    /// When its result was recorded.
    pub time_ms: Timestamp,
    /// What the receiver returned for use in the next notification.
    pub receiver_data: BTreeMap<String, String>,
}

/// The log of one integration of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Log {
    /// The last notification that was delivered.
    pub delivered: Option<Delivered>,
    /// The notification that is being delivered. There is at most one, so notifications arrive in order.
    pub intent: Option<Intent>,
}

/// The replicated state of a notification group. It exists from the group's first notification on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupRecord {
    /// The time of the first flush. The others follow at multiples of `group_interval`.
    pub first_flush_ms: Timestamp,
    /// The logs by the name of the integration, such as `webhook[0]`. They are boxed, because a map allocates room for eleven.
    pub logs: BTreeMap<String, Box<Log>>,
}

/// Decides whether a flush notifies an integration. A notification from before `repeat_before_ms` is repeated.
#[must_use]
pub fn reason_to_notify(
    last: Option<&Delivered>,
    firing: &BTreeSet<Fingerprint>,
    resolved: &BTreeSet<Fingerprint>,
    sends_resolved: bool,
    repeat_before_ms: Timestamp,
) -> Option<Reason> {
    let Some(last) = last.filter(|last| !last.notification.firing.is_empty()) else {
        return (!firing.is_empty()).then_some(Reason::First);
    };
    if firing.is_empty() {
        (!resolved.is_empty()).then_some(Reason::AllResolved)
    } else if !firing.is_subset(&last.notification.firing) {
        Some(Reason::NewAlerts)
    } else if sends_resolved && !resolved.is_subset(&last.notification.resolved) {
        Some(Reason::SomeResolved)
    } else {
        (last.time_ms < repeat_before_ms).then_some(Reason::Repeat)
    }
}
