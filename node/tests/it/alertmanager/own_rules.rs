//! The alerts of a workspace's own rules, on their way to its receivers.

use super::{Node, Sink, config};
use crate::support::{Caller, Up, eventually_async, http, now_ms, series};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::path::Path;

/// Its grace period is 20 s, which a slow machine needs for two requests.
const INTERVAL: &str = "5s";
const MOVING: &str = "{alert: Moving, expr: vector(1), for: 1ms}";
const MANY: usize = 800;

async fn change(node: &Node, method: Method, path: &str, body: String) {
    node.send(method, path, body).await.expect(202);
}

/// Replaces a namespace with groups, each given as its name, its interval and its rules.
async fn put(node: &Node, namespace: &str, groups: &[(&str, &str, &str)]) {
    let groups: Vec<_> =
        groups.iter().map(|(name, interval, rules)| format!("{{name: {name}, interval: {interval}, rules: [{rules}]}}")).collect();
    change(node, Method::PUT, &format!("/config/v1/rules/{namespace}"), format!("groups: [{}]", groups.join(", "))).await;
}

async fn delete(node: &Node, namespace: &str) {
    change(node, Method::DELETE, &format!("/config/v1/rules/{namespace}"), String::new()).await;
}

/// Waits until a group has evaluated a rule that fires, and returns the rule.
async fn firing(node: &Node, namespace: &str, group: &str, name: &str) -> Value {
    let path = format!("/api/v1/rules?file[]={namespace}&rule_group[]={group}&rule_name[]={name}");
    eventually_async(&path, || async {
        let rule = node.send(Method::GET, &path, "").await.json()["data"]["groups"][0]["rules"][0].take();
        (rule["state"] == "firing" && rule["health"] == "ok").then_some(rule)
    })
    .await
}

async fn moves_send_nothing(node: &Node, sink: &Sink) {
    put(node, "a", &[("first", INTERVAL, MOVING)]).await;
    let active_at = firing(node, "a", "first", "Moving").await["alerts"][0]["activeAt"].take();
    sink.wait("Moving", 1).await;
    let starts_at = node.get("alerts?filter=alertname=Moving").await[0]["startsAt"].take();
    let arrived = async |namespace, group| {
        let has_moved = || async { (firing(node, namespace, group, "Moving").await["alerts"][0]["activeAt"] == active_at).then_some(()) };
        eventually_async(group, has_moved).await;
    };

    delete(node, "a").await;
    put(node, "b", &[("recreated", "500ms", MOVING)]).await;
    arrived("b", "recreated").await;
    let other = "{record: other, expr: '1'}";
    put(node, "b", &[("renamed", "500ms", MOVING), ("other", "500ms", other)]).await;
    arrived("b", "renamed").await;
    put(node, "b", &[("renamed", "500ms", ""), ("other", "500ms", &format!("{other}, {MOVING}"))]).await;
    arrived("b", "other").await;
    put(node, "c", &[("copy", "500ms", MOVING)]).await;
    delete(node, "b").await;
    arrived("c", "copy").await;
    assert_eq!(node.get("alerts?filter=alertname=Moving").await[0]["startsAt"], starts_at);

    delete(node, "c").await;
    sink.wait("Moving", 2).await;
    assert_eq!(sink.statuses("Moving"), ["firing", "resolved"]);
    assert_eq!(node.get("history?filter=alertname=Moving&kind=resolved").await["events"].as_array().unwrap().len(), 1);
}

async fn namesakes_keep_their_alerts(node: &Node, sink: &Sink) {
    let rules = |instances: &[&str], wait: &str| {
        let rule = |i: &&str| format!(r#"{{alert: Twin, expr: 'label_replace(vector(1), "i", "{i}", "", "")', for: {wait}}}"#);
        instances.iter().map(rule).collect::<Vec<_>>().join(", ")
    };
    // Returns when each rule of the group has evaluated its own alert, which fires.
    let settled = async |namespace: &str, instances: &[&str]| {
        let path = format!("/api/v1/rules?file[]={namespace}");
        let seen = || async {
            let group = node.send(Method::GET, &path, "").await.json()["data"]["groups"][0].take();
            let alerts = group["rules"].as_array()?.iter().flat_map(|rule| rule["alerts"].as_array().into_iter().flatten());
            let own: Vec<_> = alerts.filter(|alert| alert["state"] == "firing").filter_map(|alert| alert["labels"]["i"].as_str()).collect();
            (own == instances).then(|| group["lastEvaluation"].clone())
        };
        let first = eventually_async(&path, &seen).await;
        eventually_async(&path, || async { seen().await.filter(|later| *later != first) }).await;
    };
    put(node, "twins", &[("g", "1s", &rules(&["db", "web"], "1ms"))]).await;
    settled("twins", &["db", "web"]).await;
    for instances in [&["web", "db"][..], &["new", "db", "web"]] {
        let pending = rules(&instances[..instances.len() - 2], "1h");
        let all = format!("{pending}, {}", rules(&instances[instances.len() - 2..], "1ms"));
        put(node, "twins", &[("g", "1s", all.trim_start_matches(", "))]).await;
        settled("twins", &instances[instances.len() - 2..]).await;
    }
    put(node, "split", &[("g", "1s", &rules(&["db"], "1ms"))]).await;
    put(node, "twins", &[("g", "1s", &rules(&["web"], "1ms"))]).await;
    settled("twins", &["web"]).await;
    settled("split", &["db"]).await;
    assert_eq!(node.get("history?filter=alertname=Twin&kind=resolved").await["events"], json!([]));
    assert_eq!(node.get("history?filter=alertname=Twin&kind=firing").await["events"].as_array().unwrap().len(), 2);
    assert!(
        sink.wait("Twin", 1).await.iter().flat_map(|sent| sent.body["alerts"].as_array().unwrap()).all(|alert| alert["status"] == "firing")
    );
}

async fn external_labels_are_routed_and_links_work(node: &Node, sink: &Sink) {
    put(node, "labelled", &[("g", "500ms", "{alert: Labelled, expr: vector(1), labels: {site: own}}")]).await;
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

async fn annotations_leave_labels_alone(node: &Node, up: &Up) {
    let slow = (0..MANY).map(|n| series(&[("__name__", "slow"), ("namespace", &n.to_string())], &[(now_ms(), 1.0)]));
    Caller::new(up).store(0, slow.collect()).await;
    let rule = r#"{alert: Many, expr: slow, labels: {owner: '{{ $labels.namespace }}', one: '{{ query "1" | first | value }}'},
        annotations: {count: '{{ query "count(slow)" | first | value }}'}}"#;
    put(node, "many", &[("g", "2s", rule)]).await;
    let rule = firing(node, "many", "g", "Many").await;
    let is_whole = |alert: &&Value| {
        alert["labels"]["owner"] == alert["labels"]["namespace"] && alert["labels"]["one"] == "1" && alert["annotations"]["count"] == "800"
    };
    assert_eq!(rule["alerts"].as_array().unwrap().iter().filter(is_whole).count(), MANY);
    assert_eq!(rule["samplesRead"], 2 * MANY, "the expression and the annotation read each series once");
    delete(node, "many").await;
}

async fn failures_are_logged(node: &Node, data: &Path) {
    let arn = json!({"logGroupArn": "arn:aws:logs:us-east-1:000000000000:log-group:/teams/a:*"});
    change(node, Method::POST, "/workspaces/default/logging", arn.to_string()).await;
    let failing =
        "{record: twice, expr: '1'}, {record: twice, expr: '2'}, {alert: Text, expr: vector(1), annotations: {a: '{{ first 1 }}'}}";
    put(node, "logged", &[("g", "500ms", failing)]).await;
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
async fn alerts_get_external_labels_and_follow_their_rules_and_failures_are_logged() {
    let (dir, sink) = (tempfile::tempdir().unwrap(), Sink::start().await);
    let up = Up::ready(1, &dir, &["--self-metrics.interval=0"]);
    let node = Node::of(&up, 0);
    let routes = "  routes:\n  - {matchers: [env=prod], receiver: prod}\n";
    let receiver = format!("- {{name: prod, webhook_configs: [{{url: '{}/prod'}}]}}\n", sink.url);
    node.load(&(config(&sink).replace("  routes:\n", routes) + &receiver)).await;
    change(&node, Method::PUT, "/config/v1/rule-settings", "global: {external_labels: {env: prod, site: eu}}".to_owned()).await;
    tokio::join!(moves_send_nothing(&node, &sink), namesakes_keep_their_alerts(&node, &sink), async {
        external_labels_are_routed_and_links_work(&node, &sink).await;
        failures_are_logged(&node, &up.data).await;
        delete(&node, "logged").await;
        annotations_leave_labels_alone(&node, &up).await;
    });
}
