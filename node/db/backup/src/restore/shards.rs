//! Gives `default` and `system`, which exist already, the shards with which any other workspace is created.

use super::Restoration;
use super::plan::Target;
use crate::error::{BackupError, Result};
use crate::jobs::ROUND;
use cluster::meta_client::newest;
use meta::backup::BackupCommand;
use meta::state::{ScaleReason, WorkspaceRecord};
use meta::{LEVEL_SPREAD_HISTORY, MetaResponse};
use model::Timestamp;
use model::generation::HISTORY;
use placement::scaler;

/// How far before the oldest sample each try ends the history. A sender that delivers a backlog may write an older one meanwhile.
const MARGINS_MS: [i64; 5] = [0, 60_000, 600_000, 3_600_000, 6 * 3_600_000];
/// How long the shards have to accept the fence. Reads and writes of the history wait meanwhile.
const DECIDE_WITHIN_MS: i64 = 30_000;

impl Restoration<'_> {
    /// Reshards for the samples to come, and then for those of the backup, which so go to the same shards.
    pub(super) async fn reshard(&self, target: &Target) -> Result<()> {
        let shards = self.parameters.shards.max(most_shards(&target.settings.record));
        if self.decided(&target.id).await?.current_shards().len() < shards as usize {
            let begun = Box::pin(scaler::begin(self.attempt.node.ingest.limits(), &target.id, shards, ScaleReason::Asked)).await;
            if let MetaResponse::Full { reason, .. } | MetaResponse::Conflict { reason, .. } = begun.map_err(BackupError::unavailable)? {
                tracing::warn!(workspace = target.id, shards, reason, "the restored workspace keeps fewer shards than it had");
            }
        }
        match self.spread(target, shards).await {
            Err(BackupError::Refused { reason }) => {
                tracing::warn!(workspace = target.id, shards, reason, "the restored history gets fewer shards than it had");
                Ok(())
            }
            result => result,
        }
    }

    /// Gives `shards` shards to the time before the workspace's oldest sample. Later samples of the backup go to the shards that may have
    /// them already, which store them once.
    async fn spread(&self, target: &Target, shards: u32) -> Result<()> {
        let (node, Some((first_ms, last_ms))) = (&self.attempt.node, target.range) else { return Ok(()) };
        let mut margins_ms = MARGINS_MS.into_iter();
        while !is_spread(&self.decided(&target.id).await?, shards) {
            if node.cluster().meta().get().level < LEVEL_SPREAD_HISTORY {
                return Err(BackupError::refused("not all nodes are upgraded"));
            }
            let failed = || BackupError::unavailable(format_args!("workspace {} keeps getting older samples", target.id));
            let margin_ms = margins_ms.next().ok_or_else(failed)?;
            let oldest_ms = Box::pin(storage::admin::oldest_sample(node.storage(), &target.id)).await.map_err(BackupError::unavailable)?;
            let now_ms = node.cluster().time().now().map_err(BackupError::unavailable)?;
            let end_ms = oldest_ms.unwrap_or(Timestamp::MAX).min(last_ms.saturating_add(1)).min(now_ms).saturating_sub(margin_ms);
            if end_ms <= first_ms {
                return Err(BackupError::refused("the workspace has samples that are as old as those of the backup"));
            }
            let (workspace, decide_by_ms) = (target.id.clone(), now_ms + DECIDE_WITHIN_MS);
            self.attempt.change(BackupCommand::SpreadHistory { workspace, shards, end_ms, decide_by_ms }).await?;
        }
        Ok(())
    }

    /// Waits until the workspace has no pending generation.
    async fn decided(&self, id: &str) -> Result<WorkspaceRecord> {
        let cluster = self.attempt.node.cluster();
        let (mut changes, mut meta) = (cluster.meta().watch(), Box::pin(newest(cluster)).await.map_err(BackupError::unavailable)?);
        loop {
            let record = meta.workspaces.get(id).ok_or_else(|| BackupError::unavailable("the cluster is still bootstrapping"))?;
            if record.pending.is_none() {
                return Ok(record.clone());
            }
            let _ = tokio::time::timeout(ROUND, changes.changed()).await;
            meta = Some(changes.newest()).filter(|seen| seen.revision > meta.revision).unwrap_or(meta);
        }
    }
}

/// Returns the shards of the largest generation. A workspace that has gone quiet shrinks, but its history needs as many as before.
pub(super) fn most_shards(workspace: &WorkspaceRecord) -> u32 {
    workspace.generations.iter().map(|generation| generation.shards.len() as u32).max().unwrap_or(0)
}

/// Whether the history has `shards` shards, or as many as there was room for.
fn is_spread(workspace: &WorkspaceRecord, shards: u32) -> bool {
    workspace.oldest_shards().len() >= shards as usize
        || matches!(&workspace.generations[..], [history, first, ..] if history.generation == HISTORY && history.shards != first.shards)
}
