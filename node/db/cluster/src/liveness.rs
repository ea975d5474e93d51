//! Where the other nodes are, and whether they answer.

use crate::{ClusterHandle, bootstrap};
use model::StoreId;
use parking_lot::{Mutex, RwLock};
use raft::transport::PeerName;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A store that has not answered for so long counts as silent.
const SILENT_AFTER: Duration = Duration::from_secs(5);
/// A store that has left three pings unanswered hangs.
const HUNG_AFTER: Duration = Duration::from_millis(1500);
/// How often one that is waited for is looked after.
pub(crate) const HUNG_CHECK: Duration = Duration::from_millis(200);

/// What other nodes have reported in their ping replies.
#[derive(Debug, Default)]
pub struct Liveness {
    /// Where stores answered last, if that is not where the meta group last knew them.
    pub(crate) heard: RwLock<BTreeMap<StoreId, String>>,
    /// When stores answered last, by the monotonic clock.
    pub(crate) heard_at: RwLock<BTreeMap<StoreId, Duration>>,
    /// The starts of other stores' processes, as they told last.
    pub(crate) heard_starts: RwLock<BTreeMap<StoreId, u64>>,
    /// How far the logs of stores were synced, as they told; never goes back.
    pub(crate) heard_synced: RwLock<BTreeMap<StoreId, u64>>,
    /// Other stores that cannot lead now, as they told last.
    pub(crate) unfit: RwLock<BTreeSet<StoreId>>,
    /// When a request last ended for lack of a [majority](crate::majority), by the monotonic clock.
    pub(crate) gave_up_at: RwLock<Option<Duration>>,
    /// Held while the file of [fenced](crate::fence) stores is replaced.
    pub(crate) fence_file: Mutex<()>,
}

impl Liveness {
    /// Returns when a store answered last, by the monotonic clock.
    #[must_use]
    pub fn last_seen(&self, store: StoreId) -> Option<Duration> {
        self.heard_at.read().get(&store).copied()
    }

    /// Returns the number that identifies the current process of each other store.
    #[must_use]
    pub fn process_starts(&self) -> BTreeMap<StoreId, u64> {
        self.heard_starts.read().clone()
    }

    /// Returns the other stores that reported that they cannot lead.
    #[must_use]
    pub fn unfit_stores(&self) -> BTreeSet<StoreId> {
        self.unfit.read().clone()
    }
}

impl ClusterHandle {
    /// RPC addresses of the other stores that were not removed: where they answered last, else as the meta group knows them, else as they were
    /// founded.
    #[must_use]
    pub fn others(&self) -> BTreeMap<StoreId, String> {
        let mut known: BTreeMap<StoreId, String> = (1..).map(StoreId).zip(self.founders()).collect();
        let meta = self.meta().get();
        known.extend(meta.stores.values().map(|s| (StoreId(s.store_id), s.report.rpc_address.clone())));
        known.extend(self.liveness().heard.read().iter().map(|(store, address)| (*store, address.clone())));
        known.retain(|store, _| *store != self.store_id() && !meta.removed_stores.contains_key(&store.0));
        known.retain(|store, _| !self.raft_identity().is_fenced(*store));
        known
    }

    /// Every RPC address at which another node may be, those first that answer: of the [other stores](Self::others), and
    /// [`bootstrap::known_nodes`].
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        let others = self.others();
        let mut all = bootstrap::known_nodes(self.config(), &self.identity());
        // A store whose disk was lost had this node's address.
        let own = self.config().rpc.advertise_address.to_string();
        all.extend(others.values().filter(|address| **address != own).cloned());
        // An outdated DNS record can make a store answer under another's name. Its registered address must still be tried.
        let meta = self.meta().get();
        let registered = meta.stores.values().filter(|store| others.contains_key(&StoreId(store.store_id)));
        all.extend(registered.map(|store| store.report.rpc_address.clone()).filter(|address| *address != own));
        let is_sound = |store: StoreId| !self.is_silent(store.0) && !self.should_avoid(store);
        let answers: BTreeSet<&String> = others.iter().filter(|(store, _)| is_sound(**store)).map(|(_, address)| address).collect();
        let (answering, rest): (Vec<String>, Vec<String>) = all.into_iter().partition(|address| answers.contains(address));
        [answering, rest].concat()
    }

    /// Returns the RPC address and the HTTP listen address that each store has registered.
    #[must_use]
    pub fn registered_addresses(&self) -> Vec<(String, String)> {
        self.meta().get().stores.values().map(|store| (store.report.rpc_address.clone(), store.report.http_address.clone())).collect()
    }

    /// Adds the bytes exchanged with other nodes since the last call to the metrics, by the zone of the peer.
    pub(crate) fn publish_traffic(&self) {
        let (meta, others) = (self.meta().get(), self.others());
        for (peer, exchanged) in self.peers().dialer().traffic().take() {
            let store = match peer {
                PeerName::Store(store) => Some(store),
                // A lost store may have had the same address, and has a lower ID.
                PeerName::Address(address) => others.iter().rev().find(|(_, known)| **known == address).map(|(store, _)| *store),
            };
            let zone = store.and_then(|store| meta.stores.get(&store.0)).map_or("", |record| &record.report.zone);
            crate::metrics::count_peer_bytes(zone, exchanged);
        }
    }

    /// How far the log of another store was synced at least: what this node heard itself, or what the meta group was told, whichever is more.
    #[must_use]
    pub fn remembered_synced(&self, store: StoreId) -> u64 {
        let heard = self.liveness().heard_synced.read().get(&store).copied();
        let told = self.meta().get().stores.get(&store.0).map(|record| record.synced);
        heard.max(told).unwrap_or(0)
    }

    /// Whether a store has not answered this node for a while.
    #[must_use]
    pub fn is_silent(&self, store: u64) -> bool {
        self.is_silent_for(StoreId(store), SILENT_AFTER)
    }

    /// Returns the longest time since the last answer of a store that does not count as [silent](Self::is_silent) yet.
    #[must_use]
    pub fn longest_silence(&self) -> Duration {
        let now = self.clock().monotonic();
        let silences = self.others().into_keys().filter_map(|store| Some(now.saturating_sub(self.liveness().last_seen(store)?)));
        silences.filter(|silence| *silence <= SILENT_AFTER).max().unwrap_or_default()
    }

    /// Waits for the answer of a store, which may be this one. Returns `None` if the store stops answering pings, or is
    /// [to be avoided](Self::should_avoid) and slow to answer. Such a store keeps its connections open, so no error would end the wait.
    pub async fn while_heard<T>(&self, store: StoreId, answer: impl Future<Output = T>) -> Option<T> {
        let mut answer = std::pin::pin!(answer);
        let mut waited = Duration::ZERO;
        loop {
            if let Ok(answer) = tokio::time::timeout(HUNG_CHECK, &mut answer).await {
                return Some(answer);
            }
            waited += HUNG_CHECK;
            let is_hung = self.liveness().last_seen(store).is_some_and(|at| self.clock().monotonic().saturating_sub(at) > HUNG_AFTER);
            if is_hung || (waited > HUNG_AFTER && self.should_avoid(store)) {
                return None;
            }
        }
    }

    /// Whether a store has not answered this node for so long, or never.
    #[must_use]
    pub fn is_silent_for(&self, store: StoreId, time: Duration) -> bool {
        let heard = self.liveness().heard_at.read().get(&store).copied();
        store != self.store_id() && heard.is_none_or(|at| self.clock().monotonic().saturating_sub(at) > time)
    }
}
