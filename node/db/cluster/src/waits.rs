//! Waits that end when the [health](crate::health) of a node says that they are in vain.

use crate::ClusterHandle;
use crate::health::NoMajority;
use futures::future::BoxFuture;
use model::{ShardId, StoreId};
use std::time::Duration;

/// How often a wait for one node checks on it.
const NODE_CHECK: Duration = Duration::from_millis(200);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The checks in a row that end a request. They span a round of pings, because every node seems to be gone after a pause of this process.
const CHECKS: u32 = 4;
/// The only wait of a request that directly follows one that has given up. A full query queue must drain within seconds.
const REPEAT_WAIT: Duration = Duration::from_millis(25);

impl ClusterHandle {
    /// Runs a request that needs a majority of `group`. It waits for a new leader, but not for nodes that are gone.
    ///
    /// # Errors
    /// That majority is gone. The request is dropped, so the outcome of a change is unknown.
    pub async fn while_majority<T>(&self, group: ShardId, mut request: BoxFuture<'_, T>) -> Result<T, NoMajority> {
        let is_repeat = self.gave_up_at().lock().is_some_and(|at| self.clock().monotonic().saturating_sub(at) < CHECK_INTERVAL);
        let mut failed_checks = if is_repeat { CHECKS } else { 0 };
        loop {
            let wait = if failed_checks == CHECKS { REPEAT_WAIT } else { CHECK_INTERVAL };
            if let Ok(result) = tokio::time::timeout(wait, &mut request).await {
                return Ok(result);
            }
            match self.health().lost_majority(group) {
                Some(lost) if failed_checks + 1 >= CHECKS => {
                    *self.gave_up_at().lock() = Some(self.clock().monotonic());
                    return Err(lost);
                }
                Some(_) => failed_checks += 1,
                None => failed_checks = 0,
            }
        }
    }

    /// Waits for the answer of a store, which may be this one. Returns `None` if the store stops answering pings, or is impaired and slow
    /// to answer.
    pub fn while_heard<T>(&self, store: StoreId, answer: impl Future<Output = T>) -> impl Future<Output = Option<T>> {
        until(answer, move |waited| self.health().is_unresponsive(store, waited))
    }

    /// Waits for `work` that reads this node's disk. Returns `None` once a read hangs and other nodes can answer instead.
    pub fn while_disk_reads<T>(&self, work: impl Future<Output = T>) -> impl Future<Output = Option<T>> {
        until(work, move |_| self.health().is_impaired() && !self.health().report().read.is_zero())
    }
}

async fn until<T>(work: impl Future<Output = T>, is_in_vain: impl Fn(Duration) -> bool) -> Option<T> {
    let mut work = std::pin::pin!(work);
    let mut waited = Duration::ZERO;
    loop {
        if let Ok(done) = tokio::time::timeout(NODE_CHECK, &mut work).await {
            return Some(done);
        }
        waited += NODE_CHECK;
        if is_in_vain(waited) {
            return None;
        }
    }
}
