//! `/cluster`: what the cluster consists of, and what operators ask of it. `flotilla ctl` shows the same.

pub(super) mod show;

use crate::ApiHandle;
use crate::access::Granted;
use crate::admin::deletions_api;
use crate::admin::health::{is_former, may_see_series};
use crate::http::error::{ApiError, ErrorType};
use crate::http::params::Params;
use crate::http::respond;
use crate::routes::ClusterEndpoint;
use api_types::cluster::ConfirmedTime;
use api_types::rules::Delivery;
use axum::response::Response;
use cluster::meta_client::propose;
use cluster::stopping;
use meta::hidden::HiddenCommand;
use meta::state::{ChangeReason, MetaState, ReplicaRole, ScaleReason, StoreRecord};
use meta::{MetaCommand, MetaResponse};
use model::ShardId;
use placement::clock::{self, ConfirmError};
use placement::keys::change::{self, KeyChangeError};
use placement::scaler::{self, ScaleError};
use serde_json::{Value, json};
use show::Heard;
use std::collections::HashMap;
use std::sync::Arc;
use storage::admin::AdminError;

/// How long a shard whose change was cancelled is left as it is, unless somebody asks for another, in milliseconds.
const REST_MS: i64 = 15 * 60_000;

/// Answers a request under `/cluster`.
///
/// # Errors
/// 400 for a malformed parameter or what the cluster cannot do; 404 for what it does not have; 503 without a leader of the meta group.
pub async fn answer(
    node: &Arc<ApiHandle>,
    endpoint: ClusterEndpoint,
    path: &HashMap<String, String>,
    params: &Params,
    granted: &Granted,
) -> Result<Response, ApiError> {
    let meta = node.cluster().meta().get();
    let data = match endpoint {
        ClusterEndpoint::ClusterStatus => json!(show::status(node, &meta, &|id| may_see_series(node, granted, id))),
        ClusterEndpoint::ClusterNodes => meta.stores.values().map(|store| json!(show::store(node, &meta, store))).collect(),
        ClusterEndpoint::ClusterShards => {
            let heard = Heard::of(node).await;
            meta.records().map(|record| json!(show::shard(&heard, &meta, record))).collect()
        }
        ClusterEndpoint::ClusterOperators => json!(show::operators(&meta)),
        ClusterEndpoint::ClusterWorkspaces => meta.workspaces.values().map(|workspace| json!(show::workspace(workspace))).collect(),
        ClusterEndpoint::ClusterWorkspace => {
            let id = path_text(path, "id");
            let workspace = meta.workspaces.get(id).ok_or_else(|| ApiError::new(ErrorType::NotFound, format!("there is no {id}")))?;
            json!(show::whole_workspace(&Heard::of(node).await, &meta, workspace))
        }
        ClusterEndpoint::ScaleWorkspace => {
            let shards = required(params, "shards")?.parse();
            let shards = shards.map_err(|_| ApiError::new(ErrorType::BadData, "parameter \"shards\" is not a number of shards"))?;
            let begun = scaler::begin(node.limits(), path_text(path, "id"), shards, ScaleReason::Asked).await;
            told(begun.map_err(scale_error)?)?
        }
        ClusterEndpoint::CancelScale => {
            let id = path_text(path, "id").to_owned();
            let workspace = meta.workspaces.get(&id).ok_or_else(|| ApiError::new(ErrorType::NotFound, format!("there is no {id}")))?;
            let rev = workspace.pending.as_ref().map(|pending| pending.generation.rev);
            let rev = rev.ok_or_else(|| ApiError::new(ErrorType::BadData, "no resharding is pending"))?;
            ask(node, MetaCommand::AbortScale { id, rev }).await?
        }
        ClusterEndpoint::RotateKey => {
            json!(show::workspace(&change::rotate_or_repair(node.placement(), path_text(path, "id")).await.map_err(key_error)?))
        }
        ClusterEndpoint::RewrapKey => {
            let arn = Some(params.get("kmsKeyArn")).filter(|arn| !arn.is_empty()).map(str::to_owned);
            json!(show::workspace(&change::rewrap(node.storage(), path_text(path, "id"), arn).await.map_err(key_error)?))
        }
        ClusterEndpoint::ListDeletions => return deletions_api::list(node, path_text(path, "id")).await,
        ClusterEndpoint::UndoDeletion | ClusterEndpoint::PurgeDeletion => {
            let command = if matches!(endpoint, ClusterEndpoint::UndoDeletion) { HiddenCommand::Undo } else { HiddenCommand::Purge };
            return Box::pin(deletions_api::decide(node, path_text(path, "id"), path_text(path, "removal"), command)).await;
        }
        ClusterEndpoint::ConfirmTime => confirm_time(node).await?,
        ClusterEndpoint::TestEmergencyWebhook => {
            let results = rules::emergency::test(node.rules()).await;
            results.into_iter().map(|(name, error)| json!(Delivery::new(name, error))).collect()
        }
        ClusterEndpoint::TakeStopLease => take_stop_lease(node).await?,
        ClusterEndpoint::WaitToStop => {
            node.cluster().note_waiting_to_stop();
            Value::Null
        }
        ClusterEndpoint::DrainNode => {
            let is_draining = params.get("cancel") != "true";
            ask(node, MetaCommand::SetDraining { store_id: store_of(node, &meta, path_text(path, "node"))?, is_draining }).await?
        }
        ClusterEndpoint::RemoveNode => {
            ask(node, MetaCommand::RemoveStore { store_id: store_to_remove(node, &meta, path_text(path, "node"))? }).await?
        }
        ClusterEndpoint::MoveShard => ask(node, moved(node, &meta, path, params)?).await?,
        ClusterEndpoint::LeadShard => {
            let store = store_of(node, &meta, required(params, "to")?)?;
            if let Some(reason) = show::impairment(node, store) {
                return Err(ApiError::bad_data(format_args!("node {store} cannot lead, because it is impaired: {reason}")));
            }
            let shard = number(path_text(path, "shard"))?;
            let answer = propose(node.cluster(), MetaCommand::PreferLeader { shard, store }).await;
            told(match answer.map_err(|e| ApiError::new(ErrorType::Unavailable, e))? {
                MetaResponse::NotFound { .. } => MetaResponse::NotFound { id: format!("shard {shard} whose leader can be chosen") },
                answer => answer,
            })?
        }
        ClusterEndpoint::CancelOperator => {
            let rest_until_ms = node.cluster().time().now().ok().map(|now_ms| now_ms + REST_MS);
            let shard = number(path_text(path, "shard"))?;
            let answer = propose(node.cluster(), MetaCommand::CancelChange { shard, rest_until_ms }).await;
            told(match answer.map_err(|e| ApiError::new(ErrorType::Unavailable, e))? {
                MetaResponse::NotFound { .. } => MetaResponse::NotFound { id: format!("replica change of shard {shard}") },
                answer => answer,
            })?
        }
    };
    Ok(respond::json(json!({"status": "success", "data": data}).to_string().into_bytes()))
}

fn path_text<'p>(path: &'p HashMap<String, String>, name: &str) -> &'p str {
    path.get(name).map_or("", String::as_str)
}

fn required<'p>(params: &'p Params, name: &str) -> Result<&'p str, ApiError> {
    match params.get(name) {
        "" => Err(ApiError::new(ErrorType::BadData, format!("parameter {name:?} is missing"))),
        text => Ok(text),
    }
}

fn number(text: &str) -> Result<u64, ApiError> {
    text.parse().map_err(|_| ApiError::new(ErrorType::BadData, format!("{text:?} is not a number")))
}

pub(super) fn is_lost_disk(node: &ApiHandle, meta: &MetaState, store: &StoreRecord) -> bool {
    !node.cluster().health().is_reachable(model::StoreId(store.store_id)) && is_former(meta, store)
}

/// As [`store_of`], but a name means the lost disk of that node while one is listed.
fn store_to_remove(node: &ApiHandle, meta: &MetaState, text: &str) -> Result<u64, ApiError> {
    let is_id = text.parse::<u64>().is_ok_and(|id| meta.stores.contains_key(&id));
    let lost = meta.stores.values().find(|store| !is_id && store.report.name == text && is_lost_disk(node, meta, store));
    lost.map_or_else(|| store_of(node, meta, text), |store| Ok(store.store_id))
}

/// A store by its id or by the name of its node. Of several with one name, the lost disks do not count.
pub(super) fn store_of(node: &ApiHandle, meta: &MetaState, text: &str) -> Result<u64, ApiError> {
    let by_id = text.parse().ok().filter(|id| meta.stores.contains_key(id));
    let mut named: Vec<&StoreRecord> = meta.stores.values().filter(|store| store.report.name == text).collect();
    if named.len() > 1 {
        named.retain(|store| !is_lost_disk(node, meta, store));
    }
    let by_name = named.first().filter(|_| named.len() == 1).map(|store| store.store_id);
    by_id.or(by_name).ok_or_else(|| {
        let cause = if meta.stores.values().any(|store| store.report.name == text) {
            "several have this name, so use an ID"
        } else {
            "none has this ID or name"
        };
        ApiError::new(ErrorType::NotFound, format!("{text:?} does not identify exactly one node: {cause}"))
    })
}

fn moved(node: &ApiHandle, meta: &MetaState, path: &HashMap<String, String>, params: &Params) -> Result<MetaCommand, ApiError> {
    let shard = number(path_text(path, "shard"))?;
    let record = meta.record(ShardId(shard)).ok_or_else(|| ApiError::new(ErrorType::NotFound, format!("no shard {shard}")))?;
    let (from, to) = (store_of(node, meta, required(params, "from")?)?, store_of(node, meta, required(params, "to")?)?);
    let replica = record.replicas.iter().find(|r| r.store == from && r.role == ReplicaRole::Voter);
    let replica = replica.ok_or_else(|| ApiError::new(ErrorType::NotFound, format!("node {from} holds no voting replica of {shard}")))?;
    let now_ms = node.cluster().time().now().map_err(|e| ApiError::new(ErrorType::Unavailable, e))?;
    // The planner would cancel this change at once.
    if let Some((since_ms, timeout)) = meta.silent_since_ms.get(&to).zip(node.cluster().config().cluster.replace_after)
        && u128::try_from(now_ms.saturating_sub(*since_ms)).is_ok_and(|silent_ms| silent_ms >= timeout.as_millis())
    {
        let since = model::time::format_time(*since_ms);
        return Err(ApiError::new(ErrorType::BadData, format!("node {to} has been unreachable since {since}")));
    }
    Ok(MetaCommand::BeginChange {
        shard,
        conf_ver: record.conf_ver,
        add: vec![to],
        remove: vec![replica.replica],
        reason: ChangeReason::Asked,
        now_ms,
    })
}

async fn ask(node: &ApiHandle, command: MetaCommand) -> Result<Value, ApiError> {
    told(propose(node.cluster(), command).await.map_err(|e| ApiError::new(ErrorType::Unavailable, e))?)
}

async fn take_stop_lease(node: &ApiHandle) -> Result<Value, ApiError> {
    let now_ms = node.cluster().time().now().map_err(|e| ApiError::new(ErrorType::Unavailable, e))?;
    told(stopping::take_lease(node.cluster(), now_ms).await.map_err(|e| ApiError::new(ErrorType::Unavailable, e))?)
}

async fn confirm_time(node: &ApiHandle) -> Result<Value, ApiError> {
    match clock::confirm(node.cluster()).await {
        Ok((now_ms, jump_ms)) => Ok(json!(ConfirmedTime { time: model::time::format_time(now_ms), jump_ms })),
        Err(error @ ConfirmError::Impossible { .. }) => Err(ApiError::new(ErrorType::BadData, error)),
        Err(error) => Err(ApiError::new(ErrorType::Unavailable, error)),
    }
}

fn scale_error(error: ScaleError) -> ApiError {
    match error {
        ScaleError::Shard(AdminError::NoWorkspace) => ApiError::new(ErrorType::NotFound, "there is no such workspace"),
        error => ApiError::new(ErrorType::Unavailable, error),
    }
}

fn key_error(error: KeyChangeError) -> ApiError {
    let kind = match &error {
        KeyChangeError::NoWorkspace(_) => ErrorType::NotFound,
        KeyChangeError::Refused(_) => ErrorType::BadData,
        KeyChangeError::Provider(error) if error.is_askers() => ErrorType::BadData,
        _ => ErrorType::Unavailable,
    };
    ApiError::new(kind, error)
}

/// What the meta group's answer comes to.
fn told(response: MetaResponse) -> Result<Value, ApiError> {
    match response {
        MetaResponse::NotFound { id } => Err(ApiError::new(ErrorType::NotFound, format!("there is no {id}"))),
        MetaResponse::Conflict { reason, .. } | MetaResponse::Full { reason, .. } => Err(ApiError::new(ErrorType::BadData, reason)),
        MetaResponse::Change { change } => Ok(json!(change)),
        MetaResponse::Store { store } => Ok(json!(store)),
        MetaResponse::Workspace { workspace } => Ok(json!(show::workspace(&workspace))),
        _ => Ok(Value::Null),
    }
}
