//! What `/cluster` tells, as JSON.

use crate::ApiHandle;
use crate::admin::health::{Observations, assess, current_leader};
use cluster::availability::Overview;
use control::loads;
use meta::MetaState;
use meta::placement::{held, led, redundancy_target};
use meta::state::{GenerationRecord, ReplicaChange, ShardRecord, StoreRecord, WorkspaceRecord};
use model::ShardId;
use proto::node::SeenLoad;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long other nodes are waited for: what they would tell is missing then.
const PATIENCE: Duration = Duration::from_secs(1);

/// What all nodes that answer know of shards.
#[derive(Debug, Default)]
pub(super) struct Heard {
    /// Term and store of the newest leader of each group.
    leaders: BTreeMap<u64, (u64, u64)>,
    loads: BTreeMap<u64, SeenLoad>,
}

impl Heard {
    pub(super) async fn of(node: &Arc<ApiHandle>) -> Self {
        let mut heard = Self::default();
        for status in node.groups().list().iter().map(raft::Group::status) {
            if let Some((_, store)) = status.leader {
                heard.leads(status.shard.0, (status.term, store.0));
            }
        }
        let mut meta_term = 0;
        for (store, reply) in loads::of_all(node.control(), PATIENCE).await {
            reply.shards.iter().for_each(|load| heard.leads(load.shard, (load.term, store.0)));
            if reply.meta_term > meta_term {
                meta_term = reply.meta_term;
                heard.leads(ShardId::META.0, (meta_term, store.0));
                heard.loads = reply.seen.into_iter().map(|load| (load.shard, load)).collect();
            }
        }
        let meta = node.meta().get();
        let overview = Overview::of(node, &meta);
        heard.leaders.retain(|shard, (_, store)| current_leader(&meta, &overview, ShardId(*shard), Some(*store)).is_some());
        heard
    }

    fn leads(&mut self, shard: u64, leader: (u64, u64)) {
        let known = self.leaders.entry(shard).or_insert(leader);
        *known = leader.max(*known);
    }
}

pub(super) fn status(node: &ApiHandle, meta: &MetaState) -> Value {
    let overview = Overview::of(node, meta);
    let unavailable = overview.unavailable(meta).map(
        |(record, replica, cause)| json!({"shard": record.shard, "replica": replica.replica, "node": replica.store, "cause": cause.name()}),
    );
    let leader_of = |group: &raft::Group| current_leader(meta, &overview, group.shard(), group.status().leader.map(|(_, store)| store.0));
    let is_leaderless = |group: &&raft::Group| leader_of(group).is_none() && !meta.is_joining(group.shard(), group.status().replica);
    let leaderless: Vec<u64> = node.groups().list().iter().filter(is_leaderless).map(|group| group.shard().0).collect();
    let leader = node.groups().group(ShardId::META).as_ref().and_then(leader_of);
    let seen = Observations::of(node, meta, &overview);
    let assessment = assess(meta, &seen);
    json!({
        "verdict": assessment.verdict.name(),
        "redundancy": assessment.redundancy,
        "problems": assessment.problems_json(),
        "clusterId": meta.cluster_id,
        "revision": meta.revision,
        "level": meta.level,
        "node": node.store_id().0,
        "metaLeader": leader,
        "nodes": meta.stores.len(),
        "silentNodes": seen.unreachable,
        "workspaces": meta.workspaces.len(),
        "nodesWithOldKeys": meta.stores.keys().filter(|store| meta.may_hold_old_keys(**store)).collect::<Vec<_>>(),
        "shards": meta.shards.values().filter(|record| !record.is_control_group()).count(),
        "replicationTarget": redundancy_target(meta),
        "groups": meta.records().count(),
        "groupsAtTarget": meta.records().count() - overview.groups_below_target(meta),
        "unavailableReplicas": unavailable.collect::<Vec<_>>(),
        "groupsHere": node.groups().list().len(),
        "groupsWithoutLeaderHere": leaderless,
        "changes": meta.changes.len(),
        "warnings": seen.warnings,
        "ready": seen.not_ready.map_or(json!(true), Value::from),
    })
}

pub(super) fn store(node: &ApiHandle, meta: &MetaState, store: &StoreRecord) -> Value {
    let id = store.store_id;
    let state = match (store.is_draining, node.is_silent(id), held(meta, id)) {
        (true, _, 0) => "drained",
        (true, _, _) => "draining",
        (false, true, _) => "silent",
        (false, false, _) => "up",
    };
    json!({
        "id": id,
        "name": store.report.name,
        "zone": store.report.zone,
        "state": state,
        "silentSinceMs": meta.silent_since_ms.get(&id),
        "level": store.report.level,
        "replicas": held(meta, id),
        "groupsMax": store.report.groups_max,
        "preferredLeader": led(meta).get(&id).copied().unwrap_or(0),
        "freeBytes": store.disk.map(|disk| disk.free_bytes),
        "isShortOfRoom": store.disk.is_some_and(|disk| disk.is_short()),
        "httpAddress": store.report.http_address,
        "rpcAddress": store.report.rpc_address,
    })
}

pub(super) fn shard(heard: &Heard, meta: &MetaState, record: &ShardRecord) -> Value {
    let load = heard.loads.get(&record.shard);
    json!({
        "id": record.shard,
        "workspace": if record.shard == ShardId::META.0 { "(meta)" } else if record.is_control_group() { "(control)" } else { record.workspace.as_str() },
        "replicas": record.replicas,
        "version": record.conf_ver,
        "leader": heard.leaders.get(&record.shard).map(|(_, store)| store),
        "preferredLeader": record.replicas.first().filter(|_| record.shard != ShardId::META.0).map(|r| r.store),
        "change": meta.changes.get(&record.shard),
        "samplesPerSecond": load.map(|load| load.samples_per_second.round()),
        "series": load.map(|load| load.series),
    })
}

/// Everything that is under way: changes of replicas, nodes that are being emptied, and numbers of shards that are about to change.
pub(super) fn operators(meta: &MetaState) -> Value {
    let moves = meta.changes.values().map(|change| replica_change(meta, change));
    let drains =
        meta.stores.values().filter(|store| store.is_draining).map(
            |store| json!({"kind": "drain", "node": store.store_id, "name": store.report.name, "replicas": held(meta, store.store_id)}),
        );
    let scales = meta.workspaces.values().filter_map(|workspace| {
        let pending = workspace.pending.as_ref()?;
        Some(json!({
            "kind": "scale",
            "workspace": workspace.id,
            "shards": pending.generation.shards.len(),
            "from_ms": pending.generation.from_ms,
            "accepted": pending.accepted.len(),
            "needed": workspace.current_shards().len(),
            "reason": pending.reason,
            "began_ms": pending.began_ms,
            "decide_by_ms": pending.decide_by_ms,
        }))
    });
    moves.chain(drains).chain(scales).collect()
}

fn replica_change(meta: &MetaState, change: &ReplicaChange) -> Value {
    let replicas = meta.record(ShardId(change.shard)).map_or(&[][..], |record| &record.replicas);
    let stores = |ids: &[u64]| replicas.iter().filter(|r| ids.contains(&r.replica)).map(|r| r.store).collect::<Vec<u64>>();
    let mut told = json!(change);
    told["kind"] = json!("replicas");
    told["from"] = json!(stores(&change.remove));
    told["to"] = json!(stores(&change.add));
    told
}

pub(super) fn workspace(workspace: &WorkspaceRecord) -> Value {
    let generation = |g: &GenerationRecord| json!({"generation": g.generation, "rev": g.rev, "from_ms": g.from_ms, "shards": g.shards});
    json!({
        "id": workspace.id,
        "alias": workspace.alias,
        "shards": workspace.current_shards().len(),
        "generations": workspace.generations.iter().map(generation).collect::<Vec<_>>(),
        "pending": workspace.pending.as_ref().map(|pending| generation(&pending.generation)),
        "acceptedBy": workspace.pending.as_ref().map(|pending| &pending.accepted),
        "keys": workspace.key_count(),
        "keyMadeMs": Some(workspace.key_made_ms()).filter(|_| workspace.wrapped_key.is_some()),
        "kmsKeyArn": workspace.service.kms_key_arn,
        "gaps": crate::admin::restore_api::shown(&workspace.id, workspace.service.all_gaps()),
        "decideByMs": workspace.pending.as_ref().map(|pending| pending.decide_by_ms),
    })
}

/// The same with its limits and the shards of all its generations.
pub(super) fn whole_workspace(heard: &Heard, meta: &MetaState, record: &WorkspaceRecord) -> Value {
    let shards = meta.shards.values().filter(|shard| shard.workspace == record.id);
    let mut told = workspace(record);
    told["createdMs"] = json!(record.created_ms);
    told["limits"] = json!(record.limits);
    told["allShards"] = shards.map(|record| shard(heard, meta, record)).collect();
    told
}
