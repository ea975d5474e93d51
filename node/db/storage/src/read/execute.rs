//! Computes a fragment of a query on this node's replica of a shard: the frames of the answer, as they are made.

use super::downloads::Downloaded;
use super::fragment_service::{KnownMap, ReadError, barrier_deadline, caught_up, ready};
use super::memory::{Admission, Claim, Ticket};
use super::storage::{ShardSeries, selection_of};
use crate::StorageHandle;
use crate::cold::read::{ColdRead, Needs, Request};
use crate::shard::LocalShard;
use base::task;
use db_client::query::Barriers;
use promql::{Budget, EvalError, Fragment, Frame, Pass, Residence};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tsdb::TimeRange;

/// Frames that wait to be sent; who computes them waits while there are more.
const FRAMES_WAITING: usize = 4;

/// What to compute.
#[derive(Clone, Debug)]
pub struct ExecuteSpec {
    /// The operators.
    pub fragment: Arc<Fragment>,
    /// Where series lie, if the shard map changed within the time that is looked at.
    pub residence: Option<Arc<Residence>>,
    /// The moved series that are asked for.
    pub pass: Option<Pass>,
    /// Newest revision of the shard map that the asker knows.
    pub known_revision: u64,
    /// The read barriers of earlier queries, if they are recent enough for this one.
    pub barriers: Option<Arc<Barriers>>,
    /// Whether the replica answers with what it has applied, for a [stale read](crate::read::stale).
    pub skips_barrier: bool,
    /// Samples that may be held.
    pub samples_max: u64,
    /// Bytes that may be held, if the query memory of the node allows that many.
    pub bytes_max: u64,
}

/// How a shard worked on a fragment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Time of the wait for the read barrier.
    pub barrier: Duration,
    /// Time from the read barrier to the beginning of the work.
    pub queued: Duration,
    /// Time of the work.
    pub evaluated: Duration,
    /// Whether the replica led its group.
    pub is_leader: bool,
    /// Every entry of the shard's log up to this one is part of the answer.
    pub applied: u64,
    /// What it fetched from the cold store. That time counts as queued.
    pub downloaded: Downloaded,
}

/// A frame of the answer; the last one comes with a report.
#[derive(Debug)]
pub struct Sent {
    /// The frame.
    pub frame: Frame,
    /// With the last frame.
    pub report: Option<Report>,
}

/// What a node streams to the node that asked for a fragment.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "restarts are rare")]
pub enum Streamed {
    /// The next frame.
    Frame(Sent),
    /// The frames so far are void. The fragment starts again when it has memory.
    Restart,
}

/// A fragment that is about to be computed here, behind the read barrier.
#[derive(Debug)]
pub struct Execution {
    local: Arc<LocalShard>,
    spec: ExecuteSpec,
    budget: Budget,
    cancelled: Arc<AtomicBool>,
    is_leader: bool,
    applied: u64,
    arrived: Instant,
    ready_since: Instant,
    cold: ColdRead,
}

/// Takes what a shard answers, in order; an error ends the work.
pub type Take<'t> = &'t mut dyn FnMut(Result<Sent, ReadError>) -> Result<(), EvalError>;

impl Execution {
    /// Waits until this node's replica of a shard holds what every write acknowledged before the call left there, and
    /// fetches the cold days of the fragment if the request may download.
    ///
    /// # Errors
    /// The replica or the cold store cannot be read now.
    pub async fn ready(
        node: &StorageHandle,
        local: Arc<LocalShard>,
        spec: ExecuteSpec,
        claim: &Claim,
        deadline: Instant,
        cancelled: Arc<AtomicBool>,
    ) -> Result<Self, ReadError> {
        let range = spec.fragment.time_range().map_or((i64::MAX, i64::MIN), |(after_ms, until_ms)| (after_ms.saturating_add(1), until_ms));
        let (known, downloads) = (KnownMap { revision: spec.known_revision, range }, claim.downloads());
        let arrived = Instant::now();
        let until = barrier_deadline(downloads, deadline);
        let applied = match spec.barriers.as_ref().and_then(|barriers| barriers.get(local.id)) {
            _ if spec.skips_barrier => 0,
            Some(index) => caught_up(node, &local, index, known, until).await?,
            None => ready(node, &local, known, until).await?,
        };
        if let Some(barriers) = &spec.barriers {
            barriers.set(local.id, applied);
        }
        let (ready_since, range) = (Instant::now(), TimeRange { after_ms: range.0.saturating_sub(1), to_ms: range.1 });
        let needs = || Needs::Selections(spec.fragment.selects().iter().map(selection_of).collect());
        let cold = ColdRead::prepare(node, Request { local: &local, range, downloads, deadline, cancelled: &cancelled }, needs).await?;
        let is_leader = local.group.leader().is_some_and(|(_, store)| store == node.cluster().store_id());
        let ends = node.cluster().clock().monotonic() + deadline.saturating_duration_since(Instant::now());
        let budget = Budget::with_deadline(
            spec.samples_max,
            spec.bytes_max.min(claim.bytes_max()),
            Arc::clone(node.cluster().clock()),
            ends,
            Arc::clone(&cancelled),
        )
        .with_shared_memory(claim.shared())
        .with_workers(node.query_workers().clone());
        Ok(Self { local, spec, budget, cancelled, is_leader, applied, arrived, ready_since, cold })
    }

    /// Computes the fragment. CPU-bound, and reads the store.
    pub fn run(self, take: Take<'_>) {
        let Self { local, spec, budget, cancelled, is_leader, applied, arrived, ready_since, cold } = self;
        let began = Instant::now();
        let mut report = Report { barrier: ready_since - arrived, queued: began - ready_since, is_leader, applied, ..Report::default() };
        let (budget, cancelled) = (&budget, &*cancelled);
        let storage = ShardSeries::new(cold.view(&local), &local.suspicion, budget, cancelled);
        let mut send = |frame: Frame| {
            // An answer that failed because of storage is no answer: another replica may give one.
            let outcome = match storage.take_failure() {
                Some(error) => Err(cold.explain(error)),
                None => {
                    let is_last = frame.is_last();
                    (report.evaluated, report.downloaded) = (began.elapsed(), cold.downloaded());
                    Ok(Sent { frame, report: is_last.then_some(report) })
                }
            };
            take(outcome)
        };
        // That nobody takes the frames any more is all that can go wrong here.
        let _ = match &spec.residence {
            Some(residence) => spec.fragment.execute_resident(&storage, residence, spec.pass, budget, &mut send),
            None => spec.fragment.execute(&storage, budget, &mut send),
        };
    }
}

/// Computes `spec` on this node's replica of `shard`, for another node. Dropping the receiver ends the work.
#[must_use]
pub fn execute_for_peer(
    node: Arc<StorageHandle>,
    local: Arc<LocalShard>,
    spec: ExecuteSpec,
    ticket: Option<Ticket>,
    deadline: Instant,
    cancelled: Arc<AtomicBool>,
) -> mpsc::Receiver<Result<Streamed, ReadError>> {
    let (sender, receiver) = mpsc::channel(FRAMES_WAITING);
    let admission = node.admit_remote_read(ticket);
    let task = PeerFragment { node, local, spec, admission, deadline, cancelled, sender };
    // Nobody waits for the task: its frames and their end report the outcome.
    tokio::spawn(async move {
        loop {
            let next = tokio::select! {
                biased;
                () = task.sender.closed() => return,
                outcome = task.attempt() => match outcome {
                    Ok(Attempt::Finished) => return,
                    Ok(Attempt::Aborted) => Ok(Streamed::Restart),
                    Err(error) => Err(error),
                },
            };
            let is_last = next.is_err();
            if task.sender.send(next).await.is_err() || is_last {
                return;
            }
        }
    });
    receiver
}

/// A fragment that this node computes for another node.
struct PeerFragment {
    node: Arc<StorageHandle>,
    local: Arc<LocalShard>,
    spec: ExecuteSpec,
    admission: Admission,
    deadline: Instant,
    cancelled: Arc<AtomicBool>,
    sender: mpsc::Sender<Result<Streamed, ReadError>>,
}

enum Attempt {
    Finished,
    Aborted,
}

impl PeerFragment {
    /// Waits for memory and computes the fragment. When this returns, the attempt sends no more frames.
    async fn attempt(&self) -> Result<Attempt, ReadError> {
        let claim = self.admission.claim(self.deadline).await?;
        let (local, cancelled) = (Arc::clone(&self.local), Arc::clone(&self.cancelled));
        let ready = Execution::ready(&self.node, local, self.spec.clone(), &claim, self.deadline, cancelled);
        // A download must not keep memory from an older request.
        let Some(execution) = claim.attempt(Box::pin(ready)).await.transpose()? else { return Ok(Attempt::Aborted) };
        let sender = self.sender.clone();
        let work = task::evaluating_for(claim.evaluation(), move || {
            // A simulation has one thread, which must not block.
            let (mut attempt, mut buffered) = (Attempt::Finished, Vec::new());
            execution.run(&mut |outcome| {
                if claim.is_aborted() {
                    attempt = Attempt::Aborted;
                    return Err(EvalError::Cancelled);
                }
                let next = outcome.map(Streamed::Frame);
                if model::threads::are_inline() {
                    buffered.push(next);
                    return Ok(());
                }
                sender.blocking_send(next).map_err(|_| EvalError::Cancelled)
            });
            (attempt, buffered)
        });
        let (attempt, buffered) = work.await.map_err(|error| ReadError::Unavailable { shard: self.local.id, reason: error.to_string() })?;
        for next in buffered {
            self.sender.send(next).await.map_err(|_| ReadError::Cancelled)?;
        }
        Ok(attempt)
    }
}
