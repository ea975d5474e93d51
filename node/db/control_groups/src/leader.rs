//! The leadership of one workspace for one Raft term.

use crate::CallError;
use crate::machine::Machine;
use crate::state::{Entry, State, decode, encode};
use base::task::{Tasks, isolated};
use cluster::time::ClusterTime;
use cluster::view::MetaView;
use futures::future::BoxFuture;
use meta::LEVEL_CLOCK;
use model::{ShardId, Timestamp};
use parking_lot::Mutex;
use raft::{Group, ProposeError};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long the leader may take to apply what is committed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// A [`Leadership`] together with what its user keeps in memory while it lasts.
pub trait Leader:
    From<Leadership<<Self as Leader>::State>> + Deref<Target = Leadership<<Self as Leader>::State>> + Send + Sync + 'static
{
    /// The replicated state of a workspace.
    type State: State;
}

/// The workspaces that this node leads.
#[derive(Debug)]
pub struct Leaders<L>(pub(super) Mutex<BTreeMap<String, Arc<L>>>);

impl<L> Leaders<L> {
    /// The leader of `workspace`, if it is on this node.
    #[must_use]
    pub fn get(&self, workspace: &str) -> Option<Arc<L>> {
        self.0.lock().get(workspace).cloned()
    }

    /// All leaders, in the order of their workspaces' IDs.
    #[must_use]
    pub fn list(&self) -> Vec<Arc<L>> {
        self.0.lock().values().cloned().collect()
    }
}

impl<L> Default for Leaders<L> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

/// The leadership of a control group for one term.
#[derive(Clone, Debug)]
pub(super) struct Term<S> {
    pub(super) group: Group,
    pub(super) machine: Arc<Machine<S>>,
    pub(super) number: u64,
    pub(super) time: Arc<ClusterTime>,
    pub(super) meta: MetaView,
}

impl<S: State> Term<S> {
    /// Confirms the leadership with a quorum, and waits until everything that is committed has been applied.
    pub(super) async fn confirm(&self) -> Result<(), CallError> {
        let index = self.group.read_barrier().await.map_err(CallError::unavailable)?;
        self.group.wait_applied(index, Instant::now() + APPLY_TIMEOUT).await.map_err(CallError::unavailable)?;
        if self.group.status().term == self.number { Ok(()) } else { Err(CallError::unavailable("the leader has changed")) }
    }

    pub(super) async fn propose<T: DeserializeOwned>(&self, workspace: &str, command: S::Command) -> Result<T, CallError> {
        let time_ms = self.time.now().map_err(CallError::unavailable)?;
        // Also while the workspace's time is still ahead of the entry's.
        let newest_ms = self.machine.read(|group| group.workspaces.get(workspace).map_or(time_ms, |state| state.time_ms().max(time_ms)));
        let safe_ms = Some(self.meta.safe_ms(time_ms)).filter(|_| !self.meta.trusts(newest_ms) && self.meta.get().level >= LEVEL_CLOCK);
        let payload = encode(&Entry { workspace: workspace.to_owned(), time_ms, safe_ms, command }).map_err(CallError::malformed)?;
        // An entry that cannot be decoded would halt every replica.
        decode::<Entry<S::Command>>(&payload).map_err(CallError::malformed)?;
        match self.group.propose(payload, Some(self.number)).await {
            Ok(outcome) => decode(&outcome).map_err(CallError::malformed),
            Err(ProposeError::TooLarge { bytes, max }) => Err(CallError::TooLarge { bytes, bytes_max: max }),
            Err(error) => Err(CallError::unavailable(error)),
        }
    }
}

/// The right to change the state of one workspace during one term.
///
/// All entries of earlier terms were applied before it was created. Its proposals are committed in this term or not at all.
#[derive(Debug)]
pub struct Leadership<S> {
    workspace: String,
    term: Term<S>,
    ended: CancellationToken,
}

impl<S: State> Leadership<S> {
    pub(super) fn new(workspace: String, term: Term<S>, ended: CancellationToken) -> Self {
        Self { workspace, term, ended }
    }

    /// The ID of the workspace.
    #[must_use]
    pub fn workspace(&self) -> &str {
        &self.workspace
    }

    /// The control group.
    #[must_use]
    pub fn group(&self) -> ShardId {
        self.term.group.shard()
    }

    /// The Raft term, which serves as a fencing token.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.term.number
    }

    /// Cancelled when the leadership ends, the workspace is deleted, or one of its tasks panics.
    #[must_use]
    pub fn ended(&self) -> &CancellationToken {
        &self.ended
    }

    /// Runs `work` in the background. A panic ends this leadership, and the supervisor starts the workspace again from its replicated state.
    pub fn spawn(&self, tasks: &Tasks, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        tasks.spawn(name, cancel_on_panic(name, self.ended.clone(), Box::pin(work)));
    }

    /// The cluster time, but never earlier than the newest entry.
    ///
    /// # Errors
    /// This node's clock disagrees with the majority.
    pub fn now(&self) -> Result<Timestamp, CallError> {
        let now_ms = self.term.time.now().map_err(CallError::unavailable)?;
        Ok(self.read(S::time_ms).max(now_ms))
    }

    /// Reads the applied state. The whole group waits until `read` returns, so it must be brief and must not call [`Self::now`] or itself.
    pub fn read<T>(&self, read: impl FnOnce(&S) -> T) -> T {
        self.term.machine.read(|group| match group.workspaces.get(&self.workspace) {
            Some(state) => read(state),
            None => read(&S::default()),
        })
    }

    /// Returns a receiver that is notified whenever an entry of this workspace has been applied.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<()> {
        self.term.machine.watch(&self.workspace)
    }

    /// Passes a read barrier. A [`Self::read`] after it sees everything that was acknowledged before the call.
    ///
    /// # Errors
    /// This node no longer leads.
    pub async fn confirm(&self) -> Result<(), CallError> {
        self.term.confirm().await
    }

    /// Commits a command and returns its outcome.
    ///
    /// # Errors
    /// After [`CallError::Unavailable`] the command may still take effect.
    pub async fn propose<T: DeserializeOwned>(&self, command: S::Command) -> Result<T, CallError> {
        self.term.propose(&self.workspace, command).await
    }
}

async fn cancel_on_panic(name: &'static str, ended: CancellationToken, work: BoxFuture<'static, ()>) {
    if isolated(name, work).await.is_none() {
        ended.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_panic_of_a_task_ends_the_leadership() {
        let ended = CancellationToken::new();
        cancel_on_panic("task", ended.clone(), Box::pin(async {})).await;
        assert!(!ended.is_cancelled());
        cancel_on_panic("task", ended.clone(), Box::pin(async { panic!("as asked") })).await;
        assert!(ended.is_cancelled());
    }
}
