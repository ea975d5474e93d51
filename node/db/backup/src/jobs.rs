//! Starts jobs, and runs this node's share of the current one.

use crate::BackupHandle;
use crate::error::{BackupError, Result};
use crate::format::names;
use crate::store::{self, Store};
use crate::{copies, create, forget, metrics, restore, upload, verify};
use cluster::ClusterHandle;
use cluster::meta_client::propose;
use futures::FutureExt;
use futures::future::BoxFuture;
use meta::backup::{BackupCommand, CatalogChange, DAMAGED_MAX, Job, JobState, LeftOut, Progress, Task};
use meta::{MetaCommand, MetaResponse, MetaState};
use model::ShardId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often leadership is checked, and the pause before another attempt.
pub(crate) const ROUND: Duration = Duration::from_secs(1);
/// The longest time between a scheduled backup that failed and the next.
const RETRY_AFTER_MS: i64 = 10 * 60_000;
/// How long a node waits to see its own command.
const VISIBLE_WITHIN: Duration = Duration::from_secs(10);

/// Starts a job and returns its ID.
///
/// # Errors
/// Another job is running, or the meta group cannot decide.
pub fn start(node: &ClusterHandle, task: Task) -> BoxFuture<'_, Result<String>> {
    Box::pin(async move {
        if matches!(task, Task::Forget { .. }) {
            copies::check_removal(node)?;
        }
        let id = new_id(node)?;
        change(node, &id, BackupCommand::Start { task }).await?;
        Ok(id)
    })
}

/// The ID for a job that starts now.
pub(crate) fn new_id(node: &ClusterHandle) -> Result<String> {
    let now_ms = node.time().now().map_err(BackupError::unavailable)?;
    // IDs order the backups, so one from a wrong time would stay the newest.
    Ok(names::job_id(node.meta().clock().map_or(now_ms, |clock| clock.safe_at(now_ms))))
}

/// Changes a job, and waits until this node sees the change.
///
/// # Errors
/// The job's state does not allow it, or the meta group cannot decide.
pub fn change<'a>(node: &'a ClusterHandle, job: &'a str, command: BackupCommand) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let now_ms = node.time().now().map_err(BackupError::unavailable)?;
        let response = Box::pin(propose(node, MetaCommand::Backup { job: job.to_owned(), command, now_ms })).await;
        match response.map_err(BackupError::unavailable)? {
            MetaResponse::Revision { revision } => {
                let seen = node.meta().reached(revision, Instant::now() + VISIBLE_WITHIN).await;
                seen.map(drop).ok_or_else(|| BackupError::unavailable("this node has not received the newest cluster metadata"))
            }
            MetaResponse::Conflict { reason, .. } => Err(BackupError::Refused { reason }),
            MetaResponse::NotFound { .. } => Err(BackupError::Ended),
            other => Err(BackupError::unavailable(format_args!("unexpected response: {other}"))),
        }
    })
}

/// One attempt at a job on this node.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) node: Arc<BackupHandle>,
    /// The root of the store.
    pub(crate) store: Store,
    /// The job as it was when the attempt began.
    pub(crate) job: Job,
}

impl Attempt {
    pub(crate) async fn begin(node: &Arc<BackupHandle>, job: &Job) -> Result<Self> {
        Ok(Self { node: Arc::clone(node), store: store::open_for_job(node.cluster(), &job.task).await?, job: job.clone() })
    }

    /// This cluster's folder. No job writes or deletes outside it.
    pub(crate) fn own_folder(&self) -> Result<Store> {
        copies::check_folder(self.node.cluster())?;
        let cluster = self.node.cluster().meta().get().cluster_id.clone();
        Ok(self.store.within(&cluster.ok_or_else(|| BackupError::unavailable("the cluster is still bootstrapping"))?))
    }

    pub(crate) async fn change(&self, command: BackupCommand) -> Result<()> {
        change(self.node.cluster(), &self.job.id, command).await
    }

    pub(crate) async fn change_catalog(&self, change: CatalogChange) -> Result<()> {
        self.change(BackupCommand::Catalog { change }).await
    }

    /// Continues a backup without `workspace`.
    pub(crate) async fn leave_out(&self, workspace: &str, error: BackupError) -> Result<()> {
        tracing::error!(job = self.job.id, workspace, %error, "the backup leaves out a workspace");
        self.change(BackupCommand::LeaveOut { left_out: LeftOut { workspace: workspace.to_owned(), reason: error.to_string() } }).await
    }

    /// Records progress. Its success also shows that the job is still running.
    pub(crate) async fn advance(&self, progress: &Progress) -> Result<()> {
        self.change(BackupCommand::Advance { progress: progress.clone(), missing: None }).await
    }
}

/// Turns a damaged object into `None` and a line of `progress`. Other errors stay.
pub(crate) fn note_damage<T>(progress: &mut Progress, read: Result<T>) -> Result<Option<T>> {
    let error = match read {
        Err(error) if error.is_damage() => error,
        read => return read.map(Some),
    };
    let message = error.to_string();
    tracing::error!(%error, "the backup is damaged");
    if progress.damaged.len() < DAMAGED_MAX && !progress.damaged.contains(&message) {
        progress.damaged.push(message);
    }
    Ok(None)
}

/// Runs the schedule and the jobs while this node leads the meta group, and uploads the shards that it leads. Runs until dropped.
pub fn run(node: Arc<BackupHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        futures::join!(lead(&node).boxed(), upload::run(&node).boxed(), watch(&node).boxed());
    })
}

pub(crate) fn leads(node: &ClusterHandle, shard: ShardId) -> bool {
    node.groups().group(shard).is_some_and(|group| group.status().is_leader)
}

/// Waits for a running job.
pub(crate) async fn running(node: &ClusterHandle) -> (Arc<MetaState>, Job) {
    let mut changes = node.meta().watch();
    loop {
        let meta = changes.newest();
        // A job removes objects by the catalog and the origins of backups, which an old state lacks.
        if let Some(job) = meta.backup.running().filter(|_| meta.is_at_floor()).cloned() {
            return (meta, job);
        }
        if !changes.changed().await {
            std::future::pending::<()>().await;
        }
    }
}

/// Runs `work` for as long as `job` is running and this node leads `shard`.
pub(crate) async fn while_leading(node: &ClusterHandle, job: &Job, shard: ShardId, work: impl Future<Output = Result<()>>) -> Result<()> {
    while_running(node, job, || leads(node, shard), work).await
}

/// Runs `work` for as long as `job` is running and `holds` is true.
pub(crate) async fn while_running<T>(
    node: &ClusterHandle,
    job: &Job,
    holds: impl Fn() -> bool,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let lost = async {
        while holds() && node.meta().get().backup.running().is_some_and(|running| running.id == job.id) {
            tokio::time::sleep(ROUND).await;
        }
    };
    tokio::select! {
        biased;
        () = lost => Err(BackupError::Ended),
        result = work => result,
    }
}

/// Fails the job at an error that will not pass, and records one that may.
pub(crate) async fn report(node: &ClusterHandle, job: &Job, error: BackupError) {
    let is_restore = matches!(job.task, Task::Restore(_));
    let may_pass = matches!(error, BackupError::Unavailable { .. }) || (is_restore && error.is_store_failure());
    let problem = error.to_string();
    if error == BackupError::Ended || (may_pass && job.error.as_ref() == Some(&problem)) {
        return;
    }
    let command = if may_pass {
        tracing::warn!(job = job.id, %error, "the backup job will try again");
        BackupCommand::Note { problem }
    } else {
        tracing::error!(job = job.id, %error, "the backup job has failed");
        BackupCommand::Finish { error: Some(problem) }
    };
    // If this is lost, the next attempt meets the error again.
    let _ = change(node, &job.id, command).await;
}

async fn lead(node: &Arc<BackupHandle>) {
    loop {
        let (_, job) = running(node.cluster()).await;
        if let Err(error) = while_leading(node.cluster(), &job, ShardId::META, execute_anywhere(node, &job).boxed()).await {
            report(node.cluster(), &job, error).await;
            tokio::time::sleep(ROUND).await;
        }
    }
}

/// Executes a job here, or a restore on another node if this one cannot read the backup.
async fn execute_anywhere(node: &Arc<BackupHandle>, job: &Job) -> Result<()> {
    let error = match execute(node, job).boxed().await {
        Err(error) if matches!(job.task, Task::Restore(_)) && error.is_out_of_reach() => error,
        result => return result,
    };
    // Asking the others takes a while if the store is away for all.
    let is_reported = error.is_store_failure();
    if is_reported {
        report(node.cluster(), job, error.clone()).await;
    }
    Err(if restore::hand_over(node.cluster(), job).await || is_reported { BackupError::Ended } else { error })
}

pub(crate) async fn execute(node: &Arc<BackupHandle>, job: &Job) -> Result<()> {
    let attempt = Attempt::begin(node, job).await?;
    match &job.task {
        Task::Create { workspace, is_scheduled } => create::run(&attempt, workspace.as_deref(), *is_scheduled).boxed().await?,
        Task::Verify { backup } => verify::run(&attempt, backup).boxed().await?,
        Task::Forget { backup } => forget::run(&attempt, backup.as_deref()).boxed().await?,
        Task::Restore(parameters) => restore::run(&attempt, parameters).boxed().await?,
    }
    tracing::info!(job = job.id, task = %serde_json::json!(job.task), "the backup job is complete");
    attempt.change(BackupCommand::Finish { error: None }).await
}

/// Cluster time, or this node's clock while there is none.
pub fn now_ms(node: &ClusterHandle) -> i64 {
    node.time().now().unwrap_or_else(|_| node.clock().now_ms())
}

/// Whether `job` is a scheduled backup that failed because the store is full. Stores have no common error code for that.
pub(crate) fn lacked_space(job: &Job) -> bool {
    const SIGNS: [&str; 6] = ["nospaceleft", "quotaexceeded", "storagefull", "insufficientstorage", "nowritablevolumes", "capexceeded"];
    let error = job.error.as_deref().unwrap_or_default().to_lowercase().replace([' ', '_'], "");
    matches!((&job.task, job.state), (Task::Create { is_scheduled: true, .. }, JobState::Failed))
        && error.starts_with("backupstore:cannotwrite")
        && SIGNS.iter().any(|sign| error.contains(sign))
}

/// Publishes the metrics, closes the backup of a restore that has ended, and starts the jobs of the schedule.
async fn watch(handle: &BackupHandle) {
    let node: &ClusterHandle = handle.cluster();
    while node.config().backup.store.location.is_some() {
        tokio::time::sleep(ROUND).await;
        let (meta, now_ms) = (node.meta().get(), now_ms(node));
        metrics::publish(&meta.backup, now_ms);
        handle.open_backup.close_unless(meta.backup.running());
        let task = node
            .config()
            .backup
            .interval
            .filter(|_| node.leads_meta_group() && !copies::is_schedule_paused(node) && copies::check_folder(node).is_ok())
            .and_then(|interval| due(&meta, interval, now_ms, node.meta().trusts(now_ms) && copies::check_removal(node).is_ok()));
        if let Some(task) = task
            && let Err(error) = start(node, task).await
        {
            tracing::warn!(%error, "cannot start a scheduled backup job");
        }
    }
}

fn due(meta: &MetaState, interval: Duration, now_ms: i64, may_expire: bool) -> Option<Task> {
    // A state that is not loaded yet lacks the last backup.
    if !meta.is_at_floor() || meta.backup.running().is_some() {
        return None;
    }
    if may_expire && (meta.backup.needs_expiry || meta.backup.jobs.last().is_some_and(lacked_space)) {
        return Some(Task::Forget { backup: None });
    }
    let interval_ms = i64::try_from(interval.as_millis()).unwrap_or(i64::MAX);
    let due_ms = match meta.backup.last_scheduled {
        Some((started_ms, true)) => started_ms.saturating_add(interval_ms),
        Some((started_ms, false)) => started_ms.saturating_add(interval_ms.min(RETRY_AFTER_MS)),
        // A new cluster waits for one interval, which leaves time to restore into it.
        None => meta.workspaces.values().map(|workspace| workspace.created_ms).min()?.saturating_add(interval_ms),
    };
    (now_ms >= due_ms).then_some(Task::Create { workspace: None, is_scheduled: true })
}
