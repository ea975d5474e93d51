//! Reads and changes documents from any node.

use super::{Change, Document, Kind, Refusal};
use crate::RulesHandle;
use crate::group::{CallError, Command, Leader, call_documents, ensure_control_group};
use futures::future::BoxFuture;
use meta::LEVEL_DOCUMENTS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A request to the leader of a workspace.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Returns the documents of a kind, or only the one with this name.
    Read(Kind, Option<String>),
    /// Commits a change.
    Change(Change),
}

/// The documents that were read, by name. A change returns none.
pub type Response = Result<BTreeMap<String, Document>, Refusal>;

/// Why a document was not read or changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The change had no effect.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The cluster is below [`LEVEL_DOCUMENTS`].
    #[error("it can be stored once all nodes are upgraded")]
    OldBinaries,
    /// The control group did not respond. A change may still take effect.
    #[error(transparent)]
    Call(#[from] CallError),
}

/// Returns the documents of a kind, with every change that was acknowledged before the call.
///
/// # Errors
/// See [`Error::Call`].
pub fn list<'a>(node: &'a Arc<RulesHandle>, workspace: &'a str, kind: Kind) -> BoxFuture<'a, Result<BTreeMap<String, Document>, Error>> {
    Box::pin(read(node, workspace, Request::Read(kind, None)))
}

/// Returns one document, as [`list`] does.
///
/// # Errors
/// See [`Error::Call`].
pub fn get<'a>(
    node: &'a Arc<RulesHandle>,
    workspace: &'a str,
    kind: Kind,
    name: &'a str,
) -> BoxFuture<'a, Result<Option<Document>, Error>> {
    Box::pin(async move { Ok(read(node, workspace, Request::Read(kind, Some(name.to_owned()))).await?.remove(name)) })
}

/// Commits a change.
///
/// # Errors
/// See [`Error`].
pub fn change<'a>(node: &'a Arc<RulesHandle>, workspace: &'a str, change: Change) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        change.validate()?;
        if node.meta().get().level < LEVEL_DOCUMENTS {
            return Err(Error::OldBinaries);
        }
        ensure_control_group(node, workspace).await?;
        call_documents(node, workspace, Request::Change(change)).await??;
        Ok(())
    })
}

async fn read(node: &Arc<RulesHandle>, workspace: &str, request: Request) -> Result<BTreeMap<String, Document>, Error> {
    if node.meta().get().level < LEVEL_DOCUMENTS {
        return Ok(BTreeMap::new());
    }
    match call_documents(node, workspace, request).await {
        Err(CallError::NotAssigned) => Ok(BTreeMap::new()),
        response => Ok(response??),
    }
}

pub(crate) async fn serve(leader: &Leader, request: Request) -> Result<Response, CallError> {
    match request {
        Request::Change(change) => Ok(leader.propose::<Result<(), Refusal>>(Command::Document(change)).await?.map(|()| BTreeMap::new())),
        Request::Read(kind, wanted) => {
            leader.confirm().await?;
            Ok(Ok(leader.read(|state| {
                let documents = state.documents.of(kind).filter(|(name, _)| wanted.as_ref().is_none_or(|wanted| wanted == *name));
                documents.map(|(name, document)| (name.clone(), document.clone())).collect()
            })))
        }
    }
}
