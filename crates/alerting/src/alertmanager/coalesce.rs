//! Keeps repeated posts of unchanged alerts out of the log.
//!
//! Each Prometheus replica posts its alerts every minute, and only the end time changes. The leader keeps a small extension in memory and
//! commits it shortly before the stored end time. A new leader makes up for lost extensions with [`prolongation`].

use super::alert::{Alert, Expiry, Fingerprint};
use super::state::{Command, Extension, State};
use model::Timestamp;
use std::collections::{BTreeMap, BTreeSet};

/// The longest extension that is kept in memory, and the least time that a new leader waits before an alert times out.
const EXTENSION_MS_MAX: i64 = 120_000;
/// Long enough for the flush that is added for a late alert.
const LATE_EXTENSION_MS: i64 = 15_000;
/// An extension is committed this long before the stored end time.
const LEAD_MS: i64 = 15_000;

/// The extensions that are not committed. There is at most one for each stored alert.
#[derive(Debug, Default)]
pub struct Coalescer {
    pending: BTreeMap<Fingerprint, Pending>,
}

#[derive(Clone, Copy, Debug)]
struct Pending {
    extension: Extension,
    posted_ms: Timestamp,
    due_ms: Timestamp,
}

impl Coalescer {
    /// Returns the alerts that must be committed, and absorbs the others.
    pub fn filter(&mut self, state: &State, now_ms: Timestamp, alerts: Vec<Alert>) -> Vec<Alert> {
        // A later alert of the same post is merged with the earlier one and not with the stored one.
        let mut kept = BTreeSet::new();
        let mut must_commit = |alert: &Alert| {
            let fingerprint = Fingerprint::of(&alert.labels);
            let must_commit = kept.contains(&fingerprint) || !self.absorb(state, now_ms, fingerprint, alert);
            if must_commit {
                kept.insert(fingerprint);
            }
            must_commit
        };
        alerts.into_iter().filter(|alert| must_commit(alert)).collect()
    }

    fn absorb(&mut self, state: &State, now_ms: Timestamp, fingerprint: Fingerprint, alert: &Alert) -> bool {
        let Some(merged) = state.merged(now_ms, fingerprint, alert.clone()) else { return true };
        let Some(stored) = state.alerts().get(&fingerprint) else { return false };
        let (ends_at_ms, stored_end_ms) = (merged.ends_at_ms, stored.alert.ends_at_ms);
        let (extension_ms, remaining_ms) = (ends_at_ms.saturating_sub(stored_end_ms), stored_end_ms.saturating_sub(now_ms));
        let is_small = remaining_ms > 2 * LEAD_MS && (1..=EXTENSION_MS_MAX.min(remaining_ms / 2)).contains(&extension_ms);
        if !is_small || (Alert { ends_at_ms: stored_end_ms, ..merged }) != stored.alert {
            return false;
        }
        let ends_at_ms = self.extension(fingerprint, stored.revision).map_or(ends_at_ms, |(known_ms, _)| known_ms.max(ends_at_ms));
        let extension = Extension { fingerprint, revision: stored.revision, ends_at_ms };
        self.pending.insert(fingerprint, Pending { extension, posted_ms: now_ms, due_ms: stored_end_ms - LEAD_MS });
        true
    }

    /// Returns the end time and the time of the last post, if a post has extended this revision of an alert.
    #[must_use]
    pub fn extension(&self, fingerprint: Fingerprint, revision: u64) -> Option<(Timestamp, Timestamp)> {
        let pending = self.pending.get(&fingerprint).filter(|pending| pending.extension.revision == revision)?;
        Some((pending.extension.ends_at_ms, pending.posted_ms))
    }

    /// Whether no extension is pending.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns the extensions that must be committed now, and forgets those whose alert has changed.
    pub fn due(&mut self, state: &State, now_ms: Timestamp) -> Vec<Extension> {
        // A post may have seen a newer state than `state`.
        self.pending.retain(|fingerprint, pending| {
            let revision = pending.extension.revision;
            revision > state.alerts_revision()
                || state.alerts().get(fingerprint).is_some_and(|stored| stored.is_open && stored.revision == revision)
        });
        self.pending.values().filter(|pending| pending.due_ms <= now_ms).map(|pending| pending.extension).collect()
    }
}

/// Returns the command with which a new leader gives clients time to post their alerts again, if any alert needs it.
#[must_use]
pub fn prolongation(state: &State, now_ms: Timestamp, resolve_timeout_ms: i64) -> Option<Command> {
    let until_ms = now_ms.saturating_add(resolve_timeout_ms.max(EXTENSION_MS_MAX));
    let mut open = state.alerts().values().filter(|stored| stored.is_open && stored.alert.expiry != Expiry::Rule);
    open.any(|stored| stored.alert.ends_at_ms < until_ms).then_some(Command::ProlongAlerts { revision: state.alerts_revision(), until_ms })
}

/// Returns the extensions with which a new leader shows the late alerts again that its predecessor may not have notified.
#[must_use]
pub fn late_extensions(state: &State, now_ms: Timestamp) -> Vec<Extension> {
    let late = state.alerts().iter().filter(|(_, stored)| stored.is_open && stored.is_late);
    let extensions = late.map(|(fingerprint, stored)| {
        (stored, Extension { fingerprint: *fingerprint, revision: stored.revision, ends_at_ms: now_ms + LATE_EXTENSION_MS })
    });
    extensions.filter(|(stored, extension)| stored.alert.ends_at_ms < extension.ends_at_ms).map(|(_, extension)| extension).collect()
}
