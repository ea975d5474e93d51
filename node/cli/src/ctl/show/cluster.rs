//! The tables of nodes, shards, operators and workspaces.

use super::{aligned, dash, table};
use api_types::Open;
use api_types::cluster::{Generation, Node, NodeState, Operator, Replica, Shard, Workspace, WorkspaceDetails};
use meta::state::ReplicaRole;
use model::time::{DisplayDuration, format_time};
use serde_json::json;

/// Makes a row of values as their JSON reads, with a dash for each that is empty.
macro_rules! cells {
    ($($value:expr),+) => { vec![$(super::cell(&json!($value))),+] };
}

pub(super) fn nodes(nodes: &[Node]) -> String {
    let header =
        ["ID", "NAME", "ZONE", "STATE", "LEVEL", "REPLICAS", "GROUPS MAX", "PREFERRED LEADER", "DISK FREE", "HTTP ADDRESS", "RPC ADDRESS"];
    let row = |node: &Node| {
        let Node { id, name, zone, state, level, replicas, groups_max, preferred_leader, http_address, rpc_address, .. } = node;
        let state = if node.impairment.is_some() && *state == Open::Known(NodeState::Up) { json!("impaired") } else { json!(state) };
        let mark = if node.is_short_of_room { " (short)" } else { "" };
        let disk = node.free_bytes.map(|bytes| format!("{:.1}GiB{mark}", bytes as f64 / f64::from(1 << 30)));
        cells![id, name, zone, state, level, replicas, groups_max, preferred_leader, disk, http_address, rpc_address]
    };
    table(&header, nodes.iter().map(row))
}

pub(super) fn shards(shards: &[Shard]) -> String {
    let row = |Shard { id, workspace, replicas, version, leader, preferred_leader, change, samples_per_second, series }: &Shard| {
        let replicas: Vec<String> = replicas.iter().map(replica).collect();
        let reason = change.as_ref().map(|change| &change.reason);
        cells![id, workspace, leader, preferred_leader, replicas, version, samples_per_second, series, reason]
    };
    table(
        &["ID", "WORKSPACE", "LEADER", "PREFERRED LEADER", "REPLICAS", "VERSION", "SAMPLES/S", "SERIES", "CHANGE"],
        shards.iter().map(row),
    )
}

fn replica(replica: &Replica) -> String {
    let mark = match (replica.is_lost, replica.role == ReplicaRole::Learner) {
        (true, _) => "(lost)",
        (false, true) => "(joining)",
        (false, false) => "",
    };
    format!("{}{mark}", replica.store)
}

pub(super) fn operators(operators: &[Operator]) -> String {
    let row = |operator: &Operator| match operator {
        Operator::Replicas { change, from, to } => {
            let mark = if change.is_cancelled { ", cancelling" } else { "" };
            let progress = format!("store {}{mark}", cells![from, to].join(" to "));
            cells!["replicas", format!("shard {}", change.shard), change.reason, progress, time(change.began_ms)]
        }
        Operator::Drain { name, replicas, .. } => {
            let progress = if *replicas == 0 { "drained".to_owned() } else { format!("{replicas} replicas left") };
            cells!["drain", format!("node {name}"), "", progress, ""]
        }
        Operator::Scale(scale) => {
            let progress = agreement(scale.shards, scale.from_ms, scale.accepted, scale.needed);
            cells!["scale", format!("workspace {}", scale.workspace), scale.reason, progress, time(scale.began_ms)]
        }
        Operator::Unknown => cells!["unknown", "", "", "", ""],
    };
    table(&["KIND", "OF", "REASON", "PROGRESS", "SINCE"], operators.iter().map(row))
}

pub(super) fn workspaces(workspaces: &[Workspace]) -> String {
    let row = |one: &Workspace| {
        let since = one.generations.last().map(|newest| time(newest.from_ms));
        cells![one.id, one.alias, one.shards, since, one.generations.len(), pending(one)]
    };
    table(&["ID", "ALIAS", "SHARDS", "SINCE", "GENERATIONS", "PENDING"], workspaces.iter().map(row))
}

/// One workspace: what is set, its generations, its shards.
pub(super) fn workspace(WorkspaceDetails { workspace, created_ms, limits, all_shards }: &WorkspaceDetails) -> String {
    let duration = |name: &str| limits[name].as_i64().map_or_else(dash, |ms| DisplayDuration(ms).to_string());
    let mut head = vec![
        cells!["id", workspace.id],
        cells!["alias", workspace.alias],
        cells!["created", time(*created_ms)],
        cells!["retention", duration("retention_ms")],
        cells!["late window", duration("late_window_ms")],
        cells!["out-of-order window", duration("out_of_order_window_ms")],
        cells!["pending", pending(workspace)],
        cells!["data keys", workspace.keys],
        cells!["newest key created", workspace.key_made_ms.map(time)],
        cells!["wrapped by", workspace.kms_key_arn],
    ];
    head.extend(workspace.gaps.iter().map(|gap| cells!["gap", gap.message]));
    let row = |one: &Generation| cells![one.generation, time(one.from_ms), one.shards];
    let generations = table(&["GENERATION", "FROM", "SHARDS"], workspace.generations.iter().map(row));
    format!("{}\n\n{generations}\n\n{}", aligned(&head), shards(all_shards))
}

fn pending(workspace: &Workspace) -> Option<String> {
    let (generation, accepted) = workspace.pending.as_ref().zip(workspace.accepted_by.as_ref())?;
    Some(agreement(generation.shards.len(), generation.from_ms, accepted.len(), workspace.shards))
}

fn agreement(shards: usize, from_ms: i64, accepted: usize, needed: usize) -> String {
    format!("{shards} shards from {}, {accepted} of {needed} agree", time(from_ms))
}

fn time(ms: i64) -> String {
    if ms == i64::MIN { "the beginning".to_owned() } else { format_time(ms) }
}
