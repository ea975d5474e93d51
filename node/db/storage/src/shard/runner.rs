//! What a replica does while it leads: gathers parts of many requests into entries, stamps and proposes them, and keeps the shard's
//! log supplied with its map, its limits and the time.
//!
//! With fewer than two own entries in flight, the queue is proposed at once, unless all its parts wait for a batch (`invariants.md` C16).
//! Otherwise it gathers until one commits or a full entry is there. Imports have at most one entry in flight, proposed only while no live
//! write is due.

mod batching;
mod eviction;
mod expiry;
mod maintenance;
mod part;
mod queue;
mod settings;

pub use batching::{BATCH_PERIOD, BatchWait};
pub use part::{Lookup, Outcome, QueuedWrite};
pub use queue::{WriteQueue, WriteReceipt};

use super::allowance::{Allowance, NewPart};
use super::desk;
use super::registry::LocalShard;
use crate::shard::twin::Twin;
use base::memory::HeadRoom;
use bytes::Bytes;
use cluster::disk::DiskState;
use cluster::time::{ClusterTime, NoTime, Stamp};
use cluster::view::MetaView;
use eviction::EarlyEviction;
use futures::StreamExt;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use meta::clock::is_ahead;
use model::limits::ENTRY_BYTES_TARGET;
use model::seal::Seal;
use queue::{PartReply, Waiting};
use raft::ProposeError;
use std::sync::Arc;
use std::time::Duration;
use tsdb::entry::{Continuing, Origin, RulesVersion};
use tsdb::resolve::{Admission, EntryBuilder, NewSeries, PartError, PartInput};
use tsdb::store::Day;
use tsdb::verdict::{ApplyResponse, SeriesLimit};

/// Twice the interval at which nodes report their time to the meta group.
const CONFIRMATION_AGE_MS_MAX: i64 = 120_000;

/// Own entries in flight beyond which parts are gathered.
const IN_FLIGHT_EAGER: usize = 2;
/// Own entries in flight at most.
const IN_FLIGHT_MAX: usize = 8;
/// How long an entry may take while the disk is full until its senders are told that its outcome is not known: it may commit only when there is
/// room again.
const HELD_UP_MAX: Duration = Duration::from_secs(1);
/// How often a leader looks whether its shard needs an entry of its own: map, limits, time, eviction.
const UPKEEP: Duration = Duration::from_millis(500);
/// The same while the group hibernates. A write does not wait for it, because settings are checked before each entry.
const UPKEEP_ASLEEP: Duration = Duration::from_secs(3);

/// An entry on its way.
struct Proposed {
    replies: Vec<PartReply>,
    /// For which room was taken.
    new_series: NewSeries,
}

type Completion = (Proposed, Result<Bytes, ProposeError>);

/// The task that feeds one replica's log while it leads.
pub struct Runner {
    local: Arc<LocalShard>,
    time: Arc<ClusterTime>,
    meta: MetaView,
    /// While the disk has too little room, proposals are refused before anything is written.
    disk: Arc<DiskState>,
    /// Memory for more series.
    head_room: Arc<HeadRoom>,
    /// Knows whether the workspace's key is here, and how large the head may get without.
    keyless: (Seal, u64),
    stamp: Option<(u64, Stamp)>,
    eviction: EarlyEviction,
    /// How long expired cold days can return.
    cold_grace: Duration,
}

impl std::fmt::Debug for Runner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Runner").field("shard", &self.local.id).finish_non_exhaustive()
    }
}

impl Runner {
    /// Prepares the task of `local`.
    #[must_use]
    pub fn new(local: Arc<LocalShard>, time: Arc<ClusterTime>, meta: MetaView, disk: Arc<DiskState>) -> Self {
        let (keyless, eviction) = ((Seal::identity(), u64::MAX), EarlyEviction::default());
        Self { local, time, meta, disk, head_room: Arc::default(), keyless, stamp: None, eviction, cold_grace: Duration::ZERO }
    }

    /// Refuses parts with series that the head does not hold, as overload, while nothing of `head_room` is left. A workspace can
    /// still use the room that is reserved for it.
    #[must_use]
    pub fn with_new_series_in(self, head_room: Arc<HeadRoom>) -> Self {
        Self { head_room, ..self }
    }

    /// Refuses all parts while the workspace's key is missing here and the head takes `bytes_max`: nothing of it can go to disk, and other
    /// workspaces need the memory.
    #[must_use]
    pub fn without_key_up_to(self, seal: Seal, bytes_max: u64) -> Self {
        Self { keyless: (seal, bytes_max), ..self }
    }

    /// Runs until dropped; then parts still waiting are refused, those in flight stay unknown.
    pub async fn run(mut self) {
        let _close = [CloseOnDrop(self.local.queue.clone()), CloseOnDrop(self.local.imports.clone())];
        let mut import: FuturesUnordered<BoxFuture<'static, Completion>> = FuturesUnordered::new();
        let mut in_flight: FuturesUnordered<BoxFuture<'static, Completion>> = FuturesUnordered::new();
        // At most one entry of the shard's own. Meanwhile no parts are resolved: it may end series that they would name.
        let mut own: FuturesUnordered<BoxFuture<'static, bool>> = FuturesUnordered::new();
        let mut upkeep = base::ticks::interval(UPKEEP);
        loop {
            let full = self.local.queue.waiting_bytes() >= ENTRY_BYTES_TARGET;
            let has_place = in_flight.len() < IN_FLIGHT_EAGER || (full && in_flight.len() < IN_FLIGHT_MAX);
            let has_parts = !self.local.queue.is_empty();
            let held_until = self.local.queue.held_until();
            let has_live = has_parts && held_until.is_none();
            let may_import = !has_live && import.is_empty() && !self.local.imports.is_empty();
            if own.is_empty() && ((has_place && has_live) || may_import) {
                // A sender never retries a refused sample, so none is validated by settings that this node knows to be outdated.
                if self.due_settings().is_none() {
                    if has_live {
                        in_flight.extend(self.propose_waiting());
                    } else {
                        import.extend(self.propose_import());
                    }
                } else if let Some(entry) = self.propose_due() {
                    own.push(entry);
                } else {
                    self.refuse_for_settings();
                }
                continue;
            }
            self.refuse_if_full();
            tokio::select! {
                // A proposal reaches the log when it is first polled, so live writes are polled before imports.
                biased;
                // A new shard takes no samples until it has its map, so that does not wait for another round.
                Some(is_applied) = own.next(), if !own.is_empty() => {
                    if is_applied && !self.local.shard.has_map() {
                        own.extend(self.propose_due());
                    } else if !is_applied && self.due_settings().is_some() {
                        self.refuse_for_settings();
                    }
                }
                _ = upkeep.tick() => {
                    self.local.shard.sweep_unmatched(self.time.latest());
                    self.local.queue.allow_for_syncs(self.local.group.sync_allowance());
                    if own.is_empty() {
                        own.extend(self.propose_due());
                    }
                    if own.is_empty() && self.local.group.is_asleep() {
                        upkeep.reset_at(base::ticks::next(UPKEEP) + (UPKEEP_ASLEEP - UPKEEP));
                    }
                }
                Some((entry, result)) = in_flight.next(), if !in_flight.is_empty() => self.complete(entry, result),
                Some((entry, result)) = import.next(), if !import.is_empty() => self.complete(entry, result),
                // The other requests that are ready add their parts first.
                () = self.local.queue.arrived() => tokio::task::yield_now().await,
                () = self.local.imports.arrived() => {}
                Some(()) = OptionFuture::from(held_until.map(tokio::time::sleep_until)) => {}
            }
        }
    }

    fn complete(&self, entry: Proposed, result: Result<Bytes, ProposeError>) {
        for day in answer(entry, result, &self.head_room, &self.local.allowance) {
            self.local.cold.request_thaw(day);
        }
    }

    /// The time for the next entry, or why there is none.
    fn stamp(&mut self, term: u64) -> Result<i64, NoTime> {
        let estimate = self.time.now()?;
        let at = self.time.clock().monotonic();
        // After the clocks have gone back, only the time in the log counts, which a `StepBack` entry lowers.
        if self.stamp.as_ref().is_none_or(|(t, stamp)| *t != term || is_ahead(stamp.previous_ms(), estimate)) {
            self.stamp = Some((term, Stamp::elected(self.local.shard.time_ms(), at)));
        }
        let confirmed = self.reachable_ms();
        self.stamp.as_mut().map_or(Ok(estimate), |(_, stamp)| stamp.next(estimate, at, confirmed))
    }

    /// Returns the time to which entries may jump. The confirmed time can be a minute old. A new workspace that began there would catch up
    /// faster than real time, and an HA replica would lose its election early.
    fn reachable_ms(&self) -> Option<i64> {
        let confirmed_ms = self.meta.confirmed_ms()?;
        let created_ms = self.meta.workspace(self.local.workspace.as_str()).map(|workspace| workspace.record.created_ms);
        created_ms.filter(|created_ms| (0..=CONFIRMATION_AGE_MS_MAX).contains(&(created_ms - confirmed_ms))).or(Some(confirmed_ms))
    }

    fn may_lead(&self) -> Result<u64, Outcome> {
        let status = self.local.group.status();
        if !status.is_leader {
            return Err(Outcome::NotLeader(status.leader.map(|(_, store)| store)));
        }
        if self.disk.is_full() {
            return Err(Outcome::Unavailable("too little free disk space".to_owned()));
        }
        if !self.local.shard.has_map() {
            return Err(Outcome::Unavailable("the shard has no map yet".to_owned()));
        }
        let (seal, bytes_max) = &self.keyless;
        if !seal.serves_workspace(&self.local.workspace) && self.local.shard.head_bytes() >= *bytes_max {
            return Err(Outcome::Unavailable("the workspace's key is missing, and the memory for unflushed samples is full".to_owned()));
        }
        Ok(status.term)
    }

    /// On a full disk nothing waits behind entries that may not commit before there is room again.
    fn refuse_if_full(&self) {
        if self.disk.is_full()
            && !self.local.queue.is_empty()
            && let Err(outcome) = self.may_lead()
        {
            self.local.queue.refuse_all(&outcome);
        }
    }

    /// The term and the time for an entry with samples, or why none can be proposed.
    fn term_and_time(&mut self) -> Result<(u64, i64), Outcome> {
        let term = self.may_lead()?;
        Ok((term, self.stamp(term).map_err(|e| Outcome::Unavailable(e.to_string()))?))
    }

    fn propose_import(&mut self) -> Option<BoxFuture<'static, Completion>> {
        let (term, time_ms) = self.term_and_time().inspect_err(|outcome| self.local.imports.refuse_all(outcome)).ok()?;
        let Waiting { part, reply, .. } = self.local.imports.take_one()?;
        let has_quota = !part.is_restore && self.local.shard.rules_version() >= RulesVersion::V3;
        let payload = match self.meta.workspace(self.local.workspace.as_str()).filter(|_| has_quota) {
            Some(workspace) => {
                let mut quota = settings::import_quota(&workspace.record, part.generation);
                if part.is_backlog && self.local.allowance.refuses_backlog_series() {
                    quota.share = 0;
                }
                tsdb::entry::limited_import(time_ms, part.batch_id, part.generation, quota, &part.rows)
            }
            None => tsdb::entry::import(time_ms, part.batch_id, part.generation, &part.rows),
        };
        Some(self.propose(Proposed { replies: vec![reply], new_series: NewSeries::default() }, payload, term))
    }

    fn propose_waiting(&mut self) -> Option<BoxFuture<'static, Completion>> {
        let (term, time_ms) = match self.term_and_time() {
            Ok(ready) => ready,
            Err(outcome) => {
                self.local.queue.refuse_all(&outcome);
                return None;
            }
        };
        let mut builder = EntryBuilder::new(time_ms, term);
        let (mut replies, mut new_series) = (Vec::new(), NewSeries::default());
        // The entry time of a new shard can lag behind the samples that it gets.
        let now_ms = time_ms.max(self.time.latest());
        let moving_series = self.local.moving_series(now_ms);
        let meta = self.meta.get();
        let counts_pairs_once = meta.workspaces.get(self.local.workspace.as_str()).is_some_and(|record| meta.counts_pairs_once(record));
        for Waiting { part, lookup, reply, .. } in self.local.queue.take() {
            // A series that was evicted after the lookup would be taken for a new one. The router repeats the part.
            if lookup.as_ref().is_some_and(|lookup| lookup.early_evictions != self.local.shard.early_evictions()) {
                reply.send(Outcome::Overloaded);
                continue;
            }
            let continuing = Continuing { ordinals: lookup.map(|lookup| lookup.continuing).unwrap_or_default(), moving_series };
            let is_scrape = part.is_scrape && self.local.shard.rules_version() >= RulesVersion::V3;
            let origin = part.twin.as_deref().map_or(if is_scrape { Origin::Scrape } else { Origin::RemoteWrite }, Twin::origin);
            let input = PartInput { batch_id: part.batch_id, generation: part.generation, origin, rows: &part.rows };
            if self.local.shard.postpones(now_ms, input) {
                reply.send(Outcome::Unavailable("the elected HA replica has not sent this backlog yet".to_owned()));
                continue;
            }
            self.eviction.note_write(&part.rows, now_ms);
            let is_rule_output = part.is_rule_output;
            let options = tsdb::resolve::PartOptions { continuing, is_backlog: part.is_backlog, counts_pairs_once };
            let added = builder.add_part_with(&self.local.shard, input, &options, |new, rows| {
                self.admit(NewPart { new, rows, is_rule_output }, now_ms, &mut new_series)
            });
            match added {
                Ok(()) => replies.push(reply),
                Err(PartError::NeedsLabels) => {
                    reply.send(Outcome::NeedsLabels);
                }
                Err(PartError::NewSeries) => {
                    reply.send(Outcome::Overloaded);
                }
                Err(e @ PartError::Malformed(_)) => {
                    reply.send(Outcome::Unavailable(e.to_string()));
                }
            }
        }
        if replies.is_empty() {
            return None;
        }
        Some(self.propose(Proposed { replies, new_series }, builder.finish(), term))
    }

    /// Decides about the new series of a part. Those that it admits take room, and are added to `admitted`.
    fn admit(&self, part: NewPart<'_>, now_ms: i64, admitted: &mut NewSeries) -> Admission {
        let LocalShard { shard, allowance, workspace, .. } = &*self.local;
        let awaits_budgets = || self.meta.workspace(workspace.as_str()).is_some_and(|of| desk::awaits_budgets(shard, &of.record, now_ms));
        let admission = if shard.rules_version() < RulesVersion::V3 {
            if self.head_room.is_left() { Admission::Admit } else { Admission::Defer }
        } else if !self.local.is_recovered() || (part.new.count > 0 && awaits_budgets()) {
            // Until the log is replayed, the head lacks existing series and their memory.
            Admission::Defer
        } else {
            self.name_fullest_node(allowance.admit(shard, part, now_ms, self.head_room.is_left()))
        };
        let taken = match &admission {
            Admission::Admit => part.new,
            Admission::Reject(rejection) => part.only(|row| rejection.spared.contains(&row.fp128)),
            Admission::Defer => NewSeries::default(),
        };
        self.head_room.take(taken.count + taken.continuing);
        admitted.count += taken.count;
        admitted.bytes += taken.bytes;
        admission
    }

    /// The replica with the least room limits the shard, and its node may be smaller than the others.
    fn name_fullest_node(&self, mut admission: Admission) -> Admission {
        if let Admission::Reject(rejection) = &mut admission
            && let Some(store) = self.meta.get().stores.get(&self.local.allowance.fullest_store())
        {
            rejection.growth = format!("The node with the least room is {:?}. {}", store.report.name, rejection.growth);
        }
        admission
    }

    fn propose(&self, mut entry: Proposed, payload: Bytes, term: u64) -> BoxFuture<'static, Completion> {
        let (group, disk) = (self.local.group.clone(), Arc::clone(&self.disk));
        Box::pin(async move {
            let mut proposed = std::pin::pin!(group.propose(payload, Some(term)));
            let result = tokio::select! {
                result = &mut proposed => result,
                () = held_up(&disk) => {
                    for reply in entry.replies.drain(..) {
                        reply.send(Outcome::Unknown);
                    }
                    proposed.await
                }
            };
            (entry, result)
        })
    }

    /// Tells the waiting parts to come again, because the settings that they must be validated by could not be applied.
    fn refuse_for_settings(&self) {
        let outdated = || Outcome::Unavailable("the shard has not applied the workspace's settings yet".to_owned());
        let outcome = self.may_lead().err().unwrap_or_else(outdated);
        self.local.queue.refuse_all(&outcome);
        self.local.imports.refuse_all(&outcome);
    }
}

/// Returns once an entry has been under way for long and the disk is full.
async fn held_up(disk: &DiskState) {
    loop {
        tokio::time::sleep(HELD_UP_MAX).await;
        if disk.is_full() {
            return;
        }
    }
}

struct CloseOnDrop(WriteQueue);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
        self.0.refuse_all(&Outcome::Unavailable("the replica is closing".to_owned()));
    }
}

/// Answers the parts of an entry, and returns the cold days that they need.
fn answer(
    Proposed { replies, new_series }: Proposed,
    result: Result<Bytes, ProposeError>,
    head_room: &HeadRoom,
    allowance: &Allowance,
) -> Vec<Day> {
    let response = match result {
        Ok(bytes) => ApplyResponse::decode(&bytes).map_err(|e| {
            tracing::error!(error = %e, "this binary cannot decode a shard's response");
            Outcome::Unknown
        }),
        Err(ProposeError::NotLeader { leader }) => Err(Outcome::NotLeader(leader.map(|(_, store)| store))),
        Err(ProposeError::Overloaded) => Err(Outcome::Overloaded),
        Err(e @ (ProposeError::TooLarge { .. } | ProposeError::Stopped)) => Err(Outcome::Unavailable(e.to_string())),
        Err(ProposeError::Unknown) => Err(Outcome::Unknown),
    };
    match response {
        Ok(response) => {
            let excess = response.parts.iter().filter_map(|verdict| verdict.excess.as_ref());
            // Series that were rejected for lack of memory took no room.
            let excess = excess.filter(|excess| excess.kind != SeriesLimit::Memory);
            if let refused @ 1.. = new_series.count.min(excess.map(|excess| excess.ordinals.len() as u64).sum()) {
                head_room.put_back(refused);
                allowance.refund(new_series.bytes * refused / new_series.count);
            }
            let cold_days = response.parts.iter().filter_map(|verdict| verdict.cold_day).collect();
            let mut verdicts = response.parts.into_iter();
            for reply in replies {
                reply.send(verdicts.next().map_or(Outcome::Unknown, Outcome::Applied));
            }
            cold_days
        }
        Err(outcome) => {
            for reply in replies {
                reply.send(outcome.clone());
            }
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests;
