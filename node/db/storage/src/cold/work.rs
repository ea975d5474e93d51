//! What the leader of a shard remembers about its cold days. None of it is needed for safety, and a new leader starts without it.

use super::ColdError;
use super::plan::Kind;
use model::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tsdb::cold::ColdState;
use tsdb::store::Day;

const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The same after a failed upload, which adds to the bounded garbage list.
const UPLOAD_RETRY_MAX: Duration = Duration::from_secs(1800);

/// The requests to the cold tier of one replica, and the findings of its jobs.
#[derive(Debug, Default)]
pub struct ShardWork {
    state: Mutex<WorkState>,
    /// Has an idle leader plan again.
    pub(super) wake: Notify,
    /// Has a leader plan again that waits for a job slot.
    pub(super) thaw_requested: Notify,
}

#[derive(Debug, Default)]
pub(super) struct WorkState {
    /// Days that imports or writes need. They thaw, and do not cool until the hold ends.
    pub(super) held: BTreeSet<Day>,
    /// The last such request, or the end of the last thaw for one.
    pub(super) held_at: Option<Instant>,
    /// Every object is to be read, and the folder listed, at this time or later.
    pub(super) verify_from_ms: Timestamp,
    /// The last read of each object, by stem.
    pub(super) reads: BTreeMap<String, Read>,
    /// The objects that are due to be read, by stem.
    pub(super) to_read: BTreeMap<String, ReadReason>,
    pub(super) listing: Option<Listing>,
    /// How often the store has refused to delete each unused object, by stem. The others go first.
    pub(super) refused_removals: BTreeMap<String, u32>,
    /// The kinds of jobs that are due and whose last attempt failed.
    pub(super) failures: BTreeMap<Kind, Failure>,
    /// The numbers of days that were due to cool and to thaw at the last planning.
    pub(super) due_days: (u64, u64),
}

/// Why an object is due to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadReason {
    /// It is the object's monthly turn.
    Routine,
    /// There is a sign of damage.
    Suspect,
}

/// A complete read of an object.
#[derive(Debug)]
pub(super) struct Read {
    pub(super) at_ms: Timestamp,
    pub(super) damage: Option<String>,
    /// After damage, the time until the next read, which notices a repair.
    pub(super) pause_ms: i64,
}

/// A comparison of the shard's folder with its references.
#[derive(Debug)]
pub(super) struct Listing {
    pub(super) at_ms: Timestamp,
    /// Whether it has chosen the objects that have their monthly turn.
    pub(super) is_routine: bool,
    pub(super) orphan_count: u64,
    /// The first of their names.
    pub(super) orphans: Vec<String>,
}

/// Attempts that failed in a row.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: ColdError,
    pub(super) since: Instant,
    pub(super) retry_at: Instant,
    pause: Duration,
}

impl ShardWork {
    /// Has a cold day returned to the disks because an import or a write needs it. Only the leader acts on it.
    pub(crate) fn request_thaw(&self, day: Day) {
        let mut state = self.lock();
        state.held.insert(day);
        state.held_at = Some(Instant::now());
        self.wake.notify_one();
        self.thaw_requested.notify_one();
    }

    /// Has an object read soon because a query found damage in it. A follower passes it on to the leader.
    pub fn suspect(&self, stem: &str) {
        let mut state = self.lock();
        if !state.is_damaged(stem) {
            state.to_read.insert(stem.to_owned(), ReadReason::Suspect);
        }
    }

    /// Whether this leader's last read of an object has found it damaged or unreadable.
    #[must_use]
    pub fn is_damaged(&self, stem: &str) -> bool {
        self.lock().is_damaged(stem)
    }

    /// Has the leader look for work now.
    pub(crate) fn plan_now(&self) {
        self.wake.notify_one();
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, WorkState> {
        self.state.lock()
    }
}

impl WorkState {
    pub(super) fn is_damaged(&self, stem: &str) -> bool {
        self.reads.get(stem).is_some_and(|read| read.damage.is_some())
    }

    /// Whether there is a sign of damage to an object that no read has confirmed or refuted yet.
    pub(super) fn is_in_doubt(&self, stem: &str) -> bool {
        self.to_read.get(stem) == Some(&ReadReason::Suspect)
    }

    /// Whether the leader has yet to list its objects, or to read one that may be damaged.
    pub(super) fn is_unchecked(&self, cold: &ColdState) -> bool {
        cold.days.values().any(|day| self.listing.is_none() || self.is_in_doubt(&day.object.stem))
    }

    pub(super) fn is_read_since(&self, stem: &str, since_ms: Timestamp) -> bool {
        self.reads.get(stem).is_some_and(|read| read.at_ms >= since_ms)
    }

    pub(super) fn note_read(&mut self, stem: &str, read: Read) {
        self.to_read.remove(stem);
        self.reads.insert(stem.to_owned(), read);
    }

    pub(super) fn postpone_removal(&mut self, stems: &[&String]) {
        stems.iter().for_each(|stem| *self.refused_removals.entry((*stem).clone()).or_default() += 1);
    }

    /// Records a failed job, and doubles the pause before the next one of its kind.
    pub(super) fn note_failure(&mut self, kind: Kind, error: ColdError, has_left_upload: bool) {
        let (now, pause_max) = (Instant::now(), if has_left_upload { UPLOAD_RETRY_MAX } else { RETRY_MAX });
        let (since, pause) = self.failures.get(&kind).map_or((now, RETRY_MIN), |last| (last.since, pause_max.min(last.pause * 2)));
        self.failures.insert(kind, Failure { error, since, retry_at: now + pause, pause });
    }
}
