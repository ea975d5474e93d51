//! The operator's `prometheus.yml` and sources file, and their reloads.

use crate::CollectorHandle;
use crate::definitions::DefinitionStream;
use scrape::source::Sources;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;

/// The latest valid content of the operator's files on this node.
#[derive(Debug, Default)]
pub struct Files {
    sources: watch::Sender<Arc<Sources>>,
}

impl Files {
    /// The current sources.
    #[must_use]
    pub fn sources(&self) -> Arc<Sources> {
        Arc::clone(&self.sources.borrow())
    }

    /// Follows the sources.
    #[must_use]
    pub fn watch_sources(&self) -> watch::Receiver<Arc<Sources>> {
        self.sources.subscribe()
    }
}

/// The workspaces for which this node knows the configuration file.
#[must_use]
pub fn workspaces(_node: &CollectorHandle) -> BTreeSet<String> {
    unimplemented!("SKELETON file")
}

/// Follows the configuration file of a workspace that this node leads.
pub fn follow(_node: &Arc<CollectorHandle>, _workspace: &str) -> DefinitionStream {
    unimplemented!("SKELETON file")
}
