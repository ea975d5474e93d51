//! The options of a restore, and the gaps that restores leave.

use crate::ApiHandle;
use crate::amp::input;
use crate::http::error::{ApiError, ErrorType};
use crate::http::params::Params;
use api_types::{Open, backup as answers};
use backup::BackupError;
use cluster::meta_client::{newest, propose};
use cluster::propagation;
use meta::backup::{Job, Restore, Task};
use meta::gap::Gap;
use meta::retention::{DAY_MS, RETENTION_DAYS_MAX};
use meta::service::ServiceCommand;
use meta::{MetaCommand, MetaResponse, MetaState};
use model::time::format_time;
use serde_json::{Value, json};

/// Reads the parameters of a restore. The backup's ID is left empty.
pub(super) fn parameters(node: &ApiHandle, workspace: Option<String>, params: &Params) -> Result<Restore, ApiError> {
    let alias = input::alias(Some(params.get("as").to_owned())).map_err(|_| ApiError::invalid_parameter("as", "the alias is too long"))?;
    if alias.is_some() && workspace.is_none() {
        return Err(ApiError::invalid_parameter("as", "it needs the parameter workspace"));
    }
    let range = (params.time_or("start", i64::MIN)?, params.time_or("end", i64::MAX)?);
    if range.0 > range.1 {
        return Err(ApiError::invalid_parameter("end", "end timestamp must not be before start time"));
    }
    let (retention_ms, skips_expired) = (params.duration_ms("retention")?, params.flag("skipExpired")?);
    if retention_ms.is_some_and(|ms| ms % DAY_MS != 0 || !(1..=RETENTION_DAYS_MAX).contains(&(ms / DAY_MS))) {
        return Err(ApiError::invalid_parameter("retention", format_args!("expected whole days from 1d to {RETENTION_DAYS_MAX}d")));
    }
    let disables_credentials = params.flag("disableCredentials")?;
    if disables_credentials && workspace.is_some() {
        return Err(ApiError::invalid_parameter("disableCredentials", "the restore of one workspace brings back no credentials"));
    }
    let rename = alias.map(|alias| (format!("ws-{}", uuid::Uuid::new_v4()), alias));
    let (shards, skips_damaged) = (node.cluster().config().cluster.initial_shards, params.flag("skipDamaged")?);
    Ok(Restore {
        backup: String::new(),
        workspace,
        rename,
        range,
        shards,
        skips_damaged,
        disables_credentials,
        retention_ms,
        skips_expired,
    })
}

/// Stops reporting the gaps of a workspace, and returns them.
pub(super) async fn accept_gaps(node: &ApiHandle, id: &str) -> Result<Value, ApiError> {
    let unavailable = |reason: String| ApiError::new(ErrorType::Unavailable, reason);
    let not_found = || ApiError::from(BackupError::NotFound { what: format!("workspace {id}") });
    let meta = newest(node.cluster()).await.map_err(|error| unavailable(error.to_string()))?;
    let gaps = shown(id, meta.workspaces.get(id).ok_or_else(not_found)?.service.all_gaps());
    if meta.backup.is_restoring(id) {
        return Err(ApiError::bad_data(format_args!("the restore of workspace {id} is unfinished; let it finish or cancel it first")));
    }
    let now_ms = node.cluster().time().now().map_err(|error| unavailable(error.to_string()))?;
    let command = MetaCommand::Serve { id: id.to_owned(), command: ServiceCommand::EndGaps { before_ms: i64::MAX }, token: None, now_ms };
    match propose(node.cluster(), command).await.map_err(|error| unavailable(error.to_string()))? {
        MetaResponse::Workspace { .. } => propagation::wait(node.cluster()).await,
        MetaResponse::NotFound { .. } => return Err(not_found()),
        other => return Err(unavailable(format!("unexpected response: {other}"))),
    }
    Ok(json!(answers::AcceptedGaps { workspace: id.to_owned(), gaps }))
}

/// Lists what gives access and may have been revoked after the backup that a job has restored.
pub(super) fn credentials(meta: &MetaState, job: &Job) -> Vec<answers::Credential> {
    let Task::Restore(restore) = &job.task else { return Vec::new() };
    let mut listed = if restore.workspace.is_none() { identities(meta, job) } else { Vec::new() };
    let mut add = |kind: &str, id: String| listed.push(answers::Credential { kind: kind.to_owned(), id, user: None, is_active: true });
    for record in job.workspaces.iter().filter_map(|id| meta.workspaces.get(id)) {
        if record.service.policy.is_some() {
            add("resource policy", record.id.clone());
        }
        for source in record.service.readable_sources().into_iter().filter(|source| *source != record.id) {
            add("grant", format!("{source}/grants/rules/{}", record.id));
        }
    }
    listed
}

/// Lists the keys, tokens and roles that a restore has brought back and that still exist. The cluster had no identities when the restore
/// began, so these are the ones that are older.
fn identities(meta: &MetaState, job: &Job) -> Vec<answers::Credential> {
    let directory = &meta.directory;
    let keys = directory.keys.iter().map(|(id, key)| (key.created_ms, "access key", id.as_str(), Some(&key.user), key.is_active));
    let tokens = directory.tokens.iter().map(|(id, token)| (token.created_ms, "token", id.as_str(), Some(&token.user), !token.is_disabled));
    let roles = directory.roles.iter().map(|(name, role)| (role.created_ms, "role", name.as_str(), None, !role.is_disabled));
    let restored = keys.chain(tokens).chain(roles).filter(|(created_ms, ..)| *created_ms < job.started_ms);
    restored
        .map(|(_, kind, id, user, is_active)| answers::Credential {
            kind: kind.to_owned(),
            id: id.to_owned(),
            user: user.cloned(),
            is_active,
        })
        .collect()
}

/// Describes the gaps of a workspace.
pub(super) fn shown(id: &str, gaps: impl IntoIterator<Item = Gap>) -> Vec<answers::Gap> {
    let show = |gap: Gap| {
        let (start, end) = (format_time(gap.first_ms), format_time(gap.last_ms));
        answers::Gap { workspace: id.to_owned(), start, end, cause: Open::Known(gap.cause), message: gap.describe(id) }
    };
    gaps.into_iter().map(show).collect()
}

/// Describes the gaps of the backup that a job has created or verified, or those that its restored workspaces have now.
pub(super) fn of_job(meta: &MetaState, job: &Job) -> Vec<answers::Gap> {
    let restored = job.workspaces.iter().filter_map(|id| Some((id, &meta.workspaces.get(id)?.service.gaps)));
    job.progress.gaps.iter().chain(restored).flat_map(|(id, gaps)| shown(id, gaps.iter().copied())).collect()
}
