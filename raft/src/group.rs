//! The handle of one group on this node.

mod checkpoint;
mod diverged;
mod heartbeats;
mod membership;
mod probes;
mod propose;
mod recover;
mod sleep;
mod status;
mod transfers;
mod watch;

pub(crate) use checkpoint::{Kept, copy_log_bytes, leave_behind, purge};
pub(crate) use probes::Probes;
pub use propose::Proposal;
pub use recover::LogState;
pub(crate) use sleep::Sleep;
pub(crate) use status::current as current_status;
pub use status::{GroupStatus, Role};
pub(crate) use transfers::Transfers;
pub(crate) use watch::{Watcher, stand_after_start};

use crate::config::RaftConfig;
use crate::error::{BarrierError, HaltedReplica, Leader, WaitError};
use crate::log_store::LogStore;
use crate::progress::{CommitWait, LeaderWait, Stopwatch};
use crate::snapshot::Arrival;
use crate::state_machine::{Halted, StateMachine};
use crate::transport::Announcer;
use crate::types::{Raft, TypeConfig};
use futures::future::BoxFuture;
use model::planted::{self, Bug};
use model::{LogPoint, ReplicaId, ShardId, StoreId};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ForwardToLeader, LinearizableReadError, RaftError};
use openraft::{RaftMetrics, ReadPolicy};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// One replica of one group; cheap to clone.
#[derive(Clone)]
pub struct Group {
    pub(crate) inner: Arc<Inner>,
}

/// What the handles of one replica share.
pub(crate) struct Inner {
    pub(crate) shard: ShardId,
    pub(crate) replica: ReplicaId,
    pub(crate) raft: Raft,
    pub(crate) store: LogStore,
    pub(crate) state_machine: Arc<dyn StateMachine>,
    pub(crate) config: RaftConfig,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) announcer: Arc<Announcer>,
    pub(crate) arrival: Arrival,
    pub(crate) probes: Arc<Probes>,
    /// Times the slices of apply.
    pub(crate) slices: Arc<Stopwatch>,
    pub(crate) commit_wait: CommitWait,
    pub(crate) leader_wait: Mutex<LeaderWait>,
    /// Bytes of proposals that may still be taken in, here and on this node.
    pub(crate) room: Arc<Semaphore>,
    pub(crate) node_room: Arc<Semaphore>,
    /// Bytes of entries of earlier terms that were taken in since the disk has been full.
    pub(crate) inherited_bytes: AtomicUsize,
    pub(crate) applied: tokio::sync::watch::Receiver<Option<u64>>,
    pub(crate) halted: Arc<Halted>,
    pub(crate) status: tokio::sync::watch::Receiver<GroupStatus>,
    /// Set once an append of a leader arrived since the start.
    pub(crate) heard_leader: AtomicBool,
    pub(crate) sleep: Sleep,
    /// The time from which heartbeat intervals are counted.
    pub(crate) epoch: Instant,
    pub(crate) tasks: Mutex<Vec<tokio::task::JoinHandle<()>>>,
    /// Only for [`Bug::StaleLease`].
    pub(crate) lease: Mutex<Option<(Instant, u64)>>,
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group").field("shard", &self.inner.shard).field("replica", &self.inner.replica).finish_non_exhaustive()
    }
}

impl Group {
    /// The shard whose log this is.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.inner.shard
    }

    /// This node's replica of it.
    #[must_use]
    pub fn replica(&self) -> ReplicaId {
        self.inner.replica
    }

    /// What this replica knows now.
    #[must_use]
    pub fn status(&self) -> GroupStatus {
        status::current(self.inner.shard, &self.inner.raft)
    }

    /// The part this replica plays now.
    #[must_use]
    pub fn role(&self) -> Role {
        status::role(&self.inner.raft)
    }

    /// Whether this replica leads now. Much cheaper than [`Group::status`].
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.role() == Role::Leader
    }

    /// Returns the leader that this replica knows now. Much cheaper than [`Group::status`].
    #[must_use]
    pub fn leader(&self) -> Option<Leader> {
        status::leader(&self.inner.raft.metrics().borrow_watched())
    }

    /// Whether this replica knows no leader, and has not merely been waiting for one election.
    #[must_use]
    pub fn is_leaderless(&self) -> bool {
        let election = self.inner.config.election_max * 2 + self.sync_allowance();
        self.leader().is_none() && !self.inner.leader_wait.lock().had_leader_within(election)
    }

    /// See [`crate::Groups::sync_allowance`].
    #[must_use]
    pub fn sync_allowance(&self) -> Duration {
        self.inner.store.log.writer.writes().allowance()
    }

    /// Why this replica has stopped alone, if it has.
    #[must_use]
    pub fn halted(&self) -> Option<HaltedReplica> {
        let (halt, reason) = self.inner.halted.get()?;
        Some(HaltedReplica { shard: self.inner.shard, replica: self.inner.replica, halt: *halt, reason: reason.clone() })
    }

    /// Follows [`Group::status`]; a busy group's changes are gathered for a few milliseconds.
    #[must_use]
    pub fn watch(&self) -> tokio::sync::watch::Receiver<GroupStatus> {
        self.inner.status.clone()
    }

    /// Index of the last applied entry; follows apply without delay.
    #[must_use]
    pub fn applied_index(&self) -> Option<u64> {
        *self.inner.applied.borrow()
    }

    /// Returns how long the current slice of apply has taken, or zero.
    #[must_use]
    pub fn apply_delay(&self) -> Duration {
        self.inner.slices.age()
    }

    /// Returns how long this replica has waited as the leader for the commit of an entry, or zero.
    #[must_use]
    pub fn commit_delay(&self) -> Duration {
        self.inner.commit_wait.age()
    }

    /// Sets the replicas that must not lead. This replica refuses their appends and their requests for votes, so a leader among them is
    /// replaced without its cooperation. If it is one of them, it starts no election.
    ///
    /// The other voters must be able to form a quorum.
    pub fn exclude_leaders(&self, replicas: BTreeSet<ReplicaId>) {
        self.inner.store.elections.exclude(replicas);
    }

    /// Leader only: the log index that a read must wait for ([`Group::wait_applied`]) to see everything acknowledged before this call.
    /// A quorum confirms the leadership after the call began; calls that overlap share a round.
    ///
    /// # Errors
    /// This replica does not lead, or no quorum answered within twice an election timeout.
    pub fn read_barrier(&self) -> BoxFuture<'_, Result<u64, BarrierError>> {
        Box::pin(async move {
            self.stir();
            if planted::is(Bug::SkipReadIndex) && self.role() == Role::Leader {
                return Ok(self.status().commit_index.unwrap_or(0));
            }
            if planted::is(Bug::StaleLease)
                && let Some((at, index)) = *self.inner.lease.lock()
                && at.elapsed() < Duration::from_secs(3)
            {
                return Ok(index);
            }
            let _running = self.inner.probes.begin();
            let probe = self.inner.raft.get_read_linearizer(ReadPolicy::ReadIndex);
            match tokio::time::timeout(self.inner.config.election_max * 2, probe).await {
                Err(_) => Err(BarrierError::NoQuorum),
                Ok(Ok(linearizer)) => {
                    let index = linearizer.read_log_id().index();
                    self.inner.announcer.read_waits_for(index);
                    if planted::is(Bug::StaleLease) {
                        *self.inner.lease.lock() = Some((Instant::now(), index));
                    }
                    Ok(index)
                }
                Ok(Err(RaftError::Fatal(_))) => Err(BarrierError::Stopped),
                Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                    Err(BarrierError::NotLeader { leader: leader_of(&forward) })
                }
                Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => Err(BarrierError::NoQuorum),
            }
        })
    }

    /// Returns once the entry at `index` is applied here.
    ///
    /// # Errors
    /// The deadline passed, the group was closed, or the disk is full and the entry will not come.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<(), WaitError> {
        if planted::is(Bug::FollowerReads) {
            return Ok(());
        }
        let mut applied = self.inner.applied.clone();
        let reached = applied.wait_for(|applied| applied.is_some_and(|applied| applied >= index));
        tokio::select! {
            biased;
            reached = tokio::time::timeout_at(deadline, reached) => match reached {
                Err(_) => Err(WaitError::Timeout),
                Ok(Err(_)) => Err(WaitError::Stopped),
                Ok(Ok(_)) => Ok(()),
            },
            () = self.left_behind() => Err(WaitError::NoRoom),
        }
    }

    /// Returns once this replica has had time to take what a full disk still takes, and has to follow with no room for more.
    async fn left_behind(&self) {
        loop {
            tokio::time::sleep(self.inner.config.election_max * 2).await;
            let is_full = self.inner.config.disk_full.load(Ordering::Relaxed) && self.inner.shard != ShardId::META;
            if is_full && self.role() != Role::Leader {
                return;
            }
        }
    }

    /// Returns once this replica has applied everything it may have applied before a restart. Call it before serving local reads.
    ///
    /// # Errors
    /// The deadline passed (without a leader a replica does not recover) or the group was closed.
    pub async fn wait_recovered(&self, deadline: Instant) -> Result<(), WaitError> {
        let raft = &self.inner.raft;
        let wait = || raft.wait(Some(deadline.saturating_duration_since(Instant::now())));
        // openraft's `wait_for_recovery` wants a moment at which the whole log is committed: under steady writes none comes.
        let held = self.inner.store.log.last().map(|last| last.index);
        let committed = |seen: &RaftMetrics<TypeConfig>| seen.cluster_committed.map(|id| id.index);
        let covers = |seen: &RaftMetrics<TypeConfig>| committed(seen).is_some() && committed(seen) >= held.min(seen.last_log_index);
        let recovered = async {
            let seen = wait().metrics(covers, "what was held is committed or truncated").await?;
            wait().applied_index_at_least(committed(&seen), "what is committed is applied").await
        };
        match recovered.await {
            Ok(_) => Ok(()),
            Err(openraft::metrics::WaitError::Timeout(..)) => Err(WaitError::Timeout),
            Err(openraft::metrics::WaitError::ShuttingDown) => Err(WaitError::Stopped),
        }
    }

    /// Returns once a leader is known, and which.
    ///
    /// # Errors
    /// The deadline passed or the group was closed.
    pub async fn wait_leader(&self, deadline: Instant) -> Result<Leader, WaitError> {
        let mut status = self.inner.status.clone();
        let known = status.wait_for(|status| status.leader.is_some());
        match tokio::time::timeout_at(deadline, known).await {
            Err(_) => Err(WaitError::Timeout),
            Ok(Err(_)) => Err(WaitError::Stopped),
            Ok(Ok(status)) => status.leader.ok_or(WaitError::Stopped),
        }
    }

    /// Takes note that [`StateMachine::durable`] has reached `point`, and purges the log behind it as far as lagging followers and
    /// transfers in flight allow. Call it after the checkpoint's sync returned.
    ///
    /// # Errors
    /// The group was closed, or openraft did not take note within ten seconds.
    pub fn checkpointed(&self, point: LogPoint) -> BoxFuture<'_, Result<(), WaitError>> {
        Box::pin(async move { checkpoint::checkpointed(&self.inner, point).await })
    }

    /// Whether this replica sends a snapshot, or keeps the log for a replica that has taken one. No other leader could go on with that.
    #[must_use]
    pub fn is_copying(&self) -> bool {
        copy_log_bytes(&self.inner).is_some()
    }

    /// Purges the whole log up to a point that was told to [`Group::checkpointed`], for good: followers that lag have `patience` to catch up,
    /// then they take a snapshot. Its bytes go with [`Groups::rewrite_log`](crate::Groups::rewrite_log).
    ///
    /// # Errors
    /// The group was closed, or a transfer to a follower still needs the log ten seconds later.
    pub fn purge(&self, point: LogPoint, patience: Duration) -> BoxFuture<'_, Result<(), WaitError>> {
        Box::pin(async move { checkpoint::purge_all(&self.inner, point, patience).await })
    }

    /// Stops the replica's tasks. Its log stays. Proposals in flight end as [`crate::ProposeError::Unknown`].
    pub async fn shutdown(&self) {
        self.inner.room.close();
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(shard = %self.inner.shard, %error, "raft task failed");
        }
        let tasks = std::mem::take(&mut *self.inner.tasks.lock());
        for task in tasks {
            task.abort();
        }
        self.inner.transfers.give_up();
        self.inner.arrival.give_up().await;
    }

    pub(crate) fn note_leader(&self) {
        self.inner.heard_leader.store(true, Ordering::Relaxed);
    }
}

/// Whom a refusal points at.
pub(crate) fn leader_of(forward: &ForwardToLeader<TypeConfig>) -> Option<Leader> {
    Some((ReplicaId(forward.leader_id?), StoreId(forward.leader_node?.store_id)))
}
