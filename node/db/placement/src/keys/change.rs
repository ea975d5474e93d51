//! Giving workspaces other data keys, and having these wrapped under another key.

use crate::PlacementHandle;
use cluster::meta_client::{MetaError, newest, propose};
use futures::future::BoxFuture;
use meta::key_files::Resealed;
use meta::keys::{KEYS_MAX, KeyCommand, KeyHistory};
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaResponse, MetaState};
use model::StoreId;
use model::seal::DataKey;
use std::sync::Arc;
use std::time::Duration;
use storage::StorageHandle;
use storage::keys::external::ProviderError;
use storage::keys::random_key;
use storage::keys::wrap::wrap_older;
use tokio::time::MissedTickBehavior;

/// Longest time between two looks for keys that are due.
const ROUND_MAX: Duration = Duration::from_secs(600);
/// Keys are changed within a tenth of their age.
const ROUNDS_OF_AGE: u32 = 10;
/// It keeps a command far below the size of a log entry.
const SECRETS_PER_COMMAND: usize = 200;

/// Why a workspace's key stays as it is.
#[derive(Debug, thiserror::Error)]
pub enum KeyChangeError {
    /// There is no such workspace.
    #[error("there is no workspace {0}")]
    NoWorkspace(String),
    /// Cluster time is not known.
    #[error("{0}")]
    Time(String),
    /// Who wraps keys.
    #[error(transparent)]
    Provider(#[from] ProviderError),
    /// The meta group.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// The meta group refuses.
    #[error("{0}")]
    Refused(String),
}

/// Gives a workspace another data key. What is written from then on is sealed with it, wherever its replicas are; the older keys stay for what
/// they sealed.
///
/// # Errors
/// See [`KeyChangeError`].
pub fn rotate<'a>(node: &'a PlacementHandle, id: &'a str) -> BoxFuture<'a, Result<WorkspaceRecord, KeyChangeError>> {
    Box::pin(async move {
        let record = known(node.storage(), id).await?;
        let mut keys = node.storage().keys().open_keys(&record).await?;
        keys.push(random_key());
        let made_ms = node.cluster().time().now().map_err(|e| KeyChangeError::Time(e.to_string()))?;
        replace(node.storage(), &record, &keys, record.service.kms_key_arn.clone(), made_ms).await
    })
}

/// As [`rotate`]. A workspace that a node without the cluster's key file has created gets its first usable key instead.
///
/// The nodes with the cluster's key have written no checkpoint of such a workspace, so their logs hold all its samples.
///
/// # Errors
/// See [`KeyChangeError`].
pub fn rotate_or_repair<'a>(node: &'a PlacementHandle, id: &'a str) -> BoxFuture<'a, Result<WorkspaceRecord, KeyChangeError>> {
    Box::pin(async move {
        let meta = newest(node.cluster()).await?;
        let keys = node.storage().keys();
        if keys.differs_from_cluster(&meta) {
            return Err(MetaError::WrongKey.into());
        }
        let is_foreign = |record: &&WorkspaceRecord| keys.seal.encrypts() && keys.fits_workspace(record) == Some(false);
        let Some(record) = meta.workspaces.get(id).filter(is_foreign) else { return rotate(node, id).await };
        let replicas = meta.shards.values().filter(|shard| shard.workspace == id).flat_map(|shard| &shard.replicas);
        if let Some(store) = replicas.map(|replica| replica.store).find(|store| !has_cluster_key(node, StoreId(*store))) {
            let reason =
                format!("node {store} has a replica of the workspace, and is unreachable or lacks the cluster's key; replace it first");
            return Err(KeyChangeError::Refused(reason));
        }
        let made_ms = node.cluster().time().now().map_err(|e| KeyChangeError::Time(e.to_string()))?;
        replace(node.storage(), record, &[random_key()], None, made_ms).await
    })
}

/// Whether a store is known to have the cluster's key. A node sends the digest of its settings only after it has checked that.
fn has_cluster_key(node: &PlacementHandle, store: StoreId) -> bool {
    let health = node.cluster().health();
    let reported = health.conditions(store).filter(|conditions| conditions.settings_digest != 0 && health.is_reachable(store));
    store == node.cluster().store_id() || reported.is_some_and(|reported| reported.health.as_ref().is_none_or(|found| !found.has_wrong_key))
}

/// Has a workspace's newest data key wrapped anew, by the key that `arn` names or by that of the key file. Under the same ARN as before its keeper
/// takes the newest version of that key.
///
/// # Errors
/// See [`KeyChangeError`].
pub fn rewrap<'a>(node: &'a StorageHandle, id: &'a str, arn: Option<String>) -> BoxFuture<'a, Result<WorkspaceRecord, KeyChangeError>> {
    Box::pin(async move {
        let record = known(node, id).await?;
        let keys = node.keys().open_keys(&record).await?;
        replace(node, &record, &keys, arn, record.key_made_ms()).await
    })
}

/// Moves all that `meta` holds under other keys of the key file to this node's active key.
///
/// Each such workspace also gets a new data key, because the old key and an old backup reveal the data keys that it has.
///
/// # Errors
/// See [`KeyChangeError`]. What was moved before the error stays moved.
pub fn rewrap_with_current_key<'a>(node: &'a PlacementHandle, meta: &'a MetaState) -> BoxFuture<'a, Result<(), KeyChangeError>> {
    Box::pin(async move {
        let node_keys = node.storage().keys();
        let active = node_keys.active_id();
        let outdated: Vec<&WorkspaceRecord> =
            meta.stored_workspaces().filter(|record| node_keys.workspace_key_id(record).is_some_and(|id| id != active)).collect();
        for record in outdated {
            let mut keys = node_keys.open_keys(record).await?;
            let mut made_ms = record.key_made_ms();
            if keys.len() < KEYS_MAX {
                keys.push(random_key());
                made_ms = node.cluster().time().now().map_err(|e| KeyChangeError::Time(e.to_string()))?;
            }
            replace(node.storage(), record, &keys, None, made_ms).await?;
        }
        let resealed: Vec<Resealed> = node_keys.resealed_secrets(meta).collect();
        for secrets in resealed.chunks(SECRETS_PER_COMMAND) {
            propose(node.cluster(), MetaCommand::Keys { command: KeyCommand::Reseal { secrets: secrets.to_vec() } }).await?;
        }
        Ok(())
    })
}

/// The workspace as it is by now: another node may have changed its key, or made it, a moment ago.
async fn known(node: &StorageHandle, id: &str) -> Result<WorkspaceRecord, KeyChangeError> {
    let meta = newest(node.cluster()).await?;
    let record = meta.workspaces.get(id).ok_or_else(|| KeyChangeError::NoWorkspace(id.to_owned()))?;
    if record.wrapped_key.is_none() { Err(ProviderError::NotEncrypted.into()) } else { Ok(record.clone()) }
}

async fn replace(
    node: &StorageHandle,
    record: &WorkspaceRecord,
    keys: &[DataKey],
    kms_key_arn: Option<String>,
    made_ms: i64,
) -> Result<WorkspaceRecord, KeyChangeError> {
    let newest = keys.last().ok_or(ProviderError::NotEncrypted)?;
    let replaces = record.wrapped_key.clone().unwrap_or_default();
    let id = record.id.clone();
    let wrapped_key = node.keys().wrap(&id, kms_key_arn.as_deref(), newest).await?;
    let history = KeyHistory { older: wrap_older(&id, keys), made_ms };
    let command = KeyCommand::Replace { id, replaces, wrapped_key, kms_key_arn, history };
    match propose(node.cluster(), MetaCommand::Keys { command }).await? {
        MetaResponse::Workspace { workspace } => Ok(*workspace),
        MetaResponse::NotFound { id } => Err(KeyChangeError::NoWorkspace(id)),
        MetaResponse::Conflict { reason, .. } | MetaResponse::Full { reason, .. } => Err(KeyChangeError::Refused(reason)),
        other => Err(KeyChangeError::Refused(format!("unexpected response: {other}"))),
    }
}

/// Gives workspaces another data key when theirs is as old as `--storage.key-rotation`, while this node leads the meta group. Runs until dropped.
pub fn run(node: Arc<PlacementHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Some(age) = node.cluster().config().keys.rotation.filter(|_| node.storage().keys().seal.encrypts()) else { return };
        let mut rounds = tokio::time::interval((age / ROUNDS_OF_AGE).min(ROUND_MAX));
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            let meta = node.cluster().meta().get();
            let leads = node.cluster().leads_meta_group();
            let Some(now_ms) = node.cluster().time().now().ok().filter(|_| leads) else { continue };
            for id in due(&meta, age, now_ms) {
                match rotate(&node, &id).await {
                    Ok(_) => tracing::info!(workspace = id, "data key rotated"),
                    Err(error) => tracing::warn!(workspace = id, %error, "cannot rotate the workspace's data key"),
                }
            }
        }
    })
}

/// Workspaces whose newest key is so old.
pub(crate) fn due(meta: &MetaState, age: Duration, now_ms: i64) -> Vec<String> {
    let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    let is_due = |workspace: &&WorkspaceRecord| {
        (1..KEYS_MAX).contains(&workspace.key_count()) && now_ms.saturating_sub(workspace.key_made_ms()) >= age_ms
    };
    meta.workspaces.values().filter(is_due).map(|workspace| workspace.id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::testing;

    #[test]
    fn c11_a_key_is_due_by_its_own_age_and_only_where_there_is_one() {
        let mut state = testing::founded(&[""]);
        for id in ["old", "plain", "rotated", "full"] {
            testing::workspace(&mut state, id, 1);
            state.workspaces.get_mut(id).unwrap().wrapped_key = Some("k".to_owned());
        }
        state.workspaces.get_mut("plain").unwrap().wrapped_key = None;
        state.workspaces.get_mut("rotated").unwrap().keys = KeyHistory { older: vec!["o".to_owned()], made_ms: 500 };
        state.workspaces.get_mut("full").unwrap().keys = KeyHistory { older: vec!["o".to_owned(); KEYS_MAX - 1], made_ms: 1 };
        let age = Duration::from_secs(1);
        assert_eq!(due(&state, age, 1000), [] as [&str; 0], "created at 1");
        assert_eq!(due(&state, age, 1001), ["old"]);
        assert_eq!(due(&state, age, 1500), ["old", "rotated"]);
    }
}
