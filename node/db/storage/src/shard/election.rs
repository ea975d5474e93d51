//! Lets a shard inherit the HA election of other shards around a resharding (`invariants.md` C10).

use super::LocalShard;
use super::runner::QueuedWrite;
use crate::StorageHandle;
use crate::admin::{self, AdminError};
use futures::future::{BoxFuture, join_all};
use raft::ProposeError;
use std::sync::Arc;
use tsdb::error::Corruption;
use tsdb::shard::ElectionSources;

/// Why a shard cannot tell which HA replica to follow. The write must be retried.
#[derive(Debug, thiserror::Error)]
pub enum InheritError {
    /// A new shard does not know yet which shards precede it.
    #[error("the shard has no map yet")]
    NoMap,
    /// Another shard has not answered.
    #[error("the elected HA replica is unknown: {0}")]
    Source(#[from] AdminError),
    /// Its answer cannot be read.
    #[error("the HA election of another shard is malformed: {0}")]
    Malformed(#[from] Corruption),
    /// The entry was not applied.
    #[error("the HA election of another shard was not recorded: {0}")]
    Propose(#[from] ProposeError),
}

/// Copies the elections of other shards into the log, if `part` could otherwise start an election of its own. Call it before the part is
/// queued.
///
/// # Errors
/// See [`InheritError`].
pub async fn inherit(node: &Arc<StorageHandle>, local: &LocalShard, part: &QueuedWrite) -> Result<(), InheritError> {
    let Some(twin) = part.twin.as_deref().filter(|_| local.group.is_leader() && !node.cluster().disk_state().is_full()) else {
        return Ok(());
    };
    if !local.shard.has_map() {
        let workspace = node.cluster().meta().workspace(local.workspace.as_str());
        let is_first = workspace
            .is_some_and(|workspace| workspace.record.generations.len() == 1 && workspace.record.current_shards().contains(&local.id.0));
        return if is_first { Ok(()) } else { Err(InheritError::NoMap) };
    }
    let sources = local.shard.election_sources(node.cluster().time().latest(), &twin.cluster, part.generation, &part.rows);
    if sources.shards.is_empty() {
        return Ok(());
    }
    copy_elections(node, local, &twin.cluster, sources).await
}

/// Boxed, because every write would otherwise carry the state of an RPC.
fn copy_elections<'a>(
    node: &'a Arc<StorageHandle>,
    local: &'a LocalShard,
    cluster: &'a str,
    sources: ElectionSources,
) -> BoxFuture<'a, Result<(), InheritError>> {
    Box::pin(async move {
        let answers =
            join_all(sources.shards.iter().map(|shard| admin::ha_election(node, local.workspace.as_str(), *shard, cluster))).await;
        let mut elections = Vec::new();
        for answer in answers {
            match answer {
                Ok(election) => elections.extend(election),
                Err(error) if sources.is_required => return Err(error.into()),
                Err(error) => tracing::debug!(shard = %local.id, %error, "an HA election goes ahead without another shard"),
            }
        }
        if !elections.is_empty() {
            let entry = tsdb::entry::inherit_elections(node.cluster().time().latest(), cluster, &elections)?;
            local.group.propose(entry, Some(local.group.status().term)).await?;
        }
        Ok(())
    })
}
