//! Ends the gaps of workspaces once retention has passed them.

use crate::StorageHandle;
use cluster::meta_client::propose;
use meta::service::ServiceCommand;
use meta::{MetaCommand, MetaState};

/// Does nothing unless this node leads the meta group. Only a confirmed time that is not provisional ends a gap (`invariants.md` C5).
pub(super) async fn end_expired(node: &StorageHandle, meta: &MetaState) {
    let is_leader = node.cluster().leads_meta_group();
    for workspace in meta.workspaces.values().filter(|_| is_leader) {
        let Some(last_ms) = workspace.service.all_gaps().map(|gap| gap.last_ms).min() else { continue };
        let Some(now_ms) = meta.confirmed_ms() else { return };
        let before_ms = node.cluster().meta().safe_ms(now_ms).saturating_sub(workspace.kept_retention_ms());
        if last_ms < before_ms {
            let command = ServiceCommand::EndGaps { before_ms };
            if let Err(error) = propose(node.cluster(), MetaCommand::Serve { id: workspace.id.clone(), command, token: None, now_ms }).await
            {
                return tracing::debug!(workspace = workspace.id, %error, "cannot end an expired gap");
            }
        }
    }
}
