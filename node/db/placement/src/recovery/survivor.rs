//! The part of every surviving node in a recovery: it reports its logs, fences the lost stores, and restarts the groups that it continues.

use super::RecoveryError;
use crate::PlacementHandle;
use bytes::Bytes;
use cluster::fence;
use cluster::health::Unavailability;
use cluster::peers::{header, request};
use futures::future::BoxFuture;
use meta::MetaCommand;
use meta::MetaState;
use meta::command::{decode, encode};
use meta::recovery::{Decision, Remains, ReplicaLog, Restart, Survey};
use model::{ShardId, StoreId};
use proto::node::RecoveryRequest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage::remains::{self, Usable};

const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(250);

/// What a survivor does before it replies with its [`Survey`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Action {
    /// Nothing.
    Survey,
    /// Fences these stores.
    Fence(BTreeSet<u64>),
    /// Continues the meta group alone, with the decision as its first command.
    RestartMeta(Restart, Decision),
}

/// Has `store`, which may be this node's, carry out `action`.
pub(super) async fn call(node: &PlacementHandle, meta: &MetaState, store: u64, action: &Action) -> Result<Survey, RecoveryError> {
    let reply = async {
        if store == node.cluster().store_id().0 {
            return act(node, action.clone()).await;
        }
        let address = node.cluster().others().remove(&StoreId(store)).ok_or("its address is unknown")?;
        let mut client = node.cluster().peers().client(&address).map_err(|error| error.to_string())?;
        let header = Some(header(&node.cluster().cluster_id(), node.cluster().store_id().0, TIMEOUT));
        let call = client.recovery(request(RecoveryRequest { header, to_store: store, action: encode(action) }, TIMEOUT));
        match tokio::time::timeout(TIMEOUT, call).await {
            Ok(Ok(reply)) => decode(&reply.into_inner().survey).map_err(|error| error.to_string()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("the request timed out".to_owned()),
        }
    };
    reply.await.map_err(|reason| RecoveryError::Survivor { node: super::label(meta, store), reason })
}

/// Serves the RPC `Recovery`.
///
/// # Errors
/// The request is for another store or is malformed, or its action failed.
pub fn serve<'a>(node: &'a PlacementHandle, request: &'a RecoveryRequest) -> BoxFuture<'a, Result<Bytes, tonic::Status>> {
    Box::pin(async move {
        if request.to_store != node.cluster().store_id().0 {
            return Err(tonic::Status::failed_precondition(format!("store {} has its address now", node.cluster().store_id())));
        }
        let action = decode(&request.action).map_err(|error| tonic::Status::invalid_argument(error.to_string()))?;
        act(node, action).await.map(|survey| encode(&survey)).map_err(tonic::Status::unavailable)
    })
}

async fn act(node: &PlacementHandle, action: Action) -> Result<Survey, String> {
    match action {
        Action::Survey => {}
        Action::Fence(stores) => {
            fence::add(node.cluster(), stores).await.map_err(|error| format!("cannot store the lost nodes: {error}"))?;
            // Only on the operator's request: a restart stays recorded, and its replica can be lost again later.
            let restarts: Vec<Restart> = node.cluster().meta().get().restarts.values().copied().collect();
            for restart in restarts {
                remains::revive(node.storage(), restart, None).await.map_err(|error| error.to_string())?;
            }
        }
        Action::RestartMeta(restart, decision) => {
            let proposal = Some(MetaCommand::Recover { decision }.encode());
            if !remains::revive(node.storage(), restart, proposal.clone()).await.map_err(|error| error.to_string())? {
                stand_alone(node, ShardId::META, restart, proposal).await?;
            }
        }
    }
    Ok(survey(node).await)
}

async fn stand_alone(node: &PlacementHandle, shard: ShardId, restart: Restart, proposal: Option<Bytes>) -> Result<(), String> {
    let group = node.cluster().groups().group(shard).filter(|group| group.replica().0 == restart.replica);
    let group = group.ok_or_else(|| format!("replica {} is not open", restart.replica))?;
    group.stand_alone(node.cluster().store_id(), restart.term, proposal).await.map_err(|error| error.to_string())
}

async fn survey(node: &PlacementHandle) -> Survey {
    let (meta, store) = (node.cluster().meta().get(), node.cluster().store_id().0);
    let machine = node.storage().meta_machine();
    let mut survey = Survey {
        store,
        seen_revision: meta.revision,
        applied_revision: machine.map_or(0, |machine| machine.revision()),
        fenced: node.cluster().raft_identity().fenced().into_iter().map(|store| store.0).collect(),
        reachable: node
            .cluster()
            .others()
            .into_keys()
            .map(|store| store.0)
            .filter(|store| node.cluster().health().is_reachable(StoreId(*store)))
            .collect(),
        broken: node.cluster().groups().lost().iter().map(|lost| lost.replica.0).collect(),
        level: meta::LEVEL,
        ..Survey::default()
    };
    // Listed before the running replicas, so that one which opens meanwhile is not taken for empty.
    survey.stopped =
        node.storage().db().shards().iter().map(|stored| (stored.replica.0, Unavailability::Opening.name().to_owned())).collect();
    for group in node.cluster().groups().list().into_iter().filter(|group| group.halted().is_none()) {
        let Ok(raft::LogState { term, last, voters }) = group.log_state().await else { continue };
        let (shard, replica, last) = (group.shard().0, group.replica().0, last.map(|last| (last.term, last.index)));
        survey.stopped.remove(&replica);
        survey.times_ms.extend(node.storage().shards().get(group.shard()).map(|local| (replica, local.shard.time_ms())));
        survey.logs.push(ReplicaLog { shard, replica, term, last, voters, is_leader: group.is_leader() });
    }
    for (_, replica, cause) in node.cluster().availability(&meta).unavailable(&meta).filter(|(_, replica, _)| replica.store == store) {
        if matches!(cause, Unavailability::Lost | Unavailability::Damaged) {
            survey.broken.insert(replica.replica);
        } else if let Some(reported) = survey.stopped.get_mut(&replica.replica) {
            cause.name().clone_into(reported);
        }
    }
    add_remains(node, &mut survey).await;
    survey
}

async fn add_remains(node: &PlacementHandle, survey: &mut Survey) {
    let is_stopped = |replica: &u64| survey.logs.iter().all(|log| log.replica != *replica);
    let broken: BTreeSet<u64> = survey.broken.iter().copied().filter(is_stopped).collect();
    for (replica, inspected) in remains::survey(node.storage(), &broken).await {
        match inspected {
            Ok(Some(Usable { log, time_ms, .. })) => {
                survey.remains.insert(replica.0, Remains { term: log.term, last: (log.last.term, log.last.index), is_cut: log.is_cut });
                survey.times_ms.extend(time_ms.map(|time_ms| (replica.0, time_ms)));
            }
            Ok(None) => {}
            Err(cause) => drop(survey.unread.insert(replica.0, cause.name().to_owned())),
        }
    }
}

/// Carries out what the meta group has recorded of recoveries, also after a crash and on nodes that join later. Runs until dropped.
pub fn run(node: Arc<PlacementHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut changes = node.cluster().meta().watch();
        loop {
            let result = follow(&node, &changes.newest()).await;
            let is_done = result.inspect_err(|error| tracing::debug!(error, "recovery step postponed")).is_ok();
            tokio::select! {
                is_changed = changes.changed() => {
                    if !is_changed {
                        return;
                    }
                }
                () = tokio::time::sleep(RETRY), if !is_done => {}
            }
        }
    })
}

async fn follow(node: &PlacementHandle, meta: &MetaState) -> Result<(), String> {
    fence::add(node.cluster(), meta.lost_stores.keys().copied().collect()).await.map_err(|error| error.to_string())?;
    let mut result = Ok(());
    for (shard, restart) in
        meta.restarts.iter().filter(|(shard, restart)| restart.store == node.cluster().store_id().0 && meta.shards.contains_key(shard))
    {
        result = result.and(stand_alone(node, ShardId(*shard), *restart, None).await);
    }
    result
}
