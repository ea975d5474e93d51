//! Restores the scrapers of a workspace. They stay paused until they are updated, because their source may mean other addresses here.

use super::Restoration;
use super::plan::Target;
use crate::error::{BackupError, Result};
use db_client::keys::DocumentKeys;
use meta::backup::BackupCommand;
use meta::content::{Content, ContentId};
use meta::state::WorkspaceRecord;

impl Restoration<'_> {
    /// Call it once the workspace exists. Each configuration is sealed again, because the workspace may have other keys now.
    pub(super) async fn scrapers(&self, target: &Target) -> Result<()> {
        let stored = &target.settings.record;
        let Some(workspace) = self.attempt.node.cluster().meta().workspace(&target.id).filter(|_| !stored.service.scrapers.is_empty())
        else {
            return Ok(());
        };
        let (old_keys, new_keys) = (self.document_keys(stored).await?, self.document_keys(&workspace.record).await?);
        for (old_id, scraper) in &stored.service.scrapers {
            let id = if target.id == stored.id { old_id.clone() } else { id_of_copy(old_id, &target.id) };
            let mut scraper = Box::new(scraper.clone());
            // One that does not open is restored as it is, and its status says so.
            if let Some(bytes) = scraper.definition.data.inline().and_then(|text| old_keys.open_scraper(old_id, text)) {
                scraper.definition.data = Content::Inline(new_keys.seal_scraper(&id, &bytes));
            }
            self.attempt.change(BackupCommand::PutScraper { workspace: target.id.clone(), id, scraper }).await?;
        }
        Ok(())
    }

    pub(super) async fn document_keys(&self, record: &WorkspaceRecord) -> Result<DocumentKeys> {
        let keys = self.attempt.node.storage().keys().document_keys(record).await;
        keys.map_err(|error| BackupError::Key { owner: format!("workspace {}", record.id), cause: error.to_string() })
    }
}

/// Returns the ID that a scraper gets in a copy of its workspace. Every attempt of a restore computes the same one.
fn id_of_copy(id: &str, workspace: &str) -> String {
    let hash = ContentId::of(&format!("{workspace}/{id}")).sha256;
    format!("s-{}", [0..8, 8..12, 12..16, 16..20, 20..32].map(|digits| &hash[digits]).join("-"))
}
