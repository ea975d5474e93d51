//! Keeps what this node knows of the others current: their clocks, whether they can lead, and the meta state where this node has no replica of it.

use super::identity::{Identity, is_recovery_pending};
use crate::peers::{Peers, header, request};
use crate::pinger::{PING_TIMEOUT, Pinger};
use crate::{ClusterHandle, floor};
use base::task;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use model::{ShardId, StoreId};
use proto::node::{PingReply, PingRequest};
use raft::FatalError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(crate) const PING: Duration = Duration::from_millis(500);
const FETCH: Duration = Duration::from_millis(500);
/// A member of the meta group fetches its state once in so many rounds.
const MEMBER_ROUNDS: usize = 4;
/// How long a start waits for what others remember of its disk.
const MEMORY_TIMEOUT: Duration = Duration::from_millis(400);

/// Reads the other nodes' clocks until dropped, and hears whether they can lead and at which of the configured addresses which store answers now: a cluster
/// whose nodes all moved could otherwise not agree on where they are.
pub fn clocks(node: Arc<ClusterHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = base::ticks::interval(PING);
        let mut pingers = BTreeMap::<String, Pinger>::new();
        loop {
            rounds.tick().await;
            pingers = node
                .addresses()
                .into_iter()
                .map(|address| pingers.remove_entry(&address).unwrap_or_else(|| (address, Pinger::default())))
                .collect();
            join_all(pingers.iter_mut().map(|(address, pinger)| ping(&node, address, pinger))).await;
            crate::metrics::set_stamping(node.time().now().is_ok());
        }
    })
}

/// How far other nodes have heard that the log of `store` was synced; none if none answers at once. Asked before the log is opened: an older
/// image of a disk must not vote with what it has forgotten.
pub async fn synced_elsewhere(peers: &Peers, addresses: BTreeSet<String>, cluster_id: &str, store: StoreId) -> Option<u64> {
    let asked = addresses.iter().map(|address| async move {
        let header = Some(header(cluster_id, store.0, MEMORY_TIMEOUT));
        let message = PingRequest { header, process: floor::announcement(), ..PingRequest::default() };
        let mut client = peers.client(address).ok()?;
        let reply = tokio::time::timeout(MEMORY_TIMEOUT, client.ping(request(message, MEMORY_TIMEOUT))).await.ok()?.ok()?.into_inner();
        Some(reply.heard_synced).filter(|_| reply.store_id != store.0)
    });
    join_all(asked).await.into_iter().flatten().max()
}

async fn ping(node: &ClusterHandle, address: &str, pinger: &mut Pinger) {
    let message = PingRequest {
        header: Some(header(&node.cluster_id(), node.store_id().0, PING_TIMEOUT)),
        address: node.config().rpc.advertise_address.to_string(),
        process: node.processes().own(),
        padding: Bytes::new(),
    };
    let sent = node.clock().monotonic();
    if let Some(reply) = pinger.ping(node, address, message).await {
        note_reply(node, address, sent, reply);
        pinger.connect(node, address).await;
    } else {
        node.others()
            .into_iter()
            .filter(|(_, known)| known == address)
            .for_each(|(store, _)| node.observe(|seen, now| seen.note_lost_ping(store, now)));
    }
}

/// Records the reply to a ping that was `sent` at this monotonic time.
fn note_reply(node: &ClusterHandle, address: &str, sent: Duration, reply: PingReply) {
    let store = StoreId(reply.store_id);
    if store == node.store_id() || node.raft_identity().is_fenced(store) {
        return;
    }
    if node.processes().note_reply(store, &reply.process, address, sent).is_err() {
        return;
    }
    node.copies().note_reply(store, reply.restrictions);
    if reply.is_caller_lost {
        return node.fatal().call(&FatalError::DeclaredLost { store: node.store_id() });
    }
    refuse_old_image(node, reply.heard_synced);
    let trip = node.clock().monotonic().saturating_sub(sent);
    let mut synced = node.address_book().heard_synced.write();
    let known = synced.entry(store).or_default();
    *known = reply.synced.max(*known);
    drop(synced);
    node.time().observe(store, reply.now_ms, sent + trip / 2);
    node.observe(|seen, now| seen.note_reply(reply, trip, now));
    // Listing the others for each reply would make a round quadratic in their number.
    let is_heard = node.address_book().heard.read().get(&store).map(|heard| heard == address);
    let is_registered = || node.meta().get().stores.get(&store.0).is_some_and(|record| record.report.rpc_address == address);
    if !is_heard.unwrap_or_else(is_registered) && node.others().get(&store).is_none_or(|known| known != address) {
        node.address_book().heard.write().insert(store, address.to_owned());
    }
}

/// Ends the process if another node has heard more of this disk's log than it holds: that node did not answer when this one started.
fn refuse_old_image(node: &ClusterHandle, heard: u64) {
    let held = node.groups().log_reaches();
    if heard > held {
        node.fatal().call(&FatalError::OldImage { held, heard });
    }
}

/// Fetches the meta state until dropped.
///
/// A node outside the meta group asks its members, because any other node may know as little as it does. Every node also asks all others in
/// turn, but rarely: a member that was removed is told by nobody, and the members that a node knows may all have been replaced.
pub fn meta(node: Arc<ClusterHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = base::ticks::interval(FETCH);
        let mut is_told = false;
        for round in 0.. {
            rounds.tick().await;
            if node.groups().group(ShardId::META).is_some() && round % MEMBER_ROUNDS != 0 {
                continue;
            }
            let known: BTreeSet<String> = node.others().into_values().collect();
            let mut addresses = if known.is_empty() { node.addresses() } else { known.into_iter().collect() };
            let first = round / MEMBER_ROUNDS % addresses.len().max(1);
            addresses.rotate_left(first);
            let member = if round % MEMBER_ROUNDS == 0 { None } else { member_address(&node, round) };
            addresses.retain(|address| Some(address) != member.as_ref());
            for address in member.into_iter().chain(addresses) {
                // One that has just started, too, may know nothing yet.
                if fetch(&node, &address, &mut is_told).await.is_some() && node.meta().get().cluster_id.is_some() {
                    break;
                }
            }
        }
    })
}

/// Returns a member of the meta group that answers. It differs between rounds and between nodes.
fn member_address(node: &ClusterHandle, round: usize) -> Option<String> {
    let (meta, health) = (node.meta().get(), node.health());
    let members: Vec<StoreId> = meta.record(ShardId::META)?.voting_stores().filter(|store| health.may_read_from(*store)).collect();
    node.others().remove(&members[(round + node.store_id().0 as usize).checked_rem(members.len())?])
}

/// Asks one node; a state that this binary cannot read is told once.
async fn fetch(node: &ClusterHandle, address: &str, is_told: &mut bool) -> Option<()> {
    if let Err(error) = Box::pin(crate::meta_sync::fetch(node, address)).await? {
        if !std::mem::replace(is_told, true) {
            tracing::error!(address, %error, "this node receives no updates from the meta group");
        }
        return None;
    }
    *is_told = false;
    Some(())
}

/// Keeps this node's identity current until dropped: the cluster's id as soon as the meta group tells it, its level, and where the other nodes are.
pub fn identity(node: Arc<ClusterHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut changes = node.meta().watch();
        let mut is_adopted = false;
        let mut is_level_recorded = floor::was_reached(&node.config().node.data);
        loop {
            let meta = changes.newest();
            // A recovered or cloned node has its new id before the meta group knows it.
            let has_new_id = node.copies().is_clone() || is_recovery_pending(&node.config().node.data);
            let is_old = has_new_id && meta.cluster_id != Some(node.cluster_id());
            if let Some(id) = meta.cluster_id.as_ref().filter(|_| !is_old) {
                if !is_adopted {
                    adopt(&node, id).await;
                    is_adopted = true;
                }
                keep_peers(&node).await;
                if meta.is_at_floor() && !std::mem::replace(&mut is_level_recorded, true) {
                    record_level(&node, meta.level).await;
                }
            }
            if !changes.changed().await {
                return;
            }
        }
    })
}

async fn record_level(node: &ClusterHandle, level: u32) {
    let data = node.config().node.data.clone();
    // It fails only while the node is stopping.
    let _is_done = task::blocking(move || floor::record(&data, level)).await.is_ok();
}

async fn keep_peers(node: &ClusterHandle) {
    let mut identity = node.identity();
    let peers = node.others().into_values().collect();
    if let Some(membership) = identity.membership.as_mut().filter(|membership| membership.peers != peers) {
        membership.peers = peers;
        store(node, identity).await;
    }
}

/// Nobody else changes the identity of a node that has its place.
async fn store(node: &ClusterHandle, identity: Identity) {
    let (stored, data) = (identity.clone(), node.config().node.data.clone());
    match task::blocking(move || stored.store(&data)).await {
        Ok(Ok(())) => {}
        Ok(Err(e)) => tracing::error!(error = %e, "cannot write the identity file"),
        Err(e) => tracing::error!(error = %e, "cannot write the identity file"),
    }
    node.set_identity(identity);
}

async fn adopt(node: &ClusterHandle, id: &str) {
    let mut identity = node.identity();
    let Some(membership) = identity.membership.as_mut() else { return };
    match &membership.cluster_id {
        Some(known) if known != id => {
            tracing::error!(ours = %known, theirs = id, "the meta group belongs to another cluster");
            return;
        }
        Some(_) => {}
        None => {
            membership.cluster_id = Some(id.to_owned());
            store(node, identity).await;
        }
    }
    if let Err(e) = node.raft_identity().set_cluster(id.as_bytes()) {
        tracing::error!(error = %e, "the meta group belongs to another cluster");
    }
}
