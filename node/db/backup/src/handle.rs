//! The handle that the functions of this crate take.

use crate::Silences;
use crate::restore::OpenBackup;
use cluster::ClusterHandle;
use ingest::IngestHandle;
use std::sync::Arc;
use storage::StorageHandle;

/// What backups read and restores write.
#[derive(Debug)]
pub struct BackupHandle {
    /// Samples and metadata.
    pub ingest: Arc<IngestHandle>,
    /// The documents of workspaces.
    pub documents: Arc<dyn documents::Transport>,
    /// The silences of workspaces.
    pub silences: Arc<dyn Silences>,
    /// What this node has opened for its part of a restore.
    pub open_backup: OpenBackup,
}

impl BackupHandle {
    pub(crate) fn cluster(&self) -> &Arc<ClusterHandle> {
        self.ingest.cluster()
    }

    pub(crate) fn storage(&self) -> &Arc<StorageHandle> {
        self.ingest.storage()
    }
}
