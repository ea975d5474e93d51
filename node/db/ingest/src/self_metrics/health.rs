//! The gauges that describe the cluster as this node sees it. They are rendered on demand, so a removed node or limit leaves no series.
//!
//! They use only ping replies and the last known meta state, so they need no quorum and do not depend on whether a group hibernates.

use cluster::ClusterHandle;
use cluster::egress::EgressFault;
use cluster::exposition::Detail;
use cluster::time::NoTime;
use meta::MetaState;
use meta::placement::{is_replaced, target_of};
use meta::state::{ReplicaRecord, ReplicaRole, ShardRecord};
use std::fmt::Write;

struct Gauge {
    name: &'static str,
    help: &'static str,
}

const GROUPS: Gauge = Gauge {
    name: "flotilla_cluster_groups",
    help: "Raft groups of the cluster as seen by this node, by `state`: `healthy`, `under_replicated` or `without_quorum`.",
};
const REACHABLE: Gauge =
    Gauge { name: "flotilla_cluster_node_reachable", help: "1 if the node with this `node_id` and `node_name` answers this node." };
const IMPAIRED: Gauge = Gauge {
    name: "flotilla_cluster_node_impaired",
    help: "1 for each impaired node as seen by this node, with its `node_id`, `node_name` and `cause`.",
};
const LEADERLESS: Gauge =
    Gauge { name: "flotilla_raft_leaderless_replicas", help: "Replicas on this node that know no leader, unless they are joining." };
const CLOCK_OFFSET: Gauge = Gauge {
    name: "flotilla_clock_offset_seconds",
    help: "This node's clock minus the median of the nodes. Absent while it reaches no majority.",
};
const CLOCK_JUMP: Gauge = Gauge {
    name: "flotilla_clock_jump_seconds",
    help: "The provisional jump of cluster time: positive if forward, negative if back, 0 if there is none.",
};
const DISK_RESERVE: Gauge = Gauge { name: "flotilla_disk_reserve_bytes", help: "The value of `--storage.min-free`." };
const BACKUP_INTERVAL: Gauge =
    Gauge { name: "flotilla_backup_interval_seconds", help: "The value of `--backup.interval`, which is 0 without a schedule." };
const LIMIT: Gauge = Gauge {
    name: "flotilla_configured_limit",
    help: "The limits `max_series` and `ingestion_rate` where they are set, by `workspace` and `limit`. Only the leader of the meta group \
         reports it.",
};

const HEALTHY: &str = "healthy";
const UNDER_REPLICATED: &str = "under_replicated";
const WITHOUT_QUORUM: &str = "without_quorum";

pub(crate) fn describe() {
    for Gauge { name, help } in [GROUPS, REACHABLE, IMPAIRED, LEADERLESS, CLOCK_OFFSET, CLOCK_JUMP, DISK_RESERVE, BACKUP_INTERVAL, LIMIT] {
        metrics::describe_gauge!(name, help);
    }
}

/// Appends the gauges in the text format. O(replicas of the cluster).
pub(super) fn append(text: &mut String, node: &ClusterHandle, detail: Detail) {
    let (meta, config) = (node.meta().get(), node.config());
    let overview = node.availability(&meta);
    let states: Vec<&str> = meta.records().map(|record| state_of(&meta, record, |replica| overview.cause(replica).is_none())).collect();
    let count = |state| (labels(&[("state", state)]), states.iter().filter(|found| **found == state).count() as f64);
    family(text, GROUPS, [HEALTHY, UNDER_REPLICATED, WITHOUT_QUORUM].map(count));

    let reachable = meta.stores.values().filter(|store| !is_replaced(&meta, store)).map(|store| {
        let pairs = labels(&[("node_id", &store.store_id.to_string()), ("node_name", &store.report.name)]);
        (pairs, f64::from(u8::from(node.health().is_reachable(model::StoreId(store.store_id)))))
    });
    family(text, REACHABLE, reachable);
    let impaired = node.health().nodes_at_fault().into_iter().filter_map(|(store, impairment)| {
        let name = &meta.stores.get(&store.0)?.report.name;
        Some((labels(&[("cause", impairment.cause.name()), ("node_id", &store.to_string()), ("node_name", name)]), 1.0))
    });
    let without_egress = node.egress_faults().into_keys().filter_map(|store| {
        let name = &meta.stores.get(&store.0)?.report.name;
        Some((labels(&[("cause", EgressFault::CAUSE), ("node_id", &store.to_string()), ("node_name", name)]), 1.0))
    });
    family(text, IMPAIRED, impaired.chain(without_egress));

    let backup_interval = config.backup.store.location.as_ref().map(|_| config.backup.interval.unwrap_or_default().as_secs_f64());
    for (gauge, value) in [
        (LEADERLESS, Some(node.leaderless_groups().len() as f64)),
        (CLOCK_OFFSET, clock_offset_ms(node).map(|offset_ms| offset_ms as f64 / 1000.0)),
        (CLOCK_JUMP, node.meta().clock().map(|clock| clock.jump_ms() as f64 / 1000.0)),
        (DISK_RESERVE, Some(config.storage.min_free_bytes as f64)),
        (BACKUP_INTERVAL, backup_interval),
    ] {
        family(text, gauge, value.map(|value| (String::new(), value)));
    }

    // The sum of the limits cannot be compared with the sum of the usage, which includes workspaces without a limit.
    if node.leads_meta_group() && detail == Detail::Workspaces {
        family(text, LIMIT, limits(&meta));
    }
}

fn state_of(meta: &MetaState, record: &ShardRecord, is_available: impl Fn(&ReplicaRecord) -> bool) -> &'static str {
    let voters = || record.replicas.iter().filter(|replica| replica.role == ReplicaRole::Voter);
    match voters().filter(|replica| is_available(replica)).count() {
        available if !model::is_majority(available, voters().count()) => WITHOUT_QUORUM,
        available if available < target_of(meta, record) => UNDER_REPLICATED,
        _ => HEALTHY,
    }
}

fn clock_offset_ms(node: &ClusterHandle) -> Option<i64> {
    match node.time().estimate() {
        Ok(estimate_ms) => Some(node.clock().now_ms().saturating_sub(estimate_ms)),
        // No clock has a majority, and each is at least this far from the middle.
        Err(NoTime::Split { apart_ms }) => Some(apart_ms / 2),
        Err(_) => None,
    }
}

fn limits(meta: &MetaState) -> impl Iterator<Item = (String, f64)> {
    meta.workspaces.values().flat_map(|workspace| {
        let quotas = &workspace.quotas;
        let all = [("max_series", quotas.max_series.map(|limit| limit as f64)), ("ingestion_rate", quotas.ingestion_rate)];
        all.into_iter().filter_map(|(name, limit)| limit.map(|limit| (labels(&[("workspace", &workspace.id), ("limit", name)]), limit)))
    })
}

fn labels(pairs: &[(&str, &str)]) -> String {
    let escape = |value: &str| value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    let pairs: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}=\"{}\"", escape(value))).collect();
    format!("{{{}}}", pairs.join(","))
}

fn family(text: &mut String, Gauge { name, help }: Gauge, samples: impl IntoIterator<Item = (String, f64)>) {
    let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge");
    for (labels, value) in samples {
        let _ = writeln!(text, "{name}{labels} {value}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::self_metrics::read_exposition;
    use meta::testing;

    #[test]
    fn a_group_is_in_the_state_that_its_available_voters_imply() {
        let mut meta = testing::founded(&["", "", ""]);
        testing::workspace(&mut meta, "w", 1);
        let mut record = meta.shards[&1].clone();
        let states = |record: &ShardRecord| [3, 2, 1, 0].map(|alive| state_of(&meta, record, |replica| replica.store <= alive));
        assert_eq!(states(&record), [HEALTHY, UNDER_REPLICATED, WITHOUT_QUORUM, WITHOUT_QUORUM]);
        record.replicas.iter_mut().filter(|replica| replica.store != 1).for_each(|replica| replica.role = ReplicaRole::Learner);
        assert_eq!(states(&record), [UNDER_REPLICATED, UNDER_REPLICATED, UNDER_REPLICATED, WITHOUT_QUORUM]);
    }

    #[test]
    fn the_name_of_a_node_stays_text() {
        let (name, mut text) = ("a\"} 1\nb\\", String::new());
        family(&mut text, REACHABLE, [(labels(&[("node_name", name)]), 0.0)]);
        let read = read_exposition(&text, "n", 0);
        assert_eq!((read.len(), read[0].labels.get("node_name"), read[0].sample.value), (1, Some(name), 0.0));
    }
}
