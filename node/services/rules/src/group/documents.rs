//! Delivers and serves the requests of the crate `documents`.

use super::requests::{Message, call};
use super::{Command, Leader, WorkspaceState};
use crate::RulesHandle;
use db_client::CallError;
use documents::{Document, Refusal, Request, Response, Transport};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Transport for RulesHandle {
    fn call(self: Arc<Self>, workspace: &str, request: Request) -> BoxFuture<'_, Result<Response, CallError>> {
        Box::pin(async move {
            if matches!(request, Request::Change(_)) {
                self.messenger.ensure_control_group(workspace).await?;
            }
            call(&self, workspace, &Message::Documents(request)).await
        })
    }
}

pub(super) async fn serve(leader: &Leader, request: Request) -> Result<Response, CallError> {
    if let Request::Change(change) = request {
        return Ok(leader.propose::<Result<(), Refusal>>(Command::Document(change)).await?.map(|()| BTreeMap::new()));
    }
    leader.confirm().await?;
    Ok(Ok(leader.read(|state| read_documents(state, &request)).unwrap_or_default()))
}

/// Returns the documents that `request` reads, or `None` if it is a change.
#[must_use]
pub fn read_documents(state: &WorkspaceState, request: &Request) -> Option<BTreeMap<String, Document>> {
    let (kind, wanted) = match request {
        Request::Change(_) => return None,
        Request::Read(kind, wanted) => (*kind, wanted.as_ref()),
        Request::ReadWhole(kind, name) => (*kind, Some(name)),
    };
    let copy = |document: &Document| Document {
        text: document.text.clone(),
        attachment: document.attachment.as_ref().filter(|_| matches!(request, Request::ReadWhole(..))).cloned(),
        modified_ms: document.modified_ms,
    };
    let documents = state.documents.of(kind).filter(|(name, _)| wanted.is_none_or(|wanted| wanted == *name));
    Some(documents.map(|(name, document)| (name.clone(), copy(document))).collect())
}
