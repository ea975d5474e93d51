//! Writes the waiting scrapes of a workspace at once: before its rules read them, and when subsecond targets have answered.

use crate::ScraperHandle;
use crate::rpc::{Message, ask};
use db_client::recent::{LeftOut, RecentRead};
use db_client::scrape::{RecentScrapes, ScrapeQueues};
use futures::future::{BoxFuture, join, join_all};
use model::StoreId;
use model::planted::{self, Bug};
use scrape_config::target::remote_host;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio_util::task::TaskTracker;

/// The writer of the workspace drops this when it has made the attempts.
pub(super) type FlushRequest = oneshot::Sender<()>;

/// The most requests that the writer of a workspace holds. Further ones wait.
pub(super) const FLUSH_REQUESTS_MAX: usize = 1024;

/// How long the samples of a subsecond target wait for slower targets of the same slot.
const GATHER_MAX: Duration = Duration::from_millis(20);

impl ScrapeQueues for ScraperHandle {
    fn flush<'a>(&'a self, workspace: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            // A node that does not answer delays the rules, but does not stop them.
            let requests = scraping_peers(self, workspace).map(|store| ask::<()>(self, store, workspace, &Message::Flush));
            join(flush_locally(self, workspace), join_all(requests)).await;
        })
    }

    fn settled<'a>(&'a self, workspace: &'a str, since_ms: i64) -> BoxFuture<'a, BTreeSet<u64>> {
        Box::pin(async move { super::settled::gather(self, workspace, since_ms).await.unwrap_or_default() })
    }

    fn gone(&self, workspace: &str) -> BTreeSet<u64> {
        // A target is not gone just because its discovery has not answered.
        let is_complete = self.leaders.get(workspace).is_some_and(|findings| findings.is_complete);
        if is_complete { self.known_targets.gone(self, workspace) } else { BTreeSet::new() }
    }

    fn scraped(&self, workspace: &str) -> BTreeSet<u64> {
        &self.known_targets.of(workspace) - &self.gone(workspace)
    }

    fn remote_hosts<'a>(&'a self, workspace: &'a str) -> BoxFuture<'a, BTreeMap<u64, Arc<str>>> {
        let list = self.lists.get(workspace);
        let find = move || {
            let entries = list.iter().flat_map(|list| list.pools.values()).flat_map(|pool| pool.entries());
            entries.filter_map(|entry| Some((entry.scope_key(), remote_host(&entry.target.url)?.into()))).collect()
        };
        Box::pin(async move { base::task::blocking(find).await.unwrap_or_default() })
    }

    fn recent<'a>(&'a self, workspace: &'a str, read: &'a RecentRead) -> BoxFuture<'a, Result<RecentScrapes, LeftOut>> {
        Box::pin(super::recent::gather(self, workspace, read))
    }
}

/// As [`ScrapeQueues::flush`], for this node alone.
pub(crate) async fn flush_locally(node: &ScraperHandle, workspace: &str) {
    let Some(requests) = node.queue.backlog.lock().flush_requests(workspace) else { return };
    let (request, done) = oneshot::channel();
    // A writer that has ended has left no batch.
    let _ = requests.send(request).await;
    let _ = done.await;
}

/// Flushes in the background when `scrapes` have ended.
pub(crate) fn flush_after(node: &Arc<ScraperHandle>, workspace: &str, scrapes: TaskTracker) {
    scrapes.close();
    let (own, workspace) = (Arc::clone(node), workspace.to_owned());
    node.local.tasks().spawn("write of subsecond scrapes", async move {
        if tokio::time::timeout(GATHER_MAX, scrapes.wait()).await.is_err() {
            flush_locally(&own, &workspace).await;
            scrapes.wait().await;
        }
        flush_locally(&own, &workspace).await;
    });
}

/// Returns the other nodes that may have scrapes of the workspace. A workspace without pools costs no request.
pub(super) fn scraping_peers(node: &ScraperHandle, workspace: &str) -> impl Iterator<Item = StoreId> {
    let has_pools = node.lists.get(workspace).is_some_and(|list| !list.pools.is_empty());
    let may_ask = has_pools && !planted::is(Bug::OtherQueuesNotFlushed);
    let others = if may_ask { node.lists.reachable(node) } else { Vec::new() };
    others.into_iter().map(|other| StoreId(other.store))
}
