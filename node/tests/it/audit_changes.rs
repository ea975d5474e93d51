//! The audit records of changes: what they name, and that they outlive clients, nodes and the meta group's leader.

use crate::support::{ROOT, Up, Who, World, audit, eventually, eventually_async, now_ms, suspend};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use reqwest::{Method, StatusCode};
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

/// Sends the head of a request, and reads no response.
fn send_head(up: &Up, line: &str, authorization: &str, length: usize) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", up.port)).unwrap();
    let head = format!("{line} HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: {authorization}\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    stream
}

async fn records_name_command_target_and_key(world: &World) {
    world.access("create-user", json!({"name": "alice"})).await;
    world.access("attach-policy", json!({"holder": {"kind": "user", "name": "alice"}, "policy": "FlotillaReadOnlyAccess"})).await;
    let key = world.access("create-access-key", json!({"user": "alice"})).await;
    let token = world.access("create-token", json!({"user": "alice"})).await;
    let workspace = world.workspace("own").await;
    world.ask(&Who::Root, Method::POST, &format!("/cluster/workspaces/{workspace}/scale?shards=2&other=hidden")).await;
    let delete = world.client.post(format!("{}/api/v1/admin/tsdb/delete_series", world.url)).form(&[("match[]", "up")]);
    assert_eq!(delete.basic_auth(ROOT.0, Some(ROOT.1)).send().await.unwrap().status(), StatusCode::NO_CONTENT);
    let limits = world.client.put(format!("{}/workspaces/{workspace}/limits", world.url)).body(r#"{"max_series": 7}"#);
    assert!(limits.basic_auth(ROOT.0, Some(ROOT.1)).send().await.unwrap().status().is_success());
    let all = audit(world, "").await;
    let found: Vec<Value> = all
        .iter()
        .filter(|record| record["target"].is_object())
        .map(|record| json!([record["command"], record["target"], record["issuedKeyId"]]))
        .collect();
    let expected = [
        json!(["POST /access/create-user", {"user": "alice"}, null]),
        json!(["POST /access/attach-policy", {"user": "alice", "policy": "FlotillaReadOnlyAccess"}, null]),
        json!(["POST /access/create-access-key", {"user": "alice"}, key["accessKeyId"]]),
        json!(["POST /access/create-token", {"user": "alice"}, token["id"]]),
        json!(["POST /workspaces", {"workspace": workspace}, null]),
        json!(["POST /cluster/workspaces/{id}/scale", {"workspace": workspace, "shards": "2"}, null]),
        json!(["POST /api/v1/admin/tsdb/delete_series", {"match[]": "up"}, null]),
        json!(["PUT /workspaces/{workspace}/limits", {"workspace": workspace, "values": r#"{"max_series":7}"#}, null]),
    ];
    assert_eq!(found, expected);
    let text = json!(all).to_string();
    assert!([&key["secretAccessKey"], &token["token"]].iter().all(|secret| !text.contains(secret.as_str().unwrap())), "{text}");

    let deny =
        json!({"Version": "2012-10-17", "Statement": {"Effect": "Deny", "Action": "aps:*", "Resource": "arn:aws:aps:*:*:workspaces/a"}});
    for (command, fields, cause) in [
        ("put-policy", json!({"name": "p", "document": deny.to_string()}), "matches nothing"),
        ("revoke-sessions", json!({"role": "r", "not_before_ms": 1_800_000_000}), "in milliseconds"),
    ] {
        let request = world.client.post(format!("{}/access/{command}", world.url)).body(fields.to_string());
        let text = request.basic_auth(ROOT.0, Some(ROOT.1)).send().await.unwrap().text().await.unwrap();
        assert!(text.contains(cause), "{text}");
    }
}

async fn deletes_of_clients_that_disconnect_have_their_outcome(up: &Up, world: &World) {
    let root = format!("Basic {}", BASE64_STANDARD.encode(format!("{}:{}", ROOT.0, ROOT.1)));
    let workspace = world.workspace("doomed").await;
    let path = format!("/workspaces/{workspace}");
    // Each client waits longer, until one has stayed just long enough for the node to begin.
    for micros in (7..26).map(|power| 1 << power) {
        let stream = send_head(up, &format!("DELETE {path}"), &root, 0);
        tokio::time::sleep(Duration::from_micros(micros)).await;
        drop(stream);
        if world.ask(&Who::Root, Method::GET, &path).await.0 == StatusCode::NOT_FOUND {
            break;
        }
    }
    eventually_async("the delete has its record", || async {
        let records = audit(world, "action=aps:DeleteWorkspace").await;
        records.into_iter().find(|record| record["status"] == 202 && record["target"]["workspace"] == workspace)
    })
    .await;
}

#[tokio::test]
async fn changes_are_recorded_with_their_targets_also_if_the_client_or_the_node_goes() {
    let dir = tempfile::tempdir().unwrap();

    let mut up = Up::with_auth(1, &dir, &["--web.enable-admin-api"]);
    let world = World::new(&up);
    records_name_command_target_and_key(&world).await;
    deletes_of_clients_that_disconnect_have_their_outcome(&up, &world).await;

    let Who::Token { token, .. } = world.user("importer", &["aps:ImportSamples"], json!("*")).await else { panic!("a token") };
    let line = json!({"metric": {"__name__": "old"}, "values": [1], "timestamps": [now_ms() - 7_200_000]}).to_string();
    let import = world.client.post(format!("{}/api/v1/import", world.url)).bearer_auth(&token).body(line);
    assert_eq!(import.send().await.unwrap().status(), StatusCode::NO_CONTENT);
    let _unfinished = send_head(&up, "POST /api/v1/import", &format!("Bearer {token}"), 1000);
    let imports = || audit(&world, "action=aps:ImportSamples");
    eventually_async("the second import has begun", || async { (imports().await.len() == 2).then_some(()) }).await;
    up.kill(1..=1);
    // A new client, because the old one has connections to the killed process.
    let imports = audit(&World::new(&up), "action=aps:ImportSamples").await;
    let outcome = |record: &Value| json!([record["who"]["principal"], record["status"], record["outcome"]]);
    let importer = "arn:aws:iam::000000000000:user/importer";
    let outcomes: Vec<Value> = imports.iter().map(outcome).collect();
    assert_eq!(outcomes, [json!([importer, 204, null]), json!([importer, 0, "unknown"])]);
}

#[tokio::test]
async fn a_change_runs_without_a_meta_leader_and_its_record_outlives_the_process() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::with_auth(3, &dir, &[]);
    let world = World::new(&up);
    let others = [up.node_pid(2), up.node_pid(3)];
    others.iter().for_each(|pid| suspend(*pid));
    let answer = world.ask(&Who::Root, Method::POST, "/admin/queries/7/cancel").await;
    let journal = up.data.join("node-1/audit-journal");
    let files = || std::fs::read_dir(&journal).map_or(0, Iterator::count);
    let written = up.kill_and(1, files);
    others.iter().for_each(|pid| kill_process(*pid, Signal::CONT).unwrap());
    assert_eq!((answer.0, written), (StatusCode::NOT_FOUND, 1), "the handler has looked for the query: {}", answer.2);
    up.wait_back(1..=1);
    eventually("the journal is sent and removed", || (files() == 0).then_some(()));
    let records = audit(&World::new(&up), "action=flotilla:CancelAnyQuery").await;
    let found: Vec<Value> = records.iter().map(|record| json!([record["status"], record["target"], record["node"]])).collect();
    assert_eq!(found, [json!([404, {"query": "7"}, "node-1"])]);
}

#[tokio::test]
async fn records_expire_after_the_configured_retention() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--audit.retention=3s"]);
    let world = World::new(&up);
    let began_ms = now_ms();
    world.workspace("own").await;
    let is_gone = || async { audit(&world, "action=aps:CreateWorkspace").await.is_empty().then_some(()) };
    eventually_async("the record expires", is_gone).await;
    assert!(now_ms() - began_ms >= 3000, "it was kept until then");
}
