//! Commits and reads the record of queries that [`metric_usage`] defines.

use super::requests::{Message, call, send};
use super::{Command, Leader};
use crate::RulesHandle;
use db_client::CallError;
use db_client::usage::UsageRecord;
use futures::future::BoxFuture;
use metric_usage::{Merge, State};
use model::StoreId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// How long a node may take to send its usage of one workspace.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

/// A request about the queries of a workspace.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum UsageRequest {
    /// Asks any node to send what it has noted.
    Flush,
    /// Asks the leader to commit a batch.
    Merge(Merge),
    /// Asks the leader for the state.
    Read,
}

impl UsageRecord for RulesHandle {
    fn commit(self: Arc<Self>, workspace: &str, merge: Merge) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(async move {
            self.messenger.ensure_control_group(workspace).await?;
            call::<Option<State>>(&self, workspace, &Message::Usage(UsageRequest::Merge(merge))).await.map(drop)
        })
    }

    fn flush(self: Arc<Self>, workspace: &str, store: StoreId) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(async move {
            send::<Option<State>>(&self, store, workspace, &Message::Usage(UsageRequest::Flush), FLUSH_TIMEOUT).await.map(drop)
        })
    }

    fn read(self: Arc<Self>, workspace: &str) -> BoxFuture<'_, Result<State, CallError>> {
        Box::pin(async move {
            match call::<Option<State>>(&self, workspace, &Message::Usage(UsageRequest::Read)).await {
                Err(CallError::NotAssigned) => Ok(State::default()),
                state => Ok(state?.unwrap_or_default()),
            }
        })
    }
}

/// Serves a request. Only [`UsageRequest::Read`] returns a state.
pub(super) fn serve<'a>(
    node: &'a Arc<RulesHandle>,
    workspace: &'a str,
    leader: Result<Arc<Leader>, CallError>,
    request: UsageRequest,
) -> BoxFuture<'a, Result<Option<State>, CallError>> {
    Box::pin(async move {
        match request {
            UsageRequest::Flush => node.usage_notes.flush(workspace, Arc::<RulesHandle>::clone(node)).await.map(|()| None),
            UsageRequest::Merge(merge) => leader?.propose::<()>(Command::Usage(merge)).await.map(|()| None),
            UsageRequest::Read => {
                let leader = leader?;
                leader.confirm().await?;
                Ok(Some(leader.read(|state| state.usage.clone())))
            }
        }
    })
}
