//! The one task beside openraft's own: follows the status, times heartbeats, stands for election after a restart, reports a failure.

use super::{Group, GroupStatus};
use crate::error::FatalError;
use futures::FutureExt;
use futures::future::OptionFuture;
use openraft::async_runtime::WatchReceiver;
use rand::RngExt;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long changes are gathered.
const GATHER: Duration = Duration::from_millis(5);
/// Changes within that time that are published one by one.
const BURST_MAX: u32 = 8;

/// Pauses between the attempts of [`repeat_first_election`].
const FIRST_ELECTION_PAUSES_MS: [u64; 5] = [25, 50, 100, 200, 400];

/// Follows one group until it is closed.
pub(crate) struct Watcher {
    pub(crate) group: Group,
    pub(crate) status: watch::Sender<GroupStatus>,
}

impl Watcher {
    /// Publishes every change of the status, and runs the timers of the replica. A group that stopped by itself lost its storage: the process
    /// must stop, unless it is known that only this replica is concerned.
    pub(crate) async fn run(self) {
        if AssertUnwindSafe(self.follow()).catch_unwind().await.is_err() {
            let inner = &self.group.inner;
            inner.config.fatal.call(&FatalError::Group { shard: inner.shard, reason: "its watcher panicked".to_owned() });
        }
    }

    async fn follow(&self) {
        let inner = &self.group.inner;
        let mut changes = inner.raft.metrics();
        let mut burst = (Instant::now(), 0);
        let mut heartbeat_at = None;
        loop {
            let (status, failure) = {
                let seen = changes.borrow_and_update();
                let failure = seen.running_state.as_ref().err().cloned();
                (GroupStatus::from_metrics(inner.shard, &seen), failure)
            };
            inner.commit_wait.observe(status.last_log_index.filter(|_| status.is_leader), status.commit_index);
            inner.leader_wait.lock().observe(status.leader.is_some());
            let resume_at = self.group.resume_elections();
            heartbeat_at = self.group.heartbeat(&status, heartbeat_at).await;
            if *self.status.borrow() != status {
                self.status.send_replace(status);
            }
            match failure {
                Some(openraft::errors::Fatal::Stopped) => return,
                Some(failure) => {
                    match self.group.halted() {
                        Some(halted) => tracing::error!("{halted}"),
                        None => inner.config.fatal.call(&FatalError::Group { shard: inner.shard, reason: failure.to_string() }),
                    }
                    return;
                }
                None => {}
            }
            // Every entry is a change: a busy group's are told together. A quiet group's cost less than the timer would.
            burst = if burst.0.elapsed() > GATHER { (Instant::now(), 1) } else { (burst.0, burst.1 + 1) };
            if burst.1 > BURST_MAX {
                tokio::time::sleep(GATHER).await;
            }
            let due = resume_at.into_iter().chain(heartbeat_at).min();
            tokio::select! {
                biased;
                changed = changes.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                () = inner.sleep.woken.notified() => {}
                Some(()) = OptionFuture::from(due.map(tokio::time::sleep_until)) => {}
            }
        }
    }
}

/// After a start: a sole voter elects itself at once; any other voter that hears no leader asks for a pre-vote after a random delay.
pub(crate) async fn stand_after_start(group: Group) {
    let inner = &group.inner;
    let status = super::status::current(inner.shard, &inner.raft);
    let is_voter = status.voters.contains_key(&inner.replica);
    if is_voter && status.voters.len() > 1 {
        let (min, max) = (inner.config.restart_election_min, inner.config.restart_election_max);
        let millis = rand::rng().random_range(as_millis(min)..=as_millis(max).max(as_millis(min)));
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }
    group.enable_elections();
    if !is_voter || inner.heard_leader.load(Ordering::Relaxed) {
        return;
    }
    if inner.raft.trigger().elect(status.voters.len() > 1).await.is_err() {
        tracing::debug!(shard = %inner.shard, "closed before it could start an election");
    }
}

/// Repeats a new group's election a few times without waiting for the election timeout. The first attempt fails if the other replicas are
/// not open yet. Run by the founder with the highest ID: its first entry has the highest log ID, so it votes for no other founder.
pub(super) async fn repeat_first_election(group: Group) {
    for pause_ms in FIRST_ELECTION_PAUSES_MS {
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        if group.status().leader.is_some() || group.inner.raft.trigger().elect(true).await.is_err() {
            return;
        }
    }
}

fn as_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
