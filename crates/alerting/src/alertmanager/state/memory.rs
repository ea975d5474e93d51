//! Estimates the memory of the state, and shares equal texts in a state that was decoded. Apply reads none of this.

use super::{State, StoredAlert};
use crate::LabelSet;
use crate::alertmanager::Shared;
use crate::alertmanager::alert::{Alert, Expiry};
use crate::alertmanager::silence::SilenceState;
use model::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeSet, HashSet};

/// The records of an alert in the state, the dispatcher and the coalescer, beyond what [`Alert::bytes`] counts.
const ALERT_OVERHEAD_BYTES: usize = 384;
/// The log of a notification group and its record in the dispatcher.
const GROUP_BYTES: usize = 1536;
const TOMBSTONE_BYTES: usize = 32;

impl Alert {
    /// The memory that it takes while it is stored.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.bytes() + ALERT_OVERHEAD_BYTES
    }
}

/// The stored alerts that no rule fires, and so no rule pays for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AlertTotals {
    posted: usize,
    posted_bytes: usize,
    /// The memory of those that a rule has resolved.
    ended_bytes: usize,
}

impl AlertTotals {
    pub(super) fn add(&mut self, stored: &StoredAlert) {
        self.change(stored, usize::saturating_add);
    }

    pub(super) fn remove(&mut self, stored: &StoredAlert) {
        self.change(stored, usize::saturating_sub);
    }

    fn change(&mut self, stored: &StoredAlert, by: fn(usize, usize) -> usize) {
        if stored.alert.expiry != Expiry::Rule {
            self.posted = by(self.posted, 1);
            self.posted_bytes = by(self.posted_bytes, stored.alert.memory_bytes());
        } else if !stored.is_open {
            self.ended_bytes = by(self.ended_bytes, stored.alert.memory_bytes());
        }
    }
}

/// The memory of a state in bytes, without the alerts that rules fire and without compiled regular expressions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateMemory {
    /// The posted alerts.
    pub posted_bytes: usize,
    /// The silences that have not expired.
    pub silence_bytes: usize,
    /// The history.
    pub history_bytes: usize,
    /// Notification groups, expired silences, and what remains of resolved alerts.
    pub other_bytes: usize,
}

impl State {
    /// The number of stored alerts that clients have posted.
    #[must_use]
    pub fn posted_alerts(&self) -> usize {
        self.totals.posted
    }

    /// Estimates its memory. O(silences).
    #[must_use]
    pub fn memory(&self, now_ms: Timestamp) -> StateMemory {
        let mut memory = StateMemory {
            posted_bytes: self.totals.posted_bytes,
            silence_bytes: 0,
            history_bytes: self.history.memory_bytes(),
            other_bytes: self.totals.ended_bytes + self.groups.len() * GROUP_BYTES + self.tombstones.len() * TOMBSTONE_BYTES,
        };
        for silence in self.silences.values() {
            let has_expired = silence.state(now_ms) == SilenceState::Expired;
            let bytes = if has_expired { &mut memory.other_bytes } else { &mut memory.silence_bytes };
            *bytes += silence.memory_bytes();
        }
        memory
    }

    /// Keeps one copy of equal labels, annotations and links, as the state did that was encoded. Prefers the copies in `known`.
    pub fn share_texts(&mut self, mut known: HashSet<LabelSet>) {
        let mut share = |set: &mut LabelSet| match known.get(set) {
            Some(first) => *set = first.clone(),
            None => drop(known.insert(set.clone())),
        };
        let mut links: BTreeSet<Shared<String>> = BTreeSet::new();
        for stored in self.alerts.make_mut().values_mut() {
            let alert = &mut stored.make_mut().alert;
            share(&mut alert.labels);
            share(&mut alert.annotations);
            match links.get(&alert.generator_url) {
                Some(first) => alert.generator_url = first.clone(),
                None => drop(links.insert(alert.generator_url.clone())),
            }
        }
        self.history.change_labels(share);
    }
}

impl Serialize for State {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for State {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut state = Self::deserialize(deserializer)?;
        for stored in state.alerts.values() {
            state.totals.add(stored);
        }
        Ok(state)
    }
}
