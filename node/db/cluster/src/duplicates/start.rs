//! Looks for the original of this data directory, before the node opens its log or serves anyone. It only sends requests that read, and
//! that every release answers.

use crate::bootstrap::known_nodes;
use crate::copies;
use crate::identity::{Identity, IdentityError, is_in_use, read_json, replace_json};
use crate::meta_sync::state_at;
use crate::peers::Peers;
use base::config::Config;
use futures::future::{BoxFuture, join_all};
use proto::node::ProbeReply;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// Holds the address of the original as JSON. Without it, a supervisor would get the copy started when the original restarts.
pub(crate) const MARK: &str = "DUPLICATE";
const TIMEOUT: Duration = Duration::from_millis(400);
/// For a node whose address or names have changed.
const MOVED_TIMEOUT: Duration = Duration::from_secs(2);
/// The members that are asked where this store is registered.
const MEMBERS_ASKED: usize = 2;

const ADVICE: &str = "To run a clone, stop it and run `flotilla ctl clone create` on each of its data directories";

/// Why a data directory may not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The same disk runs elsewhere, or did at an earlier start.
    #[error(
        "this data directory is a copy of the node that was found running at {address}. {ADVICE}. To take the place of that node, stop it \
         permanently and delete {}", .mark.display()
    )]
    Duplicate {
        /// The address of the original.
        address: String,
        /// The file that records the finding.
        mark: PathBuf,
    },
    /// This very directory has a running node.
    #[error("another process is running on this data directory")]
    InUse,
    /// The node has both a new address and another cluster name than a running member.
    #[error(
        "this data directory may be a copy: the member at {address} has --cluster.name={name}, and knows this node at {registered}. {ADVICE}. \
         To move the node, start it with that name"
    )]
    Foreign {
        /// The address of the member.
        address: String,
        /// Its cluster name.
        name: String,
        /// The address that it knows for this store.
        registered: String,
    },
    /// A file of the data directory.
    #[error(transparent)]
    File(#[from] IdentityError),
}

/// Checks that no other process runs with this disk's identity. Call it before the node serves.
///
/// # Errors
/// See [`StartError`].
pub fn check_start<'a>(config: &'a Config, identity: &'a Identity, peers: &'a Peers) -> BoxFuture<'a, Result<(), StartError>> {
    Box::pin(async move {
        let Some(membership) = &identity.membership else { return Ok(()) };
        let Some(cluster_id) = &membership.cluster_id else { return Ok(()) };
        let (data, own) = (&config.node.data, config.rpc.advertise_address.to_string());
        if let Some(address) = read_json(data, MARK)? {
            return Err(StartError::Duplicate { address, mark: data.join(MARK) });
        }
        // A copy with an unchanged configuration advertises the address of its original.
        let mut addresses = known_nodes(config, identity);
        addresses.insert(own.clone());
        let former = copies::former_addresses(config, membership)?;
        let search = Search { peers, cluster_id, wait: if former.is_some() { MOVED_TIMEOUT } else { TIMEOUT } };
        addresses.extend(former.into_iter().flatten());
        let was_in_use = is_in_use(data);
        let mut members = search.probe(&addresses).await;
        let asked = members.iter().take(MEMBERS_ASKED).map(|(address, _)| search.registered_address(address, membership.store_id));
        let registered: Vec<Option<String>> = join_all(asked.collect::<Vec<_>>()).await;
        let further: BTreeSet<String> = registered.iter().flatten().filter(|address| !addresses.contains(*address)).cloned().collect();
        members.extend(search.probe(&further).await);
        if let Some((address, _)) = members.iter().find(|(_, reply)| reply.incarnation == identity.incarnation) {
            if was_in_use || is_in_use(data) {
                return Err(StartError::InUse);
            }
            replace_json(data, MARK, address).map_err(|source| IdentityError::Io { path: data.join(MARK), source })?;
            return Err(StartError::Duplicate { address: address.clone(), mark: data.join(MARK) });
        }
        for ((address, ProbeReply { cluster_name: name, .. }), registered) in members.into_iter().zip(registered) {
            if let Some(registered) = registered.filter(|known| *known != own && !name.is_empty() && name != config.cluster.name) {
                return Err(StartError::Foreign { address, name, registered });
            }
        }
        Ok(())
    })
}

struct Search<'a> {
    peers: &'a Peers,
    cluster_id: &'a str,
    wait: Duration,
}

impl Search<'_> {
    /// Returns the members of the cluster that answer at these addresses.
    async fn probe(&self, addresses: &BTreeSet<String>) -> Vec<(String, ProbeReply)> {
        let mut replies = self.peers.probe_all(addresses, self.wait).await;
        replies.retain(|(_, reply)| reply.cluster_id == self.cluster_id);
        replies
    }

    /// Returns the address of `store` in the meta state of a member.
    async fn registered_address(&self, member: &str, store: u64) -> Option<String> {
        Some(state_at(self.peers, member, self.cluster_id, self.wait).await?.stores.remove(&store)?.report.rpc_address)
    }
}
