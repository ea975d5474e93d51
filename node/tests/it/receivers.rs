//! Notifications as they leave a cluster: their payloads, failing receivers, the emergency webhook, and the example of Docker Compose.

use crate::support::peers::run_script;
use crate::support::{FLOTILLA, Up, ctl, ctl_command, ctl_text, eventually_async, free_ports, http};
use axum::Router;
use axum::http::StatusCode;
use axum::routing::post;
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

#[test]
#[ignore = "needs FLOTILLA_CLIENTS, user namespaces"]
fn payloads_equal_those_of_alertmanager_and_failures_are_retried_alike() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--web.external-url=http://flotilla.test"]);
    run_script("receivers.py", &up, &[("PORT", &free_ports(1).to_string())]);
    run_script("receiver_failures.py", &up, &[]);
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn the_files_of_the_compose_cluster_lead_to_a_mail() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &[]);
    run_script("compose.py", &up, &[("FLOTILLA", FLOTILLA)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_test_of_the_emergency_webhook_succeeds_only_if_every_node_delivers_it() {
    let received: Arc<Mutex<Vec<String>>> = Arc::default();
    let recorded = Arc::clone(&received);
    let record = move |body: String| async move {
        let body: Value = serde_json::from_str(&body).unwrap();
        let texts = [&body["commonLabels"]["alertname"], &body["commonLabels"]["node"], &body["status"]].map(|text| text.as_str().unwrap());
        let mut recorded = recorded.lock().unwrap();
        recorded.push(texts.join(" "));
        if recorded.len() > 6 && texts[1] == "node-2" { StatusCode::FORBIDDEN } else { StatusCode::OK }
    };
    let webhook = format!("--emergency.webhook-url={}/secret", http::serve(Router::new().route("/secret", post(record))).await);
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &[&webhook, "--self-metrics.alerts=false"]);
    let url = &up.urls()[0];
    let has_all = || ctl(url, &["nodes"]).ok()?.as_array()?.iter().filter(|node| node["state"] == "up").nth(2).map(drop);
    eventually_async("the first node knows all others", || async { has_all() }).await;

    let report = ctl_text(url, &["test-emergency-webhook"]).unwrap();
    let mut lines: Vec<&str> = report.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["node-1: delivered", "node-2: delivered", "node-3: delivered"]);
    let of_third: Vec<String> = received.lock().unwrap().iter().filter(|text| text.contains("node-3")).cloned().collect();
    assert_eq!(of_third, ["FlotillaTest node-3 firing", "FlotillaTest node-3 resolved"]);

    let failed = ctl_command(url, &["test-emergency-webhook"]).output().unwrap();
    let text = String::from_utf8([failed.stdout, failed.stderr].concat()).unwrap();
    assert!(!failed.status.success() && text.contains("node-2: failed") && text.contains("403") && !text.contains("secret"), "{text}");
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
            if alert["status"] == "firing" {
                assert_eq!(alert["annotations"]["missing_nodes"], "node-2, node-3");
            }
            recorded.lock().unwrap().insert(kind.to_owned(), alert["status"].as_str().unwrap().to_owned());
        }
    };
    let webhook = format!("--emergency.webhook-url={}/hook", http::serve(Router::new().route("/hook", post(record))).await);

    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &[&webhook, "--emergency.after=1s", "--self-metrics.alerts=false", "--egress.deny=127.0.0.0/8"]);
    let (client, workspace) = (http::client(), format!("{}/workspaces/default", up.urls()[0]));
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
