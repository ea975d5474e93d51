//! Decides what the leader of a shard does next. It sends nothing to the store.

use super::leader::Leader;
use super::work::{ReadReason, WorkState};
use super::{after_ms, garbage, health, newest_key};
use crate::StorageHandle;
use crate::shard::LocalShard;
use meta::MetaState;
use meta::clock::{JUMP_MS, is_ahead};
use meta::cold::Pause;
use meta::retention::DAY_MS;
use meta::state::WorkspaceRecord;
use model::Timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::cold::{ColdDay, ColdState};
use tsdb::shard::DayVersion;
use tsdb::store::Day;

/// The least time for which days stay local after an import or a write has needed one. Senders retry within it.
const HOLD_MIN: Duration = Duration::from_secs(30);
/// How long a replica leads before its first daily check, so that a restart does not start with all of them.
const FIRST_LISTING: Duration = Duration::from_secs(60);

/// One step of work on a shard.
#[derive(Debug)]
pub(super) enum Job {
    /// Makes the pending upload garbage. No job of this leader is writing it.
    Abandon(String),
    Thaw {
        cold: Arc<ColdDay>,
        is_requested: bool,
    },
    /// Notes that deletes have matched no series of a day.
    Advance(Day, DayVersion),
    /// Writes an object again without its deleted samples.
    Replace(Arc<ColdDay>),
    Remove(Vec<String>),
    Cool(Day, DayVersion),
    List {
        is_routine: bool,
    },
    Read(Arc<ColdDay>),
    /// Writes an object again with the newest key.
    Rewrite(Arc<ColdDay>),
}

/// The kinds of jobs. Each has its own pause after a failure, so that it does not hold up the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Abandon,
    RequestedThaw,
    Advance,
    Replace,
    Remove,
    Thaw,
    Cool,
    List,
    Read,
    Rewrite,
}

impl Job {
    pub(super) const fn kind(&self) -> Kind {
        match self {
            Self::Abandon(_) => Kind::Abandon,
            Self::Thaw { is_requested: true, .. } => Kind::RequestedThaw,
            Self::Thaw { .. } => Kind::Thaw,
            Self::Advance(..) => Kind::Advance,
            Self::Replace(_) => Kind::Replace,
            Self::Remove(_) => Kind::Remove,
            Self::Cool(..) => Kind::Cool,
            Self::List { .. } => Kind::List,
            Self::Read(_) => Kind::Read,
            Self::Rewrite(_) => Kind::Rewrite,
        }
    }

    /// The day whose object the job needs to be intact.
    pub(super) const fn source(&self) -> Option<&Arc<ColdDay>> {
        match self {
            Self::Thaw { cold, .. } | Self::Replace(cold) | Self::Rewrite(cold) => Some(cold),
            _ => None,
        }
    }
}

impl Kind {
    /// The label in metrics.
    pub(super) const fn name(self) -> &'static str {
        self.words().0
    }

    /// What the job does, to follow "cannot".
    pub(super) const fn action(self) -> &'static str {
        self.words().1
    }

    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Abandon => ("abandon", "abandon an upload"),
            Self::RequestedThaw | Self::Thaw => ("thaw", "bring a cold day back"),
            Self::Advance | Self::Replace => ("replace", "remove deleted samples from a cold day"),
            Self::Remove => ("remove", "remove unused cold objects"),
            Self::Cool => ("cool", "move a day to the cold store"),
            Self::List | Self::Read => ("check", "check cold objects"),
            Self::Rewrite => ("rewrite", "rewrite a cold day with the newest key"),
        }
    }

    /// Whether a verification consists of such jobs.
    pub(super) const fn verifies(self) -> bool {
        matches!(self, Self::List | Self::Read)
    }
}

/// The ages at which the days of a workspace move. Between them a day stays where it is, so a clock that jumps moves nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ages {
    pub(super) cool_before_ms: Timestamp,
    thaw_from_ms: Timestamp,
}

impl Ages {
    /// `None` without a cold store or without cluster time.
    pub(super) fn of(node: &StorageHandle, meta: &MetaState, workspace: &WorkspaceRecord) -> Option<Self> {
        let (now_ms, clock) = (meta.cold.as_ref().and(node.cluster().time().now().ok())?, node.cluster().meta().clock()?);
        Some(Self::new(after_ms(meta, workspace), clock.safe_at(now_ms), now_ms.max(clock.safe_ms)))
    }

    /// The true time is between `earliest_ms` and `latest_ms`.
    fn new(after_ms: Option<i64>, earliest_ms: Timestamp, latest_ms: Timestamp) -> Self {
        let before = |time_ms: Timestamp| after_ms.map_or(Timestamp::MIN, |after_ms| time_ms.saturating_sub(after_ms));
        Self { cool_before_ms: before(earliest_ms), thaw_from_ms: before(latest_ms.saturating_add(JUMP_MS)) }
    }

    /// The days that may cool at `now_ms`, without those that a restore has yet to fill: they would have to thaw again. Blocks.
    pub(super) fn days_to_cool(self, local: &LocalShard, workspace: &WorkspaceRecord, now_ms: Timestamp) -> Vec<(Day, DayVersion)> {
        local.shard.days_to_cool(self.cool_before_ms, now_ms).into_iter().filter(|(day, _)| !is_being_restored(workspace, *day)).collect()
    }

    pub(super) fn is_recent(self, day: Day) -> bool {
        day.last_ms() >= self.thaw_from_ms
    }
}

pub(super) fn is_being_restored(workspace: &WorkspaceRecord, day: Day) -> bool {
    workspace.service.missing_range.is_some_and(|(first, last)| first <= day.last_ms() && day.first_ms() <= last)
}

/// Returns the most urgent job that is due and not paused after a failure. `led_for` is the age of the term. Blocks.
pub(super) fn next(Leader { node, local, .. }: &Leader, led_for: Duration) -> Option<Job> {
    let (meta, now_ms) = (node.cluster().meta().get(), node.cluster().time().now().ok()?);
    let workspace = meta.workspaces.get(local.workspace.as_str())?;
    let (ages, cold) = (Ages::of(node, &meta, workspace)?, local.shard.cold());
    let has_store = node.cluster().config().cold.store.location.is_some();
    let may_write = has_store && !health::is_read_only(node) && meta.cold_pause() != Some(Pause::Conflict);
    let to_cool = ages.days_to_cool(local, workspace, now_ms);
    let outdated = if local.shard.has_due_cold_deletes() { local.shard.cold_days_with_deletes() } else { Vec::new() };
    let is_damaged = |cold: &&Arc<ColdDay>| local.cold.lock().is_damaged(&cold.object.stem);
    let mut damaged =
        outdated.iter().filter(|day| day.is_due && day.may_match).filter_map(|day| cold.days.get(&day.day)).filter(is_damaged);
    let given_up = damaged.find(|cold| local.shard.is_wholly_deleted(cold.object.day));
    let is_due = garbage::is_due(node, &meta);
    let stems = to_remove(&mut local.cold.lock(), &cold, is_due);
    // A leader that lacks the newest key would rewrite with an old one, again and again.
    let wanted_key = meta.cold.as_ref().and_then(|cold| cold.rewrites.get(local.workspace.as_str())).copied();
    let wanted_key = wanted_key.filter(|key| *key <= newest_key(node, local)).unwrap_or(0);
    let old_days = cold.days.values().filter(|day| day.object.key < wanted_key).map(|day| day.object.day);
    let to_rewrite: BTreeSet<Day> = old_days.filter(|day| !cold.is_expired(*day) && local.shard.object_version(*day).is_some()).collect();

    let mut work = local.cold.lock();
    forget_outdated(&mut work, &cold, now_ms, node.cluster().config().cold.settle.max(HOLD_MIN));
    let intact = || cold.days.values().filter(|day| !work.is_damaged(&day.object.stem) && !work.to_read.contains_key(&day.object.stem));
    let must_thaw = |day: &&Arc<ColdDay>| !cold.is_expired(day.object.day) && (day.thawed.is_some() || ages.is_recent(day.object.day));
    let mut due = outdated.iter().filter(|day| day.is_due);
    let to_replace = intact().find(|cold| due.clone().any(|day| day.may_match && day.day == cold.object.day));
    let (can_list, is_routine) = (has_store && !cold.days.is_empty(), led_for >= FIRST_LISTING);
    let to_read = cold.retained().filter(|day| is_read_due(&work, &day.object.stem, now_ms));
    let jobs = [
        cold.upload.as_ref().map(|upload| Job::Abandon(upload.stem.clone())),
        intact().find(|day| work.held.contains(&day.object.day)).map(|day| Job::Thaw { cold: Arc::clone(day), is_requested: true }),
        // A new leader learns from the store what its predecessor knew about damage.
        (can_list && work.listing.is_none()).then_some(Job::List { is_routine }),
        cold.days.values().find(|day| work.is_in_doubt(&day.object.stem)).cloned().map(Job::Read),
        due.find(|day| !day.may_match).map(|day| Job::Advance(day.day, day.version)),
        to_replace.or(given_up).filter(|_| may_write).cloned().map(Job::Replace),
        (may_write && !stems.is_empty()).then_some(Job::Remove(stems)),
        // Recent days are queried most.
        intact().rfind(must_thaw).map(|day| Job::Thaw { cold: Arc::clone(day), is_requested: false }),
        to_cool.iter().find(|(day, _)| may_write && !work.held.contains(day)).map(|(day, version)| Job::Cool(*day, *version)),
        is_listing_due(&work, can_list && is_routine, now_ms).then_some(Job::List { is_routine }),
        to_read.min_by_key(|day| read_ms(&work, &day.object.stem)).cloned().map(Job::Read),
        intact().find(|day| may_write && to_rewrite.contains(&day.object.day)).cloned().map(Job::Rewrite),
    ];
    work.due_days =
        (to_cool.len() as u64, cold.days.values().filter(|day| must_thaw(day) || work.held.contains(&day.object.day)).count() as u64);
    // A job that has met damage is due again once the object has been read, and must keep its pause.
    if work.to_read.is_empty() {
        work.failures.retain(|kind, _| jobs.iter().flatten().any(|job| job.kind() == *kind));
    }
    jobs.into_iter().flatten().find(|job| work.failures.get(&job.kind()).is_none_or(|failure| failure.retry_at <= Instant::now()))
}

/// The unused objects that the next job removes.
fn to_remove(work: &mut WorkState, cold: &ColdState, is_due: impl Fn(Timestamp) -> bool) -> Vec<String> {
    let mut due: Vec<&String> = cold.garbage.iter().filter(|one| is_due(one.since_ms)).map(|one| &one.stem).collect();
    if !work.refused_removals.is_empty() {
        let listed: BTreeSet<&String> = due.iter().copied().collect();
        work.refused_removals.retain(|stem, _| listed.contains(stem));
        due.sort_by_key(|stem| work.refused_removals.get(*stem).copied());
    }
    due.into_iter().take(garbage::STEMS_MAX).cloned().collect()
}

/// Drops what concerns objects that are gone, a hold that is over, and times from before the clock stepped back.
fn forget_outdated(work: &mut WorkState, cold: &ColdState, now_ms: Timestamp, hold: Duration) {
    let stems: BTreeSet<&String> = cold.days.values().map(|day| &day.object.stem).collect();
    work.reads.retain(|stem, read| stems.contains(stem) && !is_ahead(read.at_ms, now_ms));
    let retained: BTreeSet<&String> = cold.retained().map(|day| &day.object.stem).collect();
    work.to_read.retain(|stem, reason| retained.contains(stem) || (stems.contains(stem) && *reason == ReadReason::Suspect));
    work.listing.take_if(|listing| is_ahead(listing.at_ms, now_ms));
    if is_ahead(work.verify_from_ms, now_ms) {
        work.verify_from_ms = 0;
    }
    // All days are held together, or the first days of a long import would cool while the last ones thaw.
    if work.held_at.take_if(|at| at.elapsed() >= hold).is_some() {
        work.held.clear();
    }
}

fn is_listing_due(work: &WorkState, is_daily: bool, now_ms: Timestamp) -> bool {
    let listed_ms = work.listing.as_ref().map_or(0, |listing| listing.at_ms);
    let is_recent = work.listing.as_ref().is_some_and(|listing| listing.is_routine && now_ms - listed_ms < DAY_MS);
    listed_ms < work.verify_from_ms || (is_daily && !is_recent)
}

fn is_read_due(work: &WorkState, stem: &str, now_ms: Timestamp) -> bool {
    let is_retry_due = work.reads.get(stem).is_some_and(|read| read.damage.is_some() && now_ms - read.at_ms >= read.pause_ms);
    read_ms(work, stem) < work.verify_from_ms || work.to_read.contains_key(stem) || is_retry_due
}

/// The time of the last read of an object, or 0.
fn read_ms(work: &WorkState, stem: &str) -> Timestamp {
    work.reads.get(stem).map_or(0, |read| read.at_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_day_is_both_old_and_recent_and_a_provisional_jump_moves_none() {
        let (now_ms, week_ms) = (Day(100).first_ms() + 2 * JUMP_MS, Some(7 * DAY_MS));
        let moving = |ages: Ages| [91, 92, 93, 99].map(|day| (Day(day).last_ms() < ages.cool_before_ms, ages.is_recent(Day(day))));
        let (cools, stays, thaws) = ((true, false), (false, false), (false, true));
        assert_eq!(moving(Ages::new(week_ms, now_ms, now_ms)), [cools, cools, thaws, thaws]);
        assert_eq!(moving(Ages::new(week_ms, now_ms, now_ms + 365 * DAY_MS)), [cools, cools, stays, stays]);
        assert_eq!(moving(Ages::new(week_ms, now_ms - 50 * DAY_MS, now_ms)), [stays, stays, thaws, thaws]);
        let small_step_ms = Day(100).first_ms() - JUMP_MS / 2;
        assert_eq!(moving(Ages::new(week_ms, small_step_ms, small_step_ms)), [cools, stays, thaws, thaws]);
        assert_eq!(moving(Ages::new(None, now_ms, now_ms)), [thaws; 4]);
    }
}
