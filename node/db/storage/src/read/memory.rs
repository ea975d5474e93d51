//! The memory budget that all readers of a node share, `query.memory`.
//!
//! A request has one [`Admission`], and each attempt to answer it has one [`Claim`]. The first attempt starts with nothing and grows.
//! If it cannot grow, or an older request needs its memory, it is aborted. The next attempt waits until it gets what the last one
//! needed. No thread ever blocks on memory.

mod ledger;
#[cfg(test)]
mod tests;

pub use ledger::Ticket;

use super::downloads::Downloads;
use super::fragment_service::ReadError;
use super::scatter::attempt_deadline;
use crate::metrics;
use base::memory::{Charge, Class, NodeMemory};
use base::task::Evaluation;
use futures::future::BoxFuture;
use ledger::{Capacity, Event, Key, Ledger};
use parking_lot::Mutex;
use promql::EvalError;
use promql::budget::SharedMemory;
use proto::node::QueryTicket;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A claim grows by this and a sixteenth of its size more than it needs, so that most charges take no lock.
const GROWTH_BYTES_MIN: u64 = 16 << 10;
/// Claims that may wait on one node.
const WAITING_MAX: usize = 4096;
/// How often an overdue response checks whether its memory is needed.
const OVERDUE_POLL: Duration = Duration::from_millis(250);

/// The query memory of a node. Clones share it.
#[derive(Clone, Debug)]
pub struct QueryMemory(Arc<Pool>);

#[derive(Debug)]
struct Pool {
    /// The size of the general pool, for threads that take no lock.
    claim_bytes_max: AtomicU64,
    charge: Charge,
    next_sequence: AtomicU64,
    state: Mutex<PoolState>,
}

#[derive(Debug)]
struct PoolState {
    ledger: Ledger,
    signals: BTreeMap<Key, Arc<Signal>>,
}

/// The state of a claim that its threads read without the lock. It changes only under the lock.
#[derive(Debug, Default)]
struct Signal {
    granted_bytes: AtomicU64,
    is_waiting: AtomicBool,
    is_aborted: AtomicBool,
    is_pinned: AtomicBool,
    /// Wakes the one task that drives the attempt.
    changed: Notify,
    /// What the next attempt starts with. Shared with the admission.
    start_bytes: Arc<AtomicU64>,
}

impl Signal {
    fn abort(&self, start_bytes: u64, reason: &'static str) {
        self.start_bytes.fetch_max(start_bytes, Ordering::SeqCst);
        if !self.is_aborted.swap(true, Ordering::SeqCst) {
            metrics::count_query_restart(reason);
        }
        self.changed.notify_one();
    }
}

impl Pool {
    /// Changes the ledger, and informs the claims that this affects.
    fn update<T>(&self, change: impl FnOnce(&mut PoolState) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        for (key, event) in state.ledger.schedule() {
            let Some(signal) = state.signals.get(&key) else { continue };
            match event {
                Event::Granted => {
                    signal.is_waiting.store(false, Ordering::SeqCst);
                    signal.changed.notify_one();
                }
                Event::Preempted => signal.abort(signal.granted_bytes.load(Ordering::SeqCst), "preempted"),
            }
        }
        self.charge.set(state.ledger.used_bytes());
        metrics::set_query_memory(state.ledger.used_bytes(), state.ledger.waiting());
        result
    }
}

impl QueryMemory {
    /// Creates the budget of a node.
    #[must_use]
    pub fn new(memory: &NodeMemory) -> Self {
        let budget_bytes = memory.ceiling(Class::Reads);
        metrics::set_query_memory_limit(budget_bytes);
        let capacity = Capacity::of(budget_bytes);
        let state = Mutex::new(PoolState { ledger: Ledger::new(capacity), signals: BTreeMap::new() });
        let charge = memory.charge(Class::Reads);
        Self(Arc::new(Pool { claim_bytes_max: capacity.general.into(), charge, next_sequence: AtomicU64::new(0), state }))
    }

    /// Adapts the budget to what the rest of the node holds. A read that no longer fits starts again.
    pub(crate) fn follow_node(&self) {
        let memory = self.0.charge.memory();
        let budget_bytes = memory.lasting_limit(Class::Reads);
        let available_bytes = memory.limit(Class::Reads).min(budget_bytes);
        metrics::set_query_memory_limit(budget_bytes);
        self.0.update(|state| {
            for signal in state.ledger.resize(budget_bytes, available_bytes).iter().filter_map(|victim| state.signals.get(victim)) {
                signal.abort(signal.granted_bytes.load(Ordering::SeqCst), "node_full");
            }
            self.0.claim_bytes_max.store(state.ledger.capacity().general, Ordering::Relaxed);
        });
    }

    /// Whether a read waits for memory.
    pub(crate) fn is_awaited(&self) -> bool {
        self.0.state.lock().ledger.waiting() > 0
    }

    /// Returns the most bytes that one reader may hold.
    #[must_use]
    pub fn claim_bytes_max(&self) -> u64 {
        self.0.claim_bytes_max.load(Ordering::Relaxed)
    }

    /// Notes whether the process is close to its memory limit. While it is, only the reserve is used, and each call aborts the largest
    /// running read. Such a read starts again afterwards.
    pub fn set_node_full(&self, is_full: bool) {
        self.0.update(|state| {
            if let Some(signal) = state.ledger.set_node_full(is_full).and_then(|victim| state.signals.get(&victim)) {
                signal.abort(signal.granted_bytes.load(Ordering::SeqCst), "node_full");
            }
        });
    }

    /// Returns the ticket of a request that arrives at this node.
    #[must_use]
    pub fn ticket(&self, arrived_ms: i64, store: u64, is_rule: bool) -> Ticket {
        Ticket { arrived_ms, store, sequence: self.0.next_sequence.fetch_add(1, Ordering::Relaxed), is_rule, may_download: false }
    }

    /// Begins a request, or this node's part of it.
    #[must_use]
    pub fn admit(&self, ticket: Ticket) -> Admission {
        let (downloads, ticket) = (Arc::new(Downloads::new(ticket.may_download)), Ticket { may_download: false, ..ticket });
        Admission { pool: Arc::clone(&self.0), ticket, start_bytes: Arc::default(), downloads }
    }
}

/// One request on one node, across its attempts. It holds no memory.
#[derive(Debug)]
pub struct Admission {
    pool: Arc<Pool>,
    ticket: Ticket,
    start_bytes: Arc<AtomicU64>,
    downloads: Arc<Downloads>,
}

impl Admission {
    /// What the request reads from the cold store.
    #[must_use]
    pub fn downloads(&self) -> &Downloads {
        &self.downloads
    }

    /// Makes the request count as older by `time`. It must hold no claim.
    pub fn move_ahead(&mut self, time: Duration) {
        self.ticket.arrived_ms = self.ticket.arrived_ms.saturating_sub(model::time::millis(time));
    }

    /// Whether an attempt has shown that the request is too large for the reserve.
    #[must_use]
    pub fn is_large(&self) -> bool {
        self.start_bytes.load(Ordering::SeqCst) > self.pool.state.lock().ledger.capacity().of_reserve(self.ticket.is_rule).0
    }

    /// Starts an attempt. The first does not wait. The caller must have dropped the previous claim. Dropping the future leaves the queue.
    ///
    /// # Errors
    /// The deadline passed, or too many requests are waiting.
    pub async fn claim(&self, deadline: Instant) -> Result<Claim, ReadError> {
        let claim = self.enter(self.start_bytes.load(Ordering::SeqCst)).ok_or(ReadError::MemoryBusy)?;
        let signal = &claim.0.signal;
        while signal.is_waiting.load(Ordering::SeqCst) {
            tokio::time::timeout_at(deadline, signal.changed.notified()).await.map_err(|_| ReadError::MemoryBusy)?;
        }
        Ok(claim)
    }

    /// Returns a pinned claim for memory that is already allocated. Never waits.
    #[must_use]
    pub fn pinned(&self, bytes: u64) -> Option<Claim> {
        self.enter(0).inspect(|claim| claim.pin(bytes))
    }

    fn enter(&self, bytes: u64) -> Option<Claim> {
        let signal = Arc::new(Signal {
            granted_bytes: bytes.into(),
            is_waiting: (bytes > 0).into(),
            start_bytes: Arc::clone(&self.start_bytes),
            ..Signal::default()
        });
        let key = self.pool.update(|state| {
            let key = (bytes == 0 || state.ledger.waiting() < WAITING_MAX).then(|| state.ledger.enter(self.ticket, bytes))?;
            state.signals.insert(key, Arc::clone(&signal));
            Some(key)
        })?;
        let (pool, downloads) = (Arc::clone(&self.pool), Arc::clone(&self.downloads));
        Some(Claim(Arc::new(Account { pool, key, signal, used_bytes: AtomicU64::new(0), downloads })))
    }

    /// Repeats `work` until an attempt is not aborted. Returns its result with its claim.
    ///
    /// # Errors
    /// Those of `work` and of [`Admission::claim`].
    pub async fn run<T, E: From<ReadError>, F: Future<Output = Result<T, E>> + Send>(
        self,
        deadline: Instant,
        mut work: impl FnMut(Claim) -> F,
    ) -> Result<(T, Claim), E> {
        loop {
            let claim = self.claim(deadline).await?;
            if let Some(result) = claim.attempt(Box::pin(work(claim.clone()))).await {
                return result.map(|value| (value, claim));
            }
        }
    }
}

/// The memory of one attempt. It keeps its peak size until it is pinned, and is freed when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Claim(Arc<Account>);

struct Account {
    pool: Arc<Pool>,
    key: Key,
    signal: Arc<Signal>,
    used_bytes: AtomicU64,
    downloads: Arc<Downloads>,
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Account").field("key", &self.key).field("used_bytes", &self.used_bytes).finish_non_exhaustive()
    }
}

impl Claim {
    /// The age of the request, which other nodes need.
    #[must_use]
    pub fn ticket(&self) -> Ticket {
        Ticket { may_download: self.0.downloads.is_allowed(), ..self.0.key.0 }
    }

    /// Whether it is for a query or a rule.
    #[must_use]
    pub fn evaluation(&self) -> Evaluation {
        if self.0.key.0.is_rule { Evaluation::Rule } else { Evaluation::Query }
    }

    /// What the request reads from the cold store.
    #[must_use]
    pub fn downloads(&self) -> &Arc<Downloads> {
        &self.0.downloads
    }

    /// If `error` is [`ReadError::NeedsDownload`], lets the request download and aborts this attempt, unless the claim is pinned. Only the
    /// node that received the request calls this.
    pub fn note_error(&self, error: &ReadError) {
        if *error != ReadError::NeedsDownload {
            return;
        }
        let Account { pool, key, signal, downloads, .. } = &*self.0;
        pool.update(|state| {
            if !signal.is_pinned.load(Ordering::SeqCst) {
                state.ledger.abort(*key);
                signal.is_aborted.store(true, Ordering::SeqCst);
                signal.changed.notify_one();
            }
            downloads.allow();
        });
    }

    /// When to stop waiting for one replica. A request that downloads waits to the end, because another replica would download again.
    #[must_use]
    pub fn replica_deadline(&self, deadline: Instant) -> Instant {
        if self.0.downloads.is_allowed() { deadline } else { attempt_deadline(deadline) }
    }

    /// The most bytes that the claim may hold.
    #[must_use]
    pub fn bytes_max(&self) -> u64 {
        self.0.pool.claim_bytes_max.load(Ordering::Relaxed)
    }

    /// The claim as a `promql` budget charges it.
    #[must_use]
    pub fn shared(&self) -> Arc<dyn SharedMemory> {
        Arc::<Account>::clone(&self.0)
    }

    /// Charges `bytes` until the attempt ends.
    ///
    /// # Errors
    /// The request needs more than one reader may hold, or the attempt is aborted.
    pub fn hold(&self, bytes: u64) -> Result<(), ReadError> {
        self.0.charge(bytes).map_err(ReadError::OverBudget)
    }

    /// Grows the claim ahead of an allocation of about `bytes`. The estimate may be too high, so it never makes a request fail.
    ///
    /// # Errors
    /// The attempt is aborted.
    pub fn anticipate(&self, bytes: u64) -> Result<(), ReadError> {
        let total = self.0.used_bytes.load(Ordering::Relaxed).saturating_add(bytes).min(self.bytes_max());
        self.0.cover(total).map_err(ReadError::OverBudget)
    }

    /// Whether the attempt must release its memory and start again.
    #[must_use]
    pub fn is_aborted(&self) -> bool {
        self.0.is_aborted()
    }

    /// Runs `work`. Returns `None` if the attempt was aborted before it succeeded.
    /// The future is boxed because those of reads are large and deeply nested.
    pub async fn attempt<T, E>(&self, mut work: BoxFuture<'_, Result<T, E>>) -> Option<Result<T, E>> {
        loop {
            tokio::select! {
                biased;
                result = &mut work => return (result.is_ok() || !self.is_aborted()).then_some(result),
                () = self.0.signal.changed.notified() => {}
            }
            if self.is_aborted() {
                return None;
            }
        }
    }

    /// Sets the claim to the size of a response that is ready. From then on it is never aborted, and may exceed the budget.
    pub fn pin(&self, bytes: u64) {
        let Account { pool, key, signal, .. } = &*self.0;
        pool.update(|state| {
            state.ledger.pin(*key, bytes);
            signal.granted_bytes.store(bytes, Ordering::SeqCst);
            signal.is_aborted.store(false, Ordering::SeqCst);
            signal.is_pinned.store(true, Ordering::SeqCst);
        });
    }

    /// Pins the claim at its current size.
    pub fn pin_as_is(&self) {
        self.pin(self.0.signal.granted_bytes.load(Ordering::SeqCst));
    }

    /// Completes once `due` has passed and another request is waiting for memory.
    pub async fn overdue(&self, due: Instant) {
        tokio::time::sleep_until(due).await;
        while self.0.pool.state.lock().ledger.waiting() == 0 {
            tokio::time::sleep(OVERDUE_POLL).await;
        }
    }
}

impl Account {
    /// Grows the claim to at least `bytes`, or aborts it.
    fn cover(&self, bytes: u64) -> Result<(), EvalError> {
        let signal = &self.signal;
        let is_covered = || bytes <= signal.granted_bytes.load(Ordering::SeqCst);
        if is_covered() {
            return Ok(());
        }
        self.pool.update(|PoolState { ledger, .. }| {
            if is_covered() {
                return Ok(());
            }
            let capacity = ledger.capacity();
            let padded = (bytes + bytes / 16 + GROWTH_BYTES_MIN).min(capacity.general);
            let Some(granted) = [padded, bytes].into_iter().find(|bytes| ledger.grow(self.key, *bytes)) else {
                ledger.abort(self.key);
                signal.abort(capacity.after_refusal(bytes), "full");
                return Err(EvalError::Cancelled);
            };
            signal.granted_bytes.store(granted, Ordering::SeqCst);
            Ok(())
        })
    }
}

impl SharedMemory for Account {
    fn charge(&self, bytes: u64) -> Result<(), EvalError> {
        let limit_bytes = self.pool.claim_bytes_max.load(Ordering::Relaxed);
        let add = |used: u64| used.checked_add(bytes).filter(|total| *total <= limit_bytes);
        let before = self.used_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        let before = before.map_err(|_| EvalError::TooManyBytes { limit_bytes })?;
        self.cover(before + bytes).inspect_err(|_| self.release(bytes))
    }

    fn release(&self, bytes: u64) {
        self.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn is_aborted(&self) -> bool {
        self.signal.is_aborted.load(Ordering::SeqCst)
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.pool.update(|state| {
            state.ledger.leave(self.key);
            state.signals.remove(&self.key);
        });
    }
}

impl From<Ticket> for QueryTicket {
    fn from(Ticket { arrived_ms, store, sequence, is_rule, may_download }: Ticket) -> Self {
        Self { arrived_ms, store, sequence, is_rule, may_download }
    }
}

impl From<QueryTicket> for Ticket {
    fn from(QueryTicket { arrived_ms, store, sequence, is_rule, may_download }: QueryTicket) -> Self {
        Self { arrived_ms, store, sequence, is_rule, may_download }
    }
}

/// Returns what follows the text of an error to name the setting that caused it.
#[must_use]
pub fn setting_hint(error: &EvalError) -> &'static str {
    if matches!(error, EvalError::TooManyBytes { .. }) {
        ", the most that --query.memory allows one query beside the series of the node"
    } else {
        ""
    }
}
