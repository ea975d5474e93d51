//! Chooses the node that sends to a destination which the leader has failed to reach.

mod routes;

pub(crate) use routes::{ReceiverRoutes, watch_attempt};

use crate::RulesHandle;
use model::StoreId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long another node keeps making the attempts.
const DETOUR_LIFETIME: Duration = Duration::from_secs(600);

/// The destinations whose attempts another node makes, and since when.
#[derive(Debug, Default)]
pub(crate) struct Detours<K>(Mutex<BTreeMap<K, (StoreId, Instant)>>);

impl<K: Ord> Detours<K> {
    /// Returns the node that makes the next attempt.
    pub(crate) fn choose(&self, node: &RulesHandle, key: &K) -> StoreId {
        let detour = self.0.lock().get(key).copied();
        detour
            .filter(|(store, since)| since.elapsed() < DETOUR_LIFETIME && node.peers.health().may_relay(*store))
            .map_or(node.local.store_id(), |(store, _)| store)
    }

    /// Passes the attempts from `failed` to the node with the next ID.
    pub(crate) fn pass_on(&self, node: &RulesHandle, key: K, failed: StoreId) {
        let meta = node.metadata.view().get();
        let usable = meta.stores.keys().copied().map(StoreId).filter(|store| node.peers.health().may_relay(*store));
        if let Some(next) = usable.min_by_key(|store| (*store <= failed, *store)) {
            self.pass_to(key, next);
        }
    }

    /// Passes the attempts to `store`.
    pub(crate) fn pass_to(&self, key: K, store: StoreId) {
        let mut detours = self.0.lock();
        detours.retain(|_, (_, since)| since.elapsed() < DETOUR_LIFETIME);
        detours.insert(key, (store, Instant::now()));
    }
}
