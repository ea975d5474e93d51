//! Delivers and serves the requests of the crate `documents`.

use super::requests::{Message, call};
use super::{Command, Leader};
use crate::RulesHandle;
use db_client::CallError;
use documents::{Document, Refusal, Request, Response, Transport};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Transport for RulesHandle {
    fn level(&self) -> u32 {
        self.metadata.view().get().level
    }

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
    let (kind, wanted, is_whole) = match request {
        Request::Change(change) => {
            return Ok(leader.propose::<Result<(), Refusal>>(Command::Document(change)).await?.map(|()| BTreeMap::new()));
        }
        Request::Read(kind, wanted) => (kind, wanted, false),
        Request::ReadWhole(kind, name) => (kind, Some(name), true),
    };
    let copy = |document: &Document| Document {
        text: document.text.clone(),
        attachment: document.attachment.as_ref().filter(|_| is_whole).cloned(),
        modified_ms: document.modified_ms,
    };
    leader.confirm().await?;
    Ok(Ok(leader.read(|state| {
        let documents = state.documents.of(kind).filter(|(name, _)| wanted.as_ref().is_none_or(|wanted| wanted == *name));
        documents.map(|(name, document)| (name.clone(), copy(document))).collect()
    })))
}
