//! What a node keeps between evaluations. All of it can be rebuilt from the meta state and the stored samples.

use super::executor::Memory;
use super::queries::Lanes;
use super::state::GroupId;
use crate::RulesHandle;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const CLEANUP_INTERVAL: Duration = Duration::from_secs(30);

/// The caches of all workspaces.
#[derive(Debug, Default)]
pub(crate) struct Cache(Mutex<BTreeMap<String, WorkspaceCache>>);

#[derive(Debug, Default)]
pub(super) struct WorkspaceCache {
    /// Of the groups that this node evaluated last.
    pub(super) memories: BTreeMap<GroupId, Memory>,
    pub(super) lanes: Option<Arc<Lanes>>,
}

impl Cache {
    pub(super) fn with<T>(&self, workspace: &str, work: impl FnOnce(&mut WorkspaceCache) -> T) -> T {
        work(self.0.lock().entry(workspace.to_owned()).or_default())
    }
}

/// Frees what this node has cached of deleted and unused definitions, and of groups that other nodes evaluate now. Runs until dropped.
pub async fn run_cleanup(node: Arc<RulesHandle>) {
    loop {
        tokio::time::sleep(CLEANUP_INTERVAL).await;
        let (meta, now) = (node.metadata.view().get(), Instant::now());
        node.definitions.prune();
        let results = Arc::clone(&node.unwritten_results);
        let _ = node.local.compute(move || results.expire(now)).await;
        node.rule_cache.0.lock().retain(|id, cache| {
            cache.memories.retain(|_, memory| memory.expires > now);
            meta.workspaces.contains_key(id)
        });
    }
}
