//! The verdict of the status, as `ctl`, the HTTP API and the users of one workspace see it. Access control is on.

use crate::support::{AS_ROOT, Caller, Up, ctl_text, eventually, eventually_async, send, suspend};
use alerting::alertmanager::definition::wrap;
use reqwest::Method;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use std::time::Duration;
use tempfile::TempDir;

/// Shorter than any wait for a leader, so a status that needs one never arrives.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

fn start(nodes: u16, dir: &TempDir, flags: &[&str]) -> (Up, Node) {
    let common = ["--root-may-write", "--self-metrics.interval=0"];
    let up = Up::with_auth(nodes, dir, &[&common, flags].concat());
    let node = Node(Caller::root(&up.urls()[0]));
    (up, node)
}

/// The root user at one node.
struct Node(Caller);

impl Node {
    fn ctl(&self, args: &str) -> String {
        let words: Vec<&str> = [AS_ROOT].into_iter().chain(args.split(' ')).collect();
        eventually(args, || ctl_text(self.0.url(), &words).ok())
    }

    async fn ask(&self, method: Method, path: &str, body: &str) -> String {
        send(self.0.request(0, method, path).timeout(REQUEST_TIMEOUT).body(body.to_owned())).await.success().text()
    }

    async fn get(&self, path: &str) -> Value {
        serde_json::from_str::<Value>(&self.ask(Method::GET, path, "").await).unwrap()["data"].take()
    }

    /// Waits until the response of `path` has this verdict and problems of all these kinds.
    async fn wait_at(&self, path: &str, verdict: &str, kinds: &[&str]) -> Value {
        eventually_async(&format!("{path} is {verdict} with {kinds:?}"), || async {
            let status = self.get(path).await;
            (status["verdict"] == verdict && kinds.iter().all(|kind| !problem(&status, kind).is_null())).then_some(status)
        })
        .await
    }

    async fn wait(&self, verdict: &str, kinds: &[&str]) -> Value {
        self.wait_at("/cluster/status", verdict, kinds).await
    }
}

fn problem<'a>(status: &'a Value, kind: &str) -> &'a Value {
    status["problems"].as_array().unwrap().iter().find(|problem| problem["kind"] == kind).unwrap_or(&Value::Null)
}

fn health_path(workspace: &str) -> String {
    format!("/workspaces/{workspace}/api/v1/status/health")
}

#[tokio::test]
async fn a_hibernating_cluster_without_two_of_three_nodes_is_down_and_shows_no_leaders() {
    let dir = tempfile::tempdir().unwrap();
    let (up, node) = start(3, &dir, &["--cluster.hibernate-after=1s", "--cluster.initial-shards=1"]);

    assert_eq!(node.wait("healthy", &[]).await["redundancy"], "full");
    assert!(node.ctl("wait redundant").contains("full redundancy"));

    (2..=3).for_each(|number| suspend(up.node_pid(number)));
    let status = node.wait("down", &["no_quorum", "node_unreachable"]).await;
    assert_eq!((&status["metaLeader"], &status["redundancy"]), (&Value::Null, &json!("none")));
    assert_eq!(problem(&status, "no_quorum")["cannot"], json!(["write", "query", "evaluate_rules"]));
    assert_eq!(problem(&status, "no_quorum")["workspaces"], json!(["default", "system"]));
    let shards = node.get("/cluster/shards").await;
    assert!(shards.as_array().unwrap().iter().map(|shard| &shard["leader"]).eq(&[Value::Null, Value::Null, Value::Null]), "{shards}");
    let shown = node.ctl("status");
    assert!(shown.starts_with("The cluster is not healthy: 2 unreachable nodes, "), "{shown}");
    let line = "Users cannot change settings in any workspace. Runbook: docs/operate/runbooks.md#flotillanoleader\n";
    assert!(shown.contains(line) && shown.lines().any(|line| line.split_whitespace().eq(["verdict", "down"])), "{shown}");
    let own = node.wait_at(&health_path("default"), "down", &["no_quorum"]).await;
    assert!(!own.to_string().contains("node-"), "{own}");
    let is_exported = || async { node.ask(Method::GET, "/metrics", "").await.contains("flotilla_cluster_verdict{verdict=\"down\"} 1") };
    eventually_async("the metric", || async { is_exported().await.then_some(()) }).await;

    (2..=3).for_each(|number| kill_process(up.node_pid(number), Signal::CONT).unwrap());
    node.wait("healthy", &[]).await;
}

#[tokio::test]
async fn no_node_is_safe_to_stop_right_after_another_has_failed() {
    let dir = tempfile::tempdir().unwrap();
    let (up, node) = start(3, &dir, &["--cluster.initial-shards=1"]);
    assert!(node.ctl("wait redundant --timeout=1ms").contains("full redundancy"));
    suspend(up.node_pid(3));
    let outcome = ctl_text(node.0.url(), &[AS_ROOT, "wait", "safe-to-stop", "--timeout=1ms"]);
    kill_process(up.node_pid(3), Signal::CONT).unwrap();
    assert!(outcome.is_err(), "{outcome:?}");
}

#[tokio::test]
async fn a_failing_receiver_degrades_the_cluster_but_neither_shows_to_others_nor_delays_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (_up, node) = start(1, &dir, &[]);

    assert_eq!(node.wait("healthy", &[]).await["redundancy"], "none");

    let definition =
        |integration: &str| wrap(&format!("route: {{receiver: pager, group_wait: 0s}}\nreceivers: [{{name: pager{integration}}}]\n"), &[]);
    let webhook = format!(", webhook_configs: [{{url: '{}/no-such-hook'}}]", node.0.url());
    node.ask(Method::POST, "/mimir/api/v1/alerts", &definition(&webhook)).await;
    node.ask(Method::POST, "/alertmanager/api/v2/alerts", r#"[{"labels": {"alertname": "Quixotic"}}]"#).await;
    let status = node.wait("degraded", &["notifications_failing"]).await;
    let failing = problem(&status, "notifications_failing");
    assert_eq!((&failing["cannot"], &failing["workspaces"]), (&json!(["notify"]), &json!(["default"])));
    assert!(["pager", "no-such-hook", "Quixotic"].iter().all(|detail| !status.to_string().contains(detail)), "{status}");
    node.wait_at(&health_path("default"), "degraded", &["notifications_failing"]).await;
    assert_eq!(node.get(&health_path("system")).await, json!({"verdict": "healthy", "problems": []}));
    assert!(node.ctl("status").starts_with("The cluster is not healthy: notifications failing.\n"));
    assert_eq!(node.ctl("wait redundant").trim(), "All replicas are available, but the cluster has no redundancy.");
    assert_eq!(node.ctl("wait safe-to-stop").trim(), "The node can be stopped.");

    node.ask(Method::POST, "/mimir/api/v1/alerts", &definition("")).await;
    node.wait("healthy", &[]).await;
    assert!(node.ctl("status").starts_with("The cluster is healthy.\n"));
}

#[tokio::test]
async fn rules_that_a_restore_paused_and_rules_that_all_fail_degrade_the_cluster() {
    let (dir, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (_up, node) = start(1, &dir, &[&format!("--backup.url=file://{}", store.path().display())]);

    let path = "/workspaces/default/config/v1/rules/own";
    let group = |expr: &str| format!("name: g\ninterval: 1s\nrules:\n- record: r\n  expr: {expr}\n");
    node.ask(Method::POST, path, &group("vector(1)")).await;
    node.ctl("backup create --wait");
    node.ctl("backup restore --workspace default --as copy --wait");
    let status = node.wait("degraded", &["rules_paused"]).await;
    node.ctl(&format!("backup resume-rules {}", problem(&status, "rules_paused")["workspaces"][0].as_str().unwrap()));
    node.wait("healthy", &[]).await;

    node.ask(Method::POST, path, &group(r#"vector(1) * on() (vector(1) or label_replace(vector(1), "a", "b", "", ""))"#)).await;
    assert_eq!(problem(&node.wait("degraded", &["rules_failing"]).await, "rules_failing")["workspaces"], json!(["default"]));
}

#[tokio::test]
async fn a_cluster_whose_disks_are_all_full_is_down_although_its_nodes_are_ready() {
    let dir = tempfile::tempdir().unwrap();
    let (mut up, _) = start(1, &dir, &[]);

    up.stop();
    let (_up, node) = start(1, &dir, &["--storage.min-free=4096TiB"]);

    let status = node.wait("down", &["no_disk_space", "disk_full"]).await;
    assert_eq!(problem(&status, "no_disk_space")["cannot"], json!(["write", "evaluate_rules"]));
}
