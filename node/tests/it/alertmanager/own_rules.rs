//! The alerts of a workspace's own rules, on their way to its receivers.

use super::{Node, Sink, config};
use crate::support::{Up, eventually_async, http};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::path::Path;

async fn change(node: &Node, method: Method, path: &str, body: String) {
    node.send(method, path, body).await.expect(202);
}

async fn put(node: &Node, namespace: &str, rules: &str) {
    let file = format!("groups: [{{name: g, interval: 500ms, rules: [{rules}]}}]");
    change(node, Method::PUT, &format!("/config/v1/rules/{namespace}"), file).await;
}

async fn external_labels_are_routed_and_links_work(node: &Node, sink: &Sink) {
    put(node, "labelled", "{alert: Labelled, expr: vector(1), labels: {site: own}}").await;
    let sent = sink.wait("Labelled", 1).await.remove(0).body;
    assert_eq!(sent["receiver"], "prod");
    assert_eq!(sent["commonLabels"], json!({"alertname": "Labelled", "env": "prod", "site": "own"}));
    for suffix in ["", "/"] {
        let page = http::client().get(format!("{}{suffix}", sent["externalURL"].as_str().unwrap())).send().await.unwrap();
        assert_eq!(
            (page.status(), page.url().as_str()),
            (StatusCode::OK, &*format!("{}/ui/alerts?workspace=default&tab=alerts", node.url()))
        );
    }
    let mut silence = super::silence("Labelled");
    let hosts: Vec<_> = (0..200).map(|n| format!("ip-10-0-{n}-23.eu-west-1.compute.internal")).collect();
    silence["matchers"] = json!([{"name": "site", "value": format!("{}|own", hosts.join("|")), "isRegex": true},
        {"name": "env", "value": "prod", "isRegex": false}]);
    let (status, body) = node.post("silences", silence).await;
    assert_eq!(status, StatusCode::OK, "{body}");
    assert_eq!(node.get("alerts?filter=alertname=Labelled").await[0]["status"]["silencedBy"], json!([body["silenceID"]]));
}

async fn failures_are_logged(node: &Node, data: &Path) {
    let arn = json!({"logGroupArn": "arn:aws:logs:us-east-1:000000000000:log-group:/teams/a:*"});
    change(node, Method::POST, "/workspaces/default/logging", arn.to_string()).await;
    let failing =
        "{record: twice, expr: '1'}, {record: twice, expr: '2'}, {alert: Text, expr: vector(1), annotations: {a: '{{ first 1 }}'}}";
    put(node, "logged", failing).await;
    node.fire(json!({"alertname": "Flaky", "to": "flaky"})).await;
    node.post("alerts", json!([{"labels": {}}])).await;
    let expected = [
        ("ruler", "ERROR", "Evaluating rule failed, name=twice, group=g, namespace=logged, err="),
        ("ruler", "WARN", "Expanding alert template failed, name=Text"),
        ("alertmanager", "WARN", "Notify attempt failed, will retry later"),
        ("alertmanager", "WARN", "Failed to validate alerts, at least one label pair required"),
    ];
    let file = data.join("node-1/query-logs/+teams+a.jsonl");
    for (component, level, text) in expected {
        let record = eventually_async(text, || async {
            let log = std::fs::read_to_string(&file).ok()?;
            assert!(!log.contains("hunter2"), "{log}");
            serde_json::from_str::<Value>(log.lines().find(|line| line.contains(text))?).ok()
        })
        .await;
        assert_eq!([&record["workspaceId"], &record["component"], &record["message"]["level"]], ["default", component, level]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alerts_get_external_labels_and_failures_are_logged() {
    let (dir, sink) = (tempfile::tempdir().unwrap(), Sink::start().await);
    let up = Up::ready(1, &dir, &["--self-metrics.interval=0"]);
    let node = Node::of(&up, 0);
    let routes = "  routes:\n  - {matchers: [env=prod], receiver: prod}\n";
    let receiver = format!("- {{name: prod, webhook_configs: [{{url: '{}/prod'}}]}}\n", sink.url);
    node.load(&(config(&sink).replace("  routes:\n", routes) + &receiver)).await;
    change(&node, Method::PUT, "/config/v1/rule-settings", "global: {external_labels: {env: prod, site: eu}}".to_owned()).await;
    external_labels_are_routed_and_links_work(&node, &sink).await;
    failures_are_logged(&node, &up.data).await;
}
