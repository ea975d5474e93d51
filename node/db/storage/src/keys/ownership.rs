//! Tells whether this node's key file is that of a workspace, and of the cluster.
//!
//! Until the meta group has recorded the cluster's key, it is the one that wraps the data keys of `default` and `system`, which are created at its bootstrap.

use super::NodeKeys;
use meta::MetaState;
use meta::state::WorkspaceRecord;
use model::WorkspaceId;

impl NodeKeys {
    /// Returns the ID of the last key in the key file, which is empty without one. It reveals nothing about the key.
    #[must_use]
    pub fn id(&self) -> String {
        self.ids().pop().unwrap_or_default()
    }

    /// Whether a node with this key file, or also without one, has created the workspace. `None` if an external key hides that.
    #[must_use]
    pub fn fits_workspace(&self, record: &WorkspaceRecord) -> Option<bool> {
        match (&self.provider, &record.wrapped_key) {
            (Some(_), Some(_)) if record.service.kms_key_arn.is_some() => None,
            (Some(_), Some(_)) => Some(self.open_keys_here(record).is_ok()),
            (provider, wrapped) => Some(provider.is_none() && wrapped.is_none()),
        }
    }

    /// Whether the key file, or the lack of one, is known not to match the cluster.
    #[must_use]
    pub fn differs_from_cluster(&self, meta: &MetaState) -> bool {
        if let Some(current) = &meta.key_files.current {
            return !self.ids().contains(current);
        }
        let fits = [WorkspaceId::DEFAULT, WorkspaceId::SYSTEM].map(|id| self.fits_workspace(meta.workspaces.get(id)?));
        fits.contains(&Some(false)) && !fits.contains(&Some(true))
    }
}
