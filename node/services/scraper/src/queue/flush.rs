//! Writes the waiting scrapes of a workspace on all nodes, before its rules read them.

use crate::ScraperHandle;
use crate::rpc::{Message, ask};
use db_client::scrape::ScrapeQueues;
use futures::future::{BoxFuture, join, join_all};
use model::StoreId;
use model::planted::{self, Bug};
use tokio::sync::oneshot;

/// The writer of the workspace drops this when it has made the attempts.
pub(super) type FlushRequest = oneshot::Sender<()>;

/// The most requests that the writer of a workspace holds. Further ones wait.
pub(super) const FLUSH_REQUESTS_MAX: usize = 1024;

impl ScrapeQueues for ScraperHandle {
    fn flush<'a>(&'a self, workspace: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            // A node that does not answer delays the rules, but does not stop them.
            let requests = scraping_peers(self, workspace).map(|store| ask::<()>(self, store, workspace, &Message::Flush));
            join(flush_locally(self, workspace), join_all(requests)).await;
        })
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

/// Returns the other nodes that may have scrapes of the workspace. A workspace without pools costs no request.
fn scraping_peers(node: &ScraperHandle, workspace: &str) -> impl Iterator<Item = StoreId> {
    let has_pools = node.lists.get(workspace).is_some_and(|list| !list.pools.is_empty());
    let may_ask = has_pools && !planted::is(Bug::OtherQueuesNotFlushed);
    let others = if may_ask { node.lists.reachable(node) } else { Vec::new() };
    others.into_iter().map(|other| StoreId(other.store))
}
