//! Messages between the instances of a service on different nodes.

use crate::state::decode;
use bytes::Bytes;
use futures::future::BoxFuture;
use model::StoreId;
use proto::node::ScrapeFilesReply;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt::{Debug, Display};
use std::time::Duration;

/// Delivers messages. A reply is an [encoded](crate::state::encode) `Result<T, CallError>`, and is returned only if that is `Ok`.
pub trait Messenger: Debug + Send + Sync {
    /// Makes one attempt to send a message to `store`, which may be this node.
    fn send<'a>(&'a self, store: StoreId, message: Envelope<'a>, timeout: Duration) -> BoxFuture<'a, Result<Bytes, CallError>>;
    /// Sends a message to the leader of its workspace, and repeats it while its outcome is unknown.
    fn send_to_leader<'a>(&'a self, message: Envelope<'a>) -> BoxFuture<'a, Result<Bytes, CallError>>;
    /// Gives the workspace a control group, and so a leader, unless it has one. Storing a definition does this too.
    fn ensure_control_group<'a>(&'a self, workspace: &'a str) -> BoxFuture<'a, Result<(), CallError>>;
    /// Asks the node at `address` for the state of its `prometheus.yml`, which with `is_reload` it reads first.
    fn scrape_files<'a>(&'a self, address: &'a str, is_reload: bool, timeout: Duration) -> BoxFuture<'a, Result<ScrapeFilesReply, String>>;
}

impl dyn Messenger {
    /// As [`Messenger::send`], and decodes the reply.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn ask<T: DeserializeOwned>(&self, store: StoreId, message: Envelope<'_>, timeout: Duration) -> Result<T, CallError> {
        decode(&self.send(store, message, timeout).await?).map_err(CallError::malformed)?
    }

    /// As [`Messenger::send_to_leader`], and decodes the reply.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn ask_leader<T: DeserializeOwned>(&self, message: Envelope<'_>) -> Result<T, CallError> {
        decode(&self.send_to_leader(message).await?).map_err(CallError::malformed)?
    }
}

/// The receiving side of a service.
pub trait Serve: Debug + Send + Sync {
    /// Returns the reply to a payload.
    fn serve<'a>(&'a self, workspace: &'a str, payload: &'a [u8]) -> BoxFuture<'a, Bytes>;
}

/// A request about a workspace.
#[derive(Debug)]
pub struct Envelope<'a> {
    /// The receiver.
    pub service: Service,
    /// The ID of the workspace.
    pub workspace: &'a str,
    /// The encoded request.
    pub payload: Bytes,
    /// Takes the place of the RPC if the receiver is on this node.
    pub local: &'a dyn Serve,
}

/// The receiver of a message. Each has its own RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Rules and Alertmanager.
    Rules,
    /// Scraping.
    Collector,
    /// The progress of forwarding.
    Forwarding,
}

/// Why a request has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum CallError {
    /// The workspace does not exist.
    #[error("workspace {workspace} does not exist")]
    NoWorkspace {
        /// Its ID.
        workspace: String,
    },
    /// The workspace has no control group, so it has no rule state, alerts or silences.
    #[error("the workspace has no rules and no Alertmanager configuration")]
    NotAssigned,
    /// No leader responded. A change may still take effect.
    #[error("the control group is unavailable: {reason}")]
    Unavailable {
        /// The result of the last attempt.
        reason: String,
    },
    /// A command does not fit into a log entry.
    #[error("the change has {bytes} bytes, which exceeds the limit of {bytes_max}")]
    TooLarge {
        /// Its encoded size.
        bytes: usize,
        /// The limit of an entry.
        bytes_max: usize,
    },
    /// A message cannot be encoded or decoded.
    #[error("malformed message of a control group: {reason}")]
    Malformed {
        /// The error of the codec.
        reason: String,
    },
}

impl CallError {
    /// Returns [`Self::Unavailable`].
    pub fn unavailable(reason: impl Display) -> Self {
        Self::Unavailable { reason: reason.to_string() }
    }

    /// Returns [`Self::Malformed`].
    pub fn malformed(reason: impl Display) -> Self {
        Self::Malformed { reason: reason.to_string() }
    }
}
