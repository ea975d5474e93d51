//! Whether a replica's timers run: those of a group that nobody uses stand still on all of its stores, and it costs nothing.

use super::{Group, GroupStatus, Role};
use openraft::ReadPolicy;
use parking_lot::Mutex;
use proto::raft::IdleGroup;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

use model::{ReplicaId, StoreId};

/// When a replica was used, and whether its timers run.
#[derive(Debug)]
pub(crate) struct Sleep {
    state: Mutex<State>,
    /// Tells the watcher that hibernation has ended.
    pub(super) woken: Notify,
}

#[derive(Debug)]
struct State {
    used: Instant,
    /// When the timers were stopped or started last.
    turned: Instant,
    is_asleep: bool,
    /// Set after hibernation, which outlasts a leader's lease, until a quorum was asked to renew it.
    is_unconfirmed: bool,
    /// When elections are to be enabled again after hibernation.
    elections_resume_at: Option<Instant>,
}

impl Default for Sleep {
    fn default() -> Self {
        let now = Instant::now();
        let state = State { used: now, turned: now, is_asleep: false, is_unconfirmed: false, elections_resume_at: None };
        Self { state: Mutex::new(state), woken: Notify::new() }
    }
}

impl Group {
    /// Whether this replica's timers stand still.
    #[must_use]
    pub fn is_asleep(&self) -> bool {
        self.inner.sleep.state.lock().is_asleep
    }

    /// Takes note that somebody needs the group, through whichever replica. A follower of a leader that is gone stands for election then.
    pub fn stir(&self) {
        self.wake(true);
    }

    /// Starts the timers; tells whether they stood still.
    pub(crate) fn wake(&self, is_use: bool) -> bool {
        let mut state = self.inner.sleep.state.lock();
        let now = Instant::now();
        if is_use {
            state.used = now;
        }
        if !std::mem::replace(&mut state.is_asleep, false) {
            return false;
        }
        state.turned = now;
        state.is_unconfirmed = true;
        // The leader's lease has expired during hibernation. Its next heartbeat gets the time to renew it.
        state.elections_resume_at = Some(now + self.inner.config.heartbeat);
        self.inner.sleep.woken.notify_one();
        true
    }

    /// Enables elections after a start, unless the replica hibernates already.
    pub(super) fn enable_elections(&self) {
        let state = self.inner.sleep.state.lock();
        self.inner.raft.runtime_config().elect(!state.is_asleep);
    }

    /// Enables elections after hibernation if that is due. Otherwise returns when it is.
    pub(super) fn resume_elections(&self) -> Option<Instant> {
        let mut state = self.inner.sleep.state.lock();
        if state.elections_resume_at.take_if(|at| *at <= Instant::now()).is_some() {
            self.inner.raft.runtime_config().elect(true);
        }
        state.elections_resume_at
    }

    /// The same for a call that needs the leader: the lease of one that slept is over, so a quorum confirms it first.
    pub(crate) async fn rouse(&self) {
        self.wake(true);
        let is_unconfirmed = self.inner.sleep.state.lock().is_unconfirmed;
        if is_unconfirmed {
            if self.is_leader() {
                self.show().await;
            }
            self.inner.sleep.state.lock().is_unconfirmed = false;
        }
    }

    /// A leader's heartbeat at once, and its answers waited for.
    pub(crate) async fn show(&self) {
        let _running = self.inner.probes.begin();
        let confirmed = self.inner.raft.get_read_linearizer(ReadPolicy::ReadIndex);
        // Whoever asked finds out whether it leads.
        let _ = tokio::time::timeout(self.inner.config.heartbeat, confirmed).await;
    }

    /// How long the timers have stood still, if they do.
    pub(crate) fn asleep_for(&self) -> Option<Duration> {
        let state = self.inner.sleep.state.lock();
        state.is_asleep.then(|| state.turned.elapsed())
    }

    /// Leader only: stops the timers if nobody has used the group for `after`, and the voters that are not on a `silent` store are a majority
    /// and have all of the log. Returns whom to ask to do the same.
    pub(crate) fn doze(&self, after: Duration, silent: &BTreeSet<StoreId>) -> Option<Vec<(StoreId, IdleGroup)>> {
        let heartbeats = self.inner.config.heartbeat * 2;
        let status = self.rest(
            |state| state.used.elapsed() >= after && state.turned.elapsed() >= heartbeats,
            |status| {
                let has_all = |replica: &ReplicaId| {
                    *replica == status.replica || status.matched.get(replica).copied().flatten() == status.last_log_index
                };
                let mut reachable = status.voters.iter().filter(|(_, store)| !silent.contains(store));
                status.role == Role::Leader
                    && !status.is_joint
                    && status.learners.is_empty()
                    && status.commit_index == status.last_log_index
                    && model::is_majority(reachable.clone().count(), status.voters.len())
                    && reachable.all(|(replica, _)| has_all(replica))
            },
        )?;
        let others = status.voters.iter().filter(|(replica, store)| **replica != status.replica && !silent.contains(store));
        let idle = |to_replica| IdleGroup {
            to_replica,
            from_replica: status.replica.0,
            term: status.term,
            last_index: status.last_log_index.unwrap_or(0),
        };
        Some(others.map(|(replica, store)| (*store, idle(replica.0))).collect())
    }

    /// Follower only: stops the timers with those of the leader that asks, if nobody has used this replica and it has the same log.
    pub(crate) fn agree(&self, idle: &IdleGroup, after: Duration, silent: &BTreeSet<StoreId>) -> bool {
        let slept = self.rest(
            |state| state.used.elapsed() >= after / 2,
            |status| {
                status.role == Role::Follower
                    && status.term == idle.term
                    && status.leader.is_some_and(|(replica, store)| replica.0 == idle.from_replica && !silent.contains(&store))
                    && status.last_log_index == Some(idle.last_index)
                    && status.commit_index == status.last_log_index
            },
        );
        slept.is_some()
    }

    fn rest(&self, is_idle: impl FnOnce(&State) -> bool, may: impl FnOnce(&GroupStatus) -> bool) -> Option<GroupStatus> {
        let mut state = self.inner.sleep.state.lock();
        if state.is_asleep || !is_idle(&state) {
            return None;
        }
        let status = self.status();
        if !may(&status) {
            return None;
        }
        self.inner.raft.runtime_config().elect(false);
        state.elections_resume_at = None;
        (state.turned, state.is_asleep) = (Instant::now(), true);
        Some(status)
    }
}

#[cfg(test)]
mod tests;
