//! Which cluster an empty node joins, and under which ID.

use crate::support::{Joined, Machines, PATIENCE, Up, ctl, eventually, free_ports, get, id_of, wait_placed};
use cluster::peers::{Peers, header, request};
use meta::command::{decode, encode};
use meta::state::StoreReport;
use meta::{MetaCommand, MetaResponse};
use proto::node::{ProbeRequest, ProposeMetaRequest};
use std::time::Duration;

/// Proposes a command as a joining node of version 0.3.0 does, which names no key.
pub(crate) async fn propose_as_joiner(address: &str, command: &MetaCommand) -> Option<MetaResponse> {
    let timeout = Duration::from_secs(5);
    let mut client = Peers::default().client(address).ok()?;
    let probed = client.probe(request(ProbeRequest::default(), timeout)).await.ok()?.into_inner();
    if probed.cluster_id.is_empty() {
        return None;
    }
    let message =
        ProposeMetaRequest { header: Some(header(&probed.cluster_id, 0, timeout)), command: encode(command), key_id: probed.key_id };
    Some(decode(&client.propose_meta(request(message, timeout)).await.ok()?.into_inner().response).unwrap())
}

/// Asks for a store ID for the disk `incarnation`.
pub(crate) async fn join(address: &str, incarnation: &str) -> Option<u64> {
    let report = StoreReport {
        incarnation: incarnation.to_owned(),
        name: "joiner".to_owned(),
        zone: String::new(),
        rpc_address: "127.0.0.1:1".to_owned(),
        http_address: "127.0.0.1:1".to_owned(),
        level: meta::LEVEL,
        groups_max: 64,
    };
    match propose_as_joiner(address, &MetaCommand::RegisterStore { store_id: None, report }).await? {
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
            if let Some(id) = join(&address, "joiner").await {
                return id;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert_ne!(tokio::time::timeout(PATIENCE, joined).await.unwrap(), 1);
}

#[test]
fn c12_an_empty_node_does_not_join_a_cluster_of_another_name_but_a_member_keeps_starting() {
    let dir = tempfile::tempdir().unwrap();
    let prod = Up::ready(1, &dir, &["--cluster.name=prod"]);
    let port = free_ports(2);
    let start = |name: &str| Joined::start_with(port, "new", &dir, prod.port + 1, &[&format!("--cluster.name={name}")]);
    let count_nodes = || ctl(&prod.urls()[0], &["nodes"]).unwrap().as_array().unwrap().len();
    let wait_ready = || eventually("the node is ready", || get(port, "/-/ready").filter(|(status, _)| *status == 200));

    let staging = start("staging");
    let (status, reason) = eventually("the refusal", || get(port, "/-/ready").filter(|(_, text)| text.contains("refusing to join")));
    assert!(reason.contains("the cluster prod, and this node to the cluster staging"), "{reason}");
    assert_eq!((status, count_nodes()), (503, 1));
    drop(staging);
    for name in ["prod", "renamed"] {
        let _node = start(name);
        wait_ready();
        assert_eq!(count_nodes(), 2);
    }
}

#[test]
fn c12_initial_nodes_that_all_lost_their_disks_do_not_bootstrap_a_second_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::ready(1, &dir, &[]);
    let later = ["two", "three"].map(|name| Joined::start(name, &dir, up.port + 1));
    let url = &up.urls()[0];
    wait_placed(url, &[1, id_of(url, "two"), id_of(url, "three")]);
    let cluster_id = |url: &str| eventually("the status", || Some(ctl(url, &["status"]).ok()?["clusterId"].as_str()?.to_owned()));
    let before = cluster_id(&later[0].url);

    up.kill_and(1, || std::fs::remove_dir_all(up.data.join("node-1")).unwrap());
    up.wait_back(1..=1);
    assert_eq!(cluster_id(url), before);
}

#[test]
fn c12_two_initial_nodes_refuse_to_bootstrap() {
    for node in &Machines::new("pair", 2).spawn_all(&[]) {
        let is_refusal = |(status, text): &(u16, String)| *status == 503 && text.contains("refusing to bootstrap with two nodes");
        eventually("the refusal", || get(node.port, "/-/ready").filter(is_refusal));
    }
}
