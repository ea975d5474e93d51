//! Faults of membership: who is in the cluster, who holds and leads what.

use super::{Attempt, Fault, Heal, Injected, Lasts, Nemesis, NotInjected, Target};
use crate::client::admin::{Asked, Shard};
use crate::util::dice::Dice;
use reqwest::Method;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

pub(super) const POLL: Duration = Duration::from_millis(300);
const DRAIN_MAX: Duration = Duration::from_secs(60);
/// How long a store is asked to go, or to stay, until its cluster shows which.
pub(super) const DECIDED_MAX: Duration = Duration::from_secs(20);
/// How long a removal may take to show before it is asked for again.
const REMOVED_MAX: Duration = Duration::from_secs(2);
pub(super) const MOVE_MAX: Duration = Duration::from_secs(30);
const LEAD_MAX: Duration = Duration::from_secs(15);
const REPLACE_MAX: Duration = Duration::from_secs(60);
const WHOLE_MAX: Duration = Duration::from_secs(90);
const SHARDS_MAX: u64 = 8;

/// A move that the cluster has accepted.
pub(super) struct Move {
    /// The shard before the move.
    pub(super) shard: Shard,
    pub(super) from: u64,
    pub(super) to: u64,
}

impl Nemesis {
    pub(super) async fn inject_membership(self: &Arc<Self>, fault: Fault, dice: &mut Dice, target: &Target) -> Attempt {
        match fault {
            Fault::DrainRejoin | Fault::Replace => self.exchange(fault, self.whose_data(target.node)).await,
            Fault::DrainCancel | Fault::DrainDead => self.drain_and_cancel(fault, self.whose_data(target.node)).await,
            Fault::CancelMove => self.move_and_cancel(dice).await,
            Fault::MoveReplica => self.move_replica(dice).await,
            Fault::MoveLeader => self.move_leader(dice).await,
            _ => self.scale(dice).await,
        }
    }

    /// The node's machine stays, its store goes: drained and removed, or dead and replaced.
    async fn exchange(self: &Arc<Self>, fault: Fault, node: usize) -> Attempt {
        let fragile = self.take_fragile().await?;
        let taken = self.take(node).await?;
        let Some(store) = self.store_of(node).await else { return Err(NotInjected::NotNow) };
        let drains = fault == Fault::DrainRejoin;
        // One whose answer was lost may have begun.
        if drains && matches!(self.shared.client.ask(Method::POST, &drain(store), None).await, Asked::Refused(..)) {
            return Err(NotInjected::NotNow);
        }
        let nemesis = Arc::clone(self);
        let heal: Heal = Box::pin(async move {
            if drains {
                if !nemesis.drained(store).await && nemesis.stays(store).await {
                    return Ok(());
                }
                nemesis.disturb(node, "stopped");
                nemesis.cluster.stop(node).await;
            } else {
                nemesis.disturb(node, "killed");
                nemesis.cluster.kill(node).await;
                nemesis.wait_store(REPLACE_MAX, |replicas| replicas.is_none_or(|n| n == 0), store).await;
            }
            let emptied = nemesis.cluster.empty_data(node);
            nemesis.start(node).await;
            nemesis.join(node, taken).await;
            nemesis.until_whole(fault, Some(store), fragile).await;
            emptied
        });
        Ok(Injected { hit: vec![node], detail: json!({ "store": store }), lasts: Lasts::Procedure, heal })
    }

    /// Waits until a draining store holds nothing, and removes it; false if that did not come about.
    async fn drained(&self, store: u64) -> bool {
        if !self.wait_store(DRAIN_MAX, |replicas| replicas == Some(0), store).await {
            return false;
        }
        let deadline = Instant::now() + DECIDED_MAX;
        while Instant::now() < deadline {
            // An answer may be lost, and then the next one says that there is no such store.
            self.shared.client.ask(Method::DELETE, &format!("/cluster/nodes/{store}"), None).await;
            if self.wait_store(REMOVED_MAX, |replicas| replicas.is_none(), store).await {
                return true;
            }
        }
        false
    }

    /// Lets a store stay that was to go; false if it has gone after all.
    pub(super) async fn stays(&self, store: u64) -> bool {
        !matches!(self.insist(&format!("{}?cancel=true", drain(store))).await, Asked::Refused(404, _))
    }

    /// Waits until a store holds as many replicas as `wanted`; none if the cluster no longer knows it.
    async fn wait_store(&self, patience: Duration, wanted: impl Fn(Option<u64>) -> bool, store: u64) -> bool {
        let deadline = Instant::now() + patience;
        while Instant::now() < deadline {
            // A node that has just started knows no store yet.
            if let Some(stores) = self.shared.client.stores().await.filter(|stores| !stores.is_empty())
                && wanted(stores.iter().find(|s| s.id == store).map(|s| s.replicas))
            {
                return true;
            }
            tokio::time::sleep(POLL).await;
        }
        false
    }

    /// Waits until some shard is as it should be after a fault, which completes that.
    pub(super) async fn see_shard(&self, fault: Fault, patience: Duration, is_wanted: impl Fn(Shard) -> bool) {
        let deadline = Instant::now() + patience;
        while Instant::now() < deadline {
            if self.shared.client.shards().await.unwrap_or_default().into_iter().any(&is_wanted) {
                self.complete(fault);
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// The id of the store that a node runs with.
    pub(super) async fn store_of(&self, node: usize) -> Option<u64> {
        let (code, answer) = self.shared.client.call(node, Method::GET, "/cluster/status", None).await.ok()?;
        (code == 200).then(|| answer["data"]["node"].as_u64())?
    }

    /// Waits until the cluster holds everything as often as it should, without the store that was lost; gives back the right to destroy
    /// another. If that takes too long nothing is destroyed any more in this run: the cluster may be one loss away from the data's end.
    pub(super) async fn until_whole(&self, fault: Fault, lost: Option<u64>, fragile: OwnedSemaphorePermit) {
        let deadline = Instant::now() + WHOLE_MAX;
        while Instant::now() < deadline {
            if self.is_whole(lost).await {
                self.complete(fault);
                return;
            }
            tokio::time::sleep(POLL).await;
        }
        fragile.forget();
    }

    async fn is_whole(&self, lost: Option<u64>) -> bool {
        let Some(stores) = self.shared.client.stores().await else { return false };
        // A store that is still at its node was not lost, whatever happened to its files.
        let mut at_home = Vec::new();
        for node in 0..self.cluster.specs().len() {
            let Some(store) = self.store_of(node).await else { return false };
            at_home.push(store);
        }
        let gone = lost.is_none_or(|lost| at_home.contains(&lost) || stores.iter().all(|s| s.id != lost || s.replicas == 0));
        let joined = at_home.iter().all(|id| stores.iter().any(|s| s.id == *id));
        let Ok(status) = self.shared.client.status(0).await else { return false };
        gone && joined && status.is_settled()
    }

    /// Begins to move a replica of one of the shards that are `is_wanted`.
    pub(super) async fn begin_move(&self, dice: &mut Dice, is_wanted: impl Fn(&Shard) -> bool) -> Result<Move, NotInjected> {
        let (Some(shards), Some(stores)) = (self.shared.client.shards().await, self.shared.client.stores().await) else {
            return Err(NotInjected::NotNow);
        };
        let movable: Vec<_> = shards.iter().filter(|s| is_wanted(s) && s.voters.len() < stores.len()).collect();
        if movable.is_empty() {
            return Err(NotInjected::NotNow);
        }
        let shard = movable[dice.index(movable.len())];
        let from = shard.voters[dice.index(shard.voters.len())];
        let free: Vec<u64> = stores.iter().filter(|s| s.state == "up" && !shard.voters.contains(&s.id)).map(|s| s.id).collect();
        let Some(to) = free.get(dice.index(free.len())).copied() else { return Err(NotInjected::NotNow) };
        let path = format!("/cluster/shards/{}/move?from={from}&to={to}", shard.id);
        if self.shared.client.ask(Method::POST, &path, None).await != Asked::Done {
            return Err(NotInjected::NotNow);
        }
        Ok(Move { shard: shard.clone(), from, to })
    }

    async fn move_replica(self: &Arc<Self>, dice: &mut Dice) -> Attempt {
        let Move { shard, from, to } = self.begin_move(dice, |_| true).await?;
        let (nemesis, id) = (Arc::clone(self), shard.id);
        let heal: Heal = Box::pin(async move {
            let is_moved = |shard: Shard| shard.id == id && shard.voters.contains(&to) && !shard.voters.contains(&from);
            nemesis.see_shard(Fault::MoveReplica, MOVE_MAX, is_moved).await;
            Ok(())
        });
        Ok(Injected { hit: Vec::new(), detail: json!({"shard": id, "from": from, "to": to}), lasts: Lasts::Procedure, heal })
    }

    async fn move_leader(self: &Arc<Self>, dice: &mut Dice) -> Attempt {
        let shards = self.shared.client.shards().await.unwrap_or_default();
        let movable: Vec<_> = shards.iter().filter(|s| s.id != 0 && s.voters.len() > 1).collect();
        if movable.is_empty() {
            return Err(NotInjected::NotNow);
        }
        let shard = movable[dice.index(movable.len())];
        let others: Vec<u64> = shard.voters.iter().copied().filter(|v| Some(*v) != shard.leader).collect();
        let (id, to) = (shard.id, others[dice.index(others.len())]);
        if self.shared.client.ask(Method::POST, &format!("/cluster/shards/{id}/leader?to={to}"), None).await != Asked::Done {
            return Err(NotInjected::NotNow);
        }
        let nemesis = Arc::clone(self);
        let heal: Heal = Box::pin(async move {
            nemesis.see_shard(Fault::MoveLeader, LEAD_MAX, |shard| shard.id == id && shard.leader == Some(to)).await;
            Ok(())
        });
        Ok(Injected { hit: Vec::new(), detail: json!({"shard": id, "to": to}), lasts: Lasts::Procedure, heal })
    }

    /// Asks for another number of shards of the workspace that is written to.
    async fn scale(self: &Arc<Self>, dice: &mut Dice) -> Attempt {
        let shards = dice.between(1, SHARDS_MAX);
        let path = format!("/cluster/workspaces/default/scale?shards={shards}");
        match self.shared.client.ask(Method::POST, &path, None).await {
            Asked::Done => {
                self.complete(Fault::Scale);
                let heal: Heal = Box::pin(std::future::ready(Ok(())));
                Ok(Injected { hit: Vec::new(), detail: json!({ "shards": shards }), lasts: Lasts::Procedure, heal })
            }
            Asked::Refused(404 | 405, _) => Err(NotInjected::Never("the nodes do not offer it".to_string())),
            Asked::Refused(code, text) => {
                self.record(self.shared.history.now_us(), "ScaleRefused", json!({"code": code, "text": text}));
                Err(NotInjected::NotNow)
            }
            Asked::Unanswered => Err(NotInjected::NotNow),
        }
    }
}

pub(super) fn drain(store: u64) -> String {
    format!("/cluster/nodes/{store}/drain")
}
