//! Conditional changes of the meta state: the version that a read reports, and the command that checks it.

use super::{Granted, change};
use crate::ApiHandle;
use crate::http::etag;
use axum::response::Response;
use cluster::meta_client::{self, MetaError};
use meta::conditional::{Conditional, Expectation, Part};
use meta::precondition::{Precondition, Version};
use meta::{MetaCommand, MetaResponse};
use storage::removals;

/// Why a change has no response. One that was proposed may still take effect.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{reason}")]
    NoTime { reason: String },
    #[error(transparent)]
    Meta(#[from] MetaError),
}

/// Returns what a request expects of `part`, unless it is unconditional.
pub(crate) fn expect(node: &ApiHandle, granted: &Granted, precondition: Precondition, part: Part) -> Option<Expectation> {
    let author = granted.principal.as_ref().map(|principal| principal.arn(node.gate().home()).to_string());
    (!precondition.is_none()).then_some(Expectation { part, precondition, author })
}

/// Proposes a command, which the meta group applies only if the expectation holds. What it removes or replaces in a workspace is kept.
pub(crate) async fn propose(node: &ApiHandle, expectation: Option<Expectation>, command: MetaCommand) -> Result<MetaResponse, Error> {
    let command = match expectation {
        None => command,
        Some(expectation) => {
            let now_ms = node.cluster().time().now().map_err(|error| Error::NoTime { reason: error.to_string() })?;
            MetaCommand::Conditional { change: Box::new(Conditional { expectation, command, now_ms }) }
        }
    };
    let command = match command.served_workspace().is_some() {
        true => MetaCommand::Tracked { origin: removals::origin(node.cluster(), change::author()), command: Box::new(command) },
        false => command,
    };
    Ok(meta_client::propose(node.cluster(), command).await?)
}

/// Sets the `ETag` header if there is a version.
pub(crate) fn tagged(response: Response, version: Option<Version>) -> Response {
    match version {
        Some(version) => etag::tagged(response, version),
        None => response,
    }
}
