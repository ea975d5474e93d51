//! Chooses the node for a recurring task, by rendezvous hashing. A task changes its node only if that node fails or a new one joins.

use crate::{LocalNode, Metadata, Peers};
use model::StoreId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// How long a node is the last choice for a task after it has failed at it.
const AVOID_FOR: Duration = Duration::from_secs(60);

/// The choice of a node for one task, such as a rule group.
#[derive(Debug)]
pub struct Placement {
    seed: u64,
    /// When each node last failed at this task.
    failures: BTreeMap<StoreId, Instant>,
}

impl Placement {
    /// `key` identifies the task in the cluster. All nodes rank the candidates for one key alike.
    #[must_use]
    pub fn new(key: &str) -> Self {
        Self { seed: xxh3_64(key.as_bytes()), failures: BTreeMap::new() }
    }

    /// Returns a node that may take work, or else this node.
    pub fn choose(&mut self, local: &dyn LocalNode, metadata: &dyn Metadata, peers: &dyn Peers) -> StoreId {
        self.failures.retain(|_, failed| failed.elapsed() < AVOID_FOR);
        let health = peers.health();
        let meta = metadata.view().get();
        self.best(meta.stores.keys().copied().map(StoreId).filter(|store| health.may_take_work(*store))).unwrap_or(local.store_id())
    }

    /// Makes a node that has failed at the task the last choice for a while.
    pub fn avoid(&mut self, store: StoreId) {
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
            let mut placement = Placement::new(&format!("w/n;{group}"));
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
