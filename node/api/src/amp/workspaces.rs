//! Workspaces: create, list, describe, name, delete.

use super::input::{Input, alias, change, check_tags, check_token, described};
use super::shapes::{ResourceType, created_workspace, workspace_summary};
use super::{ControlError, page};
use crate::ApiHandle;
use crate::admin::deletions_api::await_deletion;
use crate::http::respond;
use axum::http::StatusCode;
use axum::response::Response;
use cluster::meta_client::{newest, propose};
use cluster::propagation;
use meta::service::ServiceCommand;
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaResponse, chosen};
use model::WorkspaceId;
use model::limits::SHARDS_PER_WORKSPACE_MAX;
use placement::operator::default_limits;
use rand::RngExt;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use storage::keys::external::ProviderError;

/// How long a deletion waits to hear whether the workspace has samples.
const USAGE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CreateBody {
    alias: Option<String>,
    client_token: Option<String>,
    #[serde(default)]
    tags: BTreeMap<String, String>,
    kms_key_arn: Option<String>,
}

/// `POST /workspaces`.
pub(super) async fn create(node: &ApiHandle, input: &Input) -> Result<Response, ControlError> {
    let body: CreateBody = input.body()?;
    check_token(body.client_token.as_deref())?;
    let created = create_as(node, format!("{}{}", chosen::GENERATED_PREFIX, uuid::Uuid::new_v4()), body, None).await?;
    Ok(respond::json_with(StatusCode::ACCEPTED, created.to_string().into_bytes()))
}

/// `PUT /cluster/workspaces/{id}`.
pub(super) async fn create_chosen(node: &ApiHandle, input: &Input) -> Result<Response, ControlError> {
    let (id, mut body): (&str, CreateBody) = (input.part("id"), input.body()?);
    chosen::check_explicit(id).map_err(|error| ControlError::field("workspaceId", &error.to_string()))?;
    check_token(body.client_token.as_deref())?;
    let shards = input.param("shards").map(shard_count).transpose()?;
    // A token is valid for one ID. Those of clients have no spaces.
    body.client_token = body.client_token.map(|token| format!("{id} {token}"));
    // The deletion may have begun through another node a moment ago.
    newest(node.cluster()).await?;
    await_deletion(node, id).await.map_err(|conflict| ControlError::Unavailable(conflict.to_string()))?;
    let mut created = create_as(node, id.to_owned(), body, shards).await?;
    // A node may still know the previous workspace with this ID.
    propagation::wait(node.cluster()).await;
    // They may have been written for that one.
    let policies = node.cluster().meta().get().directory.policies_for_workspace(node.gate().home(), id);
    if !policies.is_empty() {
        tracing::info!(workspace = id, ?policies, "existing policies match the ID of the new workspace");
        created["matchingPolicies"] = json!(policies);
    }
    Ok(respond::json_with(StatusCode::ACCEPTED, created.to_string().into_bytes()))
}

fn shard_count(text: &str) -> Result<u32, ControlError> {
    let shards = text.parse().ok().filter(|shards| (1..=SHARDS_PER_WORKSPACE_MAX).contains(shards));
    shards.ok_or_else(|| ControlError::field("shards", &format!("a workspace has 1 to {SHARDS_PER_WORKSPACE_MAX} shards")))
}

/// If the caller has chosen `shards`, the answer has their number. A node of an earlier version ignores the choice.
async fn create_as(node: &ApiHandle, id: String, body: CreateBody, shards: Option<u32>) -> Result<serde_json::Value, ControlError> {
    check_tags(&body.tags)?;
    let wrapped_key = match &body.kms_key_arn {
        Some(arn) => Some(key_under(node, &id, arn).await?),
        None => node.storage().keys().new_workspace_key(&id),
    };
    let command = MetaCommand::CreateWorkspace {
        wrapped_key,
        kms_key_arn: body.kms_key_arn,
        id,
        alias: alias(body.alias)?,
        placement_key: rand::rng().random(),
        shards: shards.unwrap_or(node.cluster().config().cluster.initial_shards),
        limits: default_limits(node.cluster().config()),
        tags: body.tags,
        client_token: body.client_token,
        now_ms: node.cluster().time().now().map_err(|e| ControlError::Unavailable(e.to_string()))?,
    };
    let kind = ResourceType::Workspace;
    match propose(node.cluster(), command).await? {
        MetaResponse::Workspace { workspace } => {
            let mut created = json!(created_workspace(node, &workspace));
            if shards.is_some() {
                created["shards"] = json!(workspace.current_shards().len());
            }
            Ok(created)
        }
        MetaResponse::Conflict { id, reason } => Err(ControlError::Conflict { id, kind, message: reason }),
        MetaResponse::Full { id, reason } => Err(ControlError::Quota { id, kind, message: reason }),
        other => Err(ControlError::Unavailable(format!("unexpected response: {other}"))),
    }
}

/// A data key that the key of this name wraps.
async fn key_under(node: &ApiHandle, id: &str, arn: &str) -> Result<String, ControlError> {
    let told = |error: ProviderError| {
        if error.is_askers() { ControlError::field("kmsKeyArn", &error.to_string()) } else { ControlError::Unavailable(error.to_string()) }
    };
    node.storage().keys().new_workspace_key_under(id, arn).await.map_err(told)
}

/// `GET /workspaces`.
pub(super) async fn list(node: &ApiHandle, input: &Input) -> Result<Response, ControlError> {
    let page = input.page()?;
    let meta = newest(node.cluster()).await?;
    let (prefix, after) = (input.param("alias").unwrap_or(""), page::start(input, "workspaces")?);
    let mut matching = meta.workspaces.values().filter(|w| w.id.as_str() > after && w.alias.as_deref().unwrap_or("").starts_with(prefix));
    let shown: Vec<&WorkspaceRecord> = matching.by_ref().take(page).collect();
    let mut body = json!({"workspaces": shown.iter().map(|w| workspace_summary(node, w)).collect::<Vec<_>>()});
    if let (Some(_), Some(last)) = (matching.next(), shown.last()) {
        body["nextToken"] = json!(page::token("workspaces", &last.id));
    }
    Ok(respond::json(body.to_string().into_bytes()))
}

/// `GET /workspaces/{id}`.
pub(super) async fn describe(node: &ApiHandle, input: &Input) -> Result<Response, ControlError> {
    let (_, workspace) = described(node, input.workspace()).await?;
    let mut body = workspace_summary(node, &workspace);
    let base = node
        .cluster()
        .config()
        .web
        .external_url
        .clone()
        .or_else(|| input.base_url.clone())
        .unwrap_or_else(|| node.cluster().config().external_url());
    body["prometheusEndpoint"] = json!(format!("{base}/workspaces/{}/", workspace.id));
    Ok(respond::json(json!({"workspace": body}).to_string().into_bytes()))
}

/// `DELETE /workspaces/{id}`.
pub(super) async fn delete(node: &ApiHandle, input: &Input) -> Result<Response, ControlError> {
    let id = input.workspace();
    check_token(input.param("clientToken"))?;
    if [WorkspaceId::DEFAULT, WorkspaceId::SYSTEM].contains(&id) {
        let message = "the workspace is part of the cluster".to_owned();
        return Err(ControlError::Conflict { id: id.to_owned(), kind: ResourceType::Workspace, message });
    }
    let token = input.param("clientToken").map(|token| format!("workspace/delete/{token}"));
    match propose(node.cluster(), Box::pin(deletion(node, id, token)).await?).await? {
        MetaResponse::Done => Ok(respond::json_with(StatusCode::ACCEPTED, Vec::new())),
        MetaResponse::NotFound { id } => Err(ControlError::no_workspace(&id)),
        MetaResponse::Conflict { id, reason } => Err(ControlError::Conflict { id, kind: ResourceType::Workspace, message: reason }),
        other => Err(ControlError::Unavailable(format!("unexpected response: {other}"))),
    }
}

/// Returns the command that hides a workspace, or that erases it if nothing can be undone.
async fn deletion(node: &ApiHandle, id: &str, token: Option<String>) -> Result<MetaCommand, ControlError> {
    let level = newest(node.cluster()).await?.level;
    if level < meta::LEVEL_SAFE_UNDO || node.cluster().config().storage.undo_window.is_zero() {
        return Ok(MetaCommand::DeleteWorkspace { id: id.to_owned(), token: token.zip(node.cluster().time().now().ok()) });
    }
    let usage = tokio::time::timeout(USAGE_TIMEOUT, limits::usage::of(node.limits(), id)).await;
    let has_samples = !matches!(usage, Ok(Ok(usage)) if usage.stored == 0 && usage.taken.ingested == 0);
    let origin = storage::removals::origin(node.cluster(), crate::access::change::author());
    Ok(MetaCommand::HideWorkspace { id: id.to_owned(), token, origin, has_samples })
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AliasBody {
    alias: Option<String>,
    client_token: Option<String>,
}

/// `POST /workspaces/{id}/alias`.
pub(super) async fn set_alias(node: &ApiHandle, input: &Input) -> Result<Response, ControlError> {
    let body: AliasBody = input.body()?;
    let command = ServiceCommand::SetAlias { alias: alias(body.alias)? };
    let id = input.workspace();
    change(node, id, command, body.client_token, ResourceType::Workspace, id).await?;
    Ok(respond::json_with(StatusCode::NO_CONTENT, Vec::new()))
}
