//! Chooses where a request reads dashboards and saved pages: at the leader, or during an outage from this node's replica.

use crate::ApiHandle;
use crate::http::params::asks_for_stale_reads;
use crate::prometheus::gaps::marked;
use axum::http::request::Parts;
use axum::response::Response;
use cluster::health::NoMajority;
use control_groups::Machines;
use db_client::CallError;
use documents::{Request, Transport};
use futures::future::{BoxFuture, ready};
use model::{ReplicaId, ShardId};
use rules::RulesHandle;
use rules::group::{WorkspaceState, read_documents};
use std::sync::Arc;

/// The documents of one workspace, for one request.
#[derive(Debug)]
pub(crate) struct DocumentSource {
    leader: Arc<RulesHandle>,
    machines: Machines<WorkspaceState>,
    stale: Option<StaleDocuments>,
}

#[derive(Debug)]
struct StaleDocuments {
    cause: NoMajority,
    /// `None` if the workspace has no control group, and so no documents.
    replica: Option<ReplicaId>,
    state_key: String,
}

impl DocumentSource {
    pub(crate) fn of(node: &ApiHandle, workspace: &str, head: &Parts) -> Arc<Self> {
        let accepts_stale_reads = head.method.is_safe() && asks_for_stale_reads(&head.uri);
        let stale = accepts_stale_reads.then(|| StaleDocuments::of(node, workspace)).flatten();
        Arc::new(Self { leader: Arc::clone(node.rules()), machines: node.control_machines().clone(), stale })
    }

    pub(crate) fn is_stale(&self) -> bool {
        self.stale.is_some()
    }

    /// Adds the headers of a partial response if the documents may be outdated.
    pub(crate) fn mark(&self, response: Response) -> Response {
        marked(response, self.stale.as_ref().map(|stale| format!("stale read: {}", stale.cause)).as_slice())
    }
}

impl StaleDocuments {
    fn of(node: &ApiHandle, workspace: &str) -> Option<Self> {
        let cluster = node.cluster();
        let record = &cluster.meta().workspace(workspace)?.record;
        let (group, state_key) = (record.control_group.map(ShardId), record.state_key());
        let cause = group.into_iter().chain([ShardId::META]).find_map(|group| cluster.health().missing_majority(group))?;
        let Some(group) = group else { return Some(Self { cause, replica: None, state_key }) };
        Some(Self { cause, replica: Some(cluster.groups().group(group)?.replica()), state_key })
    }
}

impl Transport for DocumentSource {
    fn call(self: Arc<Self>, workspace: &str, request: Request) -> BoxFuture<'_, Result<documents::Response, CallError>> {
        let Some(stale) = &self.stale else { return Arc::clone(&self.leader).call(workspace, request) };
        let read = |replica| {
            let documents = self.machines.read_stale(replica, &stale.state_key, |state| read_documents(state, &request)).flatten();
            documents.map(Ok).ok_or_else(|| CallError::unavailable(&stale.cause))
        };
        Box::pin(ready(stale.replica.ok_or(CallError::NotAssigned).and_then(read)))
    }
}
