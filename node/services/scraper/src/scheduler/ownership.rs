//! Decides which node scrapes a target, by rendezvous hashing. A target changes its node only if that node leaves or a new one joins.

use crate::list::Version;
use crate::lists::{Announcement, MissingRoutes};
use model::StoreId;
use std::collections::BTreeMap;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The nodes that share the targets of one workspace, as this node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Owners {
    stores: Vec<StoreId>,
    missing_routes: BTreeMap<StoreId, MissingRoutes>,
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
        Self { stores, missing_routes }
    }

    /// Adds the routes that this node lacks.
    pub(crate) fn with_own_routes(mut self, own: StoreId, missing: MissingRoutes) -> Self {
        self.missing_routes.insert(own, missing);
        self
    }

    pub(crate) fn stores(&self) -> &[StoreId] {
        &self.stores
    }

    /// A node without a route to the target owns it only if no node has one.
    pub(crate) fn of(&self, hash: u64) -> Option<StoreId> {
        self.stores.iter().copied().min_by_key(|store| {
            let lacks_route = self.missing_routes.get(store).map(|missing| [missing.targets.contains(&hash), missing.affects_all]);
            (lacks_route.unwrap_or_default(), xxh3_64_with_seed(&store.0.to_le_bytes(), hash))
        })
    }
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
    fn a_node_without_the_current_list_or_on_its_way_out_owns_nothing() {
        let recreated = Version { created_ms: 2, ..version(9) };
        let others = [(2, None, false), (3, Some(version(4)), false), (4, Some(version(5)), true), (5, Some(recreated), false)];
        let mut others = others.map(|(store, held, is_leaving)| other(store, held, is_leaving)).to_vec();
        assert_eq!(Owners::new(StoreId(1), false, &others, "w", version(5)).stores(), [StoreId(1)]);
        others.push(other(6, Some(version(6)), false));
        assert_eq!(Owners::new(StoreId(1), false, &others, "w", version(5)).stores(), [StoreId(6)]);
    }
}
