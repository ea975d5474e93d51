//! A node that joins while the cluster bootstraps.

use crate::local::{PATIENCE, Up};
use cluster::peers::{Peers, header, request};
use meta::command::{decode, encode};
use meta::state::StoreReport;
use meta::{MetaCommand, MetaResponse};
use proto::node::{ProbeRequest, ProposeMetaRequest};
use std::time::Duration;

/// Asks for a store ID as a joining node does.
async fn join(address: &str) -> Option<u64> {
    let timeout = Duration::from_secs(5);
    let mut client = Peers::default().client(address).ok()?;
    let cluster_id = client.probe(request(ProbeRequest::default(), timeout)).await.ok()?.into_inner().cluster_id;
    if cluster_id.is_empty() {
        return None;
    }
    let report = StoreReport {
        incarnation: "joiner".to_owned(),
        name: "joiner".to_owned(),
        zone: String::new(),
        rpc_address: "127.0.0.1:1".to_owned(),
        http_address: "127.0.0.1:1".to_owned(),
        level: meta::LEVEL,
        groups_max: 64,
    };
    let command = encode(&MetaCommand::RegisterStore { store_id: None, report });
    let message = ProposeMetaRequest { header: Some(header(&cluster_id, 0, timeout)), command };
    match decode(&client.propose_meta(request(message, timeout)).await.ok()?.into_inner().response).unwrap() {
        MetaResponse::Store { store } => Some(store.store_id),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn c12_a_node_that_joins_at_once_does_not_get_the_id_of_an_initial_member() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::start(1, &dir);
    let address = format!("127.0.0.1:{}", up.port + 1);
    let joined = async {
        loop {
            if let Some(id) = join(&address).await {
                return id;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert_ne!(tokio::time::timeout(PATIENCE, joined).await.unwrap(), 1);
}
