//! Sends the facts of this node to the control groups. A workspace gets its control group with its first fact.

use crate::QueryHandle;
use base::task;
use cluster::{identity, meta_client};
use db_client::CallError;
use db_client::usage::{UsageRecord, expired_before_ms};
use futures::future::{BoxFuture, join};
use futures::{StreamExt, stream};
use meta::{MetaCommand, MetaState};
use metric_usage::{Batch, Merge};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The interval at which new facts are sent.
const INTERVAL: Duration = Duration::from_secs(5);
/// Counts are sent every ten minutes. Every six hours all facts count as new again, which bounds what a crash can leave outdated.
const ROUNDS_PER_COUNT: u64 = 120;
const ROUNDS_PER_RENEWAL: u64 = 36 * ROUNDS_PER_COUNT;
const REPORT_PAUSE: Duration = Duration::from_millis(500);
const CONCURRENT_SENDS: usize = 16;
/// How long each of the two flushes may delay a stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// The file in the data directory that lists the workspaces with new facts that are not sent yet. A start restarts their observation.
const UNSENT_FILE: &str = "USAGE_UNSENT";

/// The batches that were taken from the tracker and are not known to be committed, at most one for each workspace.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// A slot is locked while its batch is sent.
    slots: Mutex<BTreeMap<String, Arc<Slot>>>,
    /// The workspaces whose batch has new facts, as opposed to counts only.
    with_news: Mutex<BTreeSet<String>>,
    sequence: AtomicU64,
    /// The contents of [`UNSENT_FILE`], once it was read. Locked while it is read or written.
    listed: tokio::sync::Mutex<Option<BTreeSet<String>>>,
}

type Slot = tokio::sync::Mutex<Option<(u64, Batch)>>;

/// What a round sends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    News,
    Counts,
    Renewal,
}

/// Sends the facts of this node. All senders of a node share one outbox.
#[derive(Debug)]
pub struct Sender {
    node: Arc<QueryHandle>,
    record: Arc<dyn UsageRecord>,
}

impl Sender {
    /// Creates a sender. Starts no task.
    #[must_use]
    pub fn new(node: Arc<QueryHandle>, record: Arc<dyn UsageRecord>) -> Self {
        Self { node, record }
    }

    /// Reports whether this node records queries, and sends its facts. Runs until dropped.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            note_losses(&self.node).await;
            tokio::join!(follow_meta(&self.node), list_news(&self.node), send_rounds(&self));
        })
    }

    /// Sends all facts and counts, for a short time at most. A node calls this when it begins to stop, while other nodes that stop still run.
    pub fn flush(self) -> BoxFuture<'static, ()> {
        Box::pin(async move { flush_all(&self).await })
    }

    /// Sends the facts of the last requests. If some remain, the next start of this node restarts the observation of their workspaces.
    pub fn flush_at_stop(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if !unsent(&self.node).is_empty() {
                flush_all(&self).await;
            }
            list_unsent(&self.node).await;
        })
    }

    /// Commits everything that was noted for a workspace before the call.
    ///
    /// # Errors
    /// The control group did not respond. The facts are sent again later.
    pub fn flush_workspace(self, workspace: &str) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(async move {
            note_losses(&self.node).await;
            send(&self, workspace, false).await?;
            list_unsent(&self.node).await;
            Ok(())
        })
    }
}

/// Notes the losses that [`UNSENT_FILE`] lists, once. A node serves other nodes before [`Sender::run`] starts, so a flush calls this too.
async fn note_losses(node: &QueryHandle) {
    let mut listed = node.usage_outbox().listed.lock().await;
    if listed.is_none() {
        let path = node.cluster().config().node.data.join(UNSENT_FILE);
        let file = task::blocking(move || std::fs::read(path).unwrap_or_default()).await.unwrap_or_default();
        let lost: BTreeSet<String> = serde_json::from_slice(&file).unwrap_or_default();
        lost.iter().for_each(|workspace| node.usage().note_loss(workspace));
        *listed = Some(lost);
    }
}

async fn list_news(node: &QueryHandle) {
    loop {
        node.usage().news().await;
        list_unsent(node).await;
    }
}

async fn send_rounds(sender: &Sender) {
    let node = &*sender.node;
    for number in 1_u64.. {
        node.usage().set_clock_offset(node.cluster().time().latest().saturating_sub(node.cluster().clock().now_ms()));
        sleep(INTERVAL).await;
        let round = match (number % ROUNDS_PER_RENEWAL, number % ROUNDS_PER_COUNT) {
            (0, _) => Round::Renewal,
            (_, 0) => Round::Counts,
            _ => Round::News,
        };
        send_all(sender, round).await;
        list_unsent(node).await;
    }
}

async fn follow_meta(node: &QueryHandle) {
    let mut changes = node.cluster().meta().watch();
    loop {
        if report_tracking(node, &changes.newest()).await {
            sleep(REPORT_PAUSE).await;
        } else if !changes.changed().await {
            return;
        }
    }
}

/// Tells the meta group whether this node records queries, or withdraws the report of a removed node. Returns whether that was needed.
async fn report_tracking(node: &QueryHandle, meta: &MetaState) -> bool {
    let (store_id, is_tracking) = (node.cluster().store_id().0, node.cluster().config().query.tracks_usage);
    let is_unknown = meta.stores.contains_key(&store_id) && !meta.observation.knows(store_id, is_tracking);
    let removed = meta.observation.untracked.iter().find(|store| meta.removed_stores.contains_key(*store)).map(|store| (*store, true));
    let report = is_unknown.then_some((store_id, is_tracking)).or(removed);
    if let Some((store_id, is_tracking)) = report
        && let Ok(now_ms) = node.cluster().time().now()
        && let Err(error) = meta_client::propose(node.cluster(), MetaCommand::ReportTracking { store_id, is_tracking, now_ms }).await
    {
        tracing::debug!(%error, "cannot report whether this node records queries");
    }
    report.is_some()
}

async fn flush_all(sender: &Sender) {
    let meta = sender.node.cluster().meta().get();
    let _ = timeout(STOP_TIMEOUT, join(report_tracking(&sender.node, &meta), send_all(sender, Round::Counts))).await;
}

/// Returns the workspaces that have new facts which are not known to be committed.
fn unsent(node: &QueryHandle) -> BTreeSet<String> {
    if !node.cluster().meta().get().is_at_floor() {
        return BTreeSet::new();
    }
    let noted = node.usage().workspaces().into_iter().filter_map(|(id, has_news)| has_news.then_some(id));
    noted.chain(node.usage_outbox().with_news.lock().clone()).collect()
}

/// Brings [`UNSENT_FILE`] up to date.
async fn list_unsent(node: &QueryHandle) {
    note_losses(node).await;
    let mut listed = node.usage_outbox().listed.lock().await;
    let (directory, workspaces) = (node.cluster().config().node.data.clone(), unsent(node));
    // Until the meta state is known, nothing counts as unsent.
    if listed.as_ref() == Some(&workspaces) || !node.cluster().meta().get().is_at_floor() {
        return;
    }
    let store = move || identity::replace_json(&directory, UNSENT_FILE, &workspaces).map(|()| workspaces);
    match task::blocking(store).await {
        Ok(Ok(workspaces)) => *listed = Some(workspaces),
        Ok(Err(error)) => tracing::warn!(%error, file = UNSENT_FILE, "cannot update the list of workspaces with unsent usage"),
        Err(_) => {}
    }
}

async fn send_all(sender: &Sender, round: Round) {
    let node = &*sender.node;
    if !node.cluster().meta().get().is_at_floor() {
        return;
    }
    let noted = node.usage().workspaces().into_iter().filter_map(|(id, has_news)| (has_news || round != Round::News).then_some(id));
    let workspaces: BTreeSet<String> = noted.chain(node.usage_outbox().slots.lock().keys().cloned()).collect();
    let send_one = |workspace: String| async move {
        if let Err(error) = send(sender, &workspace, round == Round::Renewal).await {
            tracing::debug!(workspace, %error, "cannot send the usage of metrics yet");
        }
    };
    stream::iter(workspaces).for_each_concurrent(CONCURRENT_SENDS, send_one).await;
    node.usage_outbox().slots.lock().retain(|_, slot| Arc::strong_count(slot) > 1 || slot.try_lock().is_ok_and(|batch| batch.is_some()));
}

/// Commits everything that was noted for a workspace before the call. After an error or a cancellation, the batch stays in the outbox.
async fn send(sender: &Sender, workspace: &str, forgets: bool) -> Result<(), CallError> {
    let node = &*sender.node;
    let outbox = node.usage_outbox();
    let slot = Arc::clone(outbox.slots.lock().entry(workspace.to_owned()).or_default());
    let mut slot = slot.lock().await;
    commit(sender, workspace, &mut slot).await?;
    let Some((batch, has_news)) = node.usage().take(workspace, forgets) else { return Ok(()) };
    if has_news {
        outbox.with_news.lock().insert(workspace.to_owned());
    }
    *slot = Some((node.cluster().started().wrapping_add(outbox.sequence.fetch_add(1, Ordering::Relaxed)), batch));
    commit(sender, workspace, &mut slot).await
}

async fn commit(sender: &Sender, workspace: &str, slot: &mut Option<(u64, Batch)>) -> Result<(), CallError> {
    let node = &*sender.node;
    let Some((id, batch)) = slot.clone() else { return Ok(()) };
    let merge = Merge {
        store: node.cluster().store_id().0,
        id,
        batch,
        expired_before_ms: expired_before_ms(node.cluster().config(), node.cluster().meta(), node.cluster().time().latest()),
    };
    match Arc::clone(&sender.record).commit(workspace, merge).await {
        Ok(()) | Err(CallError::NoWorkspace { .. }) => {
            *slot = None;
            node.usage_outbox().with_news.lock().remove(workspace);
            Ok(())
        }
        Err(error) => Err(error),
    }
}
