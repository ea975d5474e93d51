//! This crate's metrics: their names, their help texts, and typed functions that update them.

use metrics::{counter, describe_counter, describe_gauge, gauge};

const OLD_KEYS: &str = "flotilla_old_keys_on_disk";
const GROUPS_BELOW_TARGET: &str = "flotilla_cluster_groups_below_target";
const CHANGES: &str = "flotilla_cluster_changes";
const SILENT_NODES: &str = "flotilla_cluster_silent_nodes";
const PENDING_GENERATIONS: &str = "flotilla_cluster_pending_generations";
const DRAINING_NODES: &str = "flotilla_cluster_draining_nodes";
const LEADER_TRANSFERS: &str = "flotilla_leader_transfers_total";
const DISK_FREE: &str = "flotilla_disk_free_bytes";
const DISK_FULL: &str = "flotilla_disk_full";
const CHANGE_STEPS: &str = "flotilla_cluster_change_steps_total";

/// Registers the help texts with the recorder.
pub fn describe() {
    describe_gauge!(OLD_KEYS, "1 while this node's files may contain wrapped keys that are due for erasure.");
    describe_gauge!(GROUPS_BELOW_TARGET, "Raft groups with fewer available voters than their target. Reported by the meta leader.");
    describe_gauge!(CHANGES, "Replica changes in progress. Reported by the meta leader.");
    describe_gauge!(SILENT_NODES, "Unreachable nodes. Reported by the meta leader.");
    describe_gauge!(PENDING_GENERATIONS, "Workspaces with a pending change of their number of shards.");
    describe_gauge!(DRAINING_NODES, "Nodes that are draining, or drained but not yet removed.");
    describe_counter!(
        LEADER_TRANSFERS,
        "Attempts to transfer leadership, by outcome: `taken`, `not_taken` (this node still leads) or `refused`."
    );
    describe_gauge!(DISK_FREE, "Free space on the data disk in bytes. It is lower if inodes are short.");
    describe_gauge!(DISK_FULL, "1 while the node rejects writes because free space is below `--storage.min-free`.");
    describe_counter!(CHANGE_STEPS, "Steps of replica and shard map changes that this node executed, by step and outcome.");
}

/// Sets whether files may hold wrapped keys that are to be gone.
pub fn set_old_keys_on_disk(may_hold: bool) {
    gauge!(OLD_KEYS).set(f64::from(u8::from(may_hold)));
}

/// Shows what the leader of the meta group watches over: groups below their target, changes of replicas, silent nodes, pending generations,
/// draining nodes.
pub fn set_cluster(counts: [usize; 5]) {
    for (name, count) in [GROUPS_BELOW_TARGET, CHANGES, SILENT_NODES, PENDING_GENERATIONS, DRAINING_NODES].into_iter().zip(counts) {
        gauge!(name).set(count as f64);
    }
}

/// Counts an attempt to hand a leadership over.
pub fn count_leader_transfer(outcome: &'static str) {
    counter!(LEADER_TRANSFERS, "outcome" => outcome).increment(1);
}

/// Shows the room on the disk, and whether writes are refused for lack of it.
pub fn set_disk(free_bytes: u64, is_full: bool) {
    gauge!(DISK_FREE).set(free_bytes as f64);
    gauge!(DISK_FULL).set(f64::from(u8::from(is_full)));
}

/// Counts a step of a change.
pub fn count_change_step(step: &'static str, outcome: &'static str) {
    counter!(CHANGE_STEPS, "step" => step, "outcome" => outcome).increment(1);
}
