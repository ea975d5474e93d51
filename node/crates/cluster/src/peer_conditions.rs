//! The problems that other nodes report in their ping replies.

use model::{StoreId, WorkspaceId};
use parking_lot::RwLock;
use proto::node::Conditions;
use std::collections::BTreeMap;

/// What other nodes reported last.
#[derive(Debug, Default)]
pub struct PeerConditions(RwLock<BTreeMap<StoreId, Conditions>>);

impl PeerConditions {
    /// Records a ping reply. Nodes of older versions report nothing.
    pub fn record(&self, store: StoreId, conditions: Option<Conditions>) {
        let mut known = self.0.write();
        match conditions {
            Some(conditions) => known.insert(store, conditions),
            None => known.remove(&store),
        };
    }

    /// Returns the last report of every node that has something to report.
    #[must_use]
    pub fn all(&self) -> BTreeMap<StoreId, Conditions> {
        self.0.read().clone()
    }

    /// Whether a node reported that it cannot get the key of a workspace.
    #[must_use]
    pub fn lacks_key(&self, store: StoreId, workspace: &WorkspaceId) -> bool {
        self.0.read().get(&store).is_some_and(|conditions| conditions.missing_keys.iter().any(|id| id == workspace.as_str()))
    }
}
