//! Looks for older binaries before a node writes anything. It only sends requests that read, and that every release answers.

use super::{record, was_reached};
use crate::bootstrap::remembered_nodes;
use crate::identity::{self, Identity, IdentityError};
use crate::meta_sync::state_at;
use crate::peers::Peers;
use base::config::Config;
use futures::future::{BoxFuture, join_all};
use meta::{FLOOR, MetaState};
use proto::node::ProbeReply;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Older binaries run in a cluster that is below the floor.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this version cannot run beside an older one until the cluster has feature level {FLOOR}, and it has level {level}. These nodes have an \
     older binary: {}. Stop all nodes, and then start each with this version. If all running nodes have version 0.5.0, you can instead \
     remove the dead nodes first, so that the level rises. No stored data was changed",
    .nodes.join(", ")
)]
pub struct OldNodes {
    /// Their names and addresses.
    pub nodes: Vec<String>,
    /// The level of the cluster; 0 if no node knows one.
    pub level: u32,
}

/// Why a data directory may not start with this binary.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Other nodes have an older binary.
    #[error(transparent)]
    OldNodes(#[from] OldNodes),
    /// The identity of the data directory.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// Checks that no older binary runs in this node's cluster, unless that has reached the floor. Writes nothing if it fails.
///
/// # Errors
/// See [`StartError`].
pub fn check_start<'a>(config: &'a Config, peers: &'a Peers) -> BoxFuture<'a, Result<(), StartError>> {
    Box::pin(async move {
        let data = &config.node.data;
        if was_reached(data) || !identity::exists(data) {
            return Ok(());
        }
        let Some(membership) = Identity::open(data)?.membership else { return Ok(()) };
        // `--initial-nodes` may still name a node that was removed. An older process may still run on this very directory.
        let mut addresses = remembered_nodes(&membership);
        addresses.insert(config.rpc.advertise_address.to_string());
        let mut members = peers.probe_all(&addresses, TIMEOUT).await;
        members.retain(|(_, reply)| membership.cluster_id.as_ref().is_none_or(|id| *id == reply.cluster_id));
        match running_level(peers, &members).await {
            Ok(level) => level.into_iter().for_each(|level| record(data, level)),
            // They have only just started, and may be at the floor. They are refused until that is known.
            Err(OldNodes { level: 0, .. }) => {}
            Err(old) => return Err(old.into()),
        }
        Ok(())
    })
}

/// Returns the level of the cluster if one of `members` has an older binary and that is allowed.
pub(crate) async fn running_level(peers: &Peers, members: &[(String, ProbeReply)]) -> Result<Option<u32>, OldNodes> {
    let old: Vec<&(String, ProbeReply)> = members.iter().filter(|(_, reply)| reply.feature_level < FLOOR).collect();
    if old.is_empty() {
        return Ok(None);
    }
    let asked: Vec<_> = members.iter().map(|(address, reply)| state_at(peers, address, &reply.cluster_id, TIMEOUT)).collect();
    let newest: MetaState = join_all(asked).await.into_iter().flatten().max_by_key(|state| state.level).unwrap_or_default();
    if newest.is_at_floor() {
        return Ok(Some(newest.level));
    }
    let describe = |(address, reply): &(String, ProbeReply)| {
        let store = newest.stores.values().find(|store| store.report.incarnation == reply.incarnation);
        store.map_or_else(|| address.clone(), |store| format!("{} at {address}", store.report.name))
    };
    Err(OldNodes { nodes: old.into_iter().map(describe).collect(), level: newest.level })
}
