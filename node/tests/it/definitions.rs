//! Definitions and deltas on a node that has no replica of the meta group.

use crate::support::{
    Caller, Joined, Up, caller, ctl, eventually, eventually_async, free_ports, id_of, is_alive, send, suspend, wait_level,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster::peers::{Peers, header, request};
use futures::future::join_all;
use meta::MetaState;
use meta::content::ContentId;
use meta::state::Version;
use proto::node::{FetchContentRequest, FetchMetaReply, FetchMetaRequest};
use reqwest::Method;
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The index of the node that joins.
const OUTSIDER: usize = 3;
const ALERTMANAGER: &str = "alertmanager_config: |\n  route:\n    receiver: pager\n  receivers:\n  - name: pager\n";

fn rule_file(group: &str, padding_bytes: usize) -> String {
    format!("groups:\n- name: {group}\n  interval: 1h\n  rules: [{{record: r, expr: up}}]\n# {}\n", "x".repeat(padding_bytes))
}

async fn ask(caller: &Caller, node: usize, method: Method, path: &str, body: &str) -> String {
    send(caller.request(node, method, path).body(body.to_owned())).await.success().text()
}

async fn describe(caller: &Caller, node: usize, workspace: &str, name: &str) -> String {
    let text = ask(caller, node, Method::GET, &format!("/workspaces/{workspace}/rulegroupsnamespaces/{name}"), "").await;
    let body: Value = serde_json::from_str(&text).unwrap();
    String::from_utf8(STANDARD.decode(body["ruleGroupsNamespace"]["data"].as_str().unwrap()).unwrap()).unwrap()
}

async fn fetch_meta(rpc_port: u16, Version { revision, time_reports, recoveries }: Version) -> FetchMetaReply {
    let message = FetchMetaRequest { header: Some(header("", 0, TIMEOUT)), revision, time_reports, recoveries };
    let mut client = Peers::default().client(&format!("127.0.0.1:{rpc_port}")).unwrap();
    client.fetch_meta(request(message, TIMEOUT)).await.unwrap().into_inner()
}

async fn has_content(rpc_port: u16, file: &str) -> bool {
    let ContentId { sha256, bytes } = ContentId::of(&STANDARD.encode(file));
    let message = FetchContentRequest { header: Some(header("", 0, TIMEOUT)), sha256, bytes: bytes as u64 };
    Peers::default().client(&format!("127.0.0.1:{rpc_port}")).unwrap().fetch_content(request(message, TIMEOUT)).await.is_ok()
}

/// Moves a replica of the only control group to `store` unless it has one.
fn place_control_group(url: &str, store: u64) {
    eventually("the node has a replica of the control group", || {
        let shards = ctl(url, &["shards"]).ok()?;
        let group = shards.as_array()?.iter().find(|shard| shard["workspace"] == "(control)")?;
        let is_placed = group["replicas"].as_array()?.iter().any(|replica| replica["store"] == store);
        if !is_placed {
            let (shard, from) = (group["shard"].to_string(), group["replicas"][0]["store"].to_string());
            ctl(url, &["move", &shard, "--from", &from, "--to", &store.to_string()]).ok()?;
        }
        is_placed.then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_outside_the_meta_group_follows_by_deltas_and_keeps_the_definitions_that_it_needs() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--self-metrics.interval=0", "--cluster.initial-shards=1"];
    let mut up = Up::ready(3, &dir, &flags);
    let members = Caller::new(&up);
    wait_level(&members);
    let large = rule_file("large", 200_000);
    ask(&members, 0, Method::PUT, "/config/v1/rules/large", &large).await;
    let whole = fetch_meta(up.port + 1, Version::default()).await.state;
    assert!(whole.len() < 20_000, "the state has {} bytes", whole.len());
    let known: MetaState = meta::command::decode(&whole).unwrap();

    let port = free_ports(2);
    let outsider = Joined::start_with(port, "outsider", &dir, up.port + 1, &flags);
    let store = id_of(&outsider.url, "outsider");
    let all = caller(&[&members.urls[0], &members.urls[1], &members.urls[2], &outsider.url]);
    assert_eq!(describe(&all, OUTSIDER, "default", "large").await, large);
    let reply = fetch_meta(up.port + 1, known.version()).await;
    assert!(reply.state.is_empty() && !reply.deltas.is_empty());

    for (round, (writer, reader)) in [(0, OUTSIDER), (OUTSIDER, 1), (2, OUTSIDER)].into_iter().enumerate() {
        let file = rule_file("edited", round);
        ask(&all, writer, Method::PUT, "/config/v1/rules/edited", &file).await;
        assert_eq!(describe(&all, reader, "default", "edited").await, file, "an acknowledged change is visible everywhere");
    }
    let groups: Vec<String> = (0..4).map(|node| format!("name: of-node-{node}\nrules: [{{record: r, expr: up}}]\n")).collect();
    join_all(groups.iter().enumerate().map(|(node, group)| ask(&all, node, Method::POST, "/config/v1/rules/edited", group))).await;
    assert_eq!(describe(&all, OUTSIDER, "default", "edited").await.matches("of-node-").count(), 4, "no concurrent edit is lost");

    place_control_group(&all.urls[0], store);
    let unread = rule_file("unread", 0);
    ask(&all, 0, Method::PUT, "/config/v1/rules/unread", &unread).await;
    ask(&all, 0, Method::POST, "/mimir/api/v1/alerts", ALERTMANAGER).await;
    for file in [unread.as_str(), ALERTMANAGER] {
        eventually_async("the content is pinned", || async { has_content(port + 1, file).await.then_some(()) }).await;
    }
    suspend(up.pid());
    for pid in up.node_pids() {
        kill_process(pid, Signal::KILL).unwrap();
        eventually("the node has ended", || (!is_alive(pid)).then_some(()));
    }
    assert!(ask(&all, OUTSIDER, Method::GET, "/alertmanager/api/v2/receivers", "").await.contains("pager"));
    kill_process(up.pid(), Signal::CONT).unwrap();
    up.wait_back(1..=3);
    assert_eq!(describe(&all, 1, "default", "large").await, large);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_with_large_inline_settings_reaches_a_new_node_in_pieces() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--self-metrics.interval=0", "--cluster.initial-shards=1"];
    let up = Up::ready(1, &dir, &flags);
    let first = Caller::new(&up);
    wait_level(&first);
    let file = rule_file("inline", 900_000);
    ask(&first, 0, Method::PUT, "/workspaces/system/config/v1/rules/flotilla", &file).await;
    assert!(fetch_meta(up.port + 1, Version::default()).await.is_large);
    let second = Joined::start_with(free_ports(2), "second", &dir, up.port + 1, &flags);
    assert_eq!(describe(&caller(&[&second.url]), 0, "system", "flotilla").await, file);
}
