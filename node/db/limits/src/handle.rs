//! The handle that the functions of this crate take.

use crate::leases::Leases;
use crate::ledger::Ledger;
use crate::precedence::Precedence;
use cluster::ClusterHandle;
use std::sync::Arc;
use storage::StorageHandle;

/// The state of this layer, and the layers below it.
#[derive(Debug)]
pub struct LimitsHandle {
    storage: Arc<StorageHandle>,
    leases: Leases,
    ledger: Ledger,
    precedence: Precedence,
}

impl LimitsHandle {
    /// Creates the layer. Starts no task.
    #[must_use]
    pub fn new(storage: Arc<StorageHandle>) -> Self {
        Self { storage, leases: Leases::default(), ledger: Ledger::default(), precedence: Precedence::default() }
    }

    /// The cluster layer.
    #[must_use]
    pub fn cluster(&self) -> &Arc<ClusterHandle> {
        self.storage.cluster()
    }

    /// The storage layer.
    #[must_use]
    pub fn storage(&self) -> &Arc<StorageHandle> {
        &self.storage
    }

    /// What it may let into workspaces with an ingestion rate.
    #[must_use]
    pub fn leases(&self) -> &Leases {
        &self.leases
    }

    /// What it saw of workspaces that no shard knows of.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Which workspaces give way, because they send more than they may.
    #[must_use]
    pub fn precedence(&self) -> &Precedence {
        &self.precedence
    }
}
