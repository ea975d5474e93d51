//! Notifications as they leave a cluster: their payloads, failing receivers, the emergency webhook, and the example of Docker Compose.

use crate::amp::run;
use crate::cluster::eventually_async;
use crate::local::{Up, free_ports};
use axum::Router;
use axum::routing::post;
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

#[test]
#[ignore = "needs FLOTILLA_CLIENTS, user namespaces"]
fn payloads_equal_those_of_alertmanager_and_failures_are_retried_alike() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(1, &dir, &["--web.external-url=http://flotilla.test"]);
    up.wait_ready();
    run("receivers.py", &up, &[("PORT", &free_ports(1).to_string())]);
    run("receiver_failures.py", &up, &[]);
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn the_files_of_the_compose_cluster_lead_to_a_mail() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start(1, &dir);
    up.wait_ready();
    run("compose.py", &up, &[("FLOTILLA", env!("CARGO_BIN_EXE_flotilla"))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_quorum_calls_the_emergency_webhook() {
    // The last status that the first node reported for each kind of group.
    let statuses: Arc<Mutex<BTreeMap<String, String>>> = Arc::default();
    let recorded = Arc::clone(&statuses);
    let record = move |body: String| async move {
        let notification: Value = serde_json::from_str(&body).unwrap();
        assert_eq!([&notification["version"], &notification["commonLabels"]["alertname"]], ["4", "FlotillaNoLeader"]);
        for alert in notification["alerts"].as_array().unwrap().iter().filter(|alert| alert["labels"]["node"] == "node-1") {
            let kind = alert["labels"]["group"].as_str().unwrap().split('-').next().unwrap();
            recorded.lock().unwrap().insert(kind.to_owned(), alert["status"].as_str().unwrap().to_owned());
        }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let webhook = format!("--emergency.webhook-url=http://{}/hook", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().route("/hook", post(record))).into_future());

    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(3, &dir, &[&webhook, "--emergency.after=1s", "--self-metrics.alerts=false", "--egress.deny=127.0.0.0/8"]);
    up.wait_ready();
    let (client, workspace) = (crate::http::client(), format!("{}/workspaces/default", up.urls()[0]));
    let definition = "alertmanager_config: '{route: {receiver: a}, receivers: [{name: a}]}'";
    eventually_async("the workspace has a control group", || async {
        let stored = client.post(format!("{workspace}/mimir/api/v1/alerts")).body(definition).send().await.ok()?;
        let listed = client.get(format!("{workspace}/alertmanager/api/v2/silences")).send().await.ok()?;
        (stored.status().is_success() && listed.status().is_success()).then_some(())
    })
    .await;

    let others = [up.node_pid(2), up.node_pid(3)];
    for (signal, status) in [(Signal::STOP, "firing"), (Signal::CONT, "resolved")] {
        others.iter().for_each(|pid| kill_process(*pid, signal).unwrap());
        let want = BTreeMap::from(["control", "meta"].map(|kind| (kind.to_owned(), status.to_owned())));
        eventually_async(status, || async { (*statuses.lock().unwrap() == want).then_some(()) }).await;
    }
}
