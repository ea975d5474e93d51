//! The stores that an operator has declared lost (`invariants.md` C12).
//!
//! A lost store that returns could form a quorum of an old membership, so this node neither serves it nor accepts its replies. The list is a
//! file of its own: it must hold before the meta group has a majority again, and from the first moment of every later start.

use crate::ClusterHandle;
use crate::identity::{IdentityError, read_json, replace_json};
use base::task;
use futures::future::BoxFuture;
use model::StoreId;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// A JSON array of store IDs.
const FILE: &str = "lost-stores.json";

/// Reads the fenced stores of a data directory.
///
/// # Errors
/// The file exists and cannot be read.
pub fn load(data: &Path) -> Result<Vec<StoreId>, IdentityError> {
    let stores: Vec<u64> = read_json(data, FILE)?.unwrap_or_default();
    Ok(stores.into_iter().map(StoreId).collect())
}

/// Fences `stores` permanently. Durable when this returns.
///
/// # Errors
/// The file cannot be written. Nothing is fenced then.
pub fn add(node: &Arc<ClusterHandle>, stores: BTreeSet<u64>) -> BoxFuture<'_, io::Result<()>> {
    Box::pin(async move {
        if stores.iter().all(|store| node.raft_identity().is_fenced(StoreId(*store))) {
            return Ok(());
        }
        let node = Arc::clone(node);
        task::blocking(move || {
            let _writing = node.address_book().fence_file.lock();
            let all: BTreeSet<u64> = node.raft_identity().fenced().into_iter().map(|store| store.0).chain(stores).collect();
            replace_json(&node.config().node.data, FILE, &all)?;
            tracing::warn!(stores = ?all, "these stores were declared lost and are refused from now on");
            node.raft_identity().fence(all.into_iter().map(StoreId));
            Ok(())
        })
        .await?
    })
}

/// Whether a reply that names `store` as its sender must be ignored. Only binaries that are too old name none.
#[must_use]
pub fn rejects_reply(node: &ClusterHandle, store: u64) -> bool {
    store == 0 || node.raft_identity().is_fenced(StoreId(store))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_missing_file_fences_nothing_and_a_damaged_one_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(load(dir.path()).unwrap(), []);
        fs::write(dir.path().join(FILE), "[2, 1024]").unwrap();
        assert_eq!(load(dir.path()).unwrap(), [StoreId(2), StoreId(1024)]);
        fs::write(dir.path().join(FILE), "[2, 10").unwrap();
        assert!(matches!(load(dir.path()), Err(IdentityError::Malformed { .. })));
    }
}
