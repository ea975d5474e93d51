//! Keeps a copy of the scrapes that cannot be written, in a form that alerts can read.

use super::Write;
use super::backlog::Waiting;
use crate::ScraperHandle;
use crate::rpc::{Message, ask};
use base::task::blocking;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use db_client::recent::{LeftOut, RecentRead, RecentSamples};
use db_client::scrape::{RecentScrapes, ScrapeBatch};
use db_client::{CallError, Workspace};
use futures::future::{join, join_all};
use meta::retention::StoredMatcher;
use model::{StoreId, Timestamp};
use parking_lot::Mutex;
use promql::RawSeries;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The most that one node returns for one selector. With base64 it fits into a message.
const REPLY_BYTES_MAX: usize = 64 << 20;
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);
/// How many of the metrics that are left out the status names.
const NAMED_MAX: usize = 5;

/// The recent scrapes of this node.
#[derive(Debug)]
pub(crate) struct RecentBuffer {
    samples: RecentSamples,
    /// Held while batches are added, so that those of a target keep their order and a read sees them all.
    adding: Mutex<()>,
    has_upkeep: AtomicBool,
}

impl RecentBuffer {
    pub(crate) fn new(samples: RecentSamples) -> Self {
        Self { samples, adding: Mutex::default(), has_upkeep: AtomicBool::new(false) }
    }

    /// Adds the batches that it does not have yet. Blocks.
    fn add(&self, workspace: &Workspace, batches: Vec<Unwritten>, now_ms: Timestamp) {
        let _adding = self.adding.lock();
        for Unwritten { batch, is_buffered } in batches {
            if !is_buffered.swap(true, Ordering::Relaxed) {
                self.samples.add(&workspace.record, batch.decoded(), now_ms);
            }
        }
    }
}

#[derive(Debug)]
struct Unwritten {
    batch: Arc<dyn ScrapeBatch>,
    is_buffered: Arc<AtomicBool>,
}

fn unwritten<'a>(workspace: &Workspace, batches: impl Iterator<Item = &'a Waiting<Write>>) -> Vec<Unwritten> {
    let own = batches.map(|waiting| &waiting.value).filter(|write| write.created_ms == workspace.record.created_ms);
    own.map(|write| Unwritten { batch: Arc::clone(&write.batch), is_buffered: Arc::clone(&write.is_buffered) }).collect()
}

/// A [`RecentRead`] for another node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RecentRequest {
    matchers: Vec<StoredMatcher>,
    start_ms: Timestamp,
    end_ms: Timestamp,
}

/// The encoded series of a node, in base64.
type RecentReply = Result<String, LeftOut>;

/// Copies batches that are about to be spooled, or whose target lacks stale markers, if rules could read them.
pub(super) async fn keep(node: &Arc<ScraperHandle>, id: &str, batches: &[Waiting<Write>]) {
    if let Some(workspace) = node.metadata.view().workspace(id) {
        let batches = unwritten(&workspace, batches.iter());
        add(node, workspace, batches).await;
    }
}

/// Keeps a failed scrape that is never written, because no majority has confirmed that this node was in contact.
pub(crate) async fn keep_unconfirmed(node: &Arc<ScraperHandle>, workspace: Arc<Workspace>, target: u64, batch: Box<dyn ScrapeBatch>) {
    let mut batches =
        unwritten(&workspace, node.queue.backlog.lock().waiting(&workspace.record.id).filter(|earlier| earlier.target == target));
    batches.push(Unwritten { batch: batch.into(), is_buffered: Arc::default() });
    add(node, workspace, batches).await;
}

async fn add(node: &Arc<ScraperHandle>, workspace: Arc<Workspace>, batches: Vec<Unwritten>) {
    if workspace.record.service.rules.is_empty() {
        return;
    }
    let (buffer, now_ms) = (Arc::clone(&node.recent), node.metadata.time().latest());
    let _ = blocking(move || buffer.add(&workspace, batches, now_ms)).await;
    if !node.recent.has_upkeep.swap(true, Ordering::Relaxed) {
        node.local.tasks().spawn("recent scrapes", run_upkeep(Arc::clone(node)));
    }
}

/// Frees the samples of idle workspaces, and announces what is left out.
async fn run_upkeep(node: Arc<ScraperHandle>) {
    loop {
        sleep(UPKEEP_INTERVAL).await;
        let (buffer, now) = (Arc::clone(&node.recent), Instant::now());
        let upkeep = move || {
            buffer.samples.expire(now);
            buffer.samples.left_out(NAMED_MAX)
        };
        node.lists.set_unbuffered(blocking(upkeep).await.unwrap_or_default());
    }
}

/// Reads the scrapes of this node, including those that still wait for a write.
async fn select(node: &ScraperHandle, id: &str, read: RecentRead) -> Result<Result<Vec<RawSeries>, LeftOut>, CallError> {
    let workspace = node.metadata.view().workspace(id).ok_or_else(|| CallError::NoWorkspace { workspace: id.to_owned() })?;
    // Without the upkeep, nothing would remove them. It begins with the first batch that could not be written for some seconds.
    let has_upkeep = node.recent.has_upkeep.load(Ordering::Relaxed);
    let batches = unwritten(&workspace, node.queue.backlog.lock().waiting(id).filter(|_| has_upkeep));
    let (buffer, now_ms) = (Arc::clone(&node.recent), node.metadata.time().latest());
    let work = move || {
        buffer.add(&workspace, batches, now_ms);
        buffer.samples.select(&workspace.record, &read, REPLY_BYTES_MAX)
    };
    blocking(work).await.map_err(CallError::unavailable)
}

pub(crate) async fn serve(node: &ScraperHandle, id: &str, request: RecentRequest) -> Result<RecentReply, CallError> {
    let matchers = request.matchers.iter().map(StoredMatcher::compile).collect::<Result<_, _>>().map_err(CallError::malformed)?;
    let found = select(node, id, RecentRead { matchers, start_ms: request.start_ms, end_ms: request.end_ms }).await?;
    let codec = Arc::clone(&node.writer);
    blocking(move || found.map(|series| BASE64_STANDARD.encode(codec.encode_series(&series)))).await.map_err(CallError::unavailable)
}

async fn select_on(
    node: &ScraperHandle,
    store: StoreId,
    id: &str,
    message: &Message,
) -> Result<Result<Vec<RawSeries>, LeftOut>, CallError> {
    let (reply, codec) = (ask::<RecentReply>(node, store, id, message).await?, Arc::clone(&node.writer));
    let decode = move || match reply {
        Ok(text) => codec.decode_series(&BASE64_STANDARD.decode(text).ok()?).map(Ok),
        Err(left_out) => Some(Err(left_out)),
    };
    blocking(decode).await.ok().flatten().ok_or_else(|| CallError::malformed("recent scrapes cannot be decoded"))
}

pub(super) async fn gather(node: &ScraperHandle, id: &str, read: &RecentRead) -> Result<RecentScrapes, LeftOut> {
    let matchers = read.matchers.iter().map(StoredMatcher::from).collect();
    let message = Message::Recent(RecentRequest { matchers, start_ms: read.start_ms, end_ms: read.end_ms });
    let meta = node.metadata.view().get();
    let has_buffer = |store: &StoreId| meta.stores.get(&store.0).is_some_and(|record| record.report.level >= meta::LEVEL_RECENT_SCRAPES);
    let others = super::flush::scraping_peers(node, id).filter(has_buffer).map(|store| select_on(node, store, id, &message));
    let (own, others) = join(select(node, id, read.clone()), join_all(others)).await;
    let mut found = RecentScrapes::default();
    for answer in others.into_iter().chain([own]) {
        match answer {
            Ok(series) => found.series.extend(series?),
            Err(_) => found.lacks_node = true,
        }
    }
    Ok(found)
}

/// Returns a line for each workspace that takes no writes, and of whose scrapes some node leaves metrics out.
pub(crate) fn warnings(node: &ScraperHandle) -> Vec<String> {
    let mut unbuffered = node.lists.announcement(node).unbuffered;
    unbuffered.extend(node.lists.reachable(node).iter().flat_map(|other| other.unbuffered.clone()));
    if unbuffered.is_empty() {
        return Vec::new();
    }
    let meta = node.metadata.view().get();
    let unwritable = node.peers.unwritable_shards(&meta);
    let line = |(id, names): (String, Vec<String>)| {
        let mut shards = meta.workspaces.get(&id)?.generations.iter().flat_map(|generation| &generation.shards);
        let metrics =
            if names.is_empty() { "all its metrics".to_owned() } else { format!("its largest metrics, such as {}", names.join(", ")) };
        let line = format!("the memory for the unwritten scrapes of workspace {id} has no room for {metrics}; alerts on them are frozen");
        shards.any(|shard| unwritable.contains_key(shard)).then_some(line)
    };
    unbuffered.into_iter().filter_map(line).collect()
}
