//! How many queries run at once on a node, and how many of a workspace; the others wait, workspace by workspace in turn.
//!
//! Workspaces with waiting queries stand in a ring. A place that becomes free goes to the oldest query of the workspace whose turn
//! it is, which then goes to the end of the ring: one that sends a thousand queries does not keep another's one waiting for all of
//! them. One that runs as many as it may is passed over. How long a query may wait is its caller's to say; dropping the future leaves the
//! queue.

use meta::state::WorkspaceRecord;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use tokio::sync::oneshot;

/// Queries of one workspace that may wait, per place that it has to run.
const WAITING_PER_WORKSPACE: usize = 10;
/// Queries of all workspaces that may wait, per place to run.
const WAITING_PER_PLACE: usize = 50;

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

/// Whenever its lock is free, no query waits that may run.
#[derive(Debug)]
struct Queue {
    /// Determines how many queries may wait.
    concurrency: usize,
    free: usize,
    /// Queries that read each workspace now.
    running: HashMap<Arc<str>, usize>,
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
    place: oneshot::Sender<Place>,
}

/// A place to run, given back when dropped.
#[derive(Debug)]
pub struct Place {
    slots: Option<QuerySlots>,
    reads: Arc<[Reads]>,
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
        slots.release(|queue| queue.end(others));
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
            slots.release(|queue| queue.end(&self.reads));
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
        let (waiting, place) = {
            let mut queue = self.queue.lock();
            if queue.has_place(&reads) {
                queue.begin(&reads);
                return Ok(self.place(reads));
            }
            let (ticket, place) = queue.join(&reads)?;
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

    fn place(&self, reads: Arc<[Reads]>) -> Place {
        Place { slots: Some(self.clone()), reads }
    }

    /// Lets those run that may after `end`.
    fn release(&self, end: impl FnOnce(&mut Queue)) {
        let mut queue = self.queue.lock();
        end(&mut queue);
        while let Some(Waiter { reads, place, .. }) = queue.next() {
            queue.begin(&reads);
            // Where the waiter has just gone, the place is given back here, not by its own drop, which would take the lock again.
            if let Err(mut unclaimed) = place.send(self.place(reads)) {
                unclaimed.slots = None;
                queue.end(&unclaimed.reads);
            }
        }
    }
}

/// Whose queue a query waits in.
fn first(reads: &[Reads]) -> Arc<str> {
    reads.first().map_or_else(|| "".into(), |first| Arc::clone(&first.workspace))
}

impl Queue {
    fn has_place(&self, reads: &[Reads]) -> bool {
        self.free > 0 && reads.iter().all(|one| self.has_room(one))
    }

    fn has_room(&self, one: &Reads) -> bool {
        self.running.get(&one.workspace).is_none_or(|running| *running < one.running_max)
    }

    fn begin(&mut self, reads: &[Reads]) {
        self.free -= 1;
        reads.iter().for_each(|one| *self.running.entry(Arc::clone(&one.workspace)).or_default() += 1);
    }

    fn end(&mut self, reads: &[Reads]) {
        self.free += 1;
        reads.iter().for_each(|one| self.end_of(one));
    }

    fn end_of(&mut self, one: &Reads) {
        let running = self.running.get_mut(&one.workspace).expect("what ends has begun");
        *running -= 1;
        if *running == 0 {
            self.running.remove(&one.workspace);
        }
    }

    fn join(&mut self, reads: &Arc<[Reads]>) -> Result<(u64, oneshot::Receiver<Place>), TooManyQueries> {
        let node_max = self.concurrency * WAITING_PER_PLACE;
        if self.waiting >= node_max {
            return Err(TooManyQueries::Node { waiting_max: node_max });
        }
        let places = reads.iter().map(|one| one.running_max).min().unwrap_or(usize::MAX).clamp(1, self.concurrency);
        let (name, waiting_max) = (first(reads), places * WAITING_PER_WORKSPACE);
        if self.waiters.get(&name).is_some_and(|waiters| waiters.len() >= waiting_max) {
            return Err(TooManyQueries::Workspace { waiting_max });
        }
        let (place, receiver) = oneshot::channel();
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        if !self.waiters.contains_key(&name) {
            self.turns.push_back(Arc::clone(&name));
        }
        self.waiters.entry(name).or_default().push_back(Waiter { ticket, reads: Arc::clone(reads), place });
        self.waiting += 1;
        Ok((ticket, receiver))
    }

    /// Takes out who is next of those that may run.
    fn next(&mut self) -> Option<Waiter> {
        let may_run = |name: &Arc<str>| self.waiters.get(name)?.iter().position(|waiter| self.has_place(&waiter.reads));
        let (turn, at) = self.turns.iter().enumerate().find_map(|(turn, name)| Some((turn, may_run(name)?)))?;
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
