//! The history of alerts, silences and notifications.

use super::Shared;
use super::alert::{Fingerprint, LabelSet};
use super::limits::{HISTORY_BYTES_MAX, HISTORY_EVENTS_MAX, HISTORY_RETENTION_MS};
use super::log::AlertSet;
use super::route::GroupId;
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The memory of an event beyond what [`Event::bytes`] counts.
const EVENT_OVERHEAD_BYTES: usize = 96;

/// What an event records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The condition of a rule became true.
    Pending,
    /// The condition of a rule became false before the alert fired.
    Inactive,
    /// An alert started firing.
    Firing,
    /// An alert was resolved or timed out.
    Resolved,
    /// An alert was not stored or not grouped because of a limit.
    Dropped,
    /// A flush left out alerts because of a silence.
    Silenced,
    /// A flush left out alerts because another alert inhibits them.
    Inhibited,
    /// A flush left out alerts because of a time interval.
    Muted,
    /// A flush included alerts that the previous one left out.
    Unmuted,
    /// A flush decided to send a notification.
    Notifying,
    /// An attempt failed and will be repeated.
    Retrying,
    /// An attempt succeeded.
    Delivered,
    /// A notification was delivered without something that its configuration asks for. Written from feature level 13 on.
    Modified,
    /// The last attempt failed. The next flush tries again, unless some recipients got the notification.
    Failed,
    /// A silence was created or changed.
    SilenceSet,
    /// A silence was expired by a request.
    SilenceExpired,
}

/// A notification group as events name it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupName {
    /// Its ID.
    pub id: GroupId,
    /// The name of its receiver.
    pub receiver: String,
    /// Its labels.
    pub labels: LabelSet,
}

impl GroupName {
    /// What it counts for in a size limit.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.receiver.len() + self.labels.bytes() + 32
    }
}

/// What an event concerns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Subject {
    /// The alert with these labels.
    Alert(LabelSet),
    /// The silence with this ID.
    Silence(String),
    /// Some alerts of a group.
    Alerts {
        /// The group.
        group: GroupName,
        /// The alerts.
        alerts: AlertSet,
    },
    /// A notification that is about to be sent.
    Notification {
        /// The group.
        group: GroupName,
        /// The name of the integration.
        integration: String,
        /// The ID of the notification.
        id: String,
        /// Its firing alerts.
        firing: AlertSet,
        /// Its resolved alerts.
        resolved: AlertSet,
    },
    /// An attempt to deliver a notification.
    Attempt {
        /// The group.
        group: GroupName,
        /// The name of the integration.
        integration: String,
        /// The ID of the notification.
        id: String,
        /// The number of the attempt, from 1.
        number: u32,
    },
}

impl Subject {
    /// What it counts for in a size limit.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Alert(labels) => labels.bytes(),
            Self::Silence(id) => id.len(),
            Self::Alerts { group, alerts } => group.bytes() + alerts.len() * Fingerprint::BYTES,
            Self::Notification { group, firing, resolved, .. } => group.bytes() + (firing.len() + resolved.len()) * Fingerprint::BYTES,
            Self::Attempt { group, .. } => group.bytes(),
        }
    }
}

/// An entry of the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Event {
    /// Its position in the history, from 1.
    pub sequence: u64,
    /// When it was recorded.
    pub time_ms: Timestamp,
    /// What happened.
    pub kind: Kind,
    /// What it concerns.
    pub subject: Subject,
    /// The reason or the result, in words. May be empty.
    pub detail: String,
}

impl Event {
    /// What it counts for in a size limit.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.subject.bytes() + self.detail.len() + 128
    }
}

/// The newest events, bounded in number, size and age.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct History {
    events: Shared<VecDeque<Shared<Event>>>,
    last_sequence: u64,
    bytes: usize,
    /// See [`super::state::State::hold_expiry`].
    #[serde(skip)]
    pub(super) safe_ms: Option<Timestamp>,
}

impl History {
    /// The events, oldest first.
    #[must_use]
    pub fn events(&self) -> &VecDeque<Shared<Event>> {
        &self.events
    }

    /// Appends an event and removes those that exceed a bound.
    pub fn record(&mut self, time_ms: Timestamp, kind: Kind, subject: Subject, detail: impl Into<String>) {
        self.last_sequence += 1;
        let event = Event { sequence: self.last_sequence, time_ms, kind, subject, detail: detail.into() };
        self.bytes += event.bytes();
        self.events.make_mut().push_back(event.into());
        self.trim(self.expiry_ms(time_ms));
    }

    /// Estimates its memory.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.bytes + self.events.len() * EVENT_OVERHEAD_BYTES
    }

    /// Returns the sequence number from which the events take at most `bytes_max` of memory. O(earlier events).
    #[must_use]
    pub fn first_within(&self, bytes_max: usize) -> u64 {
        let mut bytes = self.memory_bytes();
        for event in self.events.iter() {
            if bytes <= bytes_max {
                return event.sequence;
            }
            bytes = bytes.saturating_sub(event.bytes() + EVENT_OVERHEAD_BYTES);
        }
        self.last_sequence + 1
    }

    pub(super) fn remove_before(&mut self, sequence: u64) {
        let events = self.events.make_mut();
        while let Some(oldest) = events.pop_front_if(|oldest| oldest.sequence < sequence) {
            self.bytes = self.bytes.saturating_sub(oldest.bytes());
        }
        events.shrink_to_fit();
    }

    pub(super) fn change_labels(&mut self, mut change: impl FnMut(&mut LabelSet)) {
        for event in self.events.make_mut() {
            match &mut event.make_mut().subject {
                Subject::Alert(labels) => change(labels),
                Subject::Alerts { group, .. } | Subject::Notification { group, .. } | Subject::Attempt { group, .. } => {
                    change(&mut group.labels);
                }
                Subject::Silence(_) => {}
            }
        }
    }

    /// The time by which a command at `now_ms` removes what is old.
    pub(super) fn expiry_ms(&self, now_ms: Timestamp) -> Timestamp {
        self.safe_ms.map_or(now_ms, |safe_ms| safe_ms.min(now_ms))
    }

    pub(super) fn change_times(&mut self, change: impl Fn(&mut Timestamp)) {
        self.events.make_mut().iter_mut().for_each(|event| change(&mut event.make_mut().time_ms));
    }

    pub(super) fn has_excess(&self, now_ms: Timestamp) -> bool {
        let is_old = self.events.front().is_some_and(|oldest| oldest.time_ms + HISTORY_RETENTION_MS <= now_ms);
        is_old || self.events.len() > HISTORY_EVENTS_MAX || self.bytes > HISTORY_BYTES_MAX
    }

    pub(super) fn trim(&mut self, now_ms: Timestamp) {
        while self.has_excess(now_ms) {
            let Some(oldest) = self.events.make_mut().pop_front() else { return };
            self.bytes = self.bytes.saturating_sub(oldest.bytes());
        }
    }
}
