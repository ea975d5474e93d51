//! Problems that nodes report to each other in ping replies, and the warnings that the cluster status shows for them.

use crate::{StorageHandle, cold};
use cluster::egress::EgressFault;
use meta::MetaState;
use meta::state::StoreRecord;
use proto::node::{Conditions, Health};

/// Only nodes of version 0.5.0 report this. Later ones refuse to start.
const UNPROTECTED_RPC: &str = "the RPC port accepts connections without TLS on a non-loopback address, which bypasses access control; \
                               set --rpc.tls=required, or add --rpc.trusted-network when you upgrade the node";

/// Returns this node's conditions; `None` if it has nothing to report.
#[must_use]
pub fn own(node: &StorageHandle) -> Option<Conditions> {
    let conditions = Conditions {
        is_rpc_unprotected: false,
        health: Some(node.cluster().findings()).filter(|health| *health != Health::default()),
        cold: cold::health::own(node),
        lacks_route_to_targets: node.cluster().has_egress_fault(EgressFault::Targets),
        lacks_route_to_receivers: node.cluster().has_egress_fault(EgressFault::Receivers),
        missing_keys: node.keys().missing(),
        failed_key_probes: u32::try_from(node.keys().failed_probes()).unwrap_or(u32::MAX),
        settings_digest: node.cluster().setting_hashes().digest(),
        settings_changed_ms: node.cluster().setting_hashes().changed_ms(),
        is_stopping: node.cluster().is_stopping(),
        is_waiting_to_stop: node.cluster().is_waiting_to_stop(),
    };
    Some(conditions).filter(|conditions| *conditions != Conditions::default())
}

/// Returns one line for each condition of each node of the cluster. The last report of a store that `is_gone` is ignored.
#[must_use]
pub fn warnings(node: &StorageHandle, meta: &MetaState, is_gone: &dyn Fn(&StoreRecord) -> bool) -> Vec<String> {
    let mut all = node.cluster().health().all_conditions();
    all.extend(own(node).map(|conditions| (node.cluster().store_id(), conditions)));
    let mut lines = Vec::from_iter(cold::health::pause(meta));
    for (store, conditions) in all {
        let Some(record) = meta.stores.get(&store.0).filter(|record| !is_gone(record)) else { continue };
        let mut warn = |text: &str| lines.push(format!("node {}: {text}", record.report.name));
        if conditions.is_rpc_unprotected {
            warn(UNPROTECTED_RPC);
        }
        if !conditions.missing_keys.is_empty() {
            warn(&format!("cannot get the keys of these workspaces: {}", conditions.missing_keys.join(", ")));
        }
        conditions.cold.iter().flat_map(|cold| &cold.problems).for_each(|problem| warn(problem));
        if conditions.failed_key_probes > 0 {
            warn(&format!("the key probe fails for {} workspace(s); do not restart the node, see its log", conditions.failed_key_probes));
        }
    }
    lines
}
