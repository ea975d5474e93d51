//! Opens the backup store, and paces the work on it.

use crate::error::{BackupError, Result};
use crate::metrics;
use base::config::{BackupLocation, Config};
use base::task;
use cluster::ClusterHandle;
use meta::backup::Task;
pub use objects::Store;
use std::time::Duration;

/// How long an operation is retried while a client waits for it. `flotilla ctl` waits 30 seconds, and should see the store's error.
const REQUEST_RETRY_PERIOD: Duration = Duration::from_secs(20);

/// Opens the configured store for an API request. It sends nothing.
///
/// # Errors
/// No store is configured, the folder does not exist, or a CA or key file cannot be used.
pub async fn open(node: &ClusterHandle) -> Result<Store> {
    let store = open_with(node.config(), node.config().backup.store.timeout.min(REQUEST_RETRY_PERIOD)).await?;
    Ok(store.in_use(has_backups(node)))
}

/// As [`open`], but each operation is retried for the whole timeout.
pub(crate) async fn open_for_job(node: &ClusterHandle, task: &Task) -> Result<Store> {
    let store = open_with(node.config(), node.config().backup.store.timeout).await?;
    // These have found their backup, which may be that of another cluster.
    Ok(store.in_use(has_backups(node) || matches!(task, Task::Verify { .. } | Task::Restore(_))))
}

/// Checks the store before a cluster without backups looks for `backup`, or for the newest. It cannot know whether the store was in use.
///
/// # Errors
/// The store is an empty directory.
pub async fn check_not_empty(node: &ClusterHandle, store: &Store, backup: Option<&str>) -> Result<()> {
    let may_be_away = matches!(node.config().backup.store.location, Some(BackupLocation::Folder(_))) && !has_backups(node);
    if may_be_away && store.folders().await.is_ok_and(|folders| folders.iter().all(|name| name == "lost+found")) {
        let name = backup.map(|id| format!(" {id}")).unwrap_or_default();
        return Err(BackupError::NotFound { what: format!("backup{name}: the store is empty; if it is a mount point, mount its volume") });
    }
    Ok(())
}

fn has_backups(node: &ClusterHandle) -> bool {
    !node.meta().get().backup.catalog.backups.is_empty()
}

async fn open_with(config: &Config, retry_period: Duration) -> Result<Store> {
    let store = Store::open(config.backup.store.clone(), retry_period, metrics::count_uploaded).await?;
    store.ok_or_else(|| BackupError::NotConfigured { node: config.node.name.clone() })
}

/// Runs `work` on a thread that gives way to writes.
pub(crate) async fn compute<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    task::evaluating(work).await.map_err(BackupError::unavailable)?
}

/// Waits for as long as `bytes` take at the configured rate.
pub(crate) async fn pace(config: &Config, bytes: u64) {
    if config.backup.rate > 0 {
        tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / config.backup.rate as f64)).await;
    }
}
