//! Creates the workspace of the file, and marks it, so that a leader whose node lacks the file knows that there is one.

use super::OWNER;
use crate::ScraperHandle;
use crate::owned_rules::{ChangeError, change, check_changeable, propose};
use meta::service::ServiceCommand;
use meta::state::{Limits, WorkspaceRecord};
use meta::{MetaCommand, MetaState, chosen};
use rand::RngExt;
use std::collections::BTreeMap;
use std::time::Duration;

/// Marks a workspace for which a node has had a file.
pub(super) const TAG: &str = "flotilla:scrape-applied-by";
/// Accompanies [`TAG`] from version 0.6.0 on, which always applies `remote_write`.
const FORWARDING_TAG: &str = "flotilla:remote_write-applied-by";
const POLL: Duration = Duration::from_millis(500);
/// So many attempts fail before the cause is logged. The first ones meet a cluster that is starting, or another node's attempt.
const QUIET_FAILURES: u32 = 20;

pub(super) fn is_marked(workspace: &WorkspaceRecord) -> bool {
    workspace.tags.contains_key(TAG)
}

/// Whether a version that could ignore `remote_write` has marked the workspace.
pub(super) fn is_of_earlier_version(workspace: &WorkspaceRecord) -> bool {
    is_marked(workspace) && !workspace.tags.contains_key(FORWARDING_TAG)
}

/// The tags that mark a workspace.
pub(super) fn marks() -> BTreeMap<String, String> {
    [TAG, FORWARDING_TAG].map(|tag| (tag.to_owned(), OWNER.to_owned())).into()
}

/// Runs until dropped, unless this node has no configuration file.
pub(super) async fn maintain(node: &ScraperHandle, limits: Limits) {
    let (id, mut failures) = (&node.local.config().scrape.workspace, 0u32);
    while let Some(has_content) = node.files().state().config.map(|config| config.has_content()) {
        let is_due = |meta: &MetaState| meta.workspaces.get(id).is_none_or(|workspace| has_content && !is_marked(workspace));
        match Box::pin(step(node, id, limits, is_due)).await {
            Ok(()) => failures = 0,
            Err(error) => {
                failures = failures.saturating_add(1);
                if failures == QUIET_FAILURES {
                    tracing::warn!(workspace = id, %error, "cannot prepare the workspace of --scrape.config-file");
                }
            }
        }
        tokio::time::sleep(POLL * failures.clamp(1, 4)).await;
    }
}

async fn step(node: &ScraperHandle, id: &str, limits: Limits, is_due: impl Fn(&MetaState) -> bool) -> Result<(), ChangeError> {
    let known = node.metadata.view().get();
    if !is_due(&known) {
        return Ok(());
    }
    check_changeable(&known)?;
    let meta = node.metadata.newest().await?;
    check_changeable(&meta)?;
    if !is_due(&meta) {
        return Ok(());
    }
    if meta.workspaces.contains_key(id) {
        return change(node, id, ServiceCommand::Tag { namespace: None, tags: marks() }).await;
    }
    // The cluster creates `default` itself, and a generated ID is never used again.
    chosen::check(id).map_err(|_| ChangeError::NoWorkspace { id: id.to_owned() })?;
    let create = |now_ms| MetaCommand::CreateWorkspace {
        id: id.to_owned(),
        alias: None,
        placement_key: rand::rng().random(),
        wrapped_key: node.keys.new_workspace_key(id),
        kms_key_arn: None,
        shards: node.local.config().cluster.initial_shards,
        limits,
        tags: [].into(),
        client_token: None,
        now_ms,
    };
    propose(node, create).await?;
    tracing::info!(workspace = id, "created the workspace of --scrape.config-file");
    Ok(())
}
