//! What must hold before an operation and after it: every group is led, and has the members that the meta group lists.

use crate::nodes::control::Control;
use meta::placement::{held, lasting_stores};

/// Returns what is still waited for.
pub(super) fn obstacle(control: &Control) -> Option<String> {
    let Some(meta) = control.newest() else { return Some("a node to be ready".to_owned()) };
    let statuses = control.statuses();
    // Every operation begins with three replicas, or with one on two nodes.
    let copies = if control.stores.len() >= 3 { lasting_stores(&meta).min(3) } else { 1 };
    for record in meta.records() {
        let shard = record.shard;
        let leaders = statuses.iter().map(|(_, status)| status).filter(|status| status.shard.0 == shard && status.is_leader);
        let Some(leader) = leaders.max_by_key(|status| status.term) else { return Some(format!("a leader of group {shard}")) };
        if meta.changes.contains_key(&shard) {
            return Some(format!("the change of group {shard} to finish"));
        }
        let is_listed = leader.voters.len() == record.replicas.len()
            && leader.voters.keys().all(|voter| record.replicas.iter().any(|replica| replica.replica == voter.0));
        if !is_listed || leader.is_joint || leader.is_membership_pending || !leader.learners.is_empty() {
            return Some(format!("group {shard} to have the members of its record: {leader:?}"));
        }
        if record.replicas.len() < copies || record.replicas.len() > copies && copies < 3 {
            return Some(format!("group {shard} to have {copies} replicas"));
        }
    }
    let draining = meta.stores.values().find(|store| store.is_draining && held(&meta, store.store_id) > 0);
    draining.map(|store| format!("the drain of store {} to end", store.store_id))
}
