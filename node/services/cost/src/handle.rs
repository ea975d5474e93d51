//! The handle that the functions of this crate take.

use db_client::statistics::Retention;
use db_client::usage::UsageRecord;
use db_client::{LocalNode, Metadata, Peers};
use rule_definitions::RuleDefinitions;
use std::sync::Arc;

/// The interfaces that this service uses.
#[derive(Debug)]
pub struct CostHandle {
    pub(crate) local: Arc<dyn LocalNode>,
    pub(crate) metadata: Arc<dyn Metadata>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) retention: Arc<dyn Retention>,
    pub(crate) definitions: Arc<RuleDefinitions>,
    pub(crate) documents: Arc<dyn documents::Transport>,
    pub(crate) usage: Arc<dyn UsageRecord>,
}

impl CostHandle {
    /// Creates the service. Starts no task.
    #[must_use]
    pub fn new<D: LocalNode + Metadata + Peers + Retention + 'static>(
        db: &Arc<D>,
        definitions: Arc<RuleDefinitions>,
        documents: Arc<dyn documents::Transport>,
        usage: Arc<dyn UsageRecord>,
    ) -> Self {
        let db = || Arc::clone(db);
        Self { local: db(), metadata: db(), peers: db(), retention: db(), definitions, documents, usage }
    }
}
