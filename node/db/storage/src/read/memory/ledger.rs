//! Decides which reader gets memory. Has no locks, clocks or I/O, so that a model can drive it.
//!
//! A reader waits only while it holds nothing on this node. One that cannot grow is aborted. The oldest reader waits only for memory
//! that is being released, because it aborts younger ones. `docs/internals/queries.md` shows why this cannot deadlock.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

/// The reserve is one part in this many of the budget.
const RESERVE_DIVISOR: u64 = 9;

/// The age of a request, which is the same on all nodes and never decreases. The lower ticket is the older one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    /// Cluster time of its arrival, or earlier if it goes before others.
    pub arrived_ms: i64,
    /// The store that received it.
    pub store: u64,
    /// Distinguishes the requests of one store.
    pub sequence: u64,
    /// Whether it evaluates a rule.
    pub is_rule: bool,
    /// Whether it may read from the cold store. Always false in the ledger, because it is no part of the age.
    pub may_download: bool,
}

/// Identifies a claim. Several claims can have one ticket.
pub(super) type Key = (Ticket, u64);

/// The sizes of the two parts of the budget, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Capacity {
    /// For all readers.
    pub(super) general: u64,
    /// For rules and small readers.
    reserve: u64,
}

impl Capacity {
    pub(super) fn of(budget_bytes: u64) -> Self {
        let reserve = budget_bytes / RESERVE_DIVISOR;
        Self { general: budget_bytes - reserve, reserve }
    }

    /// Returns how much one claim may take of the reserve, and how full it may make the reserve.
    pub(super) fn of_reserve(self, is_rule: bool) -> (u64, u64) {
        if is_rule { (self.reserve / 2, self.reserve) } else { (self.reserve / 8, self.reserve / 2) }
    }

    /// Returns what the next attempt starts with, after a claim could not grow to `bytes`.
    pub(super) fn after_refusal(self, bytes: u64) -> u64 {
        (bytes + bytes.min(self.general / 8)).min(self.general)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Holds nothing yet.
    Waiting,
    /// Can grow, and can be aborted.
    Running,
    /// Is about to release its memory.
    Aborted,
    /// Holds a response. It never waits for memory, and cannot be aborted.
    Pinned,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    /// What it holds or waits for.
    bytes: u64,
    state: State,
    is_in_reserve: bool,
}

impl Entry {
    fn general_bytes(&self) -> u64 {
        if self.state == State::Waiting || self.is_in_reserve { 0 } else { self.bytes }
    }

    fn reserve_bytes(&self) -> u64 {
        if self.is_in_reserve { self.bytes } else { 0 }
    }
}

/// What the owner of a claim must learn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// It has the memory that it waited for.
    Granted,
    /// An older reader needs its memory.
    Preempted,
}

/// The claims of one node. Call [`Ledger::schedule`] after each change.
#[derive(Debug)]
pub(super) struct Ledger {
    capacity: Capacity,
    entries: BTreeMap<Key, Entry>,
    general_bytes: u64,
    reserve_bytes: u64,
    waiting: usize,
    next_id: u64,
    /// The part of the general pool that other work of the node holds for the moment.
    lent_bytes: u64,
    is_node_full: bool,
}

impl Ledger {
    pub(super) fn new(capacity: Capacity) -> Self {
        Self {
            capacity,
            entries: BTreeMap::new(),
            general_bytes: 0,
            reserve_bytes: 0,
            waiting: 0,
            next_id: 0,
            lent_bytes: 0,
            is_node_full: false,
        }
    }

    pub(super) fn capacity(&self) -> Capacity {
        self.capacity
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.general_bytes + self.reserve_bytes
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Adds a claim that waits for `bytes`. A claim for nothing runs at once.
    pub(super) fn enter(&mut self, ticket: Ticket, bytes: u64) -> Key {
        let key = (ticket, self.next_id);
        self.next_id += 1;
        let state = if bytes == 0 { State::Running } else { State::Waiting };
        self.put(key, Entry { bytes: bytes.min(self.capacity.general), state, is_in_reserve: bytes == 0 });
        key
    }

    /// Removes a claim and frees its memory.
    pub(super) fn leave(&mut self, key: Key) {
        if let Some(entry) = self.entries.remove(&key) {
            self.general_bytes -= entry.general_bytes();
            self.reserve_bytes -= entry.reserve_bytes();
            self.waiting -= usize::from(entry.state == State::Waiting);
        }
    }

    /// Raises a claim to `bytes`. Returns false, and changes nothing, if it may not have that much now.
    pub(super) fn grow(&mut self, key: Key, bytes: u64) -> bool {
        match self.entries.get(&key).map(|entry| entry.state) {
            Some(State::Running) => self.try_run(key, bytes),
            Some(State::Pinned) => {
                self.pin(key, bytes);
                true
            }
            Some(State::Waiting | State::Aborted) | None => false,
        }
    }

    /// Notes that a claim is about to release its memory.
    pub(super) fn abort(&mut self, key: Key) {
        if let Some(entry) = self.entries.get_mut(&key).filter(|entry| entry.state == State::Running) {
            entry.state = State::Aborted;
        }
    }

    /// Sets a claim to `bytes` that are already allocated, whether or not they fit.
    pub(super) fn pin(&mut self, key: Key, bytes: u64) {
        let is_in_reserve = self.fits_reserve(key, bytes);
        self.put(key, Entry { bytes, state: State::Pinned, is_in_reserve });
    }

    /// Closes or opens the general pool. While it is closed, aborts and returns its largest running claim.
    pub(super) fn set_node_full(&mut self, is_full: bool) -> Option<Key> {
        self.is_node_full = is_full;
        let running = self.entries.iter().filter(|(_, entry)| is_full && entry.state == State::Running && entry.general_bytes() > 0);
        let victim = *running.max_by_key(|(_, entry)| entry.bytes)?.0;
        self.abort(victim);
        Some(victim)
    }

    /// Sets the budget, and how much of it is available now. The reserve stays. If that is less than before, or some of it is lent, aborts
    /// and returns the youngest claims that do not fit.
    pub(super) fn resize(&mut self, budget_bytes: u64, available_bytes: u64) -> Vec<Key> {
        let general = budget_bytes.saturating_sub(self.capacity.reserve);
        let has_shrunk = general < std::mem::replace(&mut self.capacity.general, general);
        self.lent_bytes = (budget_bytes - available_bytes).min(general);
        self.entries.values_mut().filter(|entry| entry.state == State::Waiting).for_each(|entry| entry.bytes = entry.bytes.min(general));
        let victims = if has_shrunk || self.lent_bytes > 0 { self.victims_for(0, None).0 } else { Vec::new() };
        victims.iter().for_each(|victim| self.abort(*victim));
        victims
    }

    /// Grants memory to waiting claims, oldest first, and preempts younger claims for the oldest.
    pub(super) fn schedule(&mut self) -> Vec<(Key, Event)> {
        let mut events = Vec::new();
        if self.waiting == 0 {
            return events;
        }
        let waiters = self.entries.iter().filter(|(_, entry)| entry.state == State::Waiting);
        let waiters: Vec<(Key, u64)> = waiters.map(|(key, entry)| (*key, entry.bytes)).collect();
        let mut is_head = true;
        for (key, bytes) in waiters {
            if (is_head || self.fits_reserve(key, bytes)) && self.try_run(key, bytes) {
                events.push((key, Event::Granted));
            } else if std::mem::take(&mut is_head) {
                events.extend(self.preempt_for(key, bytes).into_iter().map(|victim| (victim, Event::Preempted)));
            }
        }
        events
    }

    fn put(&mut self, key: Key, entry: Entry) {
        self.leave(key);
        self.general_bytes += entry.general_bytes();
        self.reserve_bytes += entry.reserve_bytes();
        self.waiting += usize::from(entry.state == State::Waiting);
        self.entries.insert(key, entry);
    }

    fn try_run(&mut self, key: Key, bytes: u64) -> bool {
        let is_in_reserve = self.fits_reserve(key, bytes);
        let fits = is_in_reserve || self.fits_general(key, bytes);
        if fits {
            self.put(key, Entry { bytes, state: State::Running, is_in_reserve });
        }
        fits
    }

    fn fits_reserve(&self, key: Key, bytes: u64) -> bool {
        let (claim_max, total_max) = self.capacity.of_reserve(key.0.is_rule);
        let own = self.entries.get(&key).map_or(0, Entry::reserve_bytes);
        bytes <= claim_max && self.reserve_bytes - own + bytes <= total_max
    }

    fn fits_general(&self, key: Key, bytes: u64) -> bool {
        let total = self.general_bytes - self.entries.get(&key).map_or(0, Entry::general_bytes) + bytes;
        let mut older = self.older_than(key.0);
        let is_allowed = match older.next() {
            None => true,
            // Nobody overtakes an older waiter. Half of the pool is kept for the oldest, so that it rarely restarts.
            Some(oldest) => {
                let is_overtaking = oldest.state == State::Waiting || older.any(|entry| entry.state == State::Waiting);
                !is_overtaking && total - oldest.general_bytes() <= self.capacity.general / 2
            }
        };
        is_allowed && total + self.lent_bytes <= self.capacity.general && !self.is_node_full
    }

    /// Returns the claims of older requests that compete for the general pool, oldest first.
    fn older_than(&self, ticket: Ticket) -> impl Iterator<Item = &Entry> {
        let competes = |entry: &&Entry| entry.state == State::Waiting || (entry.state == State::Running && !entry.is_in_reserve);
        self.entries.range(..(ticket, 0)).map(|(_, entry)| entry).filter(competes)
    }

    /// Aborts the youngest claims for a waiter, if no older request competes and if that frees enough.
    fn preempt_for(&mut self, key: Key, bytes: u64) -> Vec<Key> {
        if self.older_than(key.0).next().is_some() {
            return Vec::new();
        }
        let (victims, missing_bytes) = self.victims_for(bytes, Some(key.0));
        if missing_bytes > 0 {
            return Vec::new();
        }
        victims.iter().for_each(|victim| self.abort(*victim));
        victims
    }

    /// Returns the youngest claims whose end makes room for `bytes`, and what is still missing then. All are younger than `ticket`.
    fn victims_for(&self, bytes: u64, ticket: Option<Ticket>) -> (Vec<Key>, u64) {
        let releasing: u64 = self.entries.values().filter(|entry| entry.state == State::Aborted).map(Entry::general_bytes).sum();
        let mut missing = (self.general_bytes - releasing + self.lent_bytes + bytes).saturating_sub(self.capacity.general);
        let mut victims = Vec::new();
        for (younger, entry) in self.entries.iter().rev().take_while(|(other, _)| Some(other.0) > ticket) {
            if missing > 0 && entry.state == State::Running && entry.general_bytes() > 0 {
                missing = missing.saturating_sub(entry.bytes);
                victims.push(*younger);
            }
        }
        (victims, missing)
    }
}
