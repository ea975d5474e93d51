//! Sends the parts of many requests to a node in one RPC, shortly before its shards propose them.
//!
//! A request waits here only if its leader would make it wait anyway. Scrapes do not wait, but those that are written together share an
//! RPC. Replies are separate, so a stuck shard delays no other.

use base::ticks::WallClockTicks;
use cluster::ClusterHandle;
use cluster::peers::{header, request};
use futures::{Stream, StreamExt};
use model::{ShardId, StoreId};
use parking_lot::Mutex;
use proto::node::{WritePart, WritePartReply, WriteReply, WriteRequest};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::shard::runner::{BATCH_PERIOD, BatchWait};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A sender that pauses less between its requests has a backlog, and would lose throughput by waiting.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// A larger part is worth an entry of its own. It has about a thousand samples.
const PART_BYTES_MAX: usize = 64 << 10;
/// The bytes of plain rows in one RPC.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// How long before the proposal time a batch is sent.
const LEAD_MS: i64 = 8;
/// How long a leader's report counts that its shard batches.
const REPORT_LIFETIME: Duration = Duration::from_millis(500);

tokio::task_local! {
    static SENDER_PAUSE: Option<Duration>;
}

/// Runs a request whose connection was idle for `pause`. Only the writes of such requests can wait for a batch.
pub fn after_pause<F: Future>(pause: Option<Duration>, request: F) -> impl Future<Output = F::Output> {
    SENDER_PAUSE.scope(pause.filter(|pause| *pause >= PAUSE_MIN), request)
}

/// Returns the pause of the current request's sender, if a part with these rows may wait.
pub(super) fn pause_for(rows: &[u8]) -> Option<Duration> {
    SENDER_PAUSE.try_with(|pause| *pause).ok()?.filter(|_| rows.len() <= PART_BYTES_MAX)
}

/// The receiver of a batch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BatchTarget {
    pub(super) store: StoreId,
    pub(super) workspace: String,
    pub(super) is_for_scrapes: bool,
}

#[derive(Debug, Default)]
struct OpenBatch {
    parts: Vec<WritePart>,
    replies: Vec<Option<oneshot::Sender<WritePartReply>>>,
    plain_bytes: usize,
}

/// The batches that this node is about to send.
#[derive(Debug, Default)]
pub(crate) struct WriteBatcher {
    proposals: WallClockTicks,
    departures: WallClockTicks,
    /// When the leaders of shards last reported that they batch.
    reports: Mutex<BTreeMap<ShardId, Instant>>,
    open: Mutex<BTreeMap<BatchTarget, OpenBatch>>,
}

fn now_ms(cluster: &ClusterHandle) -> i64 {
    cluster.time().estimate().unwrap_or_else(|_| cluster.clock().now_ms())
}

impl WriteBatcher {
    /// Returns until when a part may wait in a local shard.
    pub(super) fn wait(&self, cluster: &ClusterHandle, pause: Duration) -> Option<BatchWait> {
        cluster.config().ingest.batch_wait.then(|| BatchWait { pause, until: self.proposals.next(BATCH_PERIOD, || now_ms(cluster)) })
    }

    pub(super) fn note_report(&self, shard: ShardId, is_batched: bool) {
        let mut reports = self.reports.lock();
        let now = Instant::now();
        if !is_batched {
            reports.remove(&shard);
        } else if reports.insert(shard, now).is_none() {
            reports.retain(|_, reported| now - *reported < REPORT_LIFETIME);
        }
    }

    /// Adds the parts of a request that may wait to the next batch, and returns the receivers of their replies. Gives the parts back if they
    /// should be sent at once. A receiver fails if the outcome is unknown.
    pub(super) fn join(
        self: &Arc<Self>,
        cluster: &Arc<ClusterHandle>,
        target: BatchTarget,
        parts: Vec<WritePart>,
        plain_bytes: usize,
    ) -> Result<Vec<oneshot::Receiver<WritePartReply>>, Vec<WritePart>> {
        let is_batched = |part: &WritePart| self.reports.lock().get(&ShardId(part.shard)).is_some_and(|at| at.elapsed() < REPORT_LIFETIME);
        if plain_bytes > BATCH_BYTES_MAX || !(target.is_for_scrapes || parts.iter().any(is_batched)) {
            return Err(parts);
        }
        let mut open = self.open.lock();
        let batch = open.entry(target).or_insert_with_key(|target| {
            cluster.tasks().spawn("write batch", Arc::clone(self).send(Arc::clone(cluster), target.clone()));
            OpenBatch::default()
        });
        if batch.plain_bytes + plain_bytes > BATCH_BYTES_MAX {
            return Err(parts);
        }
        batch.plain_bytes += plain_bytes;
        let add = |part| {
            let (reply, receiver) = oneshot::channel();
            batch.parts.push(part);
            batch.replies.push(Some(reply));
            receiver
        };
        Ok(parts.into_iter().map(add).collect())
    }

    async fn send(self: Arc<Self>, cluster: Arc<ClusterHandle>, target: BatchTarget) {
        if !target.is_for_scrapes {
            tokio::time::sleep_until(self.departures.next(BATCH_PERIOD, || now_ms(&cluster) + LEAD_MS)).await;
        }
        let Some(OpenBatch { parts, replies, .. }) = self.open.lock().remove(&target) else { return };
        let BatchTarget { store, workspace, .. } = target;
        let left = super::BUDGET + cluster.groups().sync_allowance();
        let call = async {
            let mut client = cluster.peers().client(&cluster.meta().get().stores.get(&store.0)?.report.rpc_address).ok()?;
            let header = Some(header(&cluster.cluster_id(), cluster.store_id().0, left));
            let message = WriteRequest { header, workspace, parts, may_relay: false };
            let response = client.write_batch(request(message, left)).await;
            let frames = response.inspect_err(|error| tracing::debug!(store = store.0, %error, "no response to a batch of writes")).ok()?;
            distribute(frames.into_inner(), replies).await;
            Some(())
        };
        let _ = tokio::time::timeout(left, cluster.while_heard(store, Box::pin(call))).await;
    }
}

/// Passes each reply on as it arrives, until the stream ends or fails.
async fn distribute<E>(
    mut frames: impl Stream<Item = Result<WriteReply, E>> + Unpin,
    mut replies: Vec<Option<oneshot::Sender<WritePartReply>>>,
) {
    while let Some(Ok(frame)) = frames.next().await {
        for part in frame.parts {
            if let Some(reply) = replies.get_mut(part.position as usize).and_then(Option::take) {
                let _ = reply.send(part);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt, stream};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use tokio::sync::oneshot::error::TryRecvError;

    proptest! {
        #[test]
        fn c7_each_part_gets_its_own_reply_while_others_are_stuck(positions in vec(0u32..12, 0..20)) {
            let (senders, mut receivers): (Vec<_>, Vec<_>) = (0..10).map(|_| oneshot::channel()).unzip();
            let frame = |position| Ok::<_, ()>(WriteReply { parts: vec![WritePartReply { position, ..WritePartReply::default() }] });
            let frames = stream::iter(positions.clone()).map(frame).chain(stream::pending());
            let mut running = Box::pin(distribute(frames, senders.into_iter().map(Some).collect()));
            prop_assert!((&mut running).now_or_never().is_none());
            for (position, receiver) in (0..).zip(&mut receivers) {
                let expected = if positions.contains(&position) { Ok(position) } else { Err(TryRecvError::Empty) };
                prop_assert_eq!(receiver.try_recv().map(|reply| reply.position), expected);
            }
            drop(running);
            prop_assert!(receivers.iter_mut().all(|receiver| receiver.try_recv() == Err(TryRecvError::Closed)));
        }
    }

    #[test]
    fn c16_only_small_parts_of_senders_without_a_backlog_may_wait() {
        let may_wait = |pause, bytes| after_pause(Some(pause), async { pause_for(&vec![0; bytes]).is_some() }).now_or_never().unwrap();
        assert!(may_wait(PAUSE_MIN, PART_BYTES_MAX) && !may_wait(PAUSE_MIN, PART_BYTES_MAX + 1) && !may_wait(PAUSE_MIN / 2, 1));
        assert_eq!(pause_for(&[0]), None, "rules and scrapes");
    }
}
