//! Answers the routes of backups and their jobs.

mod list;

use super::restore_api;
use crate::ApiHandle;
use crate::access::Granted;
use crate::http::error::{ApiError, ErrorType};
use crate::http::params::Params;
use crate::http::respond;
use crate::routes::{BackupEndpoint, Endpoint};
use api_types::{Open, backup as answers};
use axum::response::Response;
use backup::archive::{self, Listed, UNLISTED};
use backup::restore::{self, Request};
use backup::{BackupError, jobs, store};
use cluster::meta_client::{newest, propose};
use meta::backup::{BackupCommand, Job, JobState, Task};
use meta::service::ServiceCommand;
use meta::{MetaCommand, MetaResponse, MetaState};
use model::time::format_time;
use objects::ObjectError;
use serde_json::{Value, json};
use std::fmt::Display;

/// The backup ID that stands for the newest.
const NEWEST: &str = "newest";

impl From<BackupError> for ApiError {
    fn from(error: BackupError) -> Self {
        use BackupError as E;
        let error_type = match error {
            E::NotConfigured { .. } | E::Refused { .. } | E::Ended => ErrorType::BadData,
            E::NotFound { .. } => ErrorType::NotFound,
            E::Object(ObjectError::Damaged { .. } | ObjectError::UnknownFormat { .. }) | E::Incomplete { .. } | E::Key { .. } => {
                ErrorType::Execution
            }
            E::Object(ObjectError::Store { .. } | ObjectError::Aborted { .. }) | E::Unavailable { .. } | E::ColdDamage { .. } => {
                ErrorType::Unavailable
            }
        };
        Self::new(error_type, error)
    }
}

/// Answers a request. `id` is the backup or the workspace in its path.
pub(crate) async fn answer(
    node: &ApiHandle,
    endpoint: BackupEndpoint,
    id: &str,
    query: &str,
    granted: &Granted,
) -> Result<Response, ApiError> {
    let params = Params::new(query, None)?;
    let mut data = match endpoint {
        BackupEndpoint::List => json!(list::shown(node, &archive::list(&store::open(node.cluster()).await?).await?)),
        BackupEndpoint::Jobs => {
            let meta = node.cluster().meta().get();
            meta.backup.jobs.iter().map(|job| json!(shown(&meta, job))).collect()
        }
        BackupEndpoint::ResumeRules => resume_rules(node, id).await?,
        BackupEndpoint::AcceptGaps => restore_api::accept_gaps(node, id).await?,
        BackupEndpoint::Cancel | BackupEndpoint::Resume => shown_by_id(node, &change_job(node, endpoint, &params).await?),
        BackupEndpoint::Create | BackupEndpoint::Verify | BackupEndpoint::Forget | BackupEndpoint::Restore => {
            shown_by_id(node, &jobs::start(node.cluster(), task(node, endpoint, id, &params).await?).await?)
        }
    };
    hide_credentials(node, granted, &mut data);
    Ok(respond::json(json!({"status": "success", "data": data}).to_string().into_bytes()))
}

/// Removes the credentials from a job or a list of jobs, unless the caller may read identities or restore them.
fn hide_credentials(node: &ApiHandle, granted: &Granted, data: &mut Value) {
    let may = |action| granted.decide(node, Endpoint::ShowAccess, action, None).is_none_or(|verdict| verdict.is_allowed());
    if may(auth::Action::ReadIdentities) || may(auth::Action::RestoreBackup) {
        return;
    }
    let jobs = match data {
        Value::Array(jobs) => jobs.as_mut_slice(),
        job => std::slice::from_mut(job),
    };
    jobs.iter_mut().filter_map(Value::as_object_mut).for_each(|job| drop(job.remove("credentials")));
}

fn shown_by_id(node: &ApiHandle, id: &str) -> Value {
    let meta = node.cluster().meta().get();
    let job = meta.backup.jobs.iter().find(|known| known.id == id);
    job.map_or_else(|| json!(answers::UnlistedJob { id: id.to_owned() }), |job| json!(shown(&meta, job)))
}

async fn task(node: &ApiHandle, endpoint: BackupEndpoint, id: &str, params: &Params) -> Result<Task, ApiError> {
    let not_found = |what: String| ApiError::from(BackupError::NotFound { what });
    let workspace = Some(params.get("workspace").to_owned()).filter(|id| !id.is_empty());
    if endpoint == BackupEndpoint::Create {
        if node.cluster().config().backup.store.location.is_none() {
            return Err(BackupError::NotConfigured { node: node.cluster().config().node.name.clone() }.into());
        }
        backup::copies::check_creation(node.cluster())?;
        let meta = newest(node.cluster()).await.map_err(unavailable)?;
        return match workspace {
            Some(id) if !meta.workspaces.contains_key(&id) => Err(not_found(format!("workspace {id}"))),
            workspace => Ok(Task::Create { workspace, is_scheduled: false }),
        };
    }
    let (store, meta) = (store::open(node.cluster()).await?, node.cluster().meta().get());
    let (catalog, named) = (&meta.backup.catalog, (id != NEWEST).then_some(id));
    if endpoint == BackupEndpoint::Verify {
        store::check_not_empty(node.cluster(), &store, named).await?;
    }
    match endpoint {
        BackupEndpoint::Restore => {
            let request = Request { restore: restore_api::parameters(node, workspace, params)?, backup: named.map(str::to_owned) };
            store::check_not_empty(node.cluster(), &store, named).await?;
            Ok(Task::Restore(restore::resolve(node.storage(), &store, request).await?))
        }
        BackupEndpoint::Verify if id == NEWEST => {
            let listed = archive::list(&store).await;
            let is_listed = |id: &String| listed.as_ref().is_ok_and(|listed| listed.iter().any(|one| one.id == *id));
            // Only a job records that the store has lost a backup, or cannot be read.
            let backup = match catalog.newest(jobs::now_ms(node.cluster()), |_| true).filter(|(id, _)| !is_listed(id)) {
                Some((id, _)) => id.clone(),
                None => newest_to_verify(listed?, &node.cluster().cluster_id())?,
            };
            Ok(Task::Verify { backup })
        }
        BackupEndpoint::Verify if catalog.backups.contains_key(id) => Ok(Task::Verify { backup: id.to_owned() }),
        BackupEndpoint::Verify => Ok(archive::cluster_of(&store, id).await.map(|_| Task::Verify { backup: id.to_owned() })?),
        _ if meta.backup.jobs.iter().any(|job| is_needed_to_resume(&meta, job, id)) => Err(ApiError::bad_data(format_args!(
            "a failed restore needs backup {id}; finish it with `flotilla ctl backup resume`, or give it up with `flotilla ctl backup cancel`"
        ))),
        // A backup that failed or whose removal failed has no manifest, but may have left objects.
        _ if meta.backup.jobs.iter().any(|job| has_left_objects(job, id)) => Ok(Task::Forget { backup: Some(id.to_owned()) }),
        // A manifest that cannot be read may still be deletable. If the store is down, the job says so.
        _ if archive::exists(&store, &node.cluster().cluster_id(), id).await != Ok(false) => {
            Ok(Task::Forget { backup: Some(id.to_owned()) })
        }
        _ => {
            let cluster = archive::cluster_of(&store, id).await?;
            Err(ApiError::bad_data(format_args!(
                "backup {id} belongs to cluster {cluster}; if that cluster is gone, delete its folder {cluster}/ in the store"
            )))
        }
    }
}

/// This cluster's newest backup, even if its manifest is damaged. A cluster without one takes the newest of another.
fn newest_to_verify(mut listed: Vec<Listed>, own_cluster: &str) -> Result<String, BackupError> {
    if listed.iter().any(|one| one.cluster == own_cluster) {
        listed.retain(|one| one.cluster == own_cluster);
    }
    match listed.pop() {
        Some(Listed { id, manifest: Err(error), .. }) if id == UNLISTED => Err(error),
        newest => newest.map(|one| one.id).ok_or_else(|| BackupError::NotFound { what: "backup".to_owned() }),
    }
}

fn is_needed_to_resume(meta: &MetaState, job: &Job, backup: &str) -> bool {
    let lacks_samples = |id: &String| meta.workspaces.get(id).is_some_and(|workspace| workspace.service.missing_range.is_some());
    job.state == JobState::Failed
        && matches!(&job.task, Task::Restore(restore) if restore.backup == backup)
        && (job.workspaces.iter().any(lacks_samples) || !job.progress.left_out.is_empty())
}

fn has_left_objects(job: &Job, backup: &str) -> bool {
    match &job.task {
        Task::Create { .. } => job.id == backup,
        Task::Forget { backup: Some(id) } => id == backup && job.state != JobState::Succeeded,
        _ => false,
    }
}

/// Cancels the running job or else the failed restore, or resumes the failed restore. Returns the job's ID.
async fn change_job(node: &ApiHandle, endpoint: BackupEndpoint, params: &Params) -> Result<String, ApiError> {
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    let failed = meta.backup.jobs.iter().rfind(|job| matches!(job.task, Task::Restore(_)) && job.state == JobState::Failed);
    let (job, command, what) = match endpoint {
        BackupEndpoint::Cancel => (meta.backup.running().or(failed), BackupCommand::Cancel, "running job and no failed restore"),
        _ => (failed, BackupCommand::Resume { skips_damaged: params.flag("skipDamaged")? }, "failed restore"),
    };
    let job = job.ok_or_else(|| BackupError::NotFound { what: what.to_owned() })?;
    let progress = &job.progress;
    if endpoint == BackupEndpoint::Resume && progress.is_at_end() && progress.left_out.is_empty() && !progress.damaged.is_empty() {
        return Err(ApiError::bad_data(
            "the restore has nothing left to read, and does not return to the objects that it has skipped; end it with `flotilla ctl \
             backup cancel`, and start a new one with `flotilla ctl backup restore --workspace ID --as ALIAS`",
        ));
    }
    jobs::change(node.cluster(), &job.id, command).await?;
    Ok(job.id.clone())
}

async fn resume_rules(node: &ApiHandle, id: &str) -> Result<Value, ApiError> {
    let now_ms = node.cluster().time().now().map_err(unavailable)?;
    let command = MetaCommand::Serve { id: id.to_owned(), command: ServiceCommand::ResumeRules, token: None, now_ms };
    match propose(node.cluster(), command).await.map_err(unavailable)? {
        MetaResponse::Workspace { .. } => Ok(json!({"workspace": id})),
        MetaResponse::NotFound { .. } => Err(BackupError::NotFound { what: format!("workspace {id}") }.into()),
        other => Err(unavailable(format!("unexpected response: {other}"))),
    }
}

fn shown(meta: &MetaState, job: &Job) -> answers::Job {
    let (kind, backup) = match &job.task {
        Task::Create { .. } => ("create", Some(&job.id)),
        Task::Verify { backup } => ("verify", Some(backup)),
        Task::Forget { backup } => ("forget", backup.as_ref()),
        Task::Restore(restore) => ("restore", Some(&restore.backup)),
    };
    let paused = job.workspaces.iter().filter(|id| meta.workspaces.get(*id).is_some_and(|one| one.service.are_rules_paused));
    let restored = job.workspaces.iter().filter_map(|id| meta.workspaces.get(id));
    let paused_forwarding = restored.clone().filter(|one| one.service.forwarding.destinations.values().any(|one| one.is_paused));
    let scrapers = restored.flat_map(|one| &one.service.scrapers);
    let paused_scrapers = scrapers.filter(|(_, scraper)| scraper.is_paused).map(|(id, _)| id);
    let is_uploading = kind == "create" && job.state == JobState::Running;
    let shards = is_uploading
        .then(|| answers::UploadedShards { done: job.shards.len(), total: job.shards.len() + backup::pending_shards(meta, job).len() });
    answers::Job {
        id: job.id.clone(),
        kind: kind.to_owned(),
        backup: backup.cloned(),
        state: Open::Known(job.state),
        started: format_time(job.started_ms),
        updated: format_time(job.updated_ms),
        error: job.error.clone(),
        bytes: job.progress.bytes,
        total_bytes: job.progress.total_bytes,
        shards,
        left_out: job.omissions.workspaces.iter().chain(&job.progress.left_out).cloned().collect(),
        without_silences: job.omissions.silences.clone(),
        damaged: job.progress.damaged.clone(),
        expired_samples: job.progress.expired_samples,
        future_samples: job.progress.future_samples,
        workspaces: job.workspaces.iter().cloned().collect(),
        gaps: restore_api::of_job(meta, job),
        credentials: restore_api::credentials(meta, job),
        paused_rules: paused.cloned().collect(),
        paused_scrapers: paused_scrapers.cloned().collect(),
        paused_forwarding: paused_forwarding.map(|one| one.id.clone()).collect(),
    }
}

fn unavailable(reason: impl Display) -> ApiError {
    ApiError::new(ErrorType::Unavailable, reason)
}
