//! The state of a pool, and its decisions: which claim goes next, and which is refused.

use super::{Account, Traffic};
use model::planted::{self, Bug};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// An upload has stalled if it takes this long for [`PROGRESS_BYTES`].
pub(super) const STALL: Duration = Duration::from_secs(2);
const PROGRESS_BYTES: usize = 64 << 10;
/// What a waiting claim counts at least against the bound of the queue, for the buffers of its connection.
pub(super) const WAITER_BYTES: usize = 32 << 10;
/// The queue is bounded by the size of the pool, or by this if it is more.
pub(super) const QUEUE_BYTES_MIN: usize = 16 << 20;

/// The result of a claim's last request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    Granted,
    Waiting,
    /// Final. The claim keeps its memory until it is closed.
    Refused,
}

#[derive(Debug)]
struct Entry {
    account: Account,
    bytes: usize,
    standing: Standing,
    /// The total that it waits for.
    wanted_bytes: usize,
    /// What it counts against the bound of the queue while it waits.
    queued_bytes: usize,
    is_uploading: bool,
    /// `None` after a wait for memory, which is not the sender's fault.
    progress: Option<UploadProgress>,
    signal: Arc<Notify>,
}

#[derive(Clone, Copy, Debug)]
struct UploadProgress {
    at: Instant,
    received_bytes: usize,
}

/// The waiting claims of one account. The oldest goes first, so a request that has begun finishes before another begins.
#[derive(Debug, Default)]
struct AccountQueue {
    ids: BTreeSet<u64>,
    bytes: usize,
}

/// The first waiting claim of an account.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    id: u64,
    account: Account,
    wanted_bytes: usize,
    more_bytes: usize,
    account_bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    size_bytes: usize,
    /// Of all claims but `overdrawn`.
    used_bytes: usize,
    /// The claim that exceeds the pool.
    overdrawn: Option<u64>,
    /// The accounts that were served last from the queue. They lose ties, so equal accounts take turns.
    last_pooled: Option<Account>,
    last_overdrawn: Option<Account>,
    opened: u64,
    entries: BTreeMap<u64, Entry>,
    held: BTreeMap<Account, usize>,
    queues: BTreeMap<Account, AccountQueue>,
}

impl Ledger {
    pub(super) fn new(size_bytes: usize) -> Self {
        Self { size_bytes, ..Self::default() }
    }

    pub(super) fn open(&mut self, account: Account, signal: Arc<Notify>) -> u64 {
        self.opened += 1;
        let standing = Standing::Granted;
        let entry = Entry { account, bytes: 0, standing, wanted_bytes: 0, queued_bytes: 0, is_uploading: false, progress: None, signal };
        self.entries.insert(self.opened, entry);
        self.opened
    }

    pub(super) fn close(&mut self, id: u64) {
        self.end_wait(id, Standing::Refused);
        self.set_bytes(id, 0);
        self.overdrawn.take_if(|holder| *holder == id);
        self.entries.remove(&id);
        self.serve();
    }

    pub(super) fn standing(&self, id: u64) -> Standing {
        self.entries.get(&id).map_or(Standing::Refused, |entry| entry.standing)
    }

    pub(super) fn bytes(&self, id: u64) -> usize {
        self.entries.get(&id).map_or(0, |entry| entry.bytes)
    }

    /// Asks for `bytes` in total.
    pub(super) fn request(&mut self, id: u64, bytes: usize, queued_bytes: usize) -> Standing {
        let Some(entry) = self.entries.get_mut(&id) else { return Standing::Refused };
        if entry.standing != Standing::Granted || bytes <= entry.bytes {
            return entry.standing;
        }
        if self.overdrawn == Some(id) || (self.queues.is_empty() && self.used_bytes + bytes - entry.bytes <= self.size_bytes) {
            self.set_bytes(id, bytes);
            return Standing::Granted;
        }
        entry.standing = Standing::Waiting;
        entry.wanted_bytes = bytes;
        entry.queued_bytes = queued_bytes.max(WAITER_BYTES);
        let queue = self.queues.entry(entry.account).or_default();
        queue.ids.insert(id);
        queue.bytes += entry.queued_bytes;
        self.serve();
        self.trim_queues();
        if let Some(entry) = self.entries.get_mut(&id).filter(|entry| entry.standing == Standing::Waiting) {
            entry.progress = None;
        }
        self.standing(id)
    }

    pub(super) fn shrink(&mut self, id: u64, bytes: usize) {
        let Some(bytes) = self.entries.get(&id).map(|entry| entry.bytes.min(bytes)) else { return };
        self.set_bytes(id, bytes);
        if self.overdrawn == Some(id) && self.used_bytes + bytes <= self.size_bytes {
            self.overdrawn = None;
            self.used_bytes += bytes;
        }
        self.serve();
    }

    /// Refuses a claim if it still waits.
    pub(super) fn give_up(&mut self, id: u64) {
        self.end_wait(id, Standing::Refused);
        self.serve();
    }

    pub(super) fn note_upload(&mut self, id: u64, received_bytes: usize, now: Instant) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        entry.is_uploading = true;
        if entry.progress.is_none_or(|progress| received_bytes >= progress.received_bytes + PROGRESS_BYTES) {
            entry.progress = Some(UploadProgress { at: now, received_bytes });
        }
    }

    pub(super) fn end_upload(&mut self, id: u64) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.is_uploading = false;
            entry.progress = None;
        }
    }

    /// Cancels claims for the waiting claim `id`, if it is the first of its account.
    pub(super) fn reclaim(&mut self, id: u64, now: Instant) {
        let Some(waiter) = self.candidates().find(|candidate| candidate.id == id) else { return };
        let has_stalled = |entry: &Entry| entry.bytes > 0 && entry.progress.is_some_and(|progress| now >= progress.at + STALL);
        let stalled: Vec<u64> = self.entries.iter().filter(|(_, entry)| has_stalled(entry)).map(|(id, _)| *id).collect();
        stalled.into_iter().for_each(|id| self.refuse(id));
        if waiter.wanted_bytes <= self.size_bytes {
            self.heavier_claims(waiter).into_iter().for_each(|id| self.refuse(id));
        }
        self.serve();
    }

    /// Returns the claims whose end lets `waiter` fit: the newest that can be cancelled, of the accounts that hold more than its own will.
    fn heavier_claims(&self, waiter: Candidate) -> Vec<u64> {
        let mut missing_bytes = (self.used_bytes + waiter.more_bytes).saturating_sub(self.size_bytes);
        let mut held = self.held.clone();
        let mut cancellable = Vec::new();
        for (id, entry) in self.entries.iter().filter(|(id, entry)| entry.bytes > 0 && self.overdrawn != Some(**id)) {
            if entry.standing == Standing::Refused {
                missing_bytes = missing_bytes.saturating_sub(entry.bytes);
                held.entry(entry.account).and_modify(|bytes| *bytes -= entry.bytes);
            } else if entry.is_uploading || entry.standing == Standing::Waiting {
                cancellable.push((*id, entry));
            }
        }
        cancellable.sort_by_key(|(id, entry)| Reverse((held.get(&entry.account).copied(), *id)));
        let mut victims = Vec::new();
        for (id, entry) in cancellable {
            let account_bytes = held.entry(entry.account).or_default();
            if missing_bytes > 0 && *account_bytes > waiter.account_bytes + waiter.more_bytes {
                *account_bytes -= entry.bytes;
                missing_bytes = missing_bytes.saturating_sub(entry.bytes);
                victims.push(id);
            }
        }
        victims
    }

    /// Grants waiting claims until the next one has to wait.
    fn serve(&mut self) {
        while !self.queues.is_empty() {
            let next = if let Some(next) = self.next_pooled() {
                self.last_pooled = Some(next.account);
                next
            } else if let Some(next) = self.next_overdrawn() {
                self.last_overdrawn = Some(next.account);
                self.used_bytes -= next.wanted_bytes - next.more_bytes;
                self.overdrawn = Some(next.id);
                next
            } else {
                return;
            };
            self.set_bytes(next.id, next.wanted_bytes);
            self.end_wait(next.id, Standing::Granted);
        }
    }

    fn next_pooled(&self) -> Option<Candidate> {
        let possible = self.candidates().filter(|candidate| candidate.wanted_bytes <= self.size_bytes);
        let next = possible.min_by_key(|one| (one.account_bytes + one.more_bytes, self.last_pooled == Some(one.account), one.id))?;
        let is_light = next.account_bytes + next.more_bytes <= self.size_bytes / 8;
        let reserve_bytes = if is_light { self.size_bytes / 4 } else { 0 };
        (self.used_bytes + next.more_bytes <= self.size_bytes + reserve_bytes).then_some(next)
    }

    fn next_overdrawn(&self) -> Option<Candidate> {
        if self.overdrawn.is_some() {
            return None;
        }
        let possible = self.candidates().filter(|candidate| candidate.account.traffic != Traffic::Imports);
        possible.min_by_key(|one| (self.last_overdrawn == Some(one.account), one.account_bytes, one.id))
    }

    fn candidates(&self) -> impl Iterator<Item = Candidate> {
        self.queues.iter().filter_map(|(account, queue)| {
            let id = *queue.ids.first()?;
            let Entry { bytes, wanted_bytes, .. } = *self.entries.get(&id)?;
            let account_bytes = self.held.get(account).copied().unwrap_or(0);
            Some(Candidate { id, account: *account, wanted_bytes, more_bytes: wanted_bytes - bytes, account_bytes })
        })
    }

    /// While too much waits, refuses the newest claim of the account with the longest queue.
    fn trim_queues(&mut self) {
        while self.queues.values().map(|queue| queue.bytes).sum::<usize>() > self.size_bytes.max(QUEUE_BYTES_MIN) {
            let longest = self.queues.values().max_by_key(|queue| (queue.bytes, queue.ids.last().copied()));
            let longest =
                if planted::is(Bug::ShortestQueueRefused) { self.queues.values().min_by_key(|queue| queue.bytes) } else { longest };
            let Some(id) = longest.and_then(|queue| queue.ids.last().copied()) else { return };
            self.give_up(id);
        }
    }

    fn refuse(&mut self, id: u64) {
        self.end_wait(id, Standing::Refused);
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.standing = Standing::Refused;
            entry.signal.notify_one();
        }
    }

    /// Takes a claim out of the queue, if it waits, and wakes it.
    fn end_wait(&mut self, id: u64, standing: Standing) {
        let Some(entry) = self.entries.get_mut(&id).filter(|entry| entry.standing == Standing::Waiting) else { return };
        entry.standing = standing;
        entry.signal.notify_one();
        let Some(queue) = self.queues.get_mut(&entry.account) else { return };
        queue.ids.remove(&id);
        queue.bytes -= entry.queued_bytes;
        if queue.ids.is_empty() {
            self.queues.remove(&entry.account);
        }
    }

    fn set_bytes(&mut self, id: u64, bytes: usize) {
        let Some(entry) = self.entries.get_mut(&id).filter(|entry| entry.bytes != bytes) else { return };
        let before = std::mem::replace(&mut entry.bytes, bytes);
        if self.overdrawn != Some(id) {
            self.used_bytes = self.used_bytes + bytes - before;
        }
        let held = self.held.entry(entry.account).or_default();
        *held = *held + bytes - before;
        if *held == 0 {
            self.held.remove(&entry.account);
        }
    }

    /// Whether no trace of any claim is left.
    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.used_bytes == 0 && self.overdrawn.is_none() && self.entries.is_empty() && self.held.is_empty() && self.queues.is_empty()
    }
}
