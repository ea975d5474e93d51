//! Chooses the node that evaluates a group, by rendezvous hashing. A group changes its node only if that node fails or a new one joins.

use crate::RulesHandle;
use crate::evaluator::GroupId;
use model::StoreId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// How long a node is the last choice for a group after it has failed at it.
const AVOID_FOR: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Placement {
    seed: u64,
    /// When each node last failed at this group.
    failures: BTreeMap<StoreId, Instant>,
}

impl Placement {
    pub(super) fn new(workspace: &str, GroupId { namespace, name }: &GroupId) -> Self {
        Self { seed: xxh3_64(format!("{workspace}/{namespace};{name}").as_bytes()), failures: BTreeMap::new() }
    }

    pub(super) fn choose(&mut self, node: &RulesHandle) -> StoreId {
        self.failures.retain(|_, failed| failed.elapsed() < AVOID_FOR);
        let (meta, unfit) = (node.meta().get(), node.liveness().unfit_stores());
        let is_live = |store: &StoreId| !node.is_silent(store.0) && !unfit.contains(store) && !meta.is_draining(*store);
        self.best(meta.stores.keys().copied().map(StoreId).filter(is_live)).unwrap_or(node.store_id())
    }

    pub(super) fn avoid(&mut self, store: StoreId) {
        self.failures.insert(store, Instant::now());
    }

    /// Prefers the nodes that have not failed, and then the one that failed longest ago.
    fn best(&self, live: impl Iterator<Item = StoreId>) -> Option<StoreId> {
        live.min_by_key(|store| (self.failures.get(store).copied(), xxh3_64_with_seed(&store.0.to_le_bytes(), self.seed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_spread_and_move_only_off_a_failed_node() {
        let mut chosen = BTreeMap::<StoreId, usize>::new();
        for group in 0..300 {
            let mut placement = Placement::new("w", &GroupId { namespace: "n".to_owned(), name: group.to_string() });
            let before = placement.best((1..=3).map(StoreId)).unwrap();
            *chosen.entry(before).or_default() += 1;
            placement.avoid(StoreId(3));
            let after = placement.best((1..=3).map(StoreId)).unwrap();
            assert_eq!(after != before, before == StoreId(3));
            assert_eq!(placement.best([StoreId(3)].into_iter()), Some(StoreId(3)));
        }
        assert!(chosen.len() == 3 && chosen.values().all(|groups| *groups > 70), "{chosen:?}");
    }
}
