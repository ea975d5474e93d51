//! Decides which node scrapes a target, by rendezvous hashing. A target changes its node only if that node leaves or a new one joins.

use crate::hosts::{Hosts, Presence};
use crate::list::{Entry, Version};
use crate::lists::{Announcement, MissingRoutes};
use model::StoreId;
use scrape_config::target::HOST;
use std::collections::BTreeMap;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The nodes that share the targets of one workspace, as this node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Owners {
    stores: Vec<StoreId>,
    missing_routes: BTreeMap<StoreId, MissingRoutes>,
    hosts: Hosts,
}

/// Where a target is, for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    /// Any node may scrape it.
    Anywhere,
    OwnHost,
    /// Its address would lead this node to another machine.
    OtherHost,
    /// Its host has no running node. This is the error of its scrapes.
    LostHost(Arc<str>),
}

impl Owners {
    /// `others` are the reachable and fit nodes. Those count that hold at least the version `required` and are not stopping.
    ///
    /// If no node is able to scrape, this one does: two scrapes of a slot are harmless, and none is a gap.
    pub(crate) fn new(own: StoreId, is_own_fit: bool, others: &[Arc<Announcement>], workspace: &str, required: Version) -> Self {
        let has_list = |version: &Version| version.created_ms == required.created_ms && *version >= required;
        let others = others.iter().filter(|other| !other.is_leaving && other.versions.get(workspace).is_some_and(has_list));
        let missing_routes: BTreeMap<_, _> = others.map(|other| (StoreId(other.store), other.missing_routes.clone())).collect();
        let mut stores: Vec<StoreId> = missing_routes.keys().copied().collect();
        if is_own_fit || stores.is_empty() {
            stores.push(own);
        }
        Self { stores, missing_routes, hosts: Hosts::default() }
    }

    /// Adds the routes that this node lacks.
    pub(crate) fn with_own_routes(mut self, own: StoreId, missing: MissingRoutes) -> Self {
        self.missing_routes.insert(own, missing);
        self
    }

    pub(crate) fn with_hosts(self, hosts: Hosts) -> Self {
        Self { hosts, ..self }
    }

    pub(crate) fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    pub(crate) fn location(&self, own: StoreId, entry: &Entry) -> Location {
        match self.hosts.of_target(entry) {
            None => Location::Anywhere,
            Some(host) if self.hosts.on(host).any(|(store, _)| store == own) => Location::OwnHost,
            Some(host) if self.hosts.is_lost(host) => Location::LostHost(
                format!("its host {host} has no running node; start one, or choose another host with the label {HOST}").into(),
            ),
            Some(_) => Location::OtherHost,
        }
    }

    /// Returns the owner of a target. There is none while the nodes of its host may be restarting.
    pub(crate) fn of_target(&self, entry: &Entry) -> Option<StoreId> {
        match self.hosts.of_target(entry) {
            // A node that is draining or unfit still scrapes what no other node can.
            Some(host) if !self.hosts.is_lost(host) => {
                let running = self.hosts.on(host).filter(|(_, presence)| *presence == Presence::Running).map(|(store, _)| store);
                running.min_by_key(|store| (!self.stores.contains(store), weight(*store, entry.hash)))
            }
            // The leader is about to choose the same host.
            None if self.hosts.are_several() && entry.loopback_port().is_some() => self.best(entry.hash, |store| store.0),
            _ => self.of(entry.hash),
        }
    }

    pub(crate) fn stores(&self) -> &[StoreId] {
        &self.stores
    }

    fn of(&self, hash: u64) -> Option<StoreId> {
        self.best(hash, |store| weight(store, hash))
    }

    /// A node without a route to the target owns it only if no node has one.
    fn best(&self, hash: u64, rank: impl Fn(StoreId) -> u64) -> Option<StoreId> {
        self.stores.iter().copied().min_by_key(|store| {
            let lacks_route = self.missing_routes.get(store).map(|missing| [missing.targets.contains(&hash), missing.affects_all]);
            (lacks_route.unwrap_or_default(), rank(*store))
        })
    }
}

fn weight(store: StoreId, hash: u64) -> u64 {
    xxh3_64_with_seed(&store.0.to_le_bytes(), hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(sequence: u64) -> Version {
        Version { created_ms: 1, term: 1, sequence }
    }

    fn other(store: u64, held: Option<Version>, is_leaving: bool) -> Arc<Announcement> {
        let versions = held.map(|held| ("w".to_owned(), held)).into_iter().collect();
        Arc::new(Announcement { store, versions, is_leaving, ..Announcement::default() })
    }

    #[test]
    fn nodes_agree_on_an_even_split_and_only_the_targets_of_a_lost_node_move() {
        let seen_by = |own, others: &[u64]| {
            let others: Vec<_> = others.iter().map(|store| other(*store, Some(version(1)), false)).collect();
            Owners::new(StoreId(own), true, &others, "w", version(1))
        };
        let (first, second, without_third) = (seen_by(1, &[2, 3]), seen_by(2, &[1, 3]), seen_by(1, &[2]));
        for hash in 0..3000 {
            assert_eq!(first.of(hash), second.of(hash));
            assert_eq!(first.of(hash) != without_third.of(hash), first.of(hash) == Some(StoreId(3)));
        }
        assert!((1..=3).all(|store| (0..3000).filter(|hash| first.of(*hash) == Some(StoreId(store))).count() > 900));
    }

    #[test]
    fn a_loopback_target_has_one_owner_on_its_host_and_others_only_report_the_loss_of_that_host() {
        const STATES: [(Presence, bool); 4] =
            [(Presence::Running, true), (Presence::Running, false), (Presence::Absent, false), (Presence::Lost, false)];
        for (case, (first, second)) in STATES.into_iter().flat_map(|first| STATES.map(|second| (first, second))).enumerate() {
            let nodes = [(1, "a", first), (2, "a", second), (3, "b", STATES[0]), (4, "c", STATES[0])];
            let resident = |(store, host, (presence, _)): (u64, &str, _)| {
                (StoreId(store), crate::hosts::Resident { name: store.to_string(), host: host.to_owned(), presence })
            };
            let hosts = Hosts { residents: nodes.map(resident).into(), of_port: [(1, "a".to_owned())].into() };
            let entry = Entry::new("w", 0, crate::list::testing::target(&case.to_string(), "http://localhost:1/"));
            let claim = |(own, _, (presence, is_fit)): (u64, &str, (Presence, bool))| {
                let fit = nodes.iter().filter(|node| node.0 != own && node.2.1).map(|node| other(node.0, Some(version(1)), false));
                let owners = Owners::new(StoreId(own), is_fit, &Vec::from_iter(fit), "w", version(1)).with_hosts(hosts.clone());
                let owns = presence == Presence::Running && owners.of_target(&entry) == Some(StoreId(own));
                owns.then(|| (owners.location(StoreId(own), &entry), is_fit))
            };
            let claims: Vec<_> = nodes.into_iter().filter_map(claim).collect();
            match first.max(second) {
                (Presence::Running, is_fit) => assert_eq!(claims, [(Location::OwnHost, is_fit)]),
                (Presence::Absent, _) => assert_eq!(claims, []),
                (Presence::Lost, _) => assert!(matches!(claims[..], [(Location::LostHost(_), _)]), "{claims:?}"),
            }
        }
    }

    #[test]
    fn a_node_without_the_current_list_or_on_its_way_out_owns_nothing() {
        let recreated = Version { created_ms: 2, ..version(9) };
        let others = [(2, None, false), (3, Some(version(4)), false), (4, Some(version(5)), true), (5, Some(recreated), false)];
        let mut others = others.map(|(store, held, is_leaving)| other(store, held, is_leaving)).to_vec();
        assert_eq!(Owners::new(StoreId(1), false, &others, "w", version(5)).stores(), [StoreId(1)]);
        others.push(other(6, Some(version(6)), false));
        assert_eq!(Owners::new(StoreId(1), false, &others, "w", version(5)).stores(), [StoreId(6)]);
    }
}
