//! What a read does when its shard has no majority: it fails, or reads a remaining replica without a read barrier.
//!
//! A replica applies only committed entries, so a stale read returns a state that the shard once had. Only a request that carries
//! [`StaleReads`] reads that way, and it must pass their warnings on to its client.

use super::fragment_service::ReadError;
use super::scatter::client_of;
use crate::StorageHandle;
use crate::shard::LocalShard;
use cluster::health::NoMajority;
use cluster::health::thresholds::MISSING_AFTER;
use cluster::peers::{header, request};
use futures::future::{BoxFuture, join_all};
use model::time::format_time;
use model::{ShardId, StoreId, Timestamp};
use parking_lot::Mutex;
use proto::node::CompleteUntilRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long another node may take to report how current its replica is.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The warning also names the newest time if those of the replicas differ by more than this, as with an idle shard.
const SPREAD_MS_MAX: i64 = 60_000;

/// Allows the stale reads of one request, and records them.
#[derive(Debug, Default)]
pub struct StaleReads(Mutex<Substitutes>);

#[derive(Debug, Default)]
struct Substitutes {
    /// The replica that answers for each shard without a majority, if one is left.
    replicas: BTreeMap<ShardId, Option<StaleReplica>>,
    missing_nodes: BTreeSet<String>,
    is_reported: bool,
}

#[derive(Clone, Copy, Debug)]
struct StaleReplica {
    store: StoreId,
    complete_until_ms: Timestamp,
}

impl StaleReads {
    /// Returns the warning for the client, if a read was stale. Afterwards no further shard is read that way, because a streamed
    /// response could not report it.
    #[must_use]
    pub fn report(&self) -> Option<String> {
        let mut state = self.0.lock();
        state.is_reported = true;
        if state.replicas.is_empty() {
            return None;
        }
        let mut parts = vec![format!("stale read: {}", NoMajority { nodes: state.missing_nodes.iter().cloned().collect() })];
        let omitted = state.replicas.values().filter(|replica| replica.is_none()).count();
        if omitted > 0 {
            parts.push(format!("no replica is left of {omitted} of the shards, and their series are missing"));
        }
        let times = || state.replicas.values().flatten().map(|replica| replica.complete_until_ms);
        if let Some((oldest_ms, newest_ms)) = times().min().zip(times().max()) {
            let subject = if omitted > 0 { "the rest" } else { "the result" };
            parts.push(format!("{subject} is complete up to {}", format_time(oldest_ms)));
            if newest_ms.saturating_sub(oldest_ms) > SPREAD_MS_MAX {
                parts.push(format!("some shards have writes up to {}", format_time(newest_ms)));
            }
        }
        Some(parts.join("; "))
    }

    /// Whether no replica was left of a shard that was read.
    #[must_use]
    pub fn has_omitted_shards(&self) -> bool {
        self.0.lock().replicas.values().any(Option::is_none)
    }

    /// Records the replica of a shard. If a concurrent read has chosen one already, returns that one.
    fn choose(&self, shard: ShardId, replica: Option<StaleReplica>, lost: NoMajority) -> Result<Option<StaleReplica>, ReadError> {
        let mut state = self.0.lock();
        if state.is_reported {
            return Err(unavailable(shard, &lost));
        }
        state.missing_nodes.extend(lost.nodes);
        Ok(*state.replicas.entry(shard).or_insert(replica))
    }
}

/// One read of one shard.
#[derive(Clone, Copy, Debug)]
pub struct ShardRead<'a> {
    /// This node.
    pub node: &'a StorageHandle,
    /// The ID of the shard's workspace.
    pub workspace: &'a str,
    /// The shard.
    pub shard: ShardId,
    /// The newest decided revision of the shard map that the request knows.
    pub known_revision: u64,
    /// Present if the request accepts stale reads.
    pub stale_reads: Option<&'a StaleReads>,
}

impl<'a> ShardRead<'a> {
    /// Returns the result of `current`, which reads behind a read barrier. If the shard has no majority and the request accepts stale
    /// reads, returns that of `stale` for a store with a replica, or `None` if there is no such store.
    ///
    /// # Errors
    /// Those of the read, or [`ReadError::Unavailable`] with the missing nodes.
    pub async fn run<T>(
        self,
        current: BoxFuture<'a, Result<T, ReadError>>,
        stale: impl FnOnce(StoreId) -> BoxFuture<'a, Result<T, ReadError>>,
    ) -> Result<Option<T>, ReadError> {
        let chosen = self.stale_reads.and_then(|reads| reads.0.lock().replicas.get(&self.shard).copied());
        let replica = if let Some(replica) = chosen {
            replica
        } else {
            let lost = match self.while_majority(current).await {
                Ok(result) => return result.map(Some),
                Err(lost) => lost,
            };
            let reads = self.stale_reads.ok_or_else(|| unavailable(self.shard, &lost))?;
            reads.choose(self.shard, Box::pin(self.newest_replica()).await, lost)?
        };
        let Some(replica) = replica else { return Ok(None) };
        stale(replica.store).await.map(Some)
    }

    /// Waits for `current` while the shard has a majority. A request that accepts stale reads gives up sooner.
    ///
    /// # Errors
    /// The shard has none.
    pub async fn while_majority<T>(self, current: BoxFuture<'_, T>) -> Result<T, NoMajority> {
        if self.stale_reads.is_none_or(|reads| reads.0.lock().is_reported) {
            return self.node.cluster().while_majority(self.shard, current).await;
        }
        tokio::select! {
            biased;
            lost = self.outage() => Err(lost),
            result = current => Ok(result),
        }
    }

    async fn outage(self) -> NoMajority {
        let cluster = self.node.cluster();
        let began = Instant::now();
        loop {
            // A node that returns answers pings long before its replicas vote.
            let stopped = || {
                let meta = (began.elapsed() >= MISSING_AFTER).then(|| cluster.meta().get())?;
                cluster.availability(&meta).missing_majority(&meta, self.shard)
            };
            if let Some(lost) = cluster.health().missing_majority(self.shard).or_else(stopped) {
                return lost;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns the most current replica that can be read. Of equal ones, it prefers that of this node.
    async fn newest_replica(self) -> Option<StaleReplica> {
        let meta = self.node.cluster().meta().get();
        let kept = meta.record(self.shard)?.replicas.iter().filter(|replica| !replica.is_lost);
        let probes: Vec<_> = kept.map(|replica| self.probe(StoreId(replica.store))).collect();
        let own = self.node.cluster().store_id();
        join_all(probes).await.into_iter().flatten().max_by_key(|replica| (replica.complete_until_ms, replica.store == own))
    }

    async fn probe(self, store: StoreId) -> Option<StaleReplica> {
        let Self { node, workspace, shard, known_revision, .. } = self;
        let cluster = node.cluster();
        let time_ms = if store == cluster.store_id() {
            complete_until(node.shards().get(shard)?.as_ref(), known_revision)
        } else if !cluster.health().is_present(store) {
            None
        } else {
            let header = Some(header(&cluster.cluster_id(), cluster.store_id().0, PROBE_TIMEOUT));
            let message = CompleteUntilRequest { header, workspace: workspace.to_owned(), shard: shard.0, known_revision };
            let mut client = client_of(node, shard, store).ok()?;
            timeout(PROBE_TIMEOUT, client.complete_until(request(message, PROBE_TIMEOUT))).await.ok()?.ok()?.into_inner().time_ms
        };
        Some(StaleReplica { store, complete_until_ms: time_ms? })
    }
}

/// Returns the cluster time before which a replica has every acknowledged write, or `None` if it cannot be read.
///
/// A generation that the reader does not know moves series to shards that it does not read, so the time is never after its start.
#[must_use]
pub fn complete_until(local: &LocalShard, known_revision: u64) -> Option<Timestamp> {
    let generations = local.shard.generations();
    let unknown = generations.iter().filter(|generation| generation.rev > known_revision);
    is_readable(local).then(|| unknown.map(|generation| generation.from_ms).fold(local.shard.time_ms(), Timestamp::min))
}

/// Returns the replica of `shard` on `store`, if that is this node.
#[must_use]
pub fn local_replica(node: &StorageHandle, shard: ShardId, store: StoreId) -> Option<Arc<LocalShard>> {
    node.shards().get(shard).filter(|_| store == node.cluster().store_id())
}

/// Whether a replica can answer stale reads.
#[must_use]
pub fn is_readable(local: &LocalShard) -> bool {
    local.shard.has_map() && local.group.halted().is_none()
}

pub(super) fn unavailable(shard: ShardId, lost: &NoMajority) -> ReadError {
    ReadError::Unavailable { shard, reason: lost.to_string() }
}
