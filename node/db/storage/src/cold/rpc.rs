//! The messages of the cold tier between nodes: JSON behind a version byte, in the RPC `Cold`.

use super::compare::{self, Candidate, Comparison};
use super::survey::{self, NodeReport, Question};
use super::{ColdError, health};
use crate::StorageHandle;
use bytes::Bytes;
use cluster::peers::{header, request};
use futures::future::BoxFuture;
use meta::command::{decode, encode};
use model::{ShardId, StoreId};
use proto::node::RulesRequest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Compare(Candidate),
    Survey(Question),
    /// Has the leader read objects in which a read on a follower has met damage.
    Suspect {
        shard: u64,
        stems: BTreeSet<String>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Response {
    Compared(Comparison),
    Surveyed(NodeReport),
    Noted,
}

/// Sends a request to a store, which may be this one. Every failure is [`ColdError::Unavailable`].
pub(super) async fn call(node: &Arc<StorageHandle>, store: StoreId, asked: Request, timeout: Duration) -> Result<Response, ColdError> {
    let no_answer = || ColdError::unavailable(format_args!("node {} does not answer", health::name_of(node, store)));
    if store == node.cluster().store_id() {
        return tokio::time::timeout(timeout, answer(node, asked)).await.map_err(|_| no_answer())?.map_err(ColdError::unavailable);
    }
    let address = node.cluster().others().remove(&store).ok_or_else(no_answer)?;
    let mut client = node.cluster().peers().client(&address).map_err(ColdError::unavailable)?;
    let header = Some(header(&node.cluster().cluster_id(), node.cluster().store_id().0, timeout));
    let message = RulesRequest { header, workspace: String::new(), payload: encode(&(store.0, asked)) };
    let sent = Box::pin(tokio::time::timeout(timeout, client.cold(request(message, timeout))));
    let reply = node.cluster().while_heard(store, sent).await.and_then(Result::ok).ok_or_else(no_answer)?;
    let reply = reply.map_err(|status| ColdError::unavailable(status.message()))?.into_inner();
    decode::<Result<Response, String>>(&reply.payload).map_err(ColdError::unavailable)?.map_err(ColdError::unavailable)
}

/// Answers the RPC `Cold`. Errors are part of the payload.
pub fn serve<'a>(node: &'a Arc<StorageHandle>, payload: &'a [u8]) -> BoxFuture<'a, Bytes> {
    Box::pin(async move {
        let response = match decode::<(u64, Request)>(payload) {
            Ok((store, asked)) if store == node.cluster().store_id().0 => answer(node, asked).await.map_err(|error| error.to_string()),
            Ok((store, _)) => Err(format!("another node has the address of store {store}")),
            Err(error) => Err(error.to_string()),
        };
        encode(&response)
    })
}

fn answer(node: &Arc<StorageHandle>, asked: Request) -> BoxFuture<'_, Result<Response, ColdError>> {
    Box::pin(async move {
        match asked {
            Request::Compare(candidate) => compare::serve(node, candidate).await.map(Response::Compared),
            Request::Survey(question) => survey::serve(node, question).await.map(Response::Surveyed),
            Request::Suspect { shard, stems } => {
                let local = node.shards().get(ShardId(shard)).ok_or(ColdError::Changed)?;
                stems.iter().for_each(|stem| local.cold.suspect(stem));
                local.cold.plan_now();
                Ok(Response::Noted)
            }
        }
    })
}
