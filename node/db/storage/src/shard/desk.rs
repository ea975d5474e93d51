//! The series budgets that the leader of a shard has been asked to propose (`invariants.md` C9).

use base::task;
use bytes::Bytes;
use meta::state::{GenerationRecord, WorkspaceRecord};
use model::Timestamp;
use parking_lot::Mutex;
use proto::node::LeavingSeries;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tsdb::entry::Budgets;
use tsdb::shard::Shard;

/// How long a series is active after its newest sample, as AMP has it.
pub const ACTIVE_MS: i64 = 2 * 3_600_000;

/// How long after the beginning of a generation series that it moves are expected where it puts them: senders come once a minute or more often.
pub const MOVING_MS: i64 = 5 * 60_000;

/// How long a count of series that will move is good enough.
const LEAVING_FOR: Duration = Duration::from_secs(60);

/// How long after the start of a generation new series wait for its budgets, at most.
const BUDGETS_WAIT_MS: i64 = 30_000;

/// The lowest version of the budgets that are planned after `generation` began; 0 if it has no predecessor.
#[must_use]
pub fn first_version(generation: &GenerationRecord) -> u64 {
    if generation.from_ms == Timestamp::MIN { 0 } else { generation.rev << 32 }
}

/// Whether a generation has just begun and the shard still has its earlier share of `max_series`. New series would take the room of those
/// that moved away.
pub(super) fn awaits_budgets(shard: &Shard, workspace: &WorkspaceRecord, now_ms: Timestamp) -> bool {
    workspace.generations.last().is_some_and(|newest| {
        workspace.quotas.max_series.is_some()
            && (newest.from_ms..newest.from_ms.saturating_add(BUDGETS_WAIT_MS)).contains(&now_ms)
            && newest.shards.contains(&shard.id().0)
            && shard.budgets_version() < first_version(newest)
    })
}

/// The first budgets of a shard, which limit nothing: it counts its active series from then on.
#[must_use]
pub fn unlimited() -> Budgets {
    Budgets { version: 1, active_ms: ACTIVE_MS, ..Budgets::default() }
}

/// What is wanted of a shard whose replica here leads.
#[derive(Debug, Default)]
pub struct Desk {
    /// Version and entry.
    wanted: Mutex<Option<(u64, Bytes)>>,
    /// The last result of [`Shard::leaving`], with the revision that it is for and its time.
    leaving: Mutex<Option<(u64, Duration, Vec<LeavingSeries>)>>,
    moving: AtomicU64,
}

impl Desk {
    /// Asks the shard to propose `entry`, which sets the budgets of `version`.
    pub fn want(&self, version: u64, entry: Bytes) {
        *self.wanted.lock() = Some((version, entry));
    }

    /// Records how many active series resharding brings here from other shards.
    pub fn set_moving(&self, series: u64) {
        self.moving.store(series, Ordering::Relaxed);
    }

    pub(super) fn moving(&self) -> u64 {
        self.moving.load(Ordering::Relaxed)
    }

    /// The entry by which the shard takes over the budgets that it should have, if it has others. The first ones limit nothing.
    #[must_use]
    pub fn due(&self, shard: &Shard) -> Option<Bytes> {
        let in_force = shard.budgets_version();
        let wanted = self.wanted.lock().clone().filter(|(version, _)| *version > in_force);
        wanted.map(|(_, entry)| entry).or_else(|| (in_force == 0).then(|| tsdb::entry::set_budgets(&unlimited())))
    }

    /// Returns [`Shard::leaving`]. It reads every series, so the result is reused, but less long as the start of the generation nears.
    pub async fn leaving(&self, shard: &Arc<Shard>, now: Duration) -> Vec<LeavingSeries> {
        let Some((rev, from_ms)) = shard.generations().last().map(|newest| (newest.rev, newest.from_ms)) else { return Vec::new() };
        if shard.time_ms() > from_ms.saturating_add(MOVING_MS) {
            return Vec::new();
        }
        let lifetime = Duration::from_millis(from_ms.abs_diff(shard.time_ms()) / 2).min(LEAVING_FOR);
        let known = self.leaving.lock().clone().filter(|(counted, _, _)| *counted == rev);
        let earlier = match known {
            Some((_, at, leaving)) if now.saturating_sub(at) < lifetime => return leaving,
            // Series that have moved may have left the head since the last count.
            Some((_, _, leaving)) if shard.time_ms() >= from_ms => leaving,
            _ => Vec::new(),
        };
        let shard = Arc::clone(shard);
        let counted = task::blocking(move || shard.leaving(MOVING_MS)).await.unwrap_or_default();
        let mut counted: BTreeMap<u64, u64> = counted.into_iter().map(|(shard, series)| (shard.0, series)).collect();
        for LeavingSeries { to_shard, series } in earlier {
            counted.entry(to_shard).and_modify(|counted| *counted = series.max(*counted)).or_insert(series);
        }
        let leaving: Vec<LeavingSeries> = counted.into_iter().map(|(to_shard, series)| LeavingSeries { to_shard, series }).collect();
        *self.leaving.lock() = Some((rev, now, leaving.clone()));
        leaving
    }
}
