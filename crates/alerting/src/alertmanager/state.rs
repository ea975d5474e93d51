//! The replicated state of one workspace's Alertmanager, and the commands that change it.
//!
//! The state does not contain the configuration. The leader routes alerts and proposes the results.

mod alerts;
mod copy;
mod external_labels;
mod memory;
mod notifications;
mod silences;
mod step_back;

pub use copy::{Notified, Told};
pub use memory::StateMemory;

use super::Shared;
use super::alert::{Alert, Fingerprint, LabelSet};
use super::history::{GroupName, History, Kind, Subject};
use super::limits::{SILENCE_RETENTION_MS, TOMBSTONE_RETENTION_MS};
use super::log::{GroupRecord, Mark, Notification};
use super::route::GroupId;
use super::silence::{Silence, SilenceError, Silences};
use memory::AlertTotals;
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// An alert with its bookkeeping.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredAlert {
    /// The alert.
    pub alert: Alert,
    /// When it arrived, or last changed from resolved to firing.
    pub received_ms: Timestamp,
    /// When it last changed.
    pub updated_ms: Timestamp,
    /// The revision of the alerts at its last change.
    pub revision: u64,
    /// False once its end is in the history.
    pub is_open: bool,
    /// Whether a rule has fired it late. It is then not notified before `received_ms`. Written from feature level 12 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_late: bool,
}

impl StoredAlert {
    /// Returns the time from which `group_wait` counts for a late alert.
    pub(super) fn late_start_ms(&self) -> Timestamp {
        let is_brief = self.alert.ends_at_ms.saturating_sub(self.received_ms) < crate::rules::BRIEF_MS;
        if is_brief { self.received_ms } else { self.alert.starts_at_ms }
    }

    /// Whether the flush at `mark` saw this version of the alert as resolved.
    #[must_use]
    pub fn was_resolved_at(&self, mark: Mark) -> bool {
        self.alert.is_resolved(mark.time_ms) && self.revision <= mark.revision
    }
}

/// The state. Cloning it takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct State {
    alerts: Shared<BTreeMap<Fingerprint, Shared<StoredAlert>>>,
    alerts_bytes: usize,
    alerts_revision: u64,
    /// When resolved alerts were removed.
    tombstones: Shared<BTreeMap<Fingerprint, Timestamp>>,
    silences: Shared<Silences>,
    silences_revision: u64,
    /// The newest requests that stored a silence, each with the ID of that silence.
    silence_requests: Shared<VecDeque<(String, String)>>,
    groups: Shared<BTreeMap<GroupId, Shared<GroupRecord>>>,
    history: History,
    /// What is added to the alerts of the workspace's rules. `None` until a leader sets it, from feature level 9 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    external_labels: Option<LabelSet>,
    /// Derived from `alerts`.
    #[serde(skip)]
    totals: AlertTotals,
}

/// A later end time for an alert that has not changed since `revision`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Extension {
    /// The alert.
    pub fingerprint: Fingerprint,
    /// The revision of the alert.
    pub revision: u64,
    /// The new end time.
    pub ends_at_ms: Timestamp,
}

/// The decision to notify one integration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Begin {
    /// The group.
    pub group: GroupName,
    /// The time of the group's first flush.
    pub first_flush_ms: Timestamp,
    /// The name of the integration.
    pub integration: String,
    /// The ID of the delivered notification on which the decision is based.
    pub previous: Option<String>,
    /// What is to be sent.
    pub notification: Notification,
    /// Whether it is only logged, because all alerts are resolved and the integration does not send those.
    pub is_silent: bool,
}

/// An event that the leader observed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Note {
    /// What happened.
    pub kind: Kind,
    /// What it concerns.
    pub subject: Subject,
    /// The reason, in words.
    pub detail: String,
}

/// The result of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AttemptResult {
    /// The receiver accepted the notification, and returned this data for the next one.
    Delivered(BTreeMap<String, String>),
    /// Some recipients got it, so it is not repeated. The others were refused with this error. Written from feature level 9 on.
    Partial(String),
    /// It failed with this error, and another attempt follows.
    Retrying(String),
    /// It failed with this error, and no attempt follows before the next flush.
    Failed(String),
}

/// An attempt to deliver a notification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Attempt {
    /// The group.
    pub group: GroupName,
    /// The name of the integration.
    pub integration: String,
    /// The ID of the notification.
    pub id: String,
    /// The flush that decided on the notification.
    pub mark: Mark,
    /// The number of the attempt, from 1.
    pub number: u32,
    /// Its result.
    pub result: AttemptResult,
}

/// A change of the state. Applying a command twice has the effect of applying it once, apart from [`Command::Note`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// Stores or merges alerts.
    PutAlerts(Vec<Alert>),
    /// Moves the end of alerts.
    ExtendAlerts(Vec<Extension>),
    /// Keeps the posted alerts up to `revision` firing until `until_ms`. A new leader lacks the posts that its predecessor coalesced.
    ProlongAlerts {
        /// The revision of the alerts when the leader started.
        revision: u64,
        /// The earliest end time.
        until_ms: Timestamp,
    },
    /// Records the end of these alerts in the history, if they have timed out.
    CloseAlerts(Vec<Fingerprint>),
    /// Creates or edits a silence.
    PutSilence {
        /// The ID if a silence is created. It also identifies the request.
        new_id: String,
        /// The silence to edit.
        id: Option<String>,
        /// The content, which has passed [`Silence::validate`].
        silence: Silence,
        /// The silence to edit must have one of these [versions](Silence::version). Written from feature level 9 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        expected: Option<Vec<u64>>,
        /// Who edits the silence; empty without access control. Written from feature level 13 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        editor: Option<String>,
    },
    /// Ends the silence with this ID.
    ExpireSilence(String),
    /// Commits the intent to send notifications.
    Begin(Vec<Begin>),
    /// Records attempts.
    Record(Vec<Attempt>),
    /// Adds events to the history.
    Note(Vec<Note>),
    /// Removes the events before this sequence number. Written from feature level 12 on.
    TrimHistory(u64),
    /// Removes what is no longer needed, including silences and events past their retention.
    Collect {
        /// Alerts that are removed if they were resolved at `mark`.
        alerts: Vec<Fingerprint>,
        /// When the leader read the alerts.
        mark: Mark,
        /// Groups that have no alerts.
        groups: Vec<GroupId>,
    },
}

/// The result of a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command has no result.
    Done,
    /// The number of alerts that were not stored because of a limit.
    Dropped(usize),
    /// The ID of the silence.
    Silence(Result<String, SilenceError>),
    /// Whether each intent was committed.
    Begun(Vec<bool>),
}

impl State {
    /// The alerts, including resolved ones that still have to be notified.
    #[must_use]
    pub fn alerts(&self) -> &BTreeMap<Fingerprint, Shared<StoredAlert>> {
        &self.alerts
    }

    /// Counts the changes of alerts. Removing a resolved alert does not count.
    #[must_use]
    pub fn alerts_revision(&self) -> u64 {
        self.alerts_revision
    }

    /// The silences.
    #[must_use]
    pub fn silences(&self) -> &Silences {
        &self.silences
    }

    /// Counts the changes of silences. Removing an expired silence does not count.
    #[must_use]
    pub fn silences_revision(&self) -> u64 {
        self.silences_revision
    }

    /// The groups that have sent a notification.
    #[must_use]
    pub fn groups(&self) -> &BTreeMap<GroupId, Shared<GroupRecord>> {
        &self.groups
    }

    /// The history.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Adds an event to the history.
    pub fn note(&mut self, now_ms: Timestamp, note: Note) {
        self.history.record(now_ms, note.kind, note.subject, note.detail);
    }

    /// Applies a command. `now_ms` decreases only after [`State::step_back`].
    pub fn apply(&mut self, now_ms: Timestamp, command: Command) -> Outcome {
        match command {
            Command::PutAlerts(alerts) => return Outcome::Dropped(self.put_alerts(now_ms, alerts)),
            Command::PutSilence { new_id, id, silence, expected, editor } => {
                return Outcome::Silence(self.put_silence(now_ms, new_id, id, silence, expected, editor));
            }
            Command::ExpireSilence(id) => return Outcome::Silence(self.expire_silence(now_ms, &id).map(|()| id)),
            Command::Begin(begins) => return Outcome::Begun(begins.into_iter().map(|begin| self.begin(now_ms, begin)).collect()),
            Command::ExtendAlerts(extensions) => extensions.into_iter().for_each(|extension| self.extend(now_ms, extension)),
            Command::ProlongAlerts { revision, until_ms } => self.prolong(now_ms, revision, until_ms),
            Command::CloseAlerts(alerts) => alerts.into_iter().for_each(|fingerprint| self.close(now_ms, fingerprint)),
            Command::Record(attempts) => attempts.into_iter().for_each(|attempt| self.record(now_ms, attempt)),
            Command::Note(notes) => notes.into_iter().for_each(|note| self.note(now_ms, note)),
            Command::TrimHistory(sequence) => self.history.remove_before(sequence),
            Command::Collect { alerts, mark, groups } => {
                alerts.into_iter().for_each(|fingerprint| self.remove_alert(now_ms, fingerprint, mark));
                for group in groups {
                    self.groups.make_mut().remove(&group);
                }
                self.remove_expired(now_ms);
            }
        }
        Outcome::Done
    }

    /// Until the next call, lets silences and events expire by `safe_ms` where the time of a command is later. This is an input of
    /// [`State::apply`], and is not stored.
    pub fn hold_expiry(&mut self, safe_ms: Option<Timestamp>) {
        self.history.safe_ms = safe_ms;
    }

    /// Whether anything has outlived its retention.
    #[must_use]
    pub fn has_expired(&self, now_ms: Timestamp) -> bool {
        self.history.has_excess(now_ms)
            || self.tombstones.values().any(|removed_ms| is_past(*removed_ms, TOMBSTONE_RETENTION_MS, now_ms))
            || self.silences.values().any(|silence| is_past(silence.ends_at_ms, SILENCE_RETENTION_MS, now_ms))
    }

    fn remove_expired(&mut self, now_ms: Timestamp) {
        let now_ms = self.history.expiry_ms(now_ms);
        if self.has_expired(now_ms) {
            self.history.trim(now_ms);
            self.tombstones.make_mut().retain(|_, removed_ms| !is_past(*removed_ms, TOMBSTONE_RETENTION_MS, now_ms));
            self.silences.make_mut().retain(|_, silence| !is_past(silence.ends_at_ms, SILENCE_RETENTION_MS, now_ms));
        }
    }
}

fn is_past(since_ms: Timestamp, retention_ms: i64, now_ms: Timestamp) -> bool {
    since_ms.saturating_add(retention_ms) <= now_ms
}
