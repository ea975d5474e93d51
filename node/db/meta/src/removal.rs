//! The changes of a workspace that hide samples, and can be undone until they are final (`invariants.md` C14).
//!
//! The meta group decides each removal once. The leader of each shard follows that decision with an entry of its own.

use crate::clock::is_ahead;
use crate::retention::{DAY_MS, StoredMatcher};
use crate::{LEVEL_SAFE_UNDO, MetaState};
use model::Timestamp;
use serde::{Deserialize, Serialize};

/// The selectors of the pending deletes of a workspace. Beyond this, a delete is refused.
pub const PENDING_SELECTORS_MAX: usize = 512;
/// Before [`LEVEL_SAFE_UNDO`](crate::LEVEL_SAFE_UNDO), the oldest became final beyond so many of those selectors or of other removals.
pub(crate) const PENDING_MAX: usize = 256;
/// The bytes that are kept of the selectors of one delete, for display.
pub const SELECTORS_BYTES_MAX: usize = 1024;
/// How many removals stay listed after their end, and for how long after their window.
const ENDED_MAX: usize = 64;
const ENDED_KEPT_MS: i64 = DAY_MS;
/// How long the shard map keeps covering the time that a lowered retention has removed, so that a backup can be imported into it.
const REFILLABLE_MS: i64 = 30 * DAY_MS;
/// After each recovery, IDs continue from a multiple of this. A shard may know IDs that the meta group has lost.
const IDS_PER_RECOVERY: u64 = 1_000_000;

/// Who asks for a change, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChangeOrigin {
    /// The ARN of the principal, or the name of a node. `None` without access control.
    pub author: Option<String>,
    /// Cluster time of the proposer.
    pub now_ms: Timestamp,
    /// Its `--storage.undo-window`.
    pub window_ms: i64,
}

/// What a removal hides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Removed {
    /// A `delete_series` request.
    Series {
        /// Its selectors, shortened to [`SELECTORS_BYTES_MAX`].
        selectors: String,
        /// Their number.
        count: usize,
        /// The first timestamp.
        start_ms: Timestamp,
        /// The last timestamp.
        end_ms: Timestamp,
    },
    /// A lowered retention.
    Retention {
        /// The retention before.
        from_ms: i64,
        /// The retention after.
        to_ms: i64,
    },
    /// A retention rule that is new or shorter.
    RetentionRule {
        /// Its selector.
        selector: String,
        /// Its matchers, which identify it.
        matchers: Vec<StoredMatcher>,
        /// Its days.
        days: u32,
        /// Its days before, unless it is new.
        previous_days: Option<u32>,
    },
}

/// Why a removal has become final.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FinalCause {
    /// Its window has ended.
    Window,
    /// A user has purged it, or called `clean_tombstones`.
    Purged,
    /// A replica of the workspace is short of disk space.
    LowDisk,
    /// The workspace had too many pending removals, before feature level 13.
    TooMany,
}

impl FinalCause {
    /// Says it in words that follow "because".
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Window => "the time of --storage.undo-window has passed",
            Self::Purged => "it was purged",
            Self::LowDisk => "a node was down to twice --storage.min-free",
            Self::TooMany => "the workspace had too many pending removals",
        }
    }
}

/// How far a removal is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RemovalState {
    /// Its samples are hidden, and stay stored.
    Pending,
    /// It is undone, and some shards may not have followed yet.
    Undoing,
    /// All shards have undone it.
    Undone,
    /// Its samples are removed.
    Final(FinalCause),
}

/// One change that hides samples.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Removal {
    /// Unique in its workspace, and increasing.
    pub id: u64,
    /// What it hides.
    pub removed: Removed,
    /// See [`ChangeOrigin::author`].
    pub author: Option<String>,
    /// When it was made.
    pub at_ms: Timestamp,
    /// The safe time at which it becomes final.
    pub until_ms: Timestamp,
    /// How far it is.
    pub state: RemovalState,
}

impl Removal {
    /// Whether it can be undone.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        self.state == RemovalState::Pending
    }

    fn has_ended(&self) -> bool {
        matches!(self.state, RemovalState::Undone | RemovalState::Final(_))
    }

    /// The retention that an undo would bring back.
    pub(crate) fn pending_retention_ms(&self) -> Option<i64> {
        if let Removed::Retention { from_ms, .. } = self.removed { self.is_pending().then_some(from_ms) } else { None }
    }

    /// The days that it gives the retention rule with these matchers, while it is pending.
    pub(crate) fn pending_rule_days(&self, of: &[StoredMatcher]) -> Option<u32> {
        let Removed::RetentionRule { matchers, days, .. } = &self.removed else { return None };
        (self.is_pending() && matchers == of).then_some(*days)
    }

    fn selector_count(&self) -> usize {
        if let Removed::Series { count, .. } = self.removed { count } else { 1 }
    }
}

/// A change of the removals of a workspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum RemovalCommand {
    /// Lists a delete before it is sent to the shards. A repetition with the same time lists nothing more.
    Delete {
        /// What it hides.
        removed: Removed,
    },
    /// Undoes a pending removal, and restores the retention or the rule that it has replaced.
    Undo {
        /// Its ID.
        removal: u64,
    },
    /// Notes that all shards have undone a removal.
    ConfirmUndo {
        /// Its ID.
        removal: u64,
    },
    /// Makes a pending removal final.
    Purge {
        /// Its ID.
        removal: u64,
    },
    /// Makes all pending removals final, except lowered retentions.
    PurgeDeletes,
    /// Removes an earlier version of the configuration, from feature level 13 on.
    PurgeVersion {
        /// Its ID.
        version: u64,
    },
    /// Makes the removals final that are due, and forgets old removals and versions. The origin has the safe time.
    Expire,
    /// Records the retention flag of a node of `flotilla prometheus`, and gives the workspace the longest of all nodes.
    ReportRetention {
        /// The node's store.
        store: u64,
        /// Its flag, if it has one.
        retention_ms: Option<i64>,
    },
}

/// The longest retention that was lowered recently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct FormerRetention {
    retention_ms: i64,
    until_ms: Timestamp,
}

/// The removals of one workspace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Removals {
    last_id: u64,
    former_retention: Option<FormerRetention>,
    /// Oldest first.
    pub list: Vec<Removal>,
}

impl Removals {
    /// Whether the workspace has never had one.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.last_id == 0
    }

    /// Returns the removal with this ID, while it is listed.
    #[must_use]
    pub fn get(&self, id: u64) -> Option<&Removal> {
        self.list.iter().find(|removal| removal.id == id)
    }

    /// Returns the highest ID that can have been given out, in a cluster with so many recoveries.
    #[must_use]
    pub fn last_id(&self, recoveries: usize) -> u64 {
        self.last_id.max(recoveries as u64 * IDS_PER_RECOVERY)
    }

    /// Returns the retention that the shard map has to cover at `safe_ms`, or 0.
    #[must_use]
    pub fn refillable_retention_ms(&self, safe_ms: Timestamp) -> i64 {
        self.former_retention.filter(|former| safe_ms < former.until_ms).map_or(0, |former| former.retention_ms)
    }

    /// Returns the pending removal under which a retention rule deletes.
    #[must_use]
    pub fn of_rule(&self, of: &[StoredMatcher]) -> Option<u64> {
        self.list.iter().rfind(|removal| removal.pending_rule_days(of).is_some()).map(|removal| removal.id)
    }

    /// Whether [`RemovalCommand::Expire`] would change something.
    #[must_use]
    pub fn has_due(&self, safe_ms: Timestamp, is_disk_low: bool) -> bool {
        self.list.iter().any(|removal| match removal.state {
            RemovalState::Pending => is_disk_low || removal.until_ms <= safe_ms,
            _ => removal.has_ended() && removal.until_ms.saturating_add(ENDED_KEPT_MS) <= safe_ms,
        })
    }

    /// Returns why there is no room for a further delete. The first always fits.
    pub(crate) fn refuses(&self, removed: &Removed) -> Option<String> {
        let Removed::Series { count, .. } = removed else { return None };
        let open: usize = self.open(true).map(Removal::selector_count).sum();
        (open > 0 && open + count > PENDING_SELECTORS_MAX).then(|| {
            format!(
                "the pending deletes of the workspace have {open} selectors, and {count} more would exceed the limit of {PENDING_SELECTORS_MAX}; \
                 wait for their undo window, or make them final with `flotilla ctl undo ID --purge` or clean_tombstones"
            )
        })
    }

    /// The deletes that have not ended, or the other such removals.
    fn open(&self, of_deletes: bool) -> impl Iterator<Item = &Removal> {
        self.list.iter().filter(move |removal| !removal.has_ended() && matches!(removal.removed, Removed::Series { .. }) == of_deletes)
    }

    /// Gives out an ID, in a cluster with so many recoveries.
    pub(crate) fn next_id(&mut self, recoveries: usize) -> u64 {
        self.last_id = self.last_id(recoveries) + 1;
        self.last_id
    }

    /// Gives out no ID up to `id` from now on.
    pub(crate) fn skip_to(&mut self, id: u64) {
        self.last_id = self.last_id.max(id);
    }

    /// Adds the time for which the pending removals were not listed to their windows.
    pub(crate) fn prolong(&mut self, by_ms: i64) {
        for removal in self.list.iter_mut().filter(|removal| removal.is_pending()) {
            removal.until_ms = removal.until_ms.saturating_add(by_ms);
        }
    }

    pub(crate) fn add(&mut self, removed: Removed, origin: &ChangeOrigin, meta: &MetaState) {
        self.next_id(meta.recoveries.len());
        let until_ms = origin.now_ms.saturating_add(origin.window_ms);
        let state = if origin.window_ms > 0 { RemovalState::Pending } else { RemovalState::Final(FinalCause::Window) };
        if let Removed::Retention { from_ms, .. } = removed
            && origin.window_ms > 0
        {
            let retention_ms = from_ms.max(self.refillable_retention_ms(origin.now_ms));
            self.former_retention = Some(FormerRetention { retention_ms, until_ms: until_ms.saturating_add(REFILLABLE_MS) });
        }
        self.list.push(Removal { id: self.last_id, removed, author: origin.author.clone(), at_ms: origin.now_ms, until_ms, state });
        if meta.level < LEVEL_SAFE_UNDO {
            self.limit(true);
            self.limit(false);
        }
        self.trim();
    }

    /// Makes the oldest deletes final while there are too many, or the oldest other removals. The newest stays, unless all others wait
    /// for a shard to undo them.
    fn limit(&mut self, of_deletes: bool) {
        loop {
            let open: Vec<&Removal> = self.open(of_deletes).collect();
            let is_crowded = open.iter().map(|removal| removal.selector_count()).sum::<usize>() > PENDING_MAX;
            let may_go = |removal: &&&Removal| removal.is_pending() && (removal.id < self.last_id || open.len() > PENDING_MAX);
            let Some(id) = open.iter().find(may_go).filter(|_| is_crowded).map(|oldest| oldest.id) else { return };
            self.finalize(FinalCause::TooMany, |removal| removal.id == id);
        }
    }

    /// Makes those pending removals final that `is_meant` selects.
    pub(crate) fn finalize(&mut self, cause: FinalCause, is_meant: impl Fn(&Removal) -> bool) {
        let meant = self.list.iter_mut().filter(|removal| removal.is_pending() && is_meant(removal));
        meant.for_each(|removal| removal.state = RemovalState::Final(cause));
    }

    pub(crate) fn expire(&mut self, safe_ms: Timestamp) {
        self.finalize(FinalCause::Window, |removal| removal.until_ms <= safe_ms);
        self.list.retain(|removal| !removal.has_ended() || safe_ms < removal.until_ms.saturating_add(ENDED_KEPT_MS));
    }

    fn trim(&mut self) {
        let excess = self.list.iter().filter(|removal| removal.has_ended()).count().saturating_sub(ENDED_MAX);
        self.list.extract_if(.., |removal| removal.has_ended()).take(excess).for_each(drop);
    }

    /// Starts the windows that a wrong clock has put ahead of `now_ms` again.
    pub(crate) fn step_back(&mut self, now_ms: Timestamp) {
        for removal in self.list.iter_mut().filter(|removal| is_ahead(removal.at_ms, now_ms)) {
            removal.until_ms -= removal.at_ms - now_ms;
            removal.at_ms = now_ms;
        }
    }
}
