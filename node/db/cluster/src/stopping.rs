//! Which nodes stop, or wait for the permission to. Nodes report both in their ping replies.

use crate::ClusterHandle;
use crate::meta_client::{MetaError, propose};
use futures::future::BoxFuture;
use meta::stop_lease::StopLease;
use meta::{MetaCommand, MetaResponse, MetaState};
use model::{StoreId, Timestamp};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long a node counts as waiting to stop after a client has said so.
const WAIT_LIFETIME: Duration = Duration::from_secs(20);

/// Whether this node is about to stop.
#[derive(Debug, Default)]
pub(crate) struct StopIntent {
    is_announced: AtomicBool,
    /// The monotonic time until which the node counts as waiting.
    waits_until: Mutex<Duration>,
}

impl ClusterHandle {
    /// Notes that the node has been told to stop. It is no longer ready, but serves until [`Self::begin_shutdown`].
    pub fn announce_stop(&self) {
        self.stop_intent().is_announced.store(true, Ordering::Relaxed);
    }

    /// Whether the node has been told to stop.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.stop_intent().is_announced.load(Ordering::Relaxed) || self.is_shutting_down()
    }

    /// Notes that a client waits until it is safe to stop this node.
    pub fn note_waiting_to_stop(&self) {
        *self.stop_intent().waits_until.lock() = self.clock().monotonic() + WAIT_LIFETIME;
    }

    /// Whether a client has recently said that it waits to stop this node.
    #[must_use]
    pub fn is_waiting_to_stop(&self) -> bool {
        self.clock().monotonic() < *self.stop_intent().waits_until.lock()
    }

    /// Returns the other stores that answer and have been told to stop.
    #[must_use]
    pub fn stopping_stores(&self, meta: &MetaState) -> Vec<u64> {
        let is_stopping = |store: &u64| self.health().conditions(StoreId(*store)).is_some_and(|conditions| conditions.is_stopping);
        self.reachable_others(meta).filter(is_stopping).collect()
    }

    /// Whether every other store that answers is stopping or waits to. No redundancy will then come back.
    #[must_use]
    pub fn are_all_others_stopping(&self, meta: &MetaState) -> bool {
        let health = self.health();
        let stops = |store| health.conditions(StoreId(store)).is_some_and(|reported| reported.is_stopping || reported.is_waiting_to_stop);
        self.reachable_others(meta).all(stops)
    }

    fn reachable_others<'a>(&'a self, meta: &'a MetaState) -> impl Iterator<Item = u64> + 'a {
        meta.stores.keys().copied().filter(|store| *store != self.store_id().0 && self.health().is_reachable(StoreId(*store)))
    }
}

/// Takes the lease for this node. The response is a conflict while another node holds it.
///
/// # Errors
/// See [`MetaError`].
pub fn take_lease(node: &ClusterHandle, now_ms: Timestamp) -> BoxFuture<'_, Result<MetaResponse, MetaError>> {
    let lease = StopLease { store: node.store_id().0, process: node.started(), taken_ms: now_ms };
    propose(node, MetaCommand::TakeStopLease { lease })
}

/// Returns the command that releases the lease of an earlier process of this node, if there is one.
#[must_use]
pub fn lease_release(node: &ClusterHandle, meta: &MetaState) -> Option<MetaCommand> {
    let lease = meta.stop_lease.filter(|lease| lease.store == node.store_id().0 && lease.process != node.started())?;
    Some(MetaCommand::ReleaseStopLease { lease })
}
