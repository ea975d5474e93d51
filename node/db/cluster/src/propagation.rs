//! Waits until a change of the metadata has reached the other nodes.

use crate::ClusterHandle;
use crate::meta_client::newest;
use crate::peers::{header, request};
use futures::future::join_all;
use proto::node::FetchMetaRequest;
use std::time::Duration;

/// Long enough for a node outside the meta group, which fetches the metadata twice a second.
const TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

/// Returns once every reachable node has all metadata that was committed before the call, or after two seconds.
///
/// Call it before acknowledging a setting that decides which samples are refused: the client may write to any node next.
pub async fn wait(node: &ClusterHandle) {
    let all = async {
        let Ok(meta) = newest(node).await else { return };
        join_all(node.others().values().map(|address| wait_for_peer(node, address, meta.revision))).await;
    };
    if tokio::time::timeout(TIMEOUT, all).await.is_err() {
        tracing::debug!("not every node has confirmed a changed setting");
    }
}

async fn wait_for_peer(node: &ClusterHandle, address: &str, revision: u64) {
    let Ok(mut client) = node.peers().client(address) else { return };
    loop {
        // Claiming the highest revision makes the peer answer with its own revision and without the state.
        let header = Some(header(&node.cluster_id(), node.store_id().0, TIMEOUT));
        let message = FetchMetaRequest { header, revision: u64::MAX, ..FetchMetaRequest::default() };
        match client.fetch_meta(request(message, TIMEOUT)).await {
            Ok(reply) if reply.get_ref().revision < revision => tokio::time::sleep(POLL).await,
            _ => return,
        }
    }
}
