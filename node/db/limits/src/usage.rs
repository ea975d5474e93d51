//! What workspaces took: exact, since every number but those of [`super::ledger`] is part of the shards' replicated state and is read behind a
//! barrier, whichever replicas lead.

use crate::LimitsHandle;
use cluster::meta_client::{MetaError, newest, propose};
use cluster::peers::{header, request};
use futures::future::join_all;
use meta::state::WorkspaceRecord;
use meta::usage::{Taken, UsageCommand};
use meta::{MetaCommand, MetaResponse};
use proto::node::{HaUnmatchedExample, KnownTaken, ShardTaken, UsageReply, UsageRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage::read::fragment_service::{KnownMap, ready};
use storage::shard::LocalShard;
use tokio::time::Instant;
use tsdb::shard::UnmatchedExample;
use tsdb::verdict::reasons;

/// How long all shards may take to answer.
const BUDGET: Duration = Duration::from_secs(15);
/// How long the shards of one node may take.
const ROUND: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);

/// Why it is not known what a workspace took.
#[derive(Debug, thiserror::Error)]
pub enum UsageError {
    /// There is no such workspace.
    #[error("there is no workspace {0}")]
    NoWorkspace(String),
    /// The meta group does not answer.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// Shards did not answer in time.
    #[error("shards {} are unavailable", .0.iter().map(u64::to_string).collect::<Vec<_>>().join(", "))]
    Shards(Vec<u64>),
}

/// What a workspace took since it was created, and holds now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Samples by what became of them.
    pub taken: Taken,
    /// Samples that retention has left; those that were deleted count as long as their day is kept.
    pub stored: u64,
    /// Active series.
    pub active: u64,
    /// Of each label set that has a limit or is counted, in their order.
    pub label_sets: Vec<u64>,
    /// Series that are dropped because only a standby HA replica sends them. Only the leaders of shards know them.
    pub ha_unmatched_series: u64,
    /// A few of them from each shard.
    pub ha_unmatched_examples: Vec<HaUnmatchedExample>,
}

/// What shards told, by shard.
pub type ByShard = BTreeMap<u64, ShardTaken>;

impl Usage {
    /// Adds up what a workspace's shards and the meta group know of it.
    ///
    /// # Errors
    /// The shards that have not told.
    pub fn sum(workspace: &WorkspaceRecord, shards: &ByShard, edge: Option<&Taken>) -> Result<Self, Vec<u64>> {
        let all = workspace.all_shards();
        let missing: Vec<u64> = all.iter().copied().filter(|shard| !shards.contains_key(shard)).collect();
        if !missing.is_empty() {
            return Err(missing);
        }
        let mut usage = Self { label_sets: vec![0; workspace.service.label_set_limits.len()], ..Self::default() };
        usage.taken.add(&workspace.retired);
        edge.into_iter().for_each(|edge| usage.taken.add(edge));
        for of in all.iter().filter_map(|shard| shards.get(shard)) {
            usage.taken.add(&taken(of));
            usage.stored += of.stored;
            usage.active += of.active;
            usage.ha_unmatched_series += of.ha_unmatched_series;
            usage.ha_unmatched_examples.extend_from_slice(&of.ha_unmatched_examples);
            usage.label_sets.iter_mut().zip(&of.label_sets).for_each(|(sum, series)| *sum += series);
        }
        Ok(usage)
    }
}

/// What a shard took in all its life.
fn taken(of: &ShardTaken) -> Taken {
    let mut taken = Taken { ingested: of.samples, ..Taken::default() };
    reasons().zip(&of.refused).for_each(|(reason, samples)| taken.discard(reason, *samples));
    taken
}

/// What a workspace took, with everything that was acknowledged before the call. Of what nodes refuse and read, that of the last seconds may be
/// missing where other nodes did it.
///
/// # Errors
/// See [`UsageError`].
pub async fn of(node: &Arc<LimitsHandle>, id: &str) -> Result<Usage, UsageError> {
    super::ledger::tell(node).await?;
    let edge = told(node).await?;
    let deadline = Instant::now() + BUDGET;
    newest(node.cluster()).await?;
    let mut shards = ByShard::new();
    loop {
        shards.extend(ask(node, id, &ByShard::new()).await);
        // Looked up anew: a shard that was given up has left what it took in the record.
        let workspace = node.cluster().meta().workspace(id).ok_or_else(|| UsageError::NoWorkspace(id.to_owned()))?;
        match Usage::sum(&workspace.record, &shards, edge.get(id)) {
            Ok(usage) => return Ok(usage),
            Err(missing) if Instant::now() + PAUSE >= deadline => return Err(UsageError::Shards(missing)),
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// What shards that are about to be given up took in all their life.
///
/// # Errors
/// See [`UsageError`]: they must not be given up before it is known.
pub async fn of_retiring(
    node: &Arc<LimitsHandle>,
    workspace: &WorkspaceRecord,
    shards: &BTreeSet<u64>,
) -> Result<Vec<(u64, Taken)>, UsageError> {
    let told = ask(node, &workspace.id, &ByShard::new()).await;
    let missing: Vec<u64> = shards.iter().copied().filter(|shard| !told.contains_key(shard)).collect();
    if !missing.is_empty() {
        return Err(UsageError::Shards(missing));
    }
    Ok(told.iter().filter(|(shard, _)| shards.contains(*shard)).map(|(shard, of)| (*shard, taken(of))).collect())
}

/// What the meta group knows of all workspaces beside its state.
///
/// # Errors
/// See [`MetaError`].
pub async fn told(node: &LimitsHandle) -> Result<BTreeMap<String, Taken>, MetaError> {
    match propose(node.cluster(), MetaCommand::Usage { command: UsageCommand::Read }).await? {
        MetaResponse::Usage { taken } => Ok(taken),
        other => Err(MetaError::Malformed { reason: format!("unexpected response: {other}") }),
    }
}

/// Asks all nodes for the shards that they lead, of one workspace or, without a name, of all. Those that would tell what is `known` are left out:
/// a read barrier is a use, and a shard that nobody uses sleeps.
pub async fn ask(node: &Arc<LimitsHandle>, workspace: &str, known: &ByShard) -> ByShard {
    // Unmatched series expire without an entry in the log.
    let settled = known.values().filter(|told| told.ha_unmatched_series == 0);
    let asked = UsageRequest {
        header: Some(header(&node.cluster().cluster_id(), node.cluster().store_id().0, ROUND)),
        workspace: workspace.to_owned(),
        known: settled.map(|told| KnownTaken { shard: told.shard, applied: told.applied }).collect(),
    };
    let others = node.cluster().others().into_iter().map(|(store, address)| {
        let asked = asked.clone();
        async move {
            let mut client = node.cluster().peers().client(&address).ok()?;
            node.cluster().while_heard(store, client.usage(request(asked, ROUND))).await?.ok().map(tonic::Response::into_inner)
        }
    });
    let (others, own) = futures::join!(join_all(others), serve(node, &asked, ROUND));
    others.into_iter().flatten().chain([own]).flat_map(|reply| reply.shards).map(|of| (of.shard, of)).collect()
}

/// Tells what the shards led here took; those that cannot be read in time are left out.
pub async fn serve(node: &Arc<LimitsHandle>, request: &UsageRequest, left: Duration) -> UsageReply {
    let deadline = Instant::now() + left;
    let known: BTreeMap<u64, u64> = request.known.iter().map(|known| (known.shard, known.applied)).collect();
    let is_asked = |local: &Arc<LocalShard>| {
        let is_meant = request.workspace.is_empty() || request.workspace == local.workspace.as_str();
        is_meant && local.group.is_leader() && known.get(&local.id.0) != Some(&applied(local))
    };
    let told = node.storage().shards().all().into_iter().filter(is_asked).map(|local| async move {
        ready(node.storage(), &local, KnownMap::ANY, deadline).await.ok()?;
        // Looked up first: what is applied in between is told once more the next time.
        let applied = applied(&local);
        let usage = local.shard.usage();
        let unmatched = local.shard.unmatched_series();
        let to_wire = |UnmatchedExample { series, cluster, replica, elected }| HaUnmatchedExample { series, cluster, replica, elected };
        Some(ShardTaken {
            shard: local.id.0,
            samples: usage.samples,
            stored: usage.stored,
            active: usage.active,
            refused: usage.refused.to_vec(),
            label_sets: usage.label_sets,
            applied,
            ha_unmatched_series: unmatched.series,
            ha_unmatched_examples: unmatched.examples.into_iter().map(to_wire).collect(),
        })
    });
    UsageReply { shards: join_all(told).await.into_iter().flatten().collect() }
}

fn applied(local: &LocalShard) -> u64 {
    local.group.applied_index().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::testing;

    #[test]
    fn all_shards_must_have_told_and_what_was_given_up_counts_on() {
        let mut state = testing::founded(&[""]);
        testing::workspace(&mut state, "w", 2);
        let mut record = state.workspaces["w"].clone();
        record.retired.ingested = 1000;
        record.retired.discard("sample-too-old", 5);
        let [a, b] = record.current_shards() else { panic!("two shards") };
        let of = |shard: &u64, samples| ShardTaken {
            shard: *shard,
            samples,
            stored: 3,
            active: 2,
            refused: vec![0, 7],
            applied: 1,
            ..ShardTaken::default()
        };
        let mut shards = ByShard::from([(*a, of(a, 10)), (99, of(&99, 1))]);
        assert_eq!(Usage::sum(&record, &shards, None), Err(vec![*b]));
        shards.insert(*b, of(b, 100));
        let mut edge = Taken { queried: 4, ..Taken::default() };
        edge.discard("rate_limited", 6);
        let usage = Usage::sum(&record, &shards, Some(&edge)).unwrap();
        assert_eq!((usage.taken.ingested, usage.taken.queried, usage.stored, usage.active), (1110, 4, 6, 4));
        assert_eq!(usage.taken.discarded, BTreeMap::from([("sample-too-old".to_owned(), 19), ("rate_limited".to_owned(), 6)]));
    }
}
