//! Tells the loss of a majority from a failover. A request waits for a new leader, but not for nodes that are gone.

use crate::ClusterHandle;
use crate::availability::Overview;
use crate::progress::{Cause, Impairment};
use futures::future::BoxFuture;
use meta::MetaState;
use model::{ShardId, StoreId};
use std::collections::BTreeMap;
use std::time::Duration;

/// A node is missing after this time without a reply to a ping.
pub const MISSING_AFTER: Duration = Duration::from_secs(2);
/// Requests stop waiting for nodes that have not answered for this time. It covers a quick restart or a short partition.
const GIVE_UP_AFTER: Duration = Duration::from_secs(8);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The checks in a row that end a request. They span a round of pings, because every node seems to be gone after a pause of this process.
const CHECKS: u32 = 4;
/// The only wait of a request that directly follows one that has given up. A full query queue must drain within seconds.
const REPEAT_WAIT: Duration = Duration::from_millis(25);

/// At least half of the voters are missing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no majority without {}", nodes.join(", "))]
pub struct NoMajority {
    /// The sorted names of the missing nodes.
    pub nodes: Vec<String>,
}

impl NoMajority {
    fn among(meta: &MetaState, voters: impl IntoIterator<Item = StoreId>, is_missing: impl Fn(StoreId) -> bool) -> Option<Self> {
        let (missing, present): (Vec<_>, Vec<_>) = voters.into_iter().partition(|store| is_missing(*store));
        if missing.is_empty() || present.len() > missing.len() {
            return None;
        }
        let name = |store: &StoreId| meta.stores.get(&store.0).map_or_else(|| format!("node {store}"), |record| record.report.name.clone());
        let mut nodes: Vec<String> = missing.iter().map(name).collect();
        nodes.sort();
        Some(Self { nodes })
    }
}

impl ClusterHandle {
    /// Runs a request that needs a majority of `group`.
    ///
    /// # Errors
    /// That majority is gone. The request is dropped, so the outcome of a change is unknown.
    pub async fn while_majority<T>(&self, group: ShardId, mut request: BoxFuture<'_, T>) -> Result<T, NoMajority> {
        let is_repeat = self.liveness().gave_up_at.read().is_some_and(|at| self.clock().monotonic().saturating_sub(at) < CHECK_INTERVAL);
        let mut failed_checks = if is_repeat { CHECKS } else { 0 };
        loop {
            let wait = if failed_checks == CHECKS { REPEAT_WAIT } else { CHECK_INTERVAL };
            if let Ok(result) = tokio::time::timeout(wait, &mut request).await {
                return Ok(result);
            }
            match self.silent_majority(group, GIVE_UP_AFTER) {
                Some(lost) if failed_checks + 1 >= CHECKS => {
                    *self.liveness().gave_up_at.write() = Some(self.clock().monotonic());
                    return Err(lost);
                }
                Some(_) => failed_checks += 1,
                None => failed_checks = 0,
            }
        }
    }

    /// Returns the voters of `group` that do not answer, if the others are no majority.
    #[must_use]
    pub fn missing_majority(&self, group: ShardId) -> Option<NoMajority> {
        self.silent_majority(group, MISSING_AFTER)
    }

    /// As [`Self::missing_majority`], for voters that are unavailable for any cause. O(replicas of the cluster).
    #[must_use]
    pub fn unavailable_majority(&self, group: ShardId) -> Option<NoMajority> {
        let meta = self.meta().get();
        let overview = Overview::of(self, &meta);
        let is_unavailable = |store| meta.replica_on(group, store).is_none_or(|replica| overview.cause(&replica).is_some());
        NoMajority::among(&meta, meta.record(group)?.voting_stores(), is_unavailable)
    }

    /// Returns the missing nodes if this one reaches no majority of those that vote in any group. O(replicas of the cluster).
    #[must_use]
    pub fn isolation(&self) -> Option<NoMajority> {
        let meta = self.meta().get();
        NoMajority::among(&meta, meta.voting_stores(), |store| self.is_silent_for(store, MISSING_AFTER))
    }

    /// Returns the [faulty nodes](Self::faulty_nodes) to show to operators.
    ///
    /// The nodes of a minority act as impaired ones, because the others may be working without them. They cannot know that, so they
    /// report the missing nodes and not themselves.
    #[must_use]
    pub fn nodes_at_fault(&self) -> BTreeMap<StoreId, Impairment> {
        let mut faulty = self.faulty_nodes();
        if !faulty.is_empty() && self.isolation().is_some() {
            faulty.retain(|_, impairment| !matches!(impairment.cause, Cause::Network(peer) if self.is_silent_for(peer, MISSING_AFTER)));
        }
        faulty
    }

    fn silent_majority(&self, group: ShardId, silence: Duration) -> Option<NoMajority> {
        // A node that has just started has not heard from any other yet.
        if self.clock().monotonic() < silence {
            return None;
        }
        let meta = self.meta().get();
        NoMajority::among(&meta, meta.record(group)?.voting_stores(), |store| self.is_silent_for(store, silence))
    }
}
