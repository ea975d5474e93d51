//! The leadership of a control group for one Raft term.

use crate::machine::Machine;
use bytes::Bytes;
use cluster::time::ClusterTime;
use cluster::view::MetaView;
use db_client::CallError;
use db_client::leadership::Term;
use db_client::state::{Entry, GroupState, State, decode, encode};
use futures::future::BoxFuture;
use model::{ShardId, Timestamp};
use parking_lot::MappedRwLockReadGuard;
use raft::{Group, ProposeError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long the leader may take to apply what is committed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(super) struct RaftTerm<S> {
    pub(super) group: Group,
    pub(super) machine: Arc<Machine<S>>,
    pub(super) number: u64,
    pub(super) time: Arc<ClusterTime>,
    pub(super) meta: MetaView,
}

impl<S: State> Term<S> for RaftTerm<S> {
    fn group(&self) -> ShardId {
        self.group.shard()
    }

    fn number(&self) -> u64 {
        self.number
    }

    fn now(&self) -> Result<Timestamp, CallError> {
        self.time.now().map_err(CallError::unavailable)
    }

    fn applied(&self) -> MappedRwLockReadGuard<'_, GroupState<S>> {
        self.machine.state()
    }

    fn watch(&self, workspace: &str) -> watch::Receiver<()> {
        self.machine.watch(workspace)
    }

    fn confirm(&self) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(async move {
            let index = self.group.read_barrier().await.map_err(CallError::unavailable)?;
            self.group.wait_applied(index, Instant::now() + APPLY_TIMEOUT).await.map_err(CallError::unavailable)?;
            if self.group.status().term == self.number { Ok(()) } else { Err(CallError::unavailable("the leader has changed")) }
        })
    }

    fn propose<'a>(&'a self, workspace: &'a str, command: S::Command) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move {
            let time_ms = self.now()?;
            // Also while the workspace's time is still ahead of the entry's.
            let newest_ms = self.applied().workspaces.get(workspace).map_or(time_ms, |state| state.time_ms().max(time_ms));
            let safe_ms = Some(self.meta.safe_ms(time_ms)).filter(|_| !self.meta.trusts(newest_ms));
            let payload = encode(&Entry { workspace: workspace.to_owned(), time_ms, safe_ms, command }).map_err(CallError::malformed)?;
            // An entry that cannot be decoded would halt every replica.
            decode::<Entry<S::Command>>(&payload).map_err(CallError::malformed)?;
            match self.group.propose(payload, Some(self.number)).await {
                Ok(outcome) => Ok(outcome),
                Err(ProposeError::TooLarge { bytes, max }) => Err(CallError::TooLarge { bytes, bytes_max: max }),
                Err(error) => Err(CallError::unavailable(error)),
            }
        })
    }
}
