//! How many queries run at once on a node, and how many of a workspace; the others wait, workspace by workspace in turn.
//!
//! Workspaces with waiting queries stand in a ring. A place that becomes free goes to the oldest query of the workspace whose turn
//! it is, which then goes to the end of the ring: one that sends a thousand queries does not keep another's one waiting for all of
//! them. One that runs as many as it may is passed over. How long a query may wait is its caller's to say; dropping the future leaves the
//! queue.
//!
//! Rules go before queries, until they hold half of the slots. While rules run on the node, queries leave a tenth of the slots to them.

use meta::state::WorkspaceRecord;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Queries of one workspace that may wait, per place that it has to run.
const WAITING_PER_WORKSPACE: usize = 10;
/// Queries of all workspaces that may wait, per place to run.
const WAITING_PER_PLACE: usize = 50;
/// One slot in this many is reserved for rules, rounded to the nearest.
const RESERVE_DIVISOR: usize = 10;
/// The reserve lasts this long after a rule has asked for a slot.
const RESERVE_LIFETIME: Duration = Duration::from_secs(600);
/// At most this many rules overtake one query that could have run.
const OVERTAKES_MAX: u32 = 8;

/// Why a query may not even wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooManyQueries {
    /// Its workspace has its fill of waiting queries.
    #[error("too many outstanding requests: {waiting_max} queries of this workspace are waiting")]
    Workspace {
        /// How many may wait.
        waiting_max: usize,
    },
    /// The node has.
    #[error("too many queries are waiting on this node ({waiting_max})")]
    Node {
        /// How many may wait.
        waiting_max: usize,
    },
}

/// A workspace that a query reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reads {
    /// Its id.
    pub workspace: Arc<str>,
    /// Queries that may read it at once; at least one may.
    pub running_max: usize,
}

impl Reads {
    /// A workspace and its quota of queries.
    #[must_use]
    pub fn of(workspace: &WorkspaceRecord) -> Self {
        let limit = workspace.quotas.max_query_concurrency.and_then(|limit| usize::try_from(limit).ok());
        Self { workspace: workspace.id.as_str().into(), running_max: limit.unwrap_or(usize::MAX) }
    }
}

/// The places for queries of a node; clones share them.
#[derive(Clone, Debug)]
pub struct QuerySlots {
    queue: Arc<Mutex<Queue>>,
}

/// After each release, no query waits that may run.
#[derive(Debug)]
struct Queue {
    /// Determines how many queries may wait.
    concurrency: usize,
    free: usize,
    /// Queries that read each workspace now.
    running: HashMap<Arc<str>, usize>,
    running_rules: usize,
    /// When a rule last asked for a slot.
    rule_arrived: Option<Instant>,
    /// The rules that wait, oldest first. The rule evaluator bounds them for each workspace.
    waiting_rules: VecDeque<Waiter>,
    /// The queries that wait.
    waiting: usize,
    next_ticket: u64,
    /// By the first workspace that they read.
    waiters: HashMap<Arc<str>, VecDeque<Waiter>>,
    /// Workspaces with waiters, each once; the first is next.
    turns: VecDeque<Arc<str>>,
}

#[derive(Debug)]
struct Waiter {
    ticket: u64,
    reads: Arc<[Reads]>,
    is_rule: bool,
    /// How many rules have got a slot that it could have had.
    overtakes: u32,
    place: oneshot::Sender<Place>,
}

/// A place to run, given back when dropped.
#[derive(Debug)]
pub struct Place {
    slots: Option<QuerySlots>,
    reads: Arc<[Reads]>,
    is_rule: bool,
}

impl Place {
    /// Whether the query's first workspace runs as many queries as its own limit allows and more of them wait.
    #[must_use]
    pub fn is_beyond_limit(&self) -> bool {
        let (Some(first), Some(slots)) = (self.reads.first(), &self.slots) else { return false };
        let queue = slots.queue.lock();
        !queue.has_room(first) && queue.waiters.contains_key(&first.workspace)
    }

    /// Gives the place back to the node and to all workspaces but the first, which has it again when the result is dropped.
    #[must_use]
    pub fn rest(mut self) -> Option<Resting> {
        let (first, others) = self.reads.split_first()?;
        let slots = self.slots.take()?;
        slots.release(|queue| queue.end(others, self.is_rule));
        Some(Resting { slots, of: first.clone() })
    }
}

/// A place that counts for the limit of its workspace though no query has it.
#[derive(Debug)]
pub struct Resting {
    slots: QuerySlots,
    of: Reads,
}

impl Drop for Resting {
    fn drop(&mut self) {
        self.slots.release(|queue| queue.end_of(&self.of));
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if let Some(slots) = self.slots.take() {
            slots.release(|queue| queue.end(&self.reads, self.is_rule));
        }
    }
}

impl QuerySlots {
    /// Makes room for `concurrency` queries.
    #[must_use]
    pub fn new(concurrency: usize) -> Self {
        Self::part_of(concurrency, 1)
    }

    /// Creates one slot for each `divisor` of `concurrency` query slots. Its queue is as long as theirs.
    pub(crate) fn part_of(concurrency: usize, divisor: usize) -> Self {
        Self::with_queue_of(concurrency / divisor, concurrency)
    }

    /// Creates this many slots, with a queue as long as that of `concurrency` query slots.
    pub(crate) fn with_queue_of(slots: usize, concurrency: usize) -> Self {
        let concurrency = concurrency.max(1);
        let queue = Queue {
            concurrency,
            free: slots.max(1),
            running: HashMap::new(),
            running_rules: 0,
            rule_arrived: None,
            waiting_rules: VecDeque::new(),
            waiting: 0,
            next_ticket: 0,
            waiters: HashMap::new(),
            turns: VecDeque::new(),
        };
        Self { queue: Arc::new(Mutex::new(queue)) }
    }

    /// Waits for a place for a query of one workspace or of several.
    ///
    /// # Errors
    /// Too many wait already.
    ///
    /// # Panics
    /// The queue has lost a waiter, which is a bug.
    pub async fn acquire(&self, reads: Arc<[Reads]>) -> Result<Place, TooManyQueries> {
        self.acquire_as(reads, false).await
    }

    /// As [`Self::acquire`], for a query or a rule. A rule is never refused.
    pub(crate) async fn acquire_as(&self, reads: Arc<[Reads]>, is_rule: bool) -> Result<Place, TooManyQueries> {
        let (waiting, place) = {
            let mut queue = self.queue.lock();
            if is_rule {
                queue.rule_arrived = Some(Instant::now());
            }
            if queue.has_place(&reads, is_rule) {
                queue.begin(&reads, is_rule);
                return Ok(self.place(reads, is_rule));
            }
            let (ticket, place) = queue.join(&reads, is_rule)?;
            (Waiting { slots: self, reads, ticket: Some(ticket) }, place)
        };
        let place = place.await.expect("a waiter leaves the queue with a place or by itself");
        waiting.served();
        Ok(place)
    }

    /// Queries that wait now.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.queue.lock().waiting
    }

    fn place(&self, reads: Arc<[Reads]>, is_rule: bool) -> Place {
        Place { slots: Some(self.clone()), reads, is_rule }
    }

    /// Lets those run that may after `end`.
    fn release(&self, end: impl FnOnce(&mut Queue)) {
        let mut queue = self.queue.lock();
        end(&mut queue);
        while let Some(Waiter { reads, place, is_rule, .. }) = queue.next() {
            queue.begin(&reads, is_rule);
            // Where the waiter has just gone, the place is given back here, not by its own drop, which would take the lock again.
            if let Err(mut unclaimed) = place.send(self.place(reads, is_rule)) {
                unclaimed.slots = None;
                queue.end(&unclaimed.reads, is_rule);
            }
        }
    }
}

/// Whose queue a query waits in.
fn first(reads: &[Reads]) -> Arc<str> {
    reads.first().map_or_else(|| "".into(), |first| Arc::clone(&first.workspace))
}

impl Queue {
    fn has_place(&self, reads: &[Reads], is_rule: bool) -> bool {
        self.free > if is_rule { 0 } else { self.free_reserve() } && reads.iter().all(|one| self.has_room(one))
    }

    /// Returns how many slots queries must leave free.
    fn free_reserve(&self) -> usize {
        let has_rules = self.rule_arrived.is_some_and(|arrived| arrived.elapsed() < RESERVE_LIFETIME);
        let reserve = if has_rules { (self.concurrency + RESERVE_DIVISOR / 2) / RESERVE_DIVISOR } else { 0 };
        reserve.saturating_sub(self.running_rules)
    }

    fn has_room(&self, one: &Reads) -> bool {
        self.running.get(&one.workspace).is_none_or(|running| *running < one.running_max)
    }

    fn begin(&mut self, reads: &[Reads], is_rule: bool) {
        self.free -= 1;
        self.running_rules += usize::from(is_rule);
        reads.iter().for_each(|one| *self.running.entry(Arc::clone(&one.workspace)).or_default() += 1);
    }

    fn end(&mut self, reads: &[Reads], is_rule: bool) {
        self.free += 1;
        self.running_rules -= usize::from(is_rule);
        reads.iter().for_each(|one| self.end_of(one));
    }

    fn end_of(&mut self, one: &Reads) {
        let running = self.running.get_mut(&one.workspace).expect("what ends has begun");
        *running -= 1;
        if *running == 0 {
            self.running.remove(&one.workspace);
        }
    }

    fn join(&mut self, reads: &Arc<[Reads]>, is_rule: bool) -> Result<(u64, oneshot::Receiver<Place>), TooManyQueries> {
        let (place, receiver) = oneshot::channel();
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        let waiter = Waiter { ticket, reads: Arc::clone(reads), is_rule, overtakes: 0, place };
        if is_rule {
            self.waiting_rules.push_back(waiter);
            return Ok((ticket, receiver));
        }
        let node_max = self.concurrency * WAITING_PER_PLACE;
        if self.waiting >= node_max {
            return Err(TooManyQueries::Node { waiting_max: node_max });
        }
        let places = reads.iter().map(|one| one.running_max).min().unwrap_or(usize::MAX).clamp(1, self.concurrency);
        let (name, waiting_max) = (first(reads), places * WAITING_PER_WORKSPACE);
        if self.waiters.get(&name).is_some_and(|waiters| waiters.len() >= waiting_max) {
            return Err(TooManyQueries::Workspace { waiting_max });
        }
        if !self.waiters.contains_key(&name) {
            self.turns.push_back(Arc::clone(&name));
        }
        self.waiters.entry(name).or_default().push_back(waiter);
        self.waiting += 1;
        Ok((ticket, receiver))
    }

    /// Returns the position in `turns`, and in that workspace's queue, of the next query that may run.
    fn next_query(&self) -> Option<(usize, usize)> {
        let may_run = |name: &Arc<str>| self.waiters.get(name)?.iter().position(|waiter| self.has_place(&waiter.reads, false));
        self.turns.iter().enumerate().find_map(|(turn, name)| Some((turn, may_run(name)?)))
    }

    /// Returns the position of the next rule that may run. It is the oldest of the workspaces that hold the fewest slots.
    fn next_rule(&self) -> Option<usize> {
        let may_run = self.waiting_rules.iter().enumerate().filter(|(_, waiter)| self.has_place(&waiter.reads, true));
        may_run.min_by_key(|(_, waiter)| self.running.get(&first(&waiter.reads))).map(|(at, _)| at)
    }

    /// Takes out who is next of those that may run.
    fn next(&mut self) -> Option<Waiter> {
        let rule = self.next_rule();
        let Some((turn, at)) = self.next_query() else { return self.waiting_rules.remove(rule?) };
        let query = self.waiters.get_mut(self.turns.get(turn)?)?.get_mut(at)?;
        let may_overtake = self.running_rules < (self.concurrency / 2).max(1) && query.overtakes < OVERTAKES_MAX;
        if let Some(rule) = rule.filter(|_| may_overtake) {
            query.overtakes += 1;
            return self.waiting_rules.remove(rule);
        }
        let name = self.turns.remove(turn)?;
        let waiters = self.waiters.get_mut(&name)?;
        let waiter = waiters.remove(at)?;
        if waiters.is_empty() {
            self.waiters.remove(&name);
        } else {
            self.turns.push_back(name);
        }
        self.waiting -= 1;
        Some(waiter)
    }

    fn leave(&mut self, reads: &[Reads], ticket: u64) {
        self.waiting_rules.retain(|waiter| waiter.ticket != ticket);
        let name = first(reads);
        let Some(waiters) = self.waiters.get_mut(&name) else { return };
        let before = waiters.len();
        waiters.retain(|w| w.ticket != ticket);
        self.waiting -= before - waiters.len();
        if waiters.is_empty() {
            self.waiters.remove(&name);
            self.turns.retain(|turn| *turn != name);
        }
    }
}

/// Leaves the queue when the caller stops waiting.
struct Waiting<'a> {
    slots: &'a QuerySlots,
    reads: Arc<[Reads]>,
    ticket: Option<u64>,
}

impl Waiting<'_> {
    fn served(mut self) {
        self.ticket = None;
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.slots.queue.lock().leave(&self.reads, ticket);
        }
    }
}

#[cfg(test)]
mod tests;
