//! Nodes whose key file is not the cluster's.

use crate::join::{join, propose_as_joiner};
use crate::support::keys::{create, eventually_counts, start, write};
use crate::support::{
    Joined, caller, ctl, eventually, eventually_async, free_ports, get, id_of, key_flag, now_ms, wait_level, wait_placed,
};
use cluster::identity::{Identity, Membership};
use meta::MetaResponse;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

fn wait_unready(port: u16, cause: &str) -> String {
    eventually(cause, || get(port, "/-/ready").filter(|(status, text)| *status == 503 && text.contains(cause))).1
}

fn wait_status(url: &str, what: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    eventually(what, || ctl(url, &["status"]).ok().filter(&is_expected))
}

#[test]
fn c11_an_empty_node_without_the_clusters_key_is_refused_before_it_receives_anything() {
    let dir = tempfile::tempdir().unwrap();
    let key = key_flag(&dir);
    let (up, _) = start(1, &dir, std::slice::from_ref(&key));
    fs::write(dir.path().join("other"), "a5".repeat(32)).unwrap();
    let other = format!("--storage.encryption-key-file={}", dir.path().join("other").display());
    let port = free_ports(2);
    let count_nodes = || ctl(&up.urls()[0], &["nodes"]).unwrap().as_array().unwrap().len();
    for (flags, cause) in [(vec![], "this node has no key file"), (vec![other.as_str()], "this node has the key")] {
        let mut node = Joined::start_with(port, "new", &dir, up.port + 1, &flags);
        let reason = wait_unready(port, cause);
        assert!(reason.contains("the cluster has the key") && reason.contains("--storage.encryption-key-file"), "{reason}");
        assert!(node.kill().contains(cause));
        assert!(count_nodes() == 1 && !dir.path().join("new/raftdb").exists());
    }
    let mut node = Joined::start_with(port, "new", &dir, up.port + 1, &[&key]);
    eventually("the node is ready", || node.is_ready().then_some(()));
    assert_eq!(count_nodes(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c11_a_member_without_the_key_is_reported_and_it_and_its_workspace_can_be_repaired() {
    repair_member_without_key(0).await;
}

/// After 64 entries, the meta group writes an encrypted checkpoint. A member without the key cannot open it, and never becomes a voter.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c11_a_member_that_cannot_open_the_metadata_is_reported_and_can_be_repaired() {
    repair_member_without_key(64).await;
}

async fn repair_member_without_key(earlier_entries: usize) {
    let dir = tempfile::tempdir().unwrap();
    let flags = [key_flag(&dir), "--self-metrics.interval=0".to_owned()];
    let (up, client) = start(1, &dir, &flags);
    wait_level(&client);
    let url = client.url();
    let address = format!("127.0.0.1:{}", up.port + 1);
    for _ in 0..earlier_entries {
        assert!(propose_as_joiner(&address, &meta::testing::created("default", 1, None)).await.is_some());
    }
    let with_key = [flags[0].as_str(), &flags[1]];

    // Version 0.3.0 has let such a node join, and create a workspace without a key.
    let data = dir.path().join("three");
    fs::create_dir(&data).unwrap();
    let mut identity = Identity::open(&data).unwrap();
    let store_id = eventually_async("the node joins", || join(&address, &identity.incarnation)).await;
    let cluster_id = ctl(url, &["status"]).unwrap()["clusterId"].as_str().map(str::to_owned);
    identity.membership = Some(Membership { store_id, cluster_id, founders: BTreeMap::new(), peers: BTreeSet::from([address.clone()]) });
    identity.store(&data).unwrap();
    let port = free_ports(2);
    // A node adds meta entries while it waits for a replica. Both start together, so that they get one before the checkpoint is due.
    let _two = Joined::start_with(free_ports(2), "two", &dir, up.port + 1, &with_key);
    let keyless = Joined::start_with(port, "three", &dir, up.port + 1, &with_key[1..]);
    let command = meta::testing::created("plain", 1, None);
    let two = id_of(url, "two");
    assert_eq!(id_of(url, "three"), store_id);
    if earlier_entries == 0 {
        // Without a checkpoint to open, the member catches up from the log and becomes a voter of every group.
        wait_placed(url, &[1, two, store_id]);
    }
    assert!(matches!(propose_as_joiner(&address, &command).await, Some(MetaResponse::Workspace { .. })));
    let t = now_ms() / 1000 * 1000;
    write(&client, "plain", 1, t).await;

    wait_unready(port, "does not match the cluster");
    wait_status(url, "the node is named", |status| status["problems"].to_string().contains("does not match the cluster on node three"));
    let (status, refusal) = create(&caller(&[&keyless.url]), None).await;
    assert!(status == 503 && refusal.to_string().contains("key file"), "{refusal}");
    assert!(ctl(url, &["rotate-key", "plain"]).unwrap_err().contains("replace it first"));

    drop(keyless);
    fs::remove_dir_all(&data).unwrap();
    let _three = Joined::start_with(port, "three", &dir, up.port + 1, &with_key);
    eventually("the workspace gets a key", || ctl(url, &["rotate-key", "plain"]).ok());
    eventually_counts(&client, "plain", t, "1").await;
    wait_status(url, "the cluster is healthy", |status| status["verdict"] == "healthy");
}
