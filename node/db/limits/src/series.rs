//! Brings the limits of active series to the shards (`invariants.md` C9): the leader of the meta group asks the shards' leaders what they use, splits
//! each limit by it, and they propose their shares as entries of the shards' own logs.
//!
//! Everything follows from the limits and from what the shards hold, so that whoever leads next goes on from there.

use super::shares::{Use, next};
use crate::LimitsHandle;
use crate::memory::{self, Reports};
use cluster::peers::{header, request};
use futures::future::{BoxFuture, join_all};
use meta::service::LabelSetLimit;
use meta::state::{MetaState, WorkspaceRecord};
use model::{Matcher, ShardId, Timestamp};
use proto::node::{BudgetsReply, BudgetsRequest, ShardBudgets, ShardUse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage::shard::desk::{ACTIVE_MS, MOVING_MS, first_version};
use tsdb::entry::{Budget, Budgets, LabelSetBudget};
use tsdb::shard::{BudgetUse, HOT_METRICS_MAX};

const ROUND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long before that they may have room there: budgets take a moment to arrive.
pub(crate) const AHEAD_MS: i64 = 60_000;

/// What a shard told of itself.
#[derive(Clone, Debug, Default)]
pub struct Told {
    /// What it uses, and the budgets in force.
    pub used: BudgetUse,
    /// Its active series by their shard in the newest generation, while that begins.
    pub leaving: BTreeMap<u64, u64>,
    /// Series in `used` that the newest generation puts on other shards.
    pub departing: u64,
    /// Series that the newest generation puts here and that are not in `used` yet.
    pub awaited: u64,
    /// Budgets that it was given since: by now it has them, or still those before.
    pub given: Option<Budgets>,
}

/// The budgets that the shards of a workspace should have next; none where they are in force. Those under way stay as they were given: what a
/// shard may have taken over is not given to another one.
#[must_use]
pub fn plan(workspace: &WorkspaceRecord, told: &BTreeMap<u64, Told>, now_ms: Timestamp) -> BTreeMap<u64, Budgets> {
    let generations = workspace.generations.iter().chain(workspace.next_generation());
    let ended = workspace.generations.iter().skip(1).take_while(|next| next.from_ms <= now_ms).count();
    let taking: Vec<_> = generations.skip(ended).collect();
    let ids: BTreeSet<u64> = taking.iter().flat_map(|generation| generation.shards.iter().copied()).collect();
    // What a shard uses that never told is not known: until it does, none gets more.
    if ids.is_empty() || !ids.iter().all(|shard| told.contains_key(shard)) {
        return BTreeMap::new();
    }
    let from_ms = taking.last().map_or(i64::MIN, |newest| newest.from_ms);
    // Series also come from shards that take no more samples.
    let previous = workspace.generations.iter().rfind(|generation| generation.from_ms < from_ms).map_or(&[][..], |found| &found.shards);
    let sent = |from: &u64, to: &u64| told.get(from).and_then(|told| told.leaving.get(to)).copied().unwrap_or(0);
    let has_begun = now_ms >= from_ms;
    let member = |id: &u64| {
        let coming = previous.iter().map(|from| sent(from, id)).sum();
        let Told { used, departing, awaited, given, .. } = &told[id];
        let series = if has_begun { used.series.saturating_sub(*departing) + awaited } else { used.series };
        Member { id: *id, used, series, given: given.as_ref(), coming, is_receiving: coming > sent(id, id) }
    };
    let is_moving = (from_ms.saturating_sub(AHEAD_MS)..from_ms.saturating_add(MOVING_MS)).contains(&now_ms);
    let version_min =
        taking.last().filter(|_| has_begun && workspace.quotas.max_series.is_some()).map_or(0, |newest| first_version(newest));
    Planner { has_begun, is_moving, version_min, shards: ids.iter().map(member).collect() }.budgets(workspace)
}

/// A shard that takes samples, or soon will.
struct Member<'t> {
    id: u64,
    used: &'t BudgetUse,
    /// Its active series. Once the newest generation has begun, these are the ones that it assigns here, arrived or not.
    series: u64,
    /// Budgets under way.
    given: Option<&'t Budgets>,
    /// The series of the previous generation that the newest one assigns to it, including those that stay.
    coming: u64,
    /// Whether some of them are on other shards.
    is_receiving: bool,
}

impl Member<'_> {
    /// The most that `of` its budgets, in force or under way, lets it have; none if it may have all it wants.
    fn share(&self, of: impl Fn(&Budgets) -> Option<u64>) -> Option<u64> {
        let in_force = of(&self.used.budgets)?;
        self.given.map_or(Some(in_force), |given| of(given).map(|share| share.max(in_force)))
    }
}

struct Planner<'t> {
    shards: Vec<Member<'t>>,
    has_begun: bool,
    is_moving: bool,
    /// Budgets of a lower version are replaced even by equal ones, because new series wait for that.
    version_min: u64,
}

impl Planner<'_> {
    fn budgets(&self, workspace: &WorkspaceRecord) -> BTreeMap<u64, Budgets> {
        let quotas = &workspace.quotas;
        let count = self.shards.len();
        let series = quotas.max_series.map(|limit| {
            let uses = self.shards.iter().map(|shard| {
                let share = shard.share(|budgets| budgets.series.map(|budget| budget.share));
                Use { active: shard.series, share, coming: shard.coming }
            });
            let shares = self.shares(limit, &uses.collect::<Vec<_>>(), self.has_begun);
            shares.into_iter().map(|share| Budget { limit, share }).collect::<Vec<_>>()
        });
        let metric = quotas.max_series_per_metric.map(|limit| Budget { limit, share: (limit / count as u64).max(1) });
        let metrics = metric.map_or_else(|| vec![BTreeMap::new(); count], |all| self.hot_metrics(all));
        let sets = self.label_sets(&workspace.service.label_set_limits);
        let mut changed = BTreeMap::new();
        for (at, ((shard, metrics), label_sets)) in self.shards.iter().zip(metrics).zip(sets).enumerate() {
            if let Some(given) = shard.given {
                changed.insert(shard.id, given.clone());
                continue;
            }
            let known = &shard.used.budgets;
            let series = series.as_ref().map(|shares| shares[at]);
            let metric = metric.map(|all| if self.receives(at) { Budget { share: all.limit, ..all } } else { all });
            let budgets = Budgets { version: known.version, active_ms: ACTIVE_MS, series, metric, metrics, label_sets };
            if budgets != *known || known.version < self.version_min {
                changed.insert(shard.id, Budgets { version: self.version_min.max(known.version + 1), ..budgets });
            }
        }
        changed
    }

    /// Shares of the metrics that need another one than `all` have. At first they get just that, so that every shard tells how much it has.
    fn hot_metrics(&self, all: Budget) -> Vec<BTreeMap<u32, u64>> {
        let hot: BTreeSet<u32> = self.shards.iter().flat_map(|shard| shard.used.metrics.keys().copied()).collect();
        let mut shares = vec![BTreeMap::new(); self.shards.len()];
        for metric in hot {
            let of = |budgets: &Budgets| budgets.metrics.get(&metric).copied().or(budgets.metric.map(|all| all.share));
            let active = |shard: &Member<'_>| shard.used.metrics.get(&metric).copied().unwrap_or(0);
            let is_known = self.shards.iter().all(|shard| shard.used.budgets.metrics.contains_key(&metric));
            // Half of what all have is enough everywhere.
            let is_cold = is_known && self.shards.iter().all(|shard| active(shard).saturating_mul(2) < all.share);
            if is_cold || shares[0].len() >= HOT_METRICS_MAX {
                continue;
            }
            let uses = self.shards.iter().map(|shard| Use { active: active(shard), share: shard.share(of).or(Some(all.share)), coming: 0 });
            let uses: Vec<Use> = uses.collect();
            let follow = match is_known {
                true => self.split(all.limit, &uses),
                false => uses.iter().map(|of| of.share.unwrap_or(all.share)).collect(),
            };
            for (shares, share) in shares.iter_mut().zip(follow) {
                shares.insert(metric, share);
            }
        }
        shares
    }

    fn label_sets(&self, limits: &[LabelSetLimit]) -> Vec<Vec<LabelSetBudget>> {
        let mut budgets = vec![Vec::with_capacity(limits.len()); self.shards.len()];
        for (at, limit) in limits.iter().enumerate() {
            let matchers: Vec<Matcher> = limit.label_set.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
            let shares = limit.enforced().map(|limit| {
                let uses = self.shards.iter().map(|shard| {
                    let of = |budgets: &Budgets| budgets.label_sets.get(at).filter(|set| set.matchers == matchers).map(|set| set.budget);
                    let active = of(&shard.used.budgets).and(shard.used.label_sets.get(at)).copied().unwrap_or(0);
                    Use { active, share: shard.share(|budgets| of(budgets).flatten().map(|budget| budget.share)), coming: 0 }
                });
                self.split(limit, &uses.collect::<Vec<_>>())
            });
            for (shard, budgets) in budgets.iter_mut().enumerate() {
                let budget = limit.max_series.zip(shares.as_ref()).map(|(limit, shares)| Budget { limit, share: shares[shard] });
                budgets.push(LabelSetBudget { matchers: matchers.clone(), budget });
            }
        }
        budgets
    }

    /// The shares that should follow. One series each, even where the limit is less than the number of shards: a share of none would never be
    /// asked for more.
    fn shares(&self, limit: u64, uses: &[Use], has_begun: bool) -> Vec<u64> {
        let least = u64::from(limit < self.shards.len() as u64);
        next(limit, uses, has_begun).into_iter().map(|share| share.max(least)).collect()
    }

    /// Shares of a limit of which it is not known how much of it moves: while series do, the shards that they come to may have all of it.
    fn split(&self, limit: u64, uses: &[Use]) -> Vec<u64> {
        let shares = self.shares(limit, uses, true);
        shares.into_iter().enumerate().map(|(at, share)| if self.receives(at) { limit } else { share }).collect()
    }

    fn receives(&self, at: usize) -> bool {
        self.is_moving && self.shards[at].is_receiving
    }
}

/// Watches over the limits of series while this node leads the meta group, until dropped.
pub fn run(node: Arc<LimitsHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = base::ticks::interval(ROUND);
        let mut watch = Watch::default();
        loop {
            rounds.tick().await;
            let meta = node.cluster().meta().get();
            let leads = node.cluster().leads_meta_group();
            match node.cluster().time().now() {
                Ok(now_ms) if leads => watch.round(&node, &meta, now_ms).await,
                _ => watch = Watch::default(),
            }
        }
    })
}

/// What the leader of the meta group knows of the limits of series.
#[derive(Default)]
struct Watch {
    /// Workspaces without limits are asked once by each leader, and then as long as their shards have any.
    settled: BTreeSet<String>,
    /// Budgets that are to be brought to shards, by workspace and shard.
    wanted: BTreeMap<String, BTreeMap<u64, Budgets>>,
    told: BTreeMap<u64, Told>,
    /// The memory that followers have for new series.
    rooms: Reports,
}

impl Watch {
    async fn round(&mut self, node: &Arc<LimitsHandle>, meta: &MetaState, now_ms: Timestamp) {
        let is_watched = |workspace: &&WorkspaceRecord| {
            is_limited(workspace) || memory::is_resharding(workspace, now_ms) || !self.settled.contains(&workspace.id)
        };
        let watched: Vec<&WorkspaceRecord> = meta.workspaces.values().filter(is_watched).collect();
        self.told.retain(|shard, _| meta.shards.contains_key(shard));
        self.settled.retain(|id| meta.workspaces.contains_key(id));
        self.wanted.retain(|id, _| meta.workspaces.contains_key(id));
        let wanted = std::mem::take(&mut self.wanted).into_values().flatten();
        let request = BudgetsRequest {
            header: Some(header(&node.cluster().cluster_id(), node.cluster().store_id().0, TIMEOUT)),
            workspaces: watched.iter().map(|workspace| workspace.id.clone()).collect(),
            wanted: wanted
                .map(|(shard, new)| ShardBudgets { shard, version: new.version, entry: tsdb::entry::set_budgets(&new) })
                .collect(),
            rooms: self.rooms.least(),
            moving: memory::moving(meta, &self.told, now_ms),
        };
        for (store, reply) in exchange(node, meta, request).await {
            self.rooms.record(store, reply.rooms);
            reply.shards.into_iter().filter_map(decode).for_each(|(shard, told)| note(&mut self.told, shard, told));
        }
        watched.iter().for_each(|workspace| self.plan(workspace, now_ms));
    }

    fn plan(&mut self, workspace: &WorkspaceRecord, now_ms: Timestamp) {
        let planned = plan(workspace, &self.told, now_ms);
        let have_told = workspace.current_shards().iter().all(|shard| self.told.contains_key(shard));
        if planned.is_empty() && have_told && !is_limited(workspace) {
            self.settled.insert(workspace.id.clone());
        } else {
            self.settled.remove(&workspace.id);
            for (shard, budgets) in &planned {
                if let Some(told) = self.told.get_mut(shard) {
                    told.given = Some(budgets.clone());
                }
            }
            self.wanted.insert(workspace.id.clone(), planned);
        }
    }
}

pub(crate) fn is_limited(workspace: &WorkspaceRecord) -> bool {
    let WorkspaceRecord { quotas, service, .. } = workspace;
    quotas.max_series.is_some() || quotas.max_series_per_metric.is_some() || !service.label_set_limits.is_empty()
}

/// Keeps what a shard told, unless it is from before what is known: a replica that led may not know yet that another one does.
fn note(known: &mut BTreeMap<u64, Told>, shard: u64, told: Told) {
    let known = known.entry(shard).or_default();
    if told.used.budgets.version >= known.used.budgets.version {
        let given = known.given.take().filter(|given| given.version > told.used.budgets.version);
        *known = Told { given, ..told };
    }
}

/// Sends one request to every reachable node, this one included, and returns the replies by store. Each node gets the new budgets of its own
/// replicas only.
async fn exchange(node: &Arc<LimitsHandle>, meta: &MetaState, mut common: BudgetsRequest) -> Vec<(u64, BudgetsReply)> {
    let wanted = std::mem::take(&mut common.wanted);
    let request_for = |store: u64| {
        let has_replica = |shard| meta.shards.get(&shard).is_some_and(|shard| shard.replicas.iter().any(|replica| replica.store == store));
        BudgetsRequest { wanted: wanted.iter().filter(|budgets| has_replica(budgets.shard)).cloned().collect(), ..common.clone() }
    };
    let remote =
        node.cluster().others().into_iter().filter(|(store, _)| node.cluster().health().is_reachable(*store)).map(|(store, address)| {
            let message = request(request_for(store.0), TIMEOUT);
            async move { Some((store.0, node.cluster().peers().client(&address).ok()?.budgets(message).await.ok()?.into_inner())) }
        });
    let own = request_for(node.cluster().store_id().0);
    let (remote, local) = futures::join!(join_all(remote), serve(node, &own));
    remote.into_iter().flatten().chain([(node.cluster().store_id().0, local)]).collect()
}

fn decode(of: ShardUse) -> Option<(u64, Told)> {
    let used = BudgetUse::decode(&of.used).inspect_err(|error| tracing::error!(shard = of.shard, %error, "use of budgets")).ok()?;
    let leaving = of.leaving.into_iter().map(|leaving| (leaving.to_shard, leaving.series)).collect();
    Some((of.shard, Told { used, leaving, departing: of.departing, awaited: of.awaited, given: None }))
}

/// Takes over what the shards led here should have, and tells what they use.
pub async fn serve(node: &Arc<LimitsHandle>, request: &BudgetsRequest) -> BudgetsReply {
    memory::accept(node, request);
    for ShardBudgets { shard, version, entry } in &request.wanted {
        if let Some(local) = node.storage().shards().get(ShardId(*shard)) {
            local.desk.want(*version, entry.clone());
        }
    }
    let mut shards = Vec::new();
    let asked = request.workspaces.iter().filter_map(|id| node.cluster().meta().workspace(id)).flat_map(|workspace| {
        let pending = workspace.record.pending.iter().flat_map(|pending| pending.generation.shards.iter().copied());
        pending.chain(workspace.record.all_shards()).collect::<BTreeSet<u64>>()
    });
    let led: Vec<_> =
        asked.filter_map(|shard| node.storage().shards().get(ShardId(shard))).filter(|local| local.group.is_leader()).collect();
    for local in led {
        // Read before the use: series that are subtracted twice still count as coming, but no series may count twice.
        let is_outdated = local.shard.counts_by_older_generation();
        let Some(used) = local.shard.budget_use() else { continue };
        let awaited = local.moving_series(node.cluster().time().latest()).saturating_sub(local.shard.arrived_series());
        let leaving = local.desk.leaving(&local.shard, node.cluster().clock().monotonic()).await;
        let departing = leaving.iter().filter(|to| is_outdated && to.to_shard != local.id.0).map(|to| to.series).sum();
        shards.push(ShardUse { shard: local.id.0, used: used.encode().into(), leaving, departing, awaited });
    }
    BudgetsReply { shards, rooms: memory::follower_rooms(node) }
}

#[cfg(test)]
mod tests;
