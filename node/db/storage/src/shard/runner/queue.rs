//! Parts that wait for the next entry of their shard.

use super::batching::{BatchPolicy, BatchWait};
use super::{Lookup, Outcome, QueuedWrite};
use model::limits::{ENTRY_BYTES_TARGET, SHARD_PENDING_BYTES_MAX};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// A part that waits longer turns newcomers away.
const WAITING_MAX: Duration = Duration::from_secs(2);

/// How far results of rules and scrapes may exceed the bounds of the queue, so that a backlog of writes does not keep them out.
const URGENT_WAITING: Duration = Duration::from_secs(2);
const URGENT_BYTES: usize = 4 << 20;

/// The fixed cost of an entry hardly matters from this size on.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// The outcome of a part, and how it came about.
#[derive(Clone, Debug)]
pub struct WriteReceipt {
    /// What became of the part.
    pub outcome: Outcome,
    /// Whether the shard makes such parts wait for others.
    pub is_batched: bool,
    /// The time until its entry was built.
    pub queue_time: Duration,
    /// The time from then until it was applied.
    pub commit_time: Duration,
}

impl From<Outcome> for WriteReceipt {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, is_batched: false, queue_time: Duration::ZERO, commit_time: Duration::ZERO }
    }
}

/// Takes the outcome of a part to its writer. If it is dropped, the outcome is unknown.
pub(super) struct PartReply {
    sender: oneshot::Sender<WriteReceipt>,
    queued: Instant,
    taken: Option<Instant>,
}

impl PartReply {
    pub(super) fn new(sender: oneshot::Sender<WriteReceipt>) -> Self {
        Self { sender, queued: Instant::now(), taken: None }
    }

    pub(super) fn send(self, outcome: Outcome) {
        let now = Instant::now();
        let taken = self.taken.unwrap_or(now);
        let _ = self.sender.send(WriteReceipt { queue_time: taken - self.queued, commit_time: now - taken, ..outcome.into() });
    }
}

/// A part and who waits for its outcome.
pub(super) struct Waiting {
    pub(super) part: QueuedWrite,
    pub(super) lookup: Option<Lookup>,
    pub(super) reply: PartReply,
}

#[derive(Default)]
struct Queue {
    parts: VecDeque<Waiting>,
    bytes: usize,
    closed: bool,
    sync_allowance: Duration,
    policy: BatchPolicy,
    held_until: Option<Instant>,
}

/// The queue before a shard's proposals; cheap to clone.
#[derive(Clone, Default)]
pub struct WriteQueue {
    queue: Arc<Mutex<Queue>>,
    arrived: Arc<Notify>,
}

impl std::fmt::Debug for WriteQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteQueue").finish_non_exhaustive()
    }
}

impl WriteQueue {
    /// Puts a part into the queue and waits for its outcome. Dropping the future leaves the part in the queue.
    pub async fn write(&self, part: QueuedWrite) -> Outcome {
        self.write_with(part, None, None).await.outcome
    }

    /// As [`WriteQueue::write`], for a part whose series may have been looked up, and which may wait for others.
    pub async fn write_with(&self, part: QueuedWrite, lookup: Option<Lookup>, wait: Option<BatchWait>) -> WriteReceipt {
        self.enqueue(part, lookup, wait, false).await
    }

    /// As [`WriteQueue::write_with`], for the results of rules and for scrapes.
    pub async fn write_urgent(&self, part: QueuedWrite, lookup: Option<Lookup>) -> WriteReceipt {
        self.enqueue(part, lookup, None, true).await
    }

    async fn enqueue(&self, part: QueuedWrite, lookup: Option<Lookup>, wait: Option<BatchWait>, is_urgent: bool) -> WriteReceipt {
        let (sender, receipt) = oneshot::channel();
        match self.push(Waiting { part, lookup, reply: PartReply::new(sender) }, wait, is_urgent) {
            Ok(is_batched) => WriteReceipt { is_batched, ..receipt.await.unwrap_or_else(|_| Outcome::Unknown.into()) },
            Err(outcome) => (*outcome).into(),
        }
    }

    /// Adds a part, and returns whether the shard batches parts like it.
    fn push(&self, waiting: Waiting, wait: Option<BatchWait>, is_urgent: bool) -> Result<bool, Box<Outcome>> {
        let now = waiting.reply.queued;
        let mut queue = self.queue.lock();
        if queue.closed {
            return Err(Outcome::Unavailable("the replica is closing".to_owned()).into());
        }
        let waiting_max = WAITING_MAX + queue.sync_allowance + if is_urgent { URGENT_WAITING } else { Duration::ZERO };
        let bytes_max = SHARD_PENDING_BYTES_MAX + if is_urgent { URGENT_BYTES } else { 0 };
        let is_stuck = queue.parts.front().is_some_and(|first| now - first.reply.queued > waiting_max);
        // A part larger than the bound may stand alone.
        let is_full = queue.bytes > 0 && queue.bytes + waiting.part.rows.len() > bytes_max;
        if is_stuck || is_full {
            return Err(Outcome::Overloaded.into());
        }
        let was_empty = queue.parts.is_empty();
        queue.bytes += waiting.part.rows.len();
        queue.parts.push_back(waiting);
        let until = wait.filter(|wait| queue.policy.arrive(now, wait.pause)).map(|wait| wait.until);
        if until.is_none() || queue.bytes >= BATCH_BYTES_MAX {
            queue.held_until = None;
        } else if was_empty {
            queue.held_until = until;
        } else {
            return Ok(true);
        }
        drop(queue);
        self.arrived.notify_one();
        Ok(until.is_some())
    }

    /// Returns until when the parts wait for more, if that time has not come yet.
    pub(super) fn held_until(&self) -> Option<Instant> {
        self.queue.lock().held_until.filter(|until| *until > Instant::now())
    }

    /// Returns once a part has come that may change the time of the next entry.
    pub(super) async fn arrived(&self) {
        self.arrived.notified().await;
    }

    /// Sets how much longer parts may wait because syncs are slow. Such a wait is no sign of overload.
    pub(super) fn allow_for_syncs(&self, allowance: Duration) {
        self.queue.lock().sync_allowance = allowance;
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.queue.lock().bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.lock().parts.is_empty()
    }

    /// Takes parts worth one entry, at least one if any waits.
    pub(super) fn take(&self) -> Vec<Waiting> {
        let mut queue = self.queue.lock();
        let mut taken = Vec::new();
        let mut bytes = 0;
        let now = Instant::now();
        while let Some(next) = queue.parts.front_mut() {
            if !taken.is_empty() && bytes + next.part.rows.len() > ENTRY_BYTES_TARGET * 2 {
                break;
            }
            bytes += next.part.rows.len();
            next.reply.taken = Some(now);
            taken.extend(queue.parts.pop_front());
        }
        queue.bytes -= bytes;
        if queue.held_until.take().is_some() {
            queue.policy.end_wait(now, taken.len());
        }
        taken
    }

    /// Takes the first part.
    pub(super) fn take_one(&self) -> Option<Waiting> {
        let mut queue = self.queue.lock();
        let mut first = queue.parts.pop_front()?;
        first.reply.taken = Some(Instant::now());
        queue.bytes -= first.part.rows.len();
        Some(first)
    }

    /// Takes no more parts.
    pub(super) fn close(&self) {
        self.queue.lock().closed = true;
    }

    /// Answers the parts that wait now with `outcome`. One that comes meanwhile stays: the reason may be gone by then.
    pub(super) fn refuse_all(&self, outcome: &Outcome) {
        let refused = {
            let mut queue = self.queue.lock();
            queue.bytes = 0;
            std::mem::take(&mut queue.parts)
        };
        for waiting in refused {
            waiting.reply.send(outcome.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use futures::FutureExt;
    use std::task::{Context, Poll, Wake, Waker};

    fn part(bytes: usize) -> QueuedWrite {
        QueuedWrite {
            batch_id: 1,
            generation: 1,
            rows: Bytes::from(vec![0; bytes]),
            twin: None,
            is_restore: false,
            is_scrape: false,
            is_backlog: false,
            is_rule_output: false,
        }
    }

    #[tokio::test]
    async fn c16_a_queue_that_is_full_or_stands_still_turns_parts_away() {
        let queue = WriteQueue::default();
        let waiting = tokio::spawn({
            let queue = queue.clone();
            async move { queue.write(part(SHARD_PENDING_BYTES_MAX)).await }
        });
        tokio::task::yield_now().await;
        assert_eq!(queue.write(part(1)).await, Outcome::Overloaded);
        assert_eq!(queue.take().len(), 1);
        assert_eq!(waiting.await.unwrap(), Outcome::Unknown, "its reply was dropped with what was taken");

        let (sender, still) = oneshot::channel();
        let queued = Instant::now().checked_sub(WAITING_MAX * 2).unwrap();
        queue.queue.lock().parts.push_back(Waiting { part: part(0), lookup: None, reply: PartReply { sender, queued, taken: None } });
        assert_eq!(queue.write(part(1)).await, Outcome::Overloaded);
        queue.close();
        queue.refuse_all(&Outcome::Overloaded);
        assert_eq!(still.await.unwrap().outcome, Outcome::Overloaded);
        assert!(matches!(queue.write(part(1)).await, Outcome::Unavailable(_)));
    }

    #[tokio::test(start_paused = true)]
    async fn c16_rules_and_scrapes_enter_a_queue_that_a_backlog_has_filled_within_a_bound() {
        let queue = WriteQueue::default();
        let enters = |bytes| queue.write_urgent(part(bytes), None).now_or_never().is_none();
        assert!(queue.write(part(SHARD_PENDING_BYTES_MAX)).now_or_never().is_none());
        tokio::time::advance(WAITING_MAX + URGENT_WAITING).await;
        assert_eq!(queue.write(part(0)).await, Outcome::Overloaded);
        assert!(enters(URGENT_BYTES) && !enters(1) && enters(0));
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(!enters(0));
    }

    #[tokio::test(start_paused = true)]
    async fn c16_a_write_that_may_not_wait_and_a_full_batch_end_the_wait() {
        let queue = WriteQueue::default();
        let until = Instant::now() + WAITING_MAX;
        let wait = Some(BatchWait { pause: WAITING_MAX, until });
        let write = |bytes, wait| {
            assert!(queue.write_with(part(bytes), None, wait).now_or_never().is_none());
            queue.held_until()
        };
        assert!((0..10).all(|_| write(1, wait).is_none()), "the first write of a quiet shard takes the others along");
        for (bytes, last) in [(1, None), (BATCH_BYTES_MAX, wait)] {
            queue.take();
            assert_eq!([write(1, wait), write(1, wait), write(bytes, last), write(1, wait)], [Some(until), Some(until), None, None]);
        }
    }

    /// A sender that is back with another part the moment it is answered.
    struct ComesAgain(WriteQueue);

    impl Wake for ComesAgain {
        fn wake(self: Arc<Self>) {
            assert_eq!(self.0.write(part(7)).now_or_never(), None);
        }
    }

    #[test]
    fn a_sender_that_comes_again_at_once_is_not_refused_for_the_same_reason() {
        let queue = WriteQueue::default();
        let waker = Waker::from(Arc::new(ComesAgain(queue.clone())));
        let mut context = Context::from_waker(&waker);
        let mut first = std::pin::pin!(queue.write(part(100)));
        assert!(first.as_mut().poll(&mut context).is_pending());
        queue.refuse_all(&Outcome::NotLeader(None));
        assert_eq!(first.poll(&mut context), Poll::Ready(Outcome::NotLeader(None)));
        assert_eq!((queue.waiting_bytes(), queue.take().len()), (7, 1));
    }
}
