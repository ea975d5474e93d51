//! Getting the keys of workspaces that somebody else keeps. Each workspace waits for its own answers: whoever does not answer for one holds up
//! no other.

use super::external::ProviderError;
use super::{NodeKeys, Taken};
use crate::StorageHandle;
use meta::MetaState;
use meta::state::WorkspaceRecord;
use model::WorkspaceId;
use model::backoff::Backoff;
use std::sync::Arc;
use std::time::Duration;

const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(500), Duration::from_secs(30));

/// Sees to it that a workspace with replicas here has its newest key, sooner or later; tells whether it has.
pub fn take(node: &Arc<StorageHandle>, record: &WorkspaceRecord) -> bool {
    let id = WorkspaceId::new(&record.id);
    let taken = node.keys().take_workspace(&id, record);
    if taken == Taken::Ask {
        node.cluster().tasks().spawn("workspace key", fetch(Arc::clone(node), id));
    }
    taken == Taken::Here
}

/// Gets the keys of all workspaces at once, for a node that does not run.
///
/// # Errors
/// The first workspace whose key cannot be had, and why.
pub async fn take_all(keys: &NodeKeys, meta: &MetaState) -> Result<(), (String, ProviderError)> {
    for record in meta.workspaces.values() {
        let id = WorkspaceId::new(&record.id);
        if keys.take_workspace(&id, record) != Taken::Here {
            let found = keys.open_keys(record).await.map_err(|error| (record.id.clone(), error))?;
            keys.receive(&id, found);
        }
    }
    Ok(())
}

/// Asks until the key is here or nobody here needs it any more.
async fn fetch(node: Arc<StorageHandle>, id: WorkspaceId) {
    let mut pause = BACKOFF.first();
    while node.keys().is_absent(&id) {
        let Some(workspace) = node.cluster().meta().workspace(id.as_str()) else { return };
        let opened = node.keys().open_keys(&workspace.record).await;
        // Another workspace may have got the ID meanwhile, or this one another external key.
        let identity = |record: &WorkspaceRecord| (record.placement_key, record.service.kms_key_arn.clone());
        if node.cluster().meta().workspace(id.as_str()).is_none_or(|now| identity(&now.record) != identity(&workspace.record)) {
            continue;
        }
        match opened {
            Ok(keys) => node.keys().receive(&id, keys),
            Err(error) => node.keys().miss(&id, &error),
        }
        node.keys().answers.notify_one();
        if node.keys().is_absent(&id) {
            tokio::time::sleep(pause).await;
            pause = BACKOFF.after(pause);
        }
    }
}
