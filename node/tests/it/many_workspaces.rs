//! More workspaces than the heartbeat interval alone would allow.

use crate::support::{Caller, Up, ctl, eventually_async, metric, now_ms, series, wait_level};
use futures::future::join_all;
use reqwest::StatusCode;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

/// More than 64, so that some groups have the slower timers.
const WORKSPACES: usize = 80;

async fn create(caller: &Caller, number: usize) -> String {
    let body = json!({"clientToken": format!("token-{number}")});
    eventually_async("the workspace is created", || async {
        let response = caller.client.post(format!("{}/workspaces", caller.urls[number % 3])).json(&body).send().await.unwrap();
        let (status, answer) = (response.status(), response.json::<Value>().await.unwrap());
        assert!(!status.is_client_error(), "workspace {number}: {answer}");
        answer["workspaceId"].as_str().map(str::to_owned)
    })
    .await
}

/// Writes each workspace's number to it through `node`.
async fn write_all(caller: &Caller, node: usize, ids: &[String], time_ms: i64) {
    let writes = ids.iter().enumerate().map(|(number, id)| async move {
        let rows = vec![series(&[("__name__", "number")], &[(time_ms, number as f64)])];
        let (status, body) = caller.write(node, &format!("/workspaces/{id}/api/v1/remote_write"), rows).await;
        assert_eq!(status, StatusCode::NO_CONTENT, "{body}");
    });
    join_all(writes).await;
}

async fn until_hibernating(caller: &Caller, nodes: &[usize]) {
    for node in nodes {
        eventually_async("all shards hibernate", || async {
            metric(caller, *node, "flotilla_raft_asleep_replicas").await.filter(|count| *count >= (WORKSPACES + 2) as f64)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c17_many_workspaces_hibernate_and_outlive_a_node() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(3, &dir, &["--cluster.initial-shards=1", "--cluster.hibernate-after=1s", "--self-metrics.interval=0"]);
    up.wait_ready();
    let (caller, t) = (Caller::new(&up), now_ms());
    wait_level(&caller);
    let mut ids = Vec::new();
    for number in 0..WORKSPACES {
        ids.push(create(&caller, number).await);
    }
    write_all(&caller, 0, &ids, t - 2).await;
    assert_eq!(ctl(&caller.urls[0], &["status"]).unwrap()["shards"], WORKSPACES + 2);
    until_hibernating(&caller, &[0, 1, 2]).await;

    let stopped = up.node_pid(3);
    kill_process(stopped, Signal::STOP).unwrap();
    write_all(&caller, 1, &ids, t - 1).await;
    until_hibernating(&caller, &[0, 1]).await;
    kill_process(stopped, Signal::CONT).unwrap();

    for (number, id) in ids.iter().enumerate() {
        let path = format!("/workspaces/{id}/api/v1/query");
        let (status, body) = caller.get(2, &path, &[("query", "sum_over_time(number[1h])")]).await;
        assert_eq!((status, &body["data"]["result"][0]["value"][1]), (StatusCode::OK, &json!((2 * number).to_string())), "{body}");
    }
}
