//! Reads and changes documents from any node.

use super::{Change, Document, Kind, Refusal};
use db_client::CallError;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

/// A request to the leader of a workspace.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Returns the documents of a kind, or only the one with this name, without attachments.
    Read(Kind, Option<String>),
    /// Returns one document with its attachment.
    ReadWhole(Kind, String),
    /// Commits a change.
    Change(Change),
}

/// The documents that were read, by name. A change returns none.
pub type Response = Result<BTreeMap<String, Document>, Refusal>;

/// Delivers requests to the leader of a workspace. The crate that defines the messages of control groups implements it.
pub trait Transport: Debug + Send + Sync {
    /// Sends a request, and repeats it while its outcome is unknown. A change first gives the workspace a control group.
    fn call(self: Arc<Self>, workspace: &str, request: Request) -> BoxFuture<'_, Result<Response, CallError>>;
}

/// Why a document was not read or changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The change had no effect.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The control group did not respond. A change may still take effect.
    #[error(transparent)]
    Call(#[from] CallError),
}

/// Returns the documents of a kind, with every change that was acknowledged before the call.
///
/// # Errors
/// See [`Error::Call`].
pub fn list<'a>(
    node: &'a Arc<impl Transport + ?Sized>,
    workspace: &'a str,
    kind: Kind,
) -> BoxFuture<'a, Result<BTreeMap<String, Document>, Error>> {
    Box::pin(read(node, workspace, Request::Read(kind, None)))
}

/// Returns one document, as [`list`] does.
///
/// # Errors
/// See [`Error::Call`].
pub fn get<'a>(
    node: &'a Arc<impl Transport + ?Sized>,
    workspace: &'a str,
    kind: Kind,
    name: &'a str,
) -> BoxFuture<'a, Result<Option<Document>, Error>> {
    Box::pin(async move { Ok(read(node, workspace, Request::Read(kind, Some(name.to_owned()))).await?.remove(name)) })
}

/// Returns one document with its attachment, which [`get`] and [`list`] leave out.
///
/// # Errors
/// See [`Error::Call`].
pub fn get_whole<'a>(
    node: &'a Arc<impl Transport + ?Sized>,
    workspace: &'a str,
    kind: Kind,
    name: &'a str,
) -> BoxFuture<'a, Result<Option<Document>, Error>> {
    Box::pin(async move { Ok(read(node, workspace, Request::ReadWhole(kind, name.to_owned())).await?.remove(name)) })
}

/// Commits a change.
///
/// # Errors
/// See [`Error`].
pub fn change<'a>(node: &'a Arc<impl Transport + ?Sized>, workspace: &'a str, change: Change) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        change.validate()?;
        Arc::clone(node).call(workspace, Request::Change(change)).await??;
        Ok(())
    })
}

async fn read(node: &Arc<impl Transport + ?Sized>, workspace: &str, request: Request) -> Result<BTreeMap<String, Document>, Error> {
    match Arc::clone(node).call(workspace, request).await {
        Err(CallError::NotAssigned) => Ok(BTreeMap::new()),
        response => Ok(response??),
    }
}
