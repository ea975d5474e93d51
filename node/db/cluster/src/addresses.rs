//! Where the other nodes are, and how far their logs reach.

use crate::{ClusterHandle, bootstrap};
use model::StoreId;
use parking_lot::{Mutex, RwLock};
use raft::transport::PeerName;
use std::collections::{BTreeMap, BTreeSet};

/// What this node has learned about other stores.
#[derive(Debug, Default)]
pub(crate) struct AddressBook {
    /// Where stores answered last, if that is not where the meta group last knew them.
    pub(crate) heard: RwLock<BTreeMap<StoreId, String>>,
    /// How far the logs of stores were synced, as they told; never goes back.
    pub(crate) heard_synced: RwLock<BTreeMap<StoreId, u64>>,
    /// Held while the file of [fenced](crate::fence) stores is replaced.
    pub(crate) fence_file: Mutex<()>,
}

impl ClusterHandle {
    /// RPC addresses of the other stores that were not removed: where they answered last, else as the meta group knows them, else as they were
    /// founded.
    #[must_use]
    pub fn others(&self) -> BTreeMap<StoreId, String> {
        let mut known: BTreeMap<StoreId, String> = (1..).map(StoreId).zip(self.founders()).collect();
        let meta = self.meta().get();
        known.extend(meta.stores.values().map(|s| (StoreId(s.store_id), s.report.rpc_address.clone())));
        known.extend(self.address_book().heard.read().iter().map(|(store, address)| (*store, address.clone())));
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
        let health = self.health();
        let answers: BTreeSet<&String> = others.iter().filter(|(store, _)| health.may_relay(**store)).map(|(_, address)| address).collect();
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
        let heard = self.address_book().heard_synced.read().get(&store).copied();
        let told = self.meta().get().stores.get(&store.0).map(|record| record.synced);
        heard.max(told).unwrap_or(0)
    }
}
