//! Compares the routes of nodes to a receiver, so that an attempt does not wait for its timeout on a node that has none.

use super::DETOUR_LIFETIME;
use crate::RulesHandle;
use crate::group::probe_through;
use db_client::EgressFault;
use db_client::reach::{CHECK_AFTER, PROBE_TIMEOUT, RECHECK_PAUSE, find_other_route, unless_other_route};
use model::StoreId;
use notify::ServerAddress;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// The most comparisons that a node runs at once. Each holds a connection on several nodes.
const COMPARISONS_MAX: usize = 64;

/// What this node knows of its own routes to receivers.
#[derive(Debug)]
pub(crate) struct ReceiverRoutes {
    /// The server that has answered last.
    answered: Mutex<Option<ServerAddress>>,
    /// The server that only other nodes have reached last, and when. A task checks it while it is set.
    unreachable: Mutex<Option<(ServerAddress, Instant)>>,
    comparisons: Semaphore,
}

impl Default for ReceiverRoutes {
    fn default() -> Self {
        Self { answered: Mutex::default(), unreachable: Mutex::default(), comparisons: Semaphore::new(COMPARISONS_MAX) }
    }
}

/// Waits for an attempt that `sender` makes. Ends it early, and returns another node as the error, if only that one connects to `server`.
pub(crate) async fn watch_attempt<T>(
    node: &Arc<RulesHandle>,
    sender: StoreId,
    server: Option<ServerAddress>,
    attempt: impl Future<Output = T>,
    is_unanswered: fn(&T) -> bool,
) -> Result<T, StoreId> {
    let Some(server) = server else { return Ok(attempt.await) };
    let result = unless_other_route(attempt, is_unanswered, CHECK_AFTER, compare(node, sender, &server)).await;
    if sender == node.local.store_id() {
        let routes = &node.receiver_routes;
        if result.as_ref().is_ok_and(|outcome| !is_unanswered(outcome)) {
            *routes.answered.lock() = Some(server);
        } else if result.is_err() && routes.unreachable.lock().replace((server, Instant::now())).is_none() {
            node.local.tasks().spawn("routes to receivers", report_while_unreachable(Arc::clone(node)));
        }
    }
    result
}

async fn compare(node: &Arc<RulesHandle>, suspect: StoreId, server: &ServerAddress) -> Option<StoreId> {
    let meta = node.metadata.view().get();
    let mut others: Vec<StoreId> = meta.stores.keys().copied().map(StoreId).collect();
    others.retain(|store| *store != suspect && node.peers.health().may_relay(*store));
    let _permit = node.receiver_routes.comparisons.acquire().await.ok()?;
    find_other_route(suspect, &others, PROBE_TIMEOUT, |store, timeout| probe_through(node, store, server.clone(), timeout)).await
}

/// Reports this node as impaired, unless it still reaches another receiver. One that admits only some nodes is no fault of the others.
async fn report_while_unreachable(node: Arc<RulesHandle>) {
    let routes = &node.receiver_routes;
    loop {
        let Some((server, found_at)) = routes.unreachable.lock().clone() else { return };
        let other = routes.answered.lock().clone().filter(|other| *other != server);
        match other {
            Some(other) if node.notifier().probe(&other, PROBE_TIMEOUT).await => {}
            _ => node.local.report_egress_fault(EgressFault::Receivers),
        }
        sleep(RECHECK_PAUSE).await;
        if found_at.elapsed() > DETOUR_LIFETIME || compare(&node, node.local.store_id(), &server).await.is_none() {
            *routes.unreachable.lock() = None;
            return;
        }
    }
}
