//! What `/cluster` reports.

use crate::ApiHandle;
use crate::admin::health::{Observations, SeriesAccess, assess, current_leader, shown_difference};
use api_types::Open;
use api_types::cluster::{Change, Generation, Node, NodeState, Operator, Replica, Scale, Shard, Workspace, WorkspaceDetails};
use api_types::status::{Readiness, Status, UnavailableReplica};
use cluster::health::Unavailability;
use meta::MetaState;
use meta::placement::{held, led, redundancy_target};
use meta::state::{GenerationRecord, ReplicaChange, ReplicaRecord, ShardRecord, StoreRecord, WorkspaceRecord};
use model::{ShardId, StoreId};
use placement::loads;
use proto::node::SeenLoad;
use serde_json::json;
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
        for status in node.cluster().groups().list().iter().map(raft::Group::status) {
            if let Some((_, store)) = status.leader {
                heard.leads(status.shard.0, (status.term, store.0));
            }
        }
        let mut meta_term = 0;
        for (store, reply) in loads::of_all(node.placement(), PATIENCE).await {
            reply.shards.iter().for_each(|load| heard.leads(load.shard, (load.term, store.0)));
            if reply.meta_term > meta_term {
                meta_term = reply.meta_term;
                heard.leads(ShardId::META.0, (meta_term, store.0));
                heard.loads = reply.seen.into_iter().map(|load| (load.shard, load)).collect();
            }
        }
        let meta = node.cluster().meta().get();
        let overview = node.cluster().availability(&meta);
        heard.leaders.retain(|shard, (_, store)| current_leader(&meta, &overview, ShardId(*shard), Some(*store)).is_some());
        heard
    }

    fn leads(&mut self, shard: u64, leader: (u64, u64)) {
        let known = self.leaders.entry(shard).or_insert(leader);
        *known = leader.max(*known);
    }
}

pub(in crate::admin) fn status(node: &ApiHandle, meta: &MetaState, may_see_series: SeriesAccess<'_>) -> Status {
    // Read first, so that a node that becomes silent meanwhile counts either here or in the overview.
    let health = node.cluster().health();
    let reachable = node.cluster().others().into_keys().filter(|store| health.is_reachable(*store));
    let longest_silence = reachable.filter_map(|store| health.silence(store)).max().unwrap_or_default();
    let longest_silence_ms = u64::try_from(longest_silence.as_millis()).unwrap_or(u64::MAX);
    let overview = node.cluster().availability(meta);
    let at_fault = node.cluster().health().nodes_at_fault();
    let unavailable = overview
        .unavailable(meta)
        .filter(|(_, replica, cause)| *cause != Unavailability::Impaired || at_fault.contains_key(&StoreId(replica.store)));
    let unavailable = unavailable.map(|(record, replica, cause)| UnavailableReplica {
        shard: record.shard,
        replica: replica.replica,
        node: replica.store,
        cause: cause.name().to_owned(),
    });
    let leader_of = |group: &raft::Group| current_leader(meta, &overview, group.shard(), group.status().leader.map(|(_, store)| store.0));
    let is_leaderless = |group: &&raft::Group| leader_of(group).is_none() && !meta.is_joining(group.shard(), group.status().replica);
    let leaderless: Vec<u64> = node.cluster().groups().list().iter().filter(is_leaderless).map(|group| group.shard().0).collect();
    let leader = node.cluster().groups().group(ShardId::META).as_ref().and_then(leader_of);
    let seen = Observations::of(node, meta, &overview);
    let assessment = assess(meta, &seen);
    let notes = crate::admin::health::notes(node, meta, &seen);
    Status {
        verdict: assessment.verdict.name().to_owned(),
        redundancy: assessment.redundancy.to_owned(),
        problems: assessment.shown_problems(may_see_series),
        cluster_id: meta.cluster_id.clone(),
        revision: meta.revision,
        level: meta.level,
        node: node.cluster().store_id().0,
        meta_leader: leader,
        nodes: meta.stores.len(),
        silent_nodes: seen.unreachable.into_iter().collect(),
        longest_silence_ms,
        workspaces: meta.workspaces.len(),
        nodes_with_old_keys: meta.stores.keys().copied().filter(|store| meta.may_hold_old_keys(*store)).collect(),
        encryption_keys: crate::admin::health::encryption_keys(meta),
        shards: meta.shards.values().filter(|record| !record.is_control_group()).count(),
        replication_target: redundancy_target(meta),
        groups: meta.records().count(),
        groups_at_target: meta.records().count() - overview.groups_below_target(meta),
        unavailable_replicas: unavailable.collect(),
        groups_here: node.cluster().groups().list().len(),
        groups_without_leader_here: leaderless,
        changes: meta.changes.len(),
        warnings: seen.warnings,
        notes,
        setting_differences: seen.differences.iter().map(|difference| shown_difference(meta, difference)).collect(),
        stopping_nodes: node.cluster().stopping_stores(meta),
        stop_lease_holder: meta.stop_lease_holder(seen.now_ms).filter(|store| meta.stores.contains_key(store)),
        all_others_stop: node.cluster().are_all_others_stopping(meta),
        ready: seen.not_ready.map_or(Readiness::Ready(true), Readiness::Missing),
    }
}

/// Describes why a store is impaired, if it is.
pub(super) fn impairment(node: &ApiHandle, store: u64) -> Option<String> {
    node.cluster().health().nodes_at_fault().get(&StoreId(store)).map(|impairment| node.cluster().health().describe(*impairment))
}

pub(super) fn store(node: &ApiHandle, meta: &MetaState, store: &StoreRecord) -> Node {
    let id = store.store_id;
    let state = match (store.is_draining, !node.cluster().health().is_reachable(StoreId(id)), held(meta, id)) {
        (true, _, 0) => NodeState::Drained,
        (true, _, _) => NodeState::Draining,
        (false, true, _) => NodeState::Silent,
        (false, false, _) => NodeState::Up,
    };
    Node {
        id,
        name: store.report.name.clone(),
        zone: store.report.zone.clone(),
        state: Open::Known(state),
        impairment: impairment(node, id),
        silent_since_ms: meta.silent_since_ms.get(&id).copied(),
        level: store.report.level,
        replicas: held(meta, id),
        groups_max: store.report.groups_max,
        preferred_leader: led(meta).get(&id).copied().unwrap_or(0),
        free_bytes: store.disk.map(|disk| disk.free_bytes),
        is_short_of_room: store.disk.is_some_and(|disk| disk.is_short()),
        http_address: store.report.http_address.clone(),
        rpc_address: store.report.rpc_address.clone(),
    }
}

pub(super) fn shard(heard: &Heard, meta: &MetaState, record: &ShardRecord) -> Shard {
    let (load, is_meta) = (heard.loads.get(&record.shard), record.shard == ShardId::META.0);
    let workspace = match (is_meta, record.is_control_group()) {
        (true, _) => "(meta)",
        (false, true) => "(control)",
        (false, false) => record.workspace.as_str(),
    };
    Shard {
        id: record.shard,
        workspace: workspace.to_owned(),
        replicas: record.replicas.iter().map(replica).collect(),
        version: record.conf_ver,
        leader: heard.leaders.get(&record.shard).map(|(_, store)| *store),
        preferred_leader: record.replicas.first().filter(|_| !is_meta).map(|r| r.store),
        change: meta.changes.get(&record.shard).map(shown_change),
        samples_per_second: load.map(|load| load.samples_per_second.round()),
        series: load.map(|load| load.series),
    }
}

fn replica(&ReplicaRecord { replica, store, role, is_lost }: &ReplicaRecord) -> Replica {
    Replica { replica, store, role: Open::Known(role), is_lost }
}

fn shown_change(change: &ReplicaChange) -> Change {
    let ReplicaChange { shard, add, remove, reason, began_ms, is_cancelled } = change.clone();
    Change { shard, add, remove, reason: Open::Known(reason), began_ms, is_cancelled }
}

fn generation(record: &GenerationRecord) -> Generation {
    Generation { generation: record.generation, rev: record.rev, from_ms: record.from_ms, shards: record.shards.clone() }
}

/// Everything that is under way: changes of replicas, nodes that are being emptied, and numbers of shards that are about to change.
pub(super) fn operators(meta: &MetaState) -> Vec<Operator> {
    let moves = meta.changes.values().map(|change| replica_change(meta, change));
    let drains = meta.stores.values().filter(|store| store.is_draining).map(|store| Operator::Drain {
        node: store.store_id,
        name: store.report.name.clone(),
        replicas: held(meta, store.store_id),
    });
    let scales = meta.workspaces.values().filter_map(|workspace| {
        let pending = workspace.pending.as_ref()?;
        Some(Operator::Scale(Scale {
            workspace: workspace.id.clone(),
            shards: pending.generation.shards.len(),
            from_ms: pending.generation.from_ms,
            accepted: pending.accepted.len(),
            needed: workspace.fenced_shards().len(),
            reason: Open::Known(pending.reason),
            began_ms: pending.began_ms,
            decide_by_ms: pending.decide_by_ms,
        }))
    });
    moves.chain(drains).chain(scales).collect()
}

fn replica_change(meta: &MetaState, change: &ReplicaChange) -> Operator {
    let replicas = meta.record(ShardId(change.shard)).map_or(&[][..], |record| &record.replicas);
    let stores = |ids: &[u64]| replicas.iter().filter(|r| ids.contains(&r.replica)).map(|r| r.store).collect::<Vec<u64>>();
    Operator::Replicas { change: shown_change(change), from: stores(&change.remove), to: stores(&change.add) }
}

pub(super) fn workspace(workspace: &WorkspaceRecord) -> Workspace {
    let pending = workspace.pending.as_ref();
    Workspace {
        id: workspace.id.clone(),
        alias: workspace.alias.clone(),
        shards: workspace.current_shards().len(),
        generations: workspace.generations.iter().map(generation).collect(),
        pending: pending.map(|pending| generation(&pending.generation)),
        accepted_by: pending.map(|pending| pending.accepted.clone()),
        decide_by_ms: pending.map(|pending| pending.decide_by_ms),
        keys: workspace.key_count(),
        key_made_ms: Some(workspace.key_made_ms()).filter(|_| workspace.wrapped_key.is_some()),
        kms_key_arn: workspace.service.kms_key_arn.clone(),
        gaps: crate::admin::restore_api::shown(&workspace.id, workspace.service.all_gaps()),
    }
}

/// The same with its limits and the shards of all its generations.
pub(super) fn whole_workspace(heard: &Heard, meta: &MetaState, record: &WorkspaceRecord) -> WorkspaceDetails {
    let shards = meta.shards.values().filter(|shard| shard.workspace == record.id);
    let all_shards = shards.map(|record| shard(heard, meta, record)).collect();
    WorkspaceDetails { workspace: workspace(record), created_ms: record.created_ms, limits: json!(record.limits), all_shards }
}
