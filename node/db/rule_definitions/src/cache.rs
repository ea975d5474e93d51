//! The parsed definitions that a node keeps.

use crate::definition::Loaded;
use crate::settings::Settings;
use meta::MetaState;
use meta::service::DefinitionVersion;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// A parsed namespace is freed after this time without use, so that a node does not accumulate those of all workspaces.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// The caches of all workspaces.
#[derive(Debug, Default)]
pub(crate) struct Cache(Mutex<BTreeMap<String, WorkspaceCache>>);

#[derive(Debug, Default)]
pub(super) struct WorkspaceCache {
    namespaces: BTreeMap<String, CachedNamespace>,
    /// The settings with the text that they were parsed from.
    pub(super) settings: Option<(String, Arc<Settings>)>,
}

#[derive(Debug)]
struct CachedNamespace {
    version: DefinitionVersion,
    loaded: Arc<OnceCell<Loaded>>,
    used: Instant,
}

impl Cache {
    pub(super) fn with<T>(&self, workspace: &str, work: impl FnOnce(&mut WorkspaceCache) -> T) -> T {
        work(self.0.lock().entry(workspace.to_owned()).or_default())
    }

    /// Returns the cell for this version of a namespace, and forgets any other version.
    pub(super) fn namespace(&self, workspace: &str, name: &str, version: DefinitionVersion) -> Arc<OnceCell<Loaded>> {
        self.with(workspace, |cache| {
            let loaded =
                cache.namespaces.remove(name).filter(|known| known.version == version).map(|known| known.loaded).unwrap_or_default();
            cache.namespaces.insert(name.to_owned(), CachedNamespace { version, loaded: Arc::clone(&loaded), used: Instant::now() });
            loaded
        })
    }

    pub(super) fn prune(&self, meta: &MetaState) {
        self.0.lock().retain(|id, cache| {
            let Some(workspace) = meta.workspaces.get(id) else { return false };
            cache.namespaces.retain(|name, CachedNamespace { version, used, .. }| {
                used.elapsed() < IDLE_MAX && workspace.service.rules.get(name).map(DefinitionVersion::from) == Some(*version)
            });
            true
        });
    }
}
