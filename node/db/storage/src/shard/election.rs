//! Keeps the HA elections of the shards of a workspace alike, also around a resharding (`invariants.md` C10).

use super::LocalShard;
use super::runner::QueuedWrite;
use super::twin::Twin;
use crate::StorageHandle;
use crate::admin::{self, AdminError};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all, try_join_all};
use meta::ingest::FailoverTimeout;
use model::{Generation, ShardId, Timestamp};
use parking_lot::Mutex;
use raft::ProposeError;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::error::Corruption;
use tsdb::shard::{ElectionSources, has_gap, is_ahead_of_elected, is_backlog};

/// How often a leader asks the first shard about each replica.
const COMPARISON_MS: i64 = 15_000;
/// How long a replica keeps the turn to fill gaps after its last write into one. That write has been applied by then.
const TURN: Duration = Duration::from_secs(15);

/// The replicas that a leader has asked about in the current period.
#[derive(Debug, Default)]
pub(super) struct ComparedReplicas(Mutex<(i64, BTreeSet<Arc<Twin>>)>);

impl ComparedReplicas {
    /// Adds a replica, and returns whether it is new.
    fn insert(&self, now_ms: Timestamp, twin: &Arc<Twin>) -> bool {
        let (period, replicas) = &mut *self.0.lock();
        if std::mem::replace(period, now_ms / COMPARISON_MS) != *period {
            replicas.clear();
        }
        replicas.insert(Arc::clone(twin))
    }
}

/// The replica of each HA cluster that may fill the gaps between its spans, as the leader of the first shard has decided.
///
/// If two did so at once, shards would give the same time to different replicas.
#[derive(Debug, Default)]
pub(crate) struct FillingTurns(Mutex<BTreeMap<Box<str>, FillingTurn>>);

#[derive(Debug)]
struct FillingTurn {
    replica: Box<str>,
    ends: Instant,
}

impl FillingTurns {
    /// Begins or extends the turn of a replica, unless another one has it. Returns whether it did.
    pub(crate) fn take(&self, now: Instant, cluster: &str, replica: &str) -> bool {
        let mut turns = self.0.lock();
        turns.retain(|_, turn| now < turn.ends);
        let is_free = turns.get(cluster).is_none_or(|turn| *turn.replica == *replica);
        if is_free {
            turns.insert(cluster.into(), FillingTurn { replica: replica.into(), ends: now + TURN });
        }
        is_free
    }
}

/// Why a shard cannot tell which HA replica to follow. The write must be retried.
#[derive(Debug, thiserror::Error)]
pub enum InheritError {
    /// A new shard does not know yet which shards precede it.
    #[error("the shard has no map yet")]
    NoMap,
    /// Another shard has not answered.
    #[error("the elected HA replica is unknown: {0}")]
    Source(#[from] AdminError),
    /// The first shard has not heard the sender of a backlog.
    #[error("the elected HA replica is unknown, because a shard of the workspace is unavailable")]
    NotHeard,
    /// Only one replica at a time may fill a gap.
    #[error("another HA replica is sending its backlog, which may have the same samples")]
    NoTurn,
    /// The answer of another shard cannot be read.
    #[error("the HA election of another shard is malformed: {0}")]
    Malformed(#[from] Corruption),
    /// The entry was not applied.
    #[error("the HA election of another shard was not recorded: {0}")]
    Propose(#[from] ProposeError),
}

/// A part without rows for the first shard, from the sender of another part.
#[derive(Clone, Copy, Debug)]
pub struct Hearing {
    /// The first shard.
    pub shard: ShardId,
    /// Its generation.
    pub generation: u64,
    /// Whether the other part is a backlog.
    pub is_backlog: bool,
}

/// Copies the elections of other shards into the log, if this one cannot judge `part` alone. Call it before the part is queued.
///
/// `announce` writes a [`Hearing`], and returns whether it was applied. The first shard then asks all others. So one of two replicas that
/// begin at once is a standby before its rows are judged, in any shard. A backlog needs all answers, but current samples need none.
///
/// # Errors
/// See [`InheritError`].
pub async fn inherit<'a>(
    node: &Arc<StorageHandle>,
    local: &Arc<LocalShard>,
    part: &QueuedWrite,
    announce: impl FnOnce(Hearing) -> BoxFuture<'a, bool>,
) -> Result<(), InheritError> {
    let Some(twin) = part.twin.as_ref().filter(|_| local.group.is_leader() && !node.cluster().disk_state().is_full()) else {
        return Ok(());
    };
    if !local.shard.has_map() {
        let workspace = node.cluster().meta().workspace(local.workspace.as_str());
        let is_first = workspace
            .is_some_and(|workspace| workspace.record.generations.len() == 1 && workspace.record.current_shards().contains(&local.id.0));
        return if is_first { Ok(()) } else { Err(InheritError::NoMap) };
    }
    let (now_ms, generations) = (node.cluster().time().latest(), local.shard.generations());
    let current = generations.iter().rfind(|generation| generation.from_ms <= now_ms);
    let mut sources = local.shard.election_sources(now_ms, twin.borrowed(), part.generation, &part.rows);
    let mut consulted = None;
    if let Some(Generation { generation, shards, .. }) = current
        && let Some(&first) = shards.first()
    {
        let is_periodic = !part.rows.is_empty() && local.compared_replicas.insert(now_ms, twin);
        if is_periodic && first != local.id && local.shard.may_follow(now_ms, twin.borrowed(), &part.rows) {
            follow_first_shard(node, local, twin, part.rows.clone(), first);
        }
        if local.shard.must_consult(now_ms, twin.borrowed(), &part.rows, is_periodic) {
            let is_backlog = if part.rows.is_empty() { part.is_backlog } else { is_backlog(now_ms, &part.rows) };
            let has_first_heard = if part.rows.is_empty() {
                // Such a part has come to the first shard before any other.
                first != local.id
            } else if announce(Hearing { shard: first, generation: *generation, is_backlog }).await {
                true
            } else if is_backlog {
                return Err(InheritError::NotHeard);
            } else {
                false
            };
            let mut peers = local.shard.peers(now_ms);
            peers.retain(|peer| (*peer == first) == has_first_heard && !sources.shards.contains(peer));
            sources.is_required |= is_backlog;
            sources.shards.splice(..0, peers);
            consulted = Some(first);
        }
    }
    let is_required = sources.is_required;
    if !sources.shards.is_empty() {
        copy_elections(node, local, &twin.cluster, sources).await?;
    }
    let Some(first) = consulted.filter(|_| local.shard.fills_gap(now_ms, &twin.cluster, &part.rows)) else { return Ok(()) };
    match Box::pin(take_turn(node, local.workspace.as_str(), first, twin)).await {
        Err(InheritError::Source(_)) if !is_required => Ok(()),
        result => result,
    }
}

async fn take_turn(node: &Arc<StorageHandle>, workspace: &str, first: ShardId, twin: &Twin) -> Result<(), InheritError> {
    admin::take_ha_turn(node, workspace, first, twin).await?.then_some(()).ok_or(InheritError::NoTurn)
}

/// The backlog of an HA replica that a label names, before it is imported.
#[derive(Clone, Debug)]
pub struct NamedBacklog {
    /// The first shard of the workspace.
    pub first: ShardId,
    /// The shards that get some of it.
    pub shards: BTreeSet<ShardId>,
    /// From its oldest sample to its newest.
    pub times_ms: RangeInclusive<Timestamp>,
}

/// Returns whether a backlog may be imported. That of a standby must not reach beyond what the elected replica has written.
///
/// # Errors
/// A shard has not answered, or the backlog fills a gap and another replica has the turn.
pub async fn may_import(node: &Arc<StorageHandle>, workspace: &str, twin: &Twin, backlog: &NamedBacklog) -> Result<bool, InheritError> {
    let elections = try_join_all(backlog.shards.iter().map(|shard| admin::ha_election(node, workspace, *shard, &twin.cluster))).await?;
    let timeout = node.cluster().meta().workspace(workspace).and_then(|workspace| workspace.record.service.ingest.ha_failover_timeout);
    let elections: Vec<_> = elections.into_iter().flatten().collect();
    if is_ahead_of_elected(&elections, &twin.replica, *backlog.times_ms.end(), timeout.map(FailoverTimeout::as_ms)) {
        return Ok(false);
    }
    if has_gap(&elections, &backlog.times_ms) {
        take_turn(node, workspace, backlog.first, twin).await?;
    }
    Ok(true)
}

/// Elects the replica of the first shard of the workspace in the background. No write waits for that shard.
fn follow_first_shard(node: &Arc<StorageHandle>, local: &Arc<LocalShard>, twin: &Arc<Twin>, rows: Bytes, first: ShardId) {
    let (handle, local, twin) = (Arc::clone(node), Arc::clone(local), Arc::clone(twin));
    node.cluster().tasks().spawn("comparison of HA elections", async move {
        if let Err(error) = follow(&handle, &local, &twin, &rows, first).await {
            tracing::debug!(shard = %local.id, %error, "an HA election was not compared with that of the first shard");
        }
    });
}

async fn follow(node: &Arc<StorageHandle>, local: &LocalShard, twin: &Twin, rows: &[u8], first: ShardId) -> Result<(), InheritError> {
    let Some(election) = admin::ha_election(node, local.workspace.as_str(), first, &twin.cluster).await? else { return Ok(()) };
    let entry = || local.shard.follow_entry(node.cluster().time().latest(), twin.borrowed(), rows, &election);
    if entry().is_none() {
        return Ok(());
    }
    tokio::time::sleep(model::time::duration(local.shard.follow_delay_ms(twin.borrowed(), rows))).await;
    if let Some(entry) = entry() {
        local.group.propose(entry, Some(local.group.status().term)).await?;
    }
    Ok(())
}

/// Boxed, because every write would otherwise carry the state of an RPC.
fn copy_elections<'a>(
    node: &'a Arc<StorageHandle>,
    local: &'a LocalShard,
    cluster: &'a str,
    sources: ElectionSources,
) -> BoxFuture<'a, Result<(), InheritError>> {
    Box::pin(async move {
        let answers =
            join_all(sources.shards.iter().map(|shard| admin::ha_election(node, local.workspace.as_str(), *shard, cluster))).await;
        let mut elections = Vec::new();
        for answer in answers {
            match answer {
                Ok(election) => elections.extend(election),
                // Retention removes the shards of old generations.
                Err(AdminError::Unavailable { shard, .. }) if node.cluster().meta().get().record(shard).is_none() => {}
                Err(error) if sources.is_required => return Err(error.into()),
                Err(error) => tracing::debug!(shard = %local.id, %error, "an HA election goes ahead without another shard"),
            }
        }
        if !elections.is_empty() {
            let entry = tsdb::entry::inherit_elections(node.cluster().time().latest(), cluster, &elections)?;
            local.group.propose(entry, Some(local.group.status().term)).await?;
        }
        Ok(())
    })
}
