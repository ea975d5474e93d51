//! Restores the remote write destinations of a workspace. They are paused, because the original may still send to them.

use super::Restoration;
use super::plan::Target;
use crate::error::{BackupError, Result};
use cluster::meta_client::propose;
use meta::forwarding::{Command, DOCUMENT_ID, Origin};
use meta::service::ServiceCommand;
use meta::{MetaCommand, MetaResponse};

impl Restoration<'_> {
    /// Call it once the workspace exists. It keeps any destinations that the API has given it here.
    pub(super) async fn forwarding(&self, target: &Target) -> Result<()> {
        let (node, job, stored) = (&self.attempt.node, &self.attempt.job, &target.settings.record);
        let forwarding = &stored.service.forwarding;
        let workspace = node.cluster().meta().workspace(&target.id).filter(|one| one.record.service.forwarding.configuration.is_none());
        let (Some(workspace), Some(sealed)) = (workspace, &forwarding.configuration) else { return Ok(()) };
        let (old_keys, new_keys) = (self.document_keys(stored).await?, self.document_keys(&workspace.record).await?);
        // One that does not open is restored as it is, and the status says so.
        let resealed = old_keys.open_scraper(DOCUMENT_ID, sealed).map(|bytes| new_keys.seal_scraper(DOCUMENT_ID, &bytes));
        let command = Box::new(Command::Put {
            origin: Origin::Api,
            names: forwarding.names(Origin::Api).cloned().collect(),
            configuration: resealed.or_else(|| Some(sealed.clone())),
            author: forwarding.author.clone(),
            from_ms: Some(job.started_ms),
            is_paused: true,
        });
        let command =
            MetaCommand::Serve { id: target.id.clone(), command: ServiceCommand::Forward { command }, token: None, now_ms: job.updated_ms };
        match Box::pin(propose(node.cluster(), command)).await.map_err(BackupError::unavailable)? {
            MetaResponse::Full { reason, .. } | MetaResponse::Conflict { reason, .. } => {
                Err(BackupError::refused(format_args!("cannot restore the destinations of workspace {}: {reason}", target.id)))
            }
            _ => Ok(()),
        }
    }
}
