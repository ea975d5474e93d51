//! Removes the API tokens that have expired, which would otherwise count against the limits for ever.

use crate::ApiHandle;
use auth::directory::Command;
use auth::retry::GRACE_MS;
use cluster::ClusterHandle;
use cluster::meta_client::{MetaError, propose};
use futures::future::BoxFuture;
use meta::MetaCommand;
use std::sync::Arc;
use std::time::Duration;

const ROUND: Duration = Duration::from_secs(60);

/// Removes them while this node leads the meta group. Runs until dropped.
pub fn run(node: Arc<ApiHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            tokio::time::sleep(ROUND).await;
            if node.cluster().leads_meta_group()
                && let Err(error) = remove(node.cluster()).await
            {
                tracing::debug!(%error, "cannot remove expired API tokens");
            }
        }
    })
}

/// A token stays while its senders get 503, and does not follow a jump of the clocks (`invariants.md` C5).
async fn remove(node: &ClusterHandle) -> Result<(), MetaError> {
    let Ok(now_ms) = node.time().now() else { return Ok(()) };
    let ended_ms = node.meta().safe_ms(now_ms).saturating_sub(GRACE_MS);
    let directory = node.meta().get().directory.clone();
    for (id, token) in &directory.tokens {
        if token.expires_ms.is_some_and(|expires_ms| expires_ms < ended_ms) {
            propose(node, MetaCommand::Access { command: Command::DeleteToken { id: id.clone() } }).await?;
            tracing::info!(id = id.as_str(), user = token.user, "removed an expired API token");
        }
    }
    Ok(())
}
