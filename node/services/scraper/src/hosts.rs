//! The targets that stay with one host: those on a loopback address, and those for which a user has chosen one.
//!
//! Nodes are on one host if their RPC addresses have the same host, or are all loopback addresses.

mod assign;

pub(crate) use assign::assign;

use crate::ScraperHandle;
use crate::list::Entry;
use base::config::Address;
use meta::MetaState;
use meta::service::LoopbackHost;
use meta::state::StoreRecord;
use model::StoreId;
use std::collections::{BTreeMap, BTreeSet};

/// A host is lost when all its nodes have been unreachable for this long. A restart is shorter.
const LOST_AFTER_MS: i64 = 120_000;

/// What the node of a store is doing, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Presence {
    Lost,
    /// It is not reachable, and may be restarting.
    Absent,
    Running,
}

/// One node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resident {
    pub(crate) name: String,
    pub(crate) host: String,
    pub(crate) presence: Presence,
}

/// The hosts of the cluster and of one workspace's loopback ports, as this node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hosts {
    /// Empty while older nodes may run, because all nodes must compute the same owners.
    pub(crate) residents: BTreeMap<StoreId, Resident>,
    pub(crate) of_port: BTreeMap<u16, String>,
}

impl Hosts {
    pub(crate) fn of(node: &ScraperHandle, workspace: &str) -> Self {
        let meta = node.metadata.view().get();
        let Some(record) = meta.workspaces.get(workspace).filter(|_| meta.level >= meta::LEVEL_SAFE_DEFAULTS) else {
            return Self::default();
        };
        let (health, now_ms) = (node.peers.health(), node.metadata.time().latest());
        let resident = |store: &StoreRecord| {
            let id = StoreId(store.store_id);
            // Only the meta group can declare a loss, so a node that is cut off finds none.
            let presence = match meta.silent_since_ms.get(&id.0) {
                _ if id == node.local.store_id() || health.is_reachable(id) => Presence::Running,
                Some(since_ms) if now_ms.saturating_sub(*since_ms) >= LOST_AFTER_MS => Presence::Lost,
                _ => Presence::Absent,
            };
            (id, Resident { name: store.report.name.clone(), host: host_of(store), presence })
        };
        let of_port = record.service.loopback_hosts.iter().map(|stored| (stored.port, followed(&meta, stored).host)).collect();
        Self { residents: meta.stores.values().map(resident).collect(), of_port }
    }

    /// Returns the host with which a target stays. A user names it, or one of its nodes.
    pub(crate) fn of_target<'a>(&'a self, entry: &'a Entry) -> Option<&'a str> {
        match entry.target.host.as_deref().filter(|_| !self.residents.is_empty()) {
            Some(chosen) => Some(self.residents.values().rfind(|resident| resident.name == chosen).map_or(chosen, |named| &named.host)),
            None if self.of_port.is_empty() => None,
            None => self.of_port.get(&entry.loopback_port()?).map(String::as_str),
        }
    }

    pub(crate) fn on<'a>(&'a self, host: &'a str) -> impl Iterator<Item = (StoreId, Presence)> + Clone {
        self.residents.iter().filter(move |(_, resident)| resident.host == host).map(|(store, resident)| (*store, resident.presence))
    }

    pub(crate) fn is_lost(&self, host: &str) -> bool {
        self.on(host).all(|(_, presence)| presence == Presence::Lost)
    }

    pub(crate) fn are_several(&self) -> bool {
        self.residents.values().zip(self.residents.values().skip(1)).any(|(one, next)| one.host != next.host)
    }
}

/// Whether the nodes of a cluster are on several hosts.
pub(crate) fn are_several(meta: &MetaState) -> bool {
    meta.stores.values().map(host_of).collect::<BTreeSet<_>>().len() > 1
}

fn host_of(store: &StoreRecord) -> String {
    let address = Address::parse(&store.report.rpc_address).ok().filter(|address| !address.is_loopback());
    address.as_ref().map_or("localhost", Address::host).to_owned()
}

/// Returns a stored choice with the current address of its store. Another store on the same host succeeds one that is removed.
fn followed(meta: &MetaState, stored: &LoopbackHost) -> LoopbackHost {
    let store = meta.stores.get(&stored.store).or_else(|| meta.stores.values().find(|store| host_of(store) == stored.host));
    store.map_or_else(|| stored.clone(), |store| LoopbackHost { port: stored.port, store: store.store_id, host: host_of(store) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::state::StoreReport;

    /// The stores are numbered from 1. One without an address is removed.
    fn cluster(addresses: &[&str]) -> MetaState {
        let store = |(store_id, address): (u64, &&str)| {
            let (incarnation, name, zone, http_address) = Default::default();
            let report = StoreReport { incarnation, name, zone, rpc_address: (*address).to_owned(), http_address, level: 0, groups_max: 0 };
            (store_id, StoreRecord { store_id, report, reported_ms: 0, is_draining: false, synced: 0, disk: None, pressure: None })
        };
        MetaState { stores: (1..).zip(addresses).filter(|(_, address)| !address.is_empty()).map(store).collect(), ..MetaState::default() }
    }

    #[test]
    fn nodes_on_loopback_or_on_one_address_are_one_host() {
        assert!(!are_several(&cluster(&["127.0.0.1:1", "127.0.0.2:2", "localhost:3"])));
        assert!(!are_several(&cluster(&["192.0.2.1:1", "192.0.2.1:2"])));
        assert!(are_several(&cluster(&["a.example:1", "b.example:1"])));
    }

    #[test]
    fn a_choice_follows_its_store_to_a_new_address_and_stays_with_the_host_when_the_store_is_replaced() {
        let mut choice = LoopbackHost { port: 1, store: 1, host: "localhost".to_owned() };
        for (addresses, store, host) in
            [(&["a:1", "b:1"][..], 1, "a"), (&["", "b:1"], 1, "a"), (&["", "b:1", "a:2"], 3, "a"), (&["", "b:1", "c:1"], 3, "c")]
        {
            choice = followed(&cluster(addresses), &choice);
            assert_eq!((choice.store, choice.host.as_str()), (store, host));
        }
    }
}
