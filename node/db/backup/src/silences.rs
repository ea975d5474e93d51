//! Reads and writes the silences of a workspace, which its control group holds.

use crate::error::{BackupError, Result};
use alerting::alertmanager::silence::{Silence, SilenceError};
use meta::state::WorkspaceRecord;
use rules::RulesHandle;
use rules::alertmanager::{Query, Response, client};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The silences that have not ended, by ID.
pub(crate) async fn read(node: &Arc<RulesHandle>, workspace: &WorkspaceRecord) -> Result<BTreeMap<String, Silence>> {
    let (mut silences, mut after) = (BTreeMap::new(), None);
    while workspace.control_group.is_some() {
        let response = Box::pin(client::read(node, &workspace.id, Query::Silences { filter: Vec::new(), after })).await;
        let Response::Silences(page, now_ms) = response.map_err(BackupError::unavailable)? else {
            return Err(BackupError::unavailable("the control group returned no silences"));
        };
        after = page.items.last().map(|(id, _)| id.clone());
        silences.extend(page.items.into_iter().filter(|(_, silence)| silence.ends_at_ms > now_ms));
        if !page.has_more {
            break;
        }
    }
    Ok(silences)
}

/// Creates the silences that have not ended since the backup, under their old IDs. Repeating it changes nothing.
pub(crate) async fn write(node: &Arc<RulesHandle>, workspace: &str, silences: BTreeMap<String, Silence>) -> Result<()> {
    for (id, silence) in silences {
        match Box::pin(client::put_silence(node, workspace, (None, id.clone()), silence, None)).await.map_err(BackupError::unavailable)? {
            Ok(_) | Err(SilenceError::EndsInThePast) => {}
            Err(error) => return Err(BackupError::refused(format_args!("cannot restore silence {id} of workspace {workspace}: {error}"))),
        }
    }
    Ok(())
}
