//! Spreads lists between nodes. Each node announces the versions that it holds, and fetches a newer list from any node that has it.
//!
//! The leader has no special part in this, so a node that restarts gets the current list also while there is no leader.

use crate::ScraperHandle;
use crate::list::transfer::{Outline, Piece, Pieces};
use crate::lists::{Announcement, is_of_current};
use crate::rpc::{Message, ask};
use db_client::CallError;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use model::StoreId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// How often restarted nodes are looked for, and failed requests are repeated.
const ROUND: Duration = Duration::from_millis(500);
/// The least time between two announcements to one node.
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(100);
/// An unchanged announcement is repeated, in case a delayed one of an earlier process has replaced it.
const ANNOUNCE_AGAIN: Duration = Duration::from_secs(30);
/// How often a fetch continues with a newer outline because the list has changed under it.
const OUTLINES_MAX: usize = 8;
const FETCHES_MAX: usize = 4;
/// How long a new leader waits for the lists of nodes that answer pings.
const ADOPTION_MAX: Duration = Duration::from_secs(10);

/// Lets the leaders that start together share an exchange of announcements.
///
/// An announcement names every workspace. With one exchange for each leader, the memory would grow with the square of their number.
#[derive(Debug, Default)]
pub(crate) struct SharedExchange {
    /// How many exchanges have begun.
    begun: AtomicU64,
    last: Mutex<FinishedExchange>,
}

#[derive(Debug, Default)]
struct FinishedExchange {
    number: u64,
    is_complete: bool,
}

impl SharedExchange {
    /// Returns the result of an exchange that has begun after this call. If the caller that runs it is dropped, the next one runs its own.
    async fn join(&self, exchange: impl Future<Output = bool>) -> bool {
        let earlier = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if last.number <= earlier {
            let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
            *last = FinishedExchange { number, is_complete: exchange.await };
        }
        last.is_complete
    }
}

/// Exchanges announcements with a node. A node that cannot understand them needs none, which is no error.
async fn announce(node: &ScraperHandle, store: StoreId) -> Result<(), CallError> {
    match ask::<Announcement>(node, store, "", &Message::Announce(node.lists.announcement(node))).await {
        Ok(theirs) => node.lists.receive(theirs),
        Err(CallError::Malformed { .. }) => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Exchanges announcements with all reachable nodes. Returns whether all of them have answered.
pub(crate) async fn announce_to_all(node: &ScraperHandle) -> bool {
    let stores = node.peers.others().into_keys().filter(|store| node.peers.health().may_keep_targets(*store));
    join_all(stores.map(|store| announce(node, store))).await.iter().all(Result::is_ok)
}

/// Keeps the other nodes informed of this node's lists. Runs until dropped.
pub(crate) async fn run_announcer(node: Arc<ScraperHandle>) {
    let (node, mut changes) = (&*node, node.lists.watch());
    // For each node: its process, the number of the announcement that it has, and since when.
    let mut informed: BTreeMap<StoreId, (Option<u64>, u64, Instant)> = BTreeMap::new();
    let (mut sending, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        let (own, processes, others) = (node.lists.announcement(node), node.peers.health().process_starts(), node.peers.others());
        informed.retain(|store, _| others.contains_key(store));
        let mut is_idle = own.faulty_pools.is_empty() && own.spooled_since_ms.is_empty() && node.lists.with_pools().is_empty();
        for store in others.into_keys().filter(|_| own.number > 0) {
            let (process, number) = (processes.get(&store).copied(), own.number);
            if informed.get(&store).is_some_and(|known| (known.0, known.1) == (process, number) && known.2.elapsed() < ANNOUNCE_AGAIN) {
                continue;
            }
            is_idle = false;
            if node.peers.health().may_keep_targets(store) && busy.insert(store) {
                sending.push(async move {
                    let is_done = announce(node, store).await.is_ok();
                    sleep(if is_done { ANNOUNCE_PAUSE } else { ROUND }).await;
                    (store, is_done.then(|| (process, number, Instant::now())))
                });
            }
        }
        tokio::select! {
            Some((store, done)) = sending.next() => {
                busy.remove(&store);
                informed.extend(done.map(|done| (store, done)));
            }
            () = changes.changed() => {}
            () = sleep(ROUND), if !is_idle => {}
        }
    }
}

/// For each workspace, the reachable nodes that have a newer list than this node, the newest first.
pub(crate) fn newer_lists(node: &ScraperHandle) -> BTreeMap<String, Vec<StoreId>> {
    let others = node.lists.reachable(node);
    let workspaces: BTreeSet<&String> = others.iter().flat_map(|other| other.versions.keys()).collect();
    workspaces.into_iter().filter_map(|workspace| Some((workspace.clone(), holders_of_newer(node, &others, workspace)?))).collect()
}

/// Returns those of `others` that have a newer list of a workspace than this node, the newest first, if there are any.
pub(crate) fn holders_of_newer(node: &ScraperHandle, others: &[Arc<Announcement>], workspace: &str) -> Option<Vec<StoreId>> {
    let held = node.lists.get(workspace).map(|list| list.version);
    let mut holders = Vec::from_iter(others.iter().filter_map(|other| Some((*other.versions.get(workspace)?, StoreId(other.store)))));
    holders.retain(|(version, _)| held < Some(*version) && is_of_current(node, workspace, *version));
    holders.sort_unstable();
    (!holders.is_empty()).then(|| holders.into_iter().rev().map(|(_, store)| store).collect())
}

/// Fetches newer lists as they are announced. Runs until dropped.
pub(crate) async fn run_fetcher(node: Arc<ScraperHandle>) {
    let (node, mut changes) = (&*node, node.lists.watch());
    loop {
        let fetches = futures::stream::iter(newer_lists(node));
        fetches
            .for_each_concurrent(FETCHES_MAX, |(workspace, stores)| async move { fetch_from_any(node, &workspace, &stores).await })
            .await;
        // An announcement can arrive before the ping reply of its process, or before this node knows its workspace.
        let own = node.lists.announcement(node).versions;
        let is_behind = node.lists.announced().iter().any(|other| other.versions.iter().any(|(id, version)| own.get(id) < Some(version)));
        tokio::select! {
            () = changes.changed() => {}
            () = sleep(ROUND), if is_behind => {}
        }
    }
}

async fn fetch_from_any(node: &ScraperHandle, workspace: &str, stores: &[StoreId]) {
    for store in stores {
        match fetch(node, *store, workspace).await {
            Ok(()) => return,
            Err(error) => tracing::debug!(workspace, %store, %error, "cannot fetch the list of scrape targets"),
        }
    }
}

/// Copies the list of `store`, if it is newer than that of this node.
pub(crate) async fn fetch(node: &ScraperHandle, store: StoreId, workspace: &str) -> Result<(), CallError> {
    let held = node.lists.get(workspace);
    let mut pieces = Pieces::of(held.as_deref());
    for _ in 0..OUTLINES_MAX {
        let is_wanted = |outline: &Outline| {
            held.as_ref().is_none_or(|held| held.version < outline.version) && is_of_current(node, workspace, outline.version)
        };
        let Some(outline) = ask::<Option<Outline>>(node, store, workspace, &Message::Outline).await?.filter(is_wanted) else {
            return Ok(());
        };
        loop {
            let missing = match pieces.assemble(&outline) {
                Ok(list) => {
                    node.lists.install(workspace, list);
                    return Ok(());
                }
                Err(missing) => missing,
            };
            let received: Vec<Piece> = ask(node, store, workspace, &Message::Pieces(missing)).await?;
            if received.is_empty() {
                break;
            }
            pieces.add(received);
        }
    }
    Err(CallError::unavailable("the list of scrape targets changes faster than it can be fetched"))
}

/// Fetches the newest list that a reachable node holds. A new leader builds on it.
pub(crate) async fn adopt(node: &ScraperHandle, workspace: &str) {
    let adoption = async {
        // Without cluster time, this node does not know yet which nodes are reachable.
        while node.metadata.time().now().is_err() || !node.adoption_exchange.join(announce_to_all(node)).await {
            sleep(ANNOUNCE_PAUSE).await;
        }
        while let Some(stores) = holders_of_newer(node, &node.lists.reachable(node), workspace) {
            fetch_from_any(node, workspace, &stores).await;
            sleep(ANNOUNCE_PAUSE).await;
        }
    };
    if timeout(ADOPTION_MAX, adoption).await.is_err() {
        tracing::warn!(workspace, "not all nodes have sent their lists of scrape targets to the new leader");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXCHANGE: Duration = Duration::from_millis(100);

    #[tokio::test(start_paused = true)]
    async fn a_thousand_leaders_need_few_exchanges_and_none_relies_on_one_that_began_before_it() {
        let (shared, starts) = (&SharedExchange::default(), &parking_lot::Mutex::new(Vec::new()));
        let leader = |delay_ms| async move {
            sleep(Duration::from_millis(delay_ms)).await;
            let called = Instant::now();
            let exchange = async {
                starts.lock().push(Instant::now());
                sleep(EXCHANGE).await;
                true
            };
            assert!(shared.join(exchange).await);
            assert!(starts.lock().iter().any(|start| called <= *start && start.elapsed() >= EXCHANGE));
            assert!(called.elapsed() <= 2 * EXCHANGE, "{:?}", called.elapsed());
        };
        join_all((0..1000).map(leader)).await;
        assert!(starts.lock().len() <= 12, "{}", starts.lock().len());
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_ends_during_its_exchange_leaves_no_result_to_the_others() {
        let shared = SharedExchange::default();
        assert!(shared.join(async { true }).await);
        let (ended, other) = tokio::join!(timeout(EXCHANGE, shared.join(std::future::pending())), shared.join(async { false }));
        assert!(ended.is_err() && !other);
    }
}
