//! Drains and moves that an operator cancels, and the copies that must remain meanwhile (I29).

use super::membership::{DECIDED_MAX, MOVE_MAX, Move, POLL, drain};
use super::{Attempt, Fault, Heal, Injected, Lasts, Nemesis, NotInjected};
use crate::check::Breach;
use crate::client::admin::{Asked, Shard};
use crate::util::dice::Dice;
use reqwest::Method;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a drain runs before it is cancelled.
const DRAIN_TIME: Duration = Duration::from_secs(12);
/// The longest delay between a move and its cancellation.
const CANCEL_DELAY_MS: u64 = 300;
const COPIES_MIN: usize = 2;

impl Nemesis {
    /// Drains a node, which is killed first for [`Fault::DrainDead`], and cancels the drain.
    pub(super) async fn drain_and_cancel(self: &Arc<Self>, fault: Fault, node: usize) -> Attempt {
        let fragile = self.take_fragile().await?;
        let taken = self.take(node).await?;
        let (Some(store), Some(before)) = (self.store_of(node).await, self.shared.client.shards().await) else {
            return Err(NotInjected::NotNow);
        };
        let nemesis = Arc::clone(self);
        let heal: Heal = Box::pin(async move {
            if fault == Fault::DrainDead {
                nemesis.disturb(node, "killed");
                nemesis.cluster.kill(node).await;
            }
            if nemesis.insist(&drain(store)).await == Asked::Done {
                nemesis.watch_drain(fault, store, &before).await;
            }
            nemesis.start(node).await;
            nemesis.stays(store).await;
            nemesis.join(node, taken).await;
            nemesis.until_whole(fault, None, fragile).await;
            Ok(())
        });
        Ok(Injected { hit: vec![node], detail: json!({ "store": store }), lasts: Lasts::Procedure, heal })
    }

    async fn watch_drain(&self, fault: Fault, store: u64, before: &[Shard]) {
        let end = Instant::now() + DRAIN_TIME;
        for node in (0..self.cluster.specs().len()).cycle().take_while(|_| Instant::now() < end) {
            self.check_copies(fault, before, Some(store)).await;
            if let Ok(status) = self.shared.client.status(node).await
                && status.hides_reduced_redundancy()
            {
                let text = || format!("{fault:?}: node-{} does not report the reduced redundancy: {status:?}", node + 1);
                self.shared.findings.note(Breach::Copies, u64::MAX, fault as i64, text);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Begins a move, cancels it, and waits until the change has ended either way.
    pub(super) async fn move_and_cancel(self: &Arc<Self>, dice: &mut Dice) -> Attempt {
        let Move { shard, from, to } = self.begin_move(dice, |_| true).await?;
        let (nemesis, delay) = (Arc::clone(self), Duration::from_millis(dice.below(CANCEL_DELAY_MS)));
        let detail = json!({"shard": shard.id, "from": from, "to": to});
        let heal: Heal = Box::pin(async move {
            tokio::time::sleep(delay).await;
            let cancel = format!("/cluster/operators/{}/cancel", shard.id);
            let answer = nemesis.insist(&cancel).await;
            let has_ended = |now: Shard| now.id == shard.id && now.version > shard.version && !now.is_changing;
            nemesis.see_shard(Fault::CancelMove, MOVE_MAX, has_ended).await;
            nemesis.check_copies(Fault::CancelMove, std::slice::from_ref(&shard), None).await;
            // The cluster leaves the shard alone for longer than a run, unless it is moved again.
            let deadline = Instant::now() + MOVE_MAX;
            let mut dice = Dice::new(shard.id, shard.version);
            let is_own = |other: &Shard| other.id == shard.id;
            while answer == Asked::Done && Instant::now() < deadline && nemesis.begin_move(&mut dice, is_own).await.is_err() {
                tokio::time::sleep(POLL).await;
            }
            Ok(())
        });
        Ok(Injected { hit: Vec::new(), detail, lasts: Lasts::Procedure, heal })
    }

    /// Posts to `path` until a node accepts or refuses the request.
    pub(super) async fn insist(&self, path: &str) -> Asked {
        let deadline = Instant::now() + DECIDED_MAX;
        loop {
            let answer = self.shared.client.ask(Method::POST, path, None).await;
            if answer != Asked::Unanswered || Instant::now() >= deadline {
                return answer;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn check_copies(&self, fault: Fault, before: &[Shard], drained: Option<u64>) {
        let Some(now) = self.shared.client.shards().await else { return };
        self.log.lock().copy_checks += 1;
        for shard in short_of_copies(before, &now, drained) {
            let text = || format!("{fault:?}: group {} has replicas only on the stores {:?}", shard.id, shard.stores);
            self.shared.findings.note(Breach::Copies, shard.id, fault as i64, text);
        }
    }
}

/// The groups that had two copies outside the drained store and now have fewer.
fn short_of_copies<'a>(before: &[Shard], now: &'a [Shard], drained: Option<u64>) -> Vec<&'a Shard> {
    let has_enough = |shard: &Shard| shard.stores.iter().filter(|store| Some(**store) != drained).count() >= COPIES_MIN;
    // A node that lags can show an earlier version.
    let had_enough = |shard: &Shard| before.iter().any(|old| old.id == shard.id && old.version <= shard.version && has_enough(old));
    now.iter().filter(|shard| !has_enough(shard) && had_enough(shard)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i29_a_drain_that_removes_one_of_the_other_copies_is_found() {
        let shard = |version, stores: &[u64]| {
            [Shard { id: 5, version, stores: stores.to_vec(), voters: stores.to_vec(), leader: None, is_changing: false }]
        };
        let is_found = |now: [Shard; 1]| !short_of_copies(&shard(4, &[1, 2, 3]), &now, Some(3)).is_empty();
        assert!(!is_found(shard(4, &[1, 2, 3])) && !is_found(shard(5, &[1, 2])) && !is_found(shard(6, &[1, 2, 4])));
        assert!(is_found(shard(5, &[1])) && is_found(shard(5, &[1, 3])));
        assert!(!is_found(shard(1, &[1])), "the view of a node that lags");
    }
}
