//! The rule files and rule settings of workspaces, parsed once on each node. The API and all services that read or store rules share them.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`definition`], [`settings`] | Parsed namespaces and rule settings |
//! | [`upload`] | The checks of a rule file before it is stored |
//! | [`destination`] | An external Alertmanager |
//! | [`routing`] | Where the alerts of a workspace go |

mod cache;
pub mod definition;
pub mod destination;
pub mod routing;
pub mod settings;
pub mod upload;

use alerting::alertmanager::config::Addition;
use cache::Cache;
use db_client::{LocalNode, Metadata};
use destination::Alertmanager;
use model::WorkspaceId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The stored definitions, and what the operator's files and Kubernetes objects add to them on this node.
#[derive(Debug)]
pub struct RuleDefinitions {
    local: Arc<dyn LocalNode>,
    metadata: Arc<dyn Metadata>,
    cache: Cache,
    /// The external Alertmanagers of the operator's file on this node.
    operator_alertmanagers: watch::Sender<Vec<Arc<Alertmanager>>>,
    /// What the AlertmanagerConfig objects that this node has read add to the definition of each workspace.
    alertmanager_additions: Mutex<BTreeMap<String, Arc<[Addition]>>>,
}

impl RuleDefinitions {
    /// Starts with an empty cache.
    #[must_use]
    pub fn new(local: Arc<dyn LocalNode>, metadata: Arc<dyn Metadata>) -> Self {
        Self {
            local,
            metadata,
            cache: Cache::default(),
            operator_alertmanagers: watch::Sender::default(),
            alertmanager_additions: Mutex::default(),
        }
    }

    /// Frees the parsed form of deleted and unused definitions.
    pub fn prune(&self) {
        self.cache.prune(&self.metadata.view().get());
    }

    /// Replaces the Alertmanagers that the operator's file gives to its workspace. All alerts are then sent again.
    pub fn set_operator_alertmanagers(&self, alertmanagers: Vec<Arc<Alertmanager>>) {
        self.operator_alertmanagers.send_replace(alertmanagers);
    }

    /// Follows the Alertmanagers of the operator's file, if they can get the alerts of `workspace`.
    pub fn watch_operator_alertmanagers(&self, workspace: &str) -> Option<watch::Receiver<Vec<Arc<Alertmanager>>>> {
        (workspace == WorkspaceId::SYSTEM || workspace == self.local.config().scrape.workspace)
            .then(|| self.operator_alertmanagers.subscribe())
    }

    /// Replaces the additions to the Alertmanager definition of a workspace. Its leader applies them within seconds.
    pub fn set_alertmanager_additions(&self, workspace: &str, additions: Vec<Addition>) {
        let mut all = self.alertmanager_additions.lock();
        let known = all.entry(workspace.to_owned()).or_default();
        // Equal additions keep their allocation, which makes their comparison cheap.
        if **known != *additions {
            *known = additions.into();
        }
    }

    /// Returns the additions to the Alertmanager definition of a workspace.
    #[must_use]
    pub fn alertmanager_additions(&self, workspace: &str) -> Arc<[Addition]> {
        self.alertmanager_additions.lock().get(workspace).cloned().unwrap_or_default()
    }
}
