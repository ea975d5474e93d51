//! The leadership of one workspace for one Raft term.

use crate::CallError;
use crate::state::{GroupState, State, decode};
use base::task::{Tasks, isolated};
use bytes::Bytes;
use futures::future::BoxFuture;
use meta::state::WorkspaceRecord;
use model::{ShardId, Timestamp};
use parking_lot::{MappedRwLockReadGuard, Mutex};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Deref;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A [`Leadership`] together with what its user keeps in memory while it lasts.
pub trait Leader:
    From<Leadership<<Self as Leader>::State>> + Deref<Target = Leadership<<Self as Leader>::State>> + Send + Sync + 'static
{
    /// The replicated state of a workspace.
    type State: State;
}

/// The workspaces that this node leads. The database adds and removes them.
#[derive(Debug)]
pub struct Leaders<L>(pub Mutex<BTreeMap<String, Arc<L>>>);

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

/// The leadership of a control group for one Raft term.
pub trait Term<S: State>: Debug + Send + Sync {
    /// The control group.
    fn group(&self) -> ShardId;
    /// The number of the term.
    fn number(&self) -> u64;
    /// The cluster time.
    ///
    /// # Errors
    /// This node's clock disagrees with the majority.
    fn now(&self) -> Result<Timestamp, CallError>;
    /// The applied state. Entries wait until the guard is dropped.
    fn applied(&self) -> MappedRwLockReadGuard<'_, GroupState<S>>;
    /// See [`Leadership::watch`].
    fn watch(&self, workspace: &str) -> watch::Receiver<()>;
    /// Confirms the leadership with a quorum, and waits until everything that is committed has been applied.
    fn confirm(&self) -> BoxFuture<'_, Result<(), CallError>>;
    /// Commits a command in this term, and returns its encoded outcome.
    fn propose<'a>(&'a self, workspace: &'a str, command: S::Command) -> BoxFuture<'a, Result<Bytes, CallError>>;
}

/// The replicas of control groups on this node, whoever leads them.
pub trait LocalReplicas<S: State>: Debug + Send + Sync {
    /// Passes what the replica of `group` has applied to `read`, if it is open. Entries wait until that returns.
    fn read(&self, group: ShardId, read: &mut dyn FnMut(&GroupState<S>));
    /// Whether that replica has applied, by `deadline`, everything that was committed before the call.
    fn catch_up(&self, group: ShardId, deadline: Instant) -> BoxFuture<'_, bool>;
}

/// The workspaces that this node leads, for a service that replicates no state of its own.
pub trait Leaderships: Debug + Send + Sync {
    /// The leadership of `workspace`, if this node has it.
    fn leadership(&self, workspace: &str) -> Option<Arc<dyn WorkspaceLeader>>;
}

/// The methods of [`Leadership`] that do not concern its state.
pub trait WorkspaceLeader: Send + Sync {
    /// See [`Leadership::term`].
    fn term(&self) -> u64;
    /// See [`Leadership::ended`].
    fn ended(&self) -> &CancellationToken;
    /// See [`Leadership::confirm`].
    fn confirm(&self) -> BoxFuture<'_, Result<(), CallError>>;
}

impl<L: Leader + Debug> Leaderships for Leaders<L> {
    fn leadership(&self, workspace: &str) -> Option<Arc<dyn WorkspaceLeader>> {
        Some(self.get(workspace)?)
    }
}

impl<L: Leader> WorkspaceLeader for L {
    fn term(&self) -> u64 {
        self.term.number()
    }

    fn ended(&self) -> &CancellationToken {
        &self.ended
    }

    fn confirm(&self) -> BoxFuture<'_, Result<(), CallError>> {
        self.term.confirm()
    }
}

/// The right to change the state of one workspace during one term.
///
/// All entries of earlier terms were applied before it was created. Its proposals are committed in this term or not at all.
#[derive(Debug)]
pub struct Leadership<S: State> {
    workspace: String,
    state_key: String,
    term: Arc<dyn Term<S>>,
    ended: CancellationToken,
}

impl<S: State> Leadership<S> {
    /// Begins a leadership that lasts until `ended` is cancelled.
    pub fn new(workspace: &WorkspaceRecord, term: Arc<dyn Term<S>>, ended: CancellationToken) -> Self {
        Self { workspace: workspace.id.clone(), state_key: workspace.state_key(), term, ended }
    }

    /// See [`WorkspaceRecord::state_key`].
    #[must_use]
    pub fn state_key(&self) -> &str {
        &self.state_key
    }

    /// The ID of the workspace.
    #[must_use]
    pub fn workspace(&self) -> &str {
        &self.workspace
    }

    /// The control group.
    #[must_use]
    pub fn group(&self) -> ShardId {
        self.term.group()
    }

    /// The Raft term, which serves as a fencing token.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.term.number()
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
        let now_ms = self.term.now()?;
        Ok(self.read(S::time_ms).max(now_ms))
    }

    /// Reads the applied state. The whole group waits until `read` returns, so it must be brief and must not call [`Self::now`] or itself.
    pub fn read<T>(&self, read: impl FnOnce(&S) -> T) -> T {
        match self.term.applied().workspaces.get(&self.state_key) {
            Some(state) => read(state),
            None => read(&S::default()),
        }
    }

    /// Returns a receiver that is notified whenever an entry of this workspace has been applied.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<()> {
        self.term.watch(&self.state_key)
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
        decode(&self.term.propose(&self.state_key, command).await?).map_err(CallError::malformed)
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
