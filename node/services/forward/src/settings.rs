//! Finds the settings of a destination: in this node's `prometheus.yml`, or in the sealed configuration of its workspace.

use crate::ForwardHandle;
use meta::forwarding::{DOCUMENT_ID, Origin};
use meta::state::WorkspaceRecord;
use relabel::RulesError;
use scrape_config::config::remote_write::parse_tenant;
use scrape_config::destination::Destination;
use std::sync::Arc;

/// Why this node cannot send to a destination. Samples wait meanwhile.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("the node's prometheus.yml lacks this entry of remote_write, or has a mistake in it")]
    NotInFile,
    #[error("the configuration cannot be opened now: {reason}")]
    Unavailable { reason: String },
    #[error("the stored configuration cannot be read; set it again")]
    Unreadable,
    #[error("{setting} is not supported")]
    Unsupported { setting: String },
    #[error("write_relabel_configs: {0}")]
    Relabel(#[from] RulesError),
    #[error("this cluster is a clone, and has not been resumed")]
    PausedClone,
    #[error("suspended, because its author has lost the permission (samples are kept; run `flotilla ctl grants take-over`)")]
    Suspended,
}

/// Opens each version of a configuration once.
#[derive(Default)]
pub(crate) struct Reader {
    opened: Option<(u64, Arc<[Destination]>)>,
}

impl Reader {
    pub(crate) async fn find(
        &mut self,
        node: &ForwardHandle,
        workspace: &WorkspaceRecord,
        name: &str,
        origin: Origin,
    ) -> Result<Destination, SettingsError> {
        let (all, missing) = match origin {
            Origin::File => ((node.file_destinations)(&workspace.id).unwrap_or_default(), SettingsError::NotInFile),
            Origin::Api => (self.open(node, workspace).await?, SettingsError::Unreadable),
        };
        let found = all.iter().find(|destination| destination.name == name).ok_or(missing)?;
        found.unsupported.clone().map_or_else(|| Ok(found.clone()), |setting| Err(SettingsError::Unsupported { setting }))
    }

    async fn open(&mut self, node: &ForwardHandle, workspace: &WorkspaceRecord) -> Result<Arc<[Destination]>, SettingsError> {
        let forwarding = &workspace.service.forwarding;
        if let Some((_, all)) = self.opened.as_ref().filter(|(version, _)| *version == forwarding.version) {
            return Ok(Arc::clone(all));
        }
        let keys = node.keys.document_keys(workspace).await.map_err(unavailable)?;
        let sealed = forwarding.configuration.clone();
        let parse = move || Some(parse_tenant(&keys.open_scraper(DOCUMENT_ID, &sealed?)?).ok()?.0);
        let all = node.local.compute(parse).await.map_err(unavailable)?.unwrap_or_default();
        Ok(Arc::clone(&self.opened.insert((forwarding.version, all.into())).1))
    }
}

pub(crate) fn unavailable(reason: impl ToString) -> SettingsError {
    SettingsError::Unavailable { reason: reason.to_string() }
}
