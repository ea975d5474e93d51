//! Carries out the retention rules of workspaces. The leader of the meta group issues an ordinary delete for each rule once a day.
//!
//! The rules of cost plans are left to `cost::guard`, which checks their readers first.

mod gaps;
pub mod size;
#[cfg(test)]
mod tests;

use crate::admin::{self, AdminError, Selection};
use crate::{StorageHandle, metrics};
use cluster::meta_client::{MetaError, newest, propose};
use futures::future::BoxFuture;
use meta::retention::RetentionRecord;
use meta::service::ServiceCommand;
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaState};
use model::Timestamp;
use model::regex::RegexError;
use std::sync::Arc;
use std::time::Duration;

const ROUND: Duration = Duration::from_secs(2);
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(30);

/// Why a rule was not carried out. The next round repeats the delete.
#[derive(Debug, thiserror::Error)]
enum RetentionError {
    #[error(transparent)]
    Meta(#[from] MetaError),
    #[error(transparent)]
    Delete(#[from] AdminError),
    #[error(transparent)]
    Selector(#[from] RegexError),
}

/// Deletes what has expired while this node leads the meta group. Runs until dropped.
pub fn run(node: Arc<StorageHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            let mut pause = ROUND;
            let meta = node.cluster().meta().get();
            for workspace in meta.workspaces.values() {
                for record in workspace.service.retention_rules.iter().filter(|record| record.rule.cost_plan.is_empty()) {
                    let is_leader = node.cluster().leads_meta_group();
                    let Some(now_ms) = node.cluster().time().now().ok().filter(|_| is_leader) else { continue };
                    let now_ms = node.cluster().meta().safe_ms(now_ms);
                    if due(&meta, workspace, record, now_ms).is_some()
                        && let Err(error) = carry_out(&node, &workspace.id, record, now_ms).await
                    {
                        tracing::warn!(workspace = workspace.id, selector = record.rule.selector, %error, "retention rule not carried out");
                        metrics::count_retention_delete(false);
                        pause = PAUSE_AFTER_ERROR;
                    }
                }
            }
            gaps::end_expired(&node, &meta).await;
            drop(meta);
            tokio::time::sleep(pause).await;
        }
    })
}

/// Whether a rule has something to delete now.
#[must_use]
pub fn is_due(node: &StorageHandle, meta: &MetaState, workspace: &WorkspaceRecord, record: &RetentionRecord) -> bool {
    node.cluster().time().now().is_ok_and(|now_ms| due(meta, workspace, record, node.cluster().meta().safe_ms(now_ms)).is_some())
}

/// Deletes what has expired by the rule of a cost plan, unless the rule has changed. After a failure, which is logged, the rule stays due.
pub fn carry_out_generated<'a>(node: &'a Arc<StorageHandle>, id: &'a str, record: &'a RetentionRecord) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let Ok(now_ms) = node.cluster().time().now() else { return };
        if let Err(error) = carry_out(node, id, record, node.cluster().meta().safe_ms(now_ms)).await {
            tracing::warn!(workspace = id, selector = record.rule.selector, %error, "retention rule not carried out");
            metrics::count_retention_delete(false);
        }
    })
}

/// The range that a rule has to delete at the safe time `now_ms`. Only a time that a majority has confirmed expires samples (`invariants.md` C5).
fn due(meta: &MetaState, workspace: &WorkspaceRecord, record: &RetentionRecord, now_ms: Timestamp) -> Option<(Timestamp, Timestamp)> {
    let confirmed_ms =
        meta.confirmed_ms().filter(|confirmed_ms| now_ms >= record.deletes_from_ms() && !record.rule.is_pending(*confirmed_ms))?;
    record.due(&workspace.limits, confirmed_ms.min(now_ms))
}

async fn carry_out(node: &Arc<StorageHandle>, id: &str, record: &RetentionRecord, now_ms: Timestamp) -> Result<(), RetentionError> {
    // This node may have lost its leadership, and the rule may have been removed since.
    let meta = newest(node.cluster()).await?;
    let workspace = meta.workspaces.get(id).filter(|workspace| workspace.service.retention_rules.contains(record));
    let Some((start_ms, last_ms)) = workspace.and_then(|workspace| due(&meta, workspace, record, now_ms)) else { return Ok(()) };
    let removal = workspace.and_then(|workspace| workspace.service.removals.of_rule(&record.rule.matchers));
    admin::delete_series(node, id, Selection { matcher_sets: &[record.rule.compile()?], start_ms, end_ms: last_ms }, removal).await?;
    let command = ServiceCommand::AdvanceRetention { from: record.clone(), deleted_before_ms: last_ms + 1 };
    propose(node.cluster(), MetaCommand::Serve { id: id.to_owned(), command, token: None, now_ms }).await?;
    tracing::info!(workspace = id, selector = record.rule.selector, before_ms = last_ms + 1, "expired samples deleted");
    metrics::count_retention_delete(true);
    Ok(())
}
