//! Commits and reads the record of queries that [`query::usage`] defines.

use super::{CallError, Command, Leader, call_usage, ensure_control_group};
use crate::RulesHandle;
use futures::future::BoxFuture;
use query::usage::{Merge, Sender, State};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A request about the queries of a workspace. Sent from feature level 9 on.
#[derive(Debug, Serialize, Deserialize)]
pub enum UsageRequest {
    /// Asks any node to send what it has noted.
    Flush,
    /// Asks the leader to commit a batch.
    Merge(Merge),
    /// Asks the leader for the state.
    Read,
}

/// Returns a sender that commits the facts of this node in the control groups.
#[must_use]
pub fn usage_sender(node: &Arc<RulesHandle>) -> Sender {
    let rules = Arc::clone(node);
    Sender::new(Arc::clone(node.query()), Box::new(move |workspace, merge| commit(Arc::clone(&rules), workspace, merge)))
}

fn commit(node: Arc<RulesHandle>, workspace: String, merge: Merge) -> BoxFuture<'static, Result<(), CallError>> {
    Box::pin(async move {
        ensure_control_group(&node, &workspace).await?;
        call_usage(&node, &workspace, None, UsageRequest::Merge(merge)).await.map(drop)
    })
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
            UsageRequest::Flush => usage_sender(node).flush_workspace(workspace).await.map(|()| None),
            UsageRequest::Merge(merge) => leader?.propose::<()>(Command::Usage(merge)).await.map(|()| None),
            UsageRequest::Read => {
                let leader = leader?;
                leader.confirm().await?;
                Ok(Some(leader.read(|state| state.usage.clone())))
            }
        }
    })
}
