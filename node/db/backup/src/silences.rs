//! Reads and writes the silences of a workspace, which its control group holds.

use crate::BackupHandle;
use crate::error::{BackupError, Result};
use alerting::alertmanager::silence::{Silence, SilenceError};
use db_client::CallError;
use futures::future::BoxFuture;
use meta::state::WorkspaceRecord;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::result;
use std::sync::Arc;

/// The Alertmanagers of all workspaces.
pub trait Silences: Debug + Send + Sync {
    /// Returns the next silences after the ID `after`, or `None` if the answer is of another kind.
    fn page<'a>(&'a self, workspace: &'a str, after: Option<String>) -> BoxFuture<'a, result::Result<Option<SilencePage>, CallError>>;
    /// Creates a silence with this ID, and returns the ID.
    fn create<'a>(
        &'a self,
        workspace: &'a str,
        id: String,
        silence: Silence,
    ) -> BoxFuture<'a, result::Result<result::Result<String, SilenceError>, CallError>>;
}

/// Silences in the order of their IDs.
#[derive(Debug)]
pub struct SilencePage {
    /// The IDs and the silences.
    pub items: Vec<(String, Silence)>,
    /// Whether more follow.
    pub has_more: bool,
    /// The time of the Alertmanager.
    pub now_ms: i64,
}

/// The silences that have not ended, by ID.
pub(crate) async fn read(node: &Arc<BackupHandle>, workspace: &WorkspaceRecord) -> Result<BTreeMap<String, Silence>> {
    let (mut silences, mut after) = (BTreeMap::new(), None);
    while workspace.control_group.is_some() {
        let page = node.silences.page(&workspace.id, after).await.map_err(BackupError::unavailable)?;
        let page = page.ok_or_else(|| BackupError::unavailable("the control group returned no silences"))?;
        after = page.items.last().map(|(id, _)| id.clone());
        silences.extend(page.items.into_iter().filter(|(_, silence)| silence.ends_at_ms > page.now_ms));
        if !page.has_more {
            break;
        }
    }
    Ok(silences)
}

/// Creates the silences that have not ended since the backup, under their old IDs. Repeating it changes nothing.
pub(crate) async fn write(node: &Arc<BackupHandle>, workspace: &str, silences: BTreeMap<String, Silence>) -> Result<()> {
    for (id, silence) in silences {
        match node.silences.create(workspace, id.clone(), silence).await.map_err(BackupError::unavailable)? {
            Ok(_) | Err(SilenceError::EndsInThePast) => {}
            Err(error) => return Err(BackupError::refused(format_args!("cannot restore silence {id} of workspace {workspace}: {error}"))),
        }
    }
    Ok(())
}
