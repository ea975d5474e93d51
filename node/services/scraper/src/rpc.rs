//! The messages between the collectors of two nodes. They are JSON behind a version byte.

use crate::ScraperHandle;
use crate::lists::Announcement;
use crate::queue::recent::{self, RecentRequest};
use crate::recall::Topic;
use crate::routes::{self, TargetKey};
use crate::status::Filter;
use bytes::Bytes;
use db_client::state::{decode, encode};
use db_client::{CallError, Envelope, Serve, Service};
use documents::dashboards::OriginKind;
use futures::future::BoxFuture;
use model::StoreId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);

/// A request. Each variant names its reply.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// The receiver's own [`Announcement`].
    Announce(Announcement),
    /// The `Outline` of the receiver's list, if it has one.
    Outline,
    /// Some of the `Piece`s with these digests.
    Pieces(BTreeSet<u64>),
    /// The `Report` of the leader.
    Report(Filter),
    /// A page of `Outcomes`, from this target hash on.
    Outcomes(Filter, u64),
    /// The problems that the leader has found in the dashboards of an origin, if it has read them.
    DashboardProblems(OriginKind),
    /// Whether the receiver connects to a target within this time, if it can tell.
    Probe(TargetKey, Duration),
    /// Nothing, once the receiver has written its waiting scrapes.
    Flush,
    /// The `TargetProgress` since this time, if the receiver has no older scrapes to write.
    Progress(i64),
    /// The `Knowledge` of the receiver.
    Recall(Topic),
    /// The selected series among the scrapes that the receiver could not write.
    Recent(RecentRequest),
}

/// Makes one attempt to send a message to `store`, which may be this node.
pub(crate) async fn ask<T: DeserializeOwned>(
    node: &ScraperHandle,
    store: StoreId,
    workspace: &str,
    message: &Message,
) -> Result<T, CallError> {
    let reply = Box::pin(node.messenger.ask(store, envelope(node, workspace, message)?, TIMEOUT));
    node.peers.while_heard(store, reply).await.unwrap_or_else(|| Err(CallError::unavailable(format_args!("node {store} is unreachable"))))
}

/// Sends a message to the leader of a workspace, and repeats it while there is none.
pub(crate) async fn ask_leader<T: DeserializeOwned>(node: &ScraperHandle, workspace: &str, message: &Message) -> Result<T, CallError> {
    node.messenger.ask_leader(envelope(node, workspace, message)?).await
}

fn envelope<'a>(node: &'a ScraperHandle, workspace: &'a str, message: &Message) -> Result<Envelope<'a>, CallError> {
    Ok(Envelope { service: Service::Collector, workspace, payload: encode(message).map_err(CallError::malformed)?, local: node })
}

impl Serve for ScraperHandle {
    fn serve<'a>(&'a self, workspace: &'a str, payload: &'a [u8]) -> BoxFuture<'a, Bytes> {
        Box::pin(
            async move { serve(self, workspace, payload).await.unwrap_or_else(|error| encode(&Err::<(), _>(error)).unwrap_or_default()) },
        )
    }
}

async fn serve(node: &ScraperHandle, workspace: &str, payload: &[u8]) -> Result<Bytes, CallError> {
    fn reply<T: Serialize>(response: T) -> Result<Bytes, CallError> {
        encode(&Ok::<T, CallError>(response)).map_err(CallError::malformed)
    }
    let lists = &node.lists;
    match decode(payload).map_err(CallError::malformed)? {
        Message::Announce(announcement) => {
            lists.receive(announcement);
            reply(lists.announcement(node))
        }
        Message::DashboardProblems(kind) => reply(crate::dashboards::report(node, workspace, kind)?),
        Message::Flush => {
            crate::queue::flush_locally(node, workspace).await;
            reply(())
        }
        Message::Outline => reply(lists.get(workspace).map(|list| list.outline())),
        Message::Pieces(wanted) => reply(lists.get(workspace).map(|list| list.reply(wanted)).unwrap_or_default()),
        Message::Probe(target, timeout) => reply(routes::probe(node, workspace, &target, timeout).await),
        Message::Progress(since_ms) => reply(crate::queue::progress_since(node, workspace, since_ms)),
        Message::Recall(topic) => reply(node.memories.get(topic, workspace)),
        Message::Recent(request) => reply(recent::serve(node, workspace, request).await?),
        Message::Report(filter) => reply(crate::supervisor::report(node, workspace, &filter)?),
        Message::Outcomes(filter, from) => reply(node.scheduler.outcomes(workspace, &filter, from)),
    }
}
