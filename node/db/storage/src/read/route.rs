//! Chooses the replicas on other nodes that a read asks, and hedges a slow one.
//!
//! Every replica answers behind the read barrier, so the choice affects only latency and the traffic between zones.

use super::fragment_service::ReadError;
use super::hedge::{self, HedgeTiming, Outcome};
use super::memory::Claim;
use crate::{StorageHandle, metrics};
use meta::MetaState;
use model::{ShardId, StoreId, Timestamp};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// A read that begins longer ago is hedged later.
const RECENT_AGE_MS_MAX: i64 = 2 * 86_400_000;
/// How long a replica that has failed, or was overtaken by a hedge, is asked last.
const AVOID_FOR: Duration = Duration::from_secs(10);

/// What the reads of a node share.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    hedges: hedge::Budget,
    /// Until when replicas are asked last.
    avoided: Mutex<BTreeMap<(ShardId, StoreId), Instant>>,
}

impl Routing {
    fn avoid(&self, shard: ShardId, store: StoreId) {
        let (mut avoided, now) = (self.avoided.lock(), Instant::now());
        avoided.retain(|_, until| *until > now);
        avoided.insert((shard, store), now + AVOID_FOR);
    }

    fn avoids(&self, shard: ShardId, store: StoreId) -> bool {
        self.avoided.lock().get(&(shard, store)).is_some_and(|until| *until > Instant::now())
    }
}

/// The replicas on other nodes that one read of one shard asks, in turn.
#[derive(Debug)]
pub struct Route<'a> {
    node: &'a StorageHandle,
    shard: ShardId,
    /// `None` if the read is not hedged.
    hedging: Option<HedgeTiming>,
    /// Those that have not been asked in this round.
    waiting: VecDeque<StoreId>,
}

impl<'a> Route<'a> {
    /// Creates the route of a read whose time range begins at `start_ms`. A read whose claim may download is not hedged.
    #[must_use]
    pub fn new(node: &'a StorageHandle, shard: ShardId, start_ms: Timestamp, claim: Option<&Claim>) -> Self {
        let is_recent = start_ms >= node.cluster().clock().now_ms().saturating_sub(RECENT_AGE_MS_MAX);
        let may_download = claim.is_some_and(|claim| claim.downloads().is_allowed());
        let hedge_after = node.cluster().config().query.hedge_after;
        let hedging = (!may_download && !hedge_after.is_zero()).then(|| HedgeTiming::new(hedge_after, is_recent));
        Self { node, shard, hedging, waiting: VecDeque::new() }
    }

    /// Returns the store to ask now, or `None` if no other node has a replica. Every replica gets a turn before one gets a second.
    pub fn next_store(&mut self) -> Option<StoreId> {
        self.peek()?;
        self.waiting.pop_front().inspect(|store| self.count_request(*store))
    }

    /// Waits for the `response` of the replica on `store`, which may be this node. If it is slow, calls `hedge` for another replica, and
    /// returns whichever succeeds first.
    ///
    /// Both futures should end when the replica begins to respond, before they charge any limit of the read.
    ///
    /// # Errors
    /// The error of `response`.
    pub async fn respond<T, F: Future<Output = Result<T, ReadError>>>(
        &mut self,
        store: StoreId,
        response: impl Future<Output = Result<T, ReadError>>,
        hedge: impl FnOnce(StoreId) -> F,
    ) -> Result<T, ReadError> {
        let (node, mut second) = (self.node, None);
        let (result, outcome) = if let Some(timing) = self.hedging {
            let hedge = || {
                second = self.peek().filter(|other| *other != store);
                second.map(hedge)
            };
            hedge::race(&node.routing().hedges, timing, response, hedge).await
        } else {
            (response.await, None)
        };
        if let Some(outcome) = outcome {
            metrics::count_hedge(outcome.name());
        }
        if let (Some(second), Some(Outcome::Won | Outcome::Lost)) = (second, outcome) {
            self.count_request(second);
        }
        if outcome == Some(Outcome::Won) || matches!(result, Err(ReadError::Unavailable { .. })) {
            node.routing().avoid(self.shard, store);
        }
        result
    }

    fn peek(&mut self) -> Option<StoreId> {
        if self.waiting.is_empty() {
            let (node, shard, meta) = (self.node, self.shard, self.node.cluster().meta().get());
            let health = node.cluster().health();
            let is_suspect = |store| !health.may_read_from(store) || node.routing().avoids(shard, store);
            self.waiting = order(&meta, shard, node.cluster().store_id(), node.leaders().leader(node, &meta, shard, 0), is_suspect).into();
        }
        self.waiting.front().copied()
    }

    fn count_request(&self, store: StoreId) {
        metrics::count_remote_read(is_same_zone(&self.node.cluster().meta().get(), self.node.cluster().store_id(), store));
    }
}

/// Sorts the voters of a shard other than `own`: healthy ones first, then those in the zone of `own`, then the leader.
fn order(meta: &MetaState, shard: ShardId, own: StoreId, leader: Option<StoreId>, is_suspect: impl Fn(StoreId) -> bool) -> Vec<StoreId> {
    let Some(record) = meta.shards.get(&shard.0) else { return Vec::new() };
    let is_lost = |store: StoreId| record.replicas.iter().any(|replica| replica.store == store.0 && replica.is_lost);
    let mut stores: Vec<StoreId> = record.voting_stores().filter(|store| *store != own).collect();
    stores.sort_by_cached_key(|store| (is_lost(*store), is_suspect(*store), !is_same_zone(meta, own, *store), Some(*store) != leader));
    stores
}

fn is_same_zone(meta: &MetaState, a: StoreId, b: StoreId) -> bool {
    let zone = |store: StoreId| meta.stores.get(&store.0).map(|record| &record.report.zone);
    zone(a) == zone(b)
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::testing::{founded, register, workspace};

    const SHARD: ShardId = ShardId(1);

    /// Stores 1 to 3 have the replicas of the shard, and store 4 has none.
    fn cluster(zones: [&str; 4]) -> MetaState {
        let mut meta = founded(&zones[..3]);
        workspace(&mut meta, "w", 1);
        register(&mut meta, 4, zones[3]);
        meta
    }

    /// The order while store 3 leads.
    fn asked(meta: &MetaState, own: u64, suspect: u64) -> Vec<u64> {
        order(meta, SHARD, StoreId(own), Some(StoreId(3)), |store| store.0 == suspect).iter().map(|store| store.0).collect()
    }

    #[test]
    fn the_own_zone_comes_before_the_leader_unless_its_replica_is_suspect_or_lost() {
        let mut meta = cluster(["a", "b", "c", "b"]);
        assert_eq!((asked(&meta, 4, 0), asked(&meta, 4, 2), asked(&meta, 2, 0)), (vec![2, 3, 1], vec![3, 1, 2], vec![3, 1]));
        meta.shards.values_mut().flat_map(|record| &mut record.replicas).for_each(|replica| replica.is_lost = replica.store == 2);
        assert_eq!(asked(&meta, 4, 3), [1, 3, 2]);
    }

    #[test]
    fn without_a_replica_in_the_own_zone_the_leader_comes_first() {
        for zones in [[""; 4], ["a", "b", "c", "d"]] {
            assert_eq!(asked(&cluster(zones), 4, 0), [3, 1, 2]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_is_avoided_for_a_while_and_then_forgotten() {
        let routing = Routing::default();
        routing.avoid(SHARD, StoreId(1));
        assert!(routing.avoids(SHARD, StoreId(1)) && !routing.avoids(ShardId(2), StoreId(1)));
        tokio::time::sleep(AVOID_FOR).await;
        assert!(!routing.avoids(SHARD, StoreId(1)));
        routing.avoid(SHARD, StoreId(2));
        assert_eq!(routing.avoided.lock().len(), 1);
    }
}
