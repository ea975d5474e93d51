//! Mistakes of operators, and how they are taken back.

use crate::support::scrape::{json_of, write};
use crate::support::{
    Caller, DAY_MS, Node, Secured, audit, backup_job, ctl, ctl_text, eventually, flotilla, free_ports, now_ms, request, run,
};
use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

const DAYS: i64 = 16;
const SAMPLES: u64 = 4800;

/// Imports [`SAMPLES`] of `old` and of `other` into the [`DAYS`] before yesterday.
fn import_history(dir: &TempDir, node: &Node) {
    let first_ms = (now_ms() / DAY_MS - DAYS - 1) * DAY_MS;
    let line = |name: &str, n: i64| format!("{name} 1 {}\n", first_ms + n * (DAYS * DAY_MS / SAMPLES.cast_signed()));
    let text: String = ["old", "other"].iter().flat_map(|name| (0..SAMPLES.cast_signed()).map(|n| line(name, n))).collect();
    run(flotilla().args(["tool", "import", "--url", &node.url]).arg(write(dir, "history.txt", &text))).unwrap();
}

fn count(node: &Node, selector: &str) -> u64 {
    let data = || Some(json_of(node.port, &format!("/api/v1/query?query=sum(count_over_time({selector}[1y]))"))["data"].take());
    let data = eventually("the query succeeds", || data().filter(Value::is_object));
    data["result"][0]["value"][1].as_str().map_or(0, |text| text.parse().unwrap())
}

fn set_retention(node: &Node, days: u32) {
    let body = json!({"retentionPeriodInDays": days}).to_string();
    assert_eq!(request(node.port, "PATCH", "/workspaces/default/configuration", &body).unwrap().0, 202);
}

fn delete(node: &Node, selector: &str) {
    assert_eq!(request(node.port, "POST", &format!("/api/v1/admin/tsdb/delete_series?match[]={selector}"), "").unwrap().0, 204);
}

fn newest_removal(node: &Node) -> String {
    ctl(&node.url, &["undo"]).unwrap()["removals"][0]["id"].to_string()
}

#[test]
fn c14_samples_return_by_an_undo_and_after_a_purge_from_a_backup_under_their_own_labels() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(2);
    write(&dir, "prometheus.yml", "global: {external_labels: {site: a}}");
    let backups = format!("--backup.url=file://{}", dir.path().join("backups").display());
    std::fs::create_dir(dir.path().join("backups")).unwrap();
    let flags = ["--auth=off", "--web.enable-admin-api", "--self-metrics.interval=0", &backups];
    let mut node = Node::prometheus(dir.path(), port, &flags);
    set_retention(&node, 300);
    import_history(&dir, &node);
    backup_job(&node.url, "create");

    set_retention(&node, 3);
    eventually("the history is hidden", || (count(&node, "old") < SAMPLES).then_some(()));
    assert_eq!(request(port, "POST", "/api/v1/admin/tsdb/clean_tombstones", "").unwrap().0, 204);
    delete(&node, "old");
    assert!(node.log().contains("retention lowered from 300d to 3d"), "{}", node.log());
    node.kill();
    let node = Node::prometheus(dir.path(), port, &flags);
    set_retention(&node, 300);
    eventually("the history returns", || (count(&node, "other") == SAMPLES).then_some(()));
    assert_eq!(count(&node, "old"), 0);
    let listed = ctl_text(&node.url, &["undo"]).unwrap();
    assert!(listed.contains("can be undone until") && listed.contains(r#"delete of {__name__="old"}"#), "{listed}");
    assert!(ctl_text(&node.url, &["undo", &newest_removal(&node)]).unwrap().starts_with("undone"));
    assert_eq!(count(&node, "old"), SAMPLES);

    delete(&node, "old");
    ctl(&node.url, &["undo", &newest_removal(&node), "--purge"]).unwrap();
    assert!(ctl(&node.url, &["undo", &newest_removal(&node)]).unwrap_err().contains("because it was purged"));
    set_retention(&node, 3);
    eventually("the history is hidden", || (count(&node, "other") < SAMPLES).then_some(()));
    ctl(&node.url, &["undo", &newest_removal(&node), "--purge"]).unwrap();
    set_retention(&node, 300);
    // This waits until the shards have the new retention.
    assert_eq!(request(port, "POST", "/api/v1/admin/tsdb/clean_tombstones", "").unwrap().0, 204);
    assert!(count(&node, "other") < SAMPLES);

    backup_job(&node.url, "restore --workspace default --as copy");
    let workspaces = json_of(port, "/workspaces?alias=copy");
    let copy = workspaces["workspaces"][0]["workspaceId"].as_str().unwrap();
    let blocks = dir.path().join("blocks");
    run(flotilla().args(["tool", "export", "--url", &node.url, "--workspace", copy, "--start=300d", "--output"]).arg(&blocks)).unwrap();
    run(flotilla().args(["tool", "import", "--url", &node.url]).arg(&blocks)).unwrap();
    assert_eq!([count(&node, "old"), count(&node, "other")], [SAMPLES; 2]);
    assert_eq!(json_of(port, "/api/v1/label/site/values")["data"], json!([]));
}

#[test]
fn the_longest_retention_flag_applies_and_the_status_names_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let ports = [free_ports(2), free_ports(2)];
    write(&dir, "prometheus.yml", "global: {}");
    let seed = format!("--initial-nodes=127.0.0.1:{}", ports[0] + 1);
    let start = |at: usize, retention: &str| {
        let flags =
            [format!("--storage.tsdb.retention.time={retention}"), format!("--storage.tsdb.path=n{at}"), format!("--node-name=n{at}")];
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain(["--auth=off"]).chain((at > 0).then_some(&*seed)).collect();
        Node::prometheus(dir.path(), ports[at], &flags)
    };
    let status = |node: &Node| ctl(&node.url, &["status"]).map(|status| status["warnings"].to_string()).unwrap_or_default();
    let mut first = start(0, "180d");
    import_history(&dir, &first);
    let second = start(1, "6m");
    eventually("the status warns", || status(&second).contains("180d on n0, 1d on n1").then_some(()));
    assert_eq!((count(&second, "old"), newest_removal(&second)), (SAMPLES, "null".to_owned()));

    first.stop();
    let mut first = start(0, "6m");
    eventually("the history is hidden", || (count(&first, "old") == 0).then_some(()));
    assert!(second.log().contains("retention lowered from 180d to 1d"), "{}", second.log());
    first.stop();
    let first = start(0, "180d");
    eventually("the history returns", || (count(&first, "old") == SAMPLES).then_some(()));
}

/// Two versions of each document, and a text that only the first has. `hunter2` is a secret.
const DOCUMENTS: [[&str; 5]; 4] = [
    [
        "PUT",
        "config/v1/rules/alerts",
        "groups: [{name: db, rules: [{record: a, expr: vector(1)}]}]",
        "groups: [{name: web, rules: [{record: b, expr: vector(1)}]}]",
        "name: db",
    ],
    [
        "POST",
        "mimir/api/v1/alerts",
        "alertmanager_config: |\n  route: {receiver: db}\n  receivers: [{name: db, webhook_configs: [url: 'http://127.0.0.1:1/hunter2']}]\n",
        "alertmanager_config: |\n  route: {receiver: nobody}\n  receivers: [name: nobody]\n",
        "db",
    ],
    ["PUT", "ingest-rules", "[{action: labeldrop, regex: db}]", "[]", "labeldrop"],
    [
        "PUT",
        "forwarding",
        "remote_write: [{name: db, url: 'http://127.0.0.1:1/', basic_auth: {username: u, password: hunter2}}]",
        "remote_write: [{name: web, url: 'http://127.0.0.1:1/'}]",
        "db",
    ],
];

#[tokio::test]
async fn every_document_reverts_with_its_secrets_and_needs_the_action_of_the_original_change() {
    let node = Secured::start(&["--web.enable-admin-api=true", "--egress.allow=127.0.0.1"]).await;
    let allow = |actions: Value| json!([{"Effect": "Allow", "Action": actions, "Resource": "*"}]);
    let outsider = node.user("outsider", allow(json!(["aps:DescribeWorkspace"]))).await;
    let reader = node.user("reader", allow(json!(["aps:Describe*", "aps:Get*", "aps:QueryMetrics"]))).await;
    let send = async |who: &Caller, method: &str, path: &str, body: &str| {
        who.send_once(method.parse::<Method>().unwrap(), &format!("/workspaces/default/{path}"), body).await
    };
    for [method, path, first, second, mark] in DOCUMENTS {
        send(&node.owner, method, path, first).await.success();
        let original = send(&node.owner, "GET", path, "").await.success().text();
        send(&node.owner, method, path, second).await.success();
        let version = send(&reader, "GET", "versions", "").await.data()["versions"][0].take();
        assert!(version["replacedBy"].as_str().unwrap().ends_with("user/owner"), "{version}");
        let shown_at = format!("versions/{}", version["id"]);
        let shown = send(&node.owner, "GET", &shown_at, "").await.data();
        let is_added = |line: &str| line.starts_with('+') && line.contains(mark);
        assert!(shown["diff"].as_str().unwrap().lines().any(is_added) && !shown.to_string().contains("hunter2"), "{shown}");
        assert_eq!(shown["removed"], if path == "ingest-rules" { json!([]) } else { json!(["db"]) });
        send(&outsider, "GET", &shown_at, "").await.expect(404);
        let revert = version["revertPath"].as_str().unwrap();
        send(&reader, "POST", revert, "").await.expect(403);
        send(&node.owner, "POST", &format!("{shown_at}/rules/other"), "").await.expect(404);
        send(&node.owner, "POST", revert, "").await.success();
        assert_eq!(send(&node.owner, "GET", path, "").await.success().text(), original);
        send(&reader, "DELETE", revert, "").await.expect(403);
        let other_kind = if path == "forwarding" { "ingest-rules" } else { "forwarding" };
        send(&node.owner, "DELETE", &format!("{shown_at}/{other_kind}"), "").await.expect(404);
        send(&node.owner, "DELETE", revert, "").await.success();
        send(&node.owner, "GET", &shown_at, "").await.expect(404);
    }
    let listed = send(&outsider, "GET", "versions", "").await.json();
    assert!(listed["data"]["versions"] == json!([]) && listed["warnings"][0].as_str().unwrap().contains("not shown"), "{listed}");

    send(&node.owner, "POST", "api/v1/admin/tsdb/delete_series?match[]=private", "").await.success();
    assert!(!send(&reader, "GET", "undo", "").await.success().text().contains("private"));
    let condition = json!({"StringEquals": {"aps:LabelMatchers": "{team=\"a\"}"}});
    let statements = json!([
        {"Effect": "Allow", "NotAction": "aps:QueryMetrics", "Resource": "*"},
        {"Effect": "Allow", "Action": "aps:QueryMetrics", "Resource": "*", "Condition": condition},
    ]);
    let restricted = node.user("restricted", statements).await;
    assert_eq!(send(&restricted, "GET", "undo", "").await.data()["removals"], json!([]));
    let versions = send(&restricted, "GET", "versions", "").await.data()["versions"].take();
    assert!(versions.as_array().unwrap().iter().all(|version| version["kind"] == "alertmanager"), "{versions}");
    let configurer = node.user("configurer", allow(json!(["aps:UpdateWorkspaceConfiguration"]))).await;
    send(&configurer, "POST", "undo/deletes/1", "").await.expect(403);
    send(&configurer, "POST", "undo/retention/1", "").await.expect(404);
    let undone = send(&node.owner, "POST", "undo/deletes/1", "").await.data();
    assert!(undone["state"] == "undone" && undone["author"].as_str().unwrap().ends_with("user/owner"), "{undone}");
    let records = json!(audit(&node.world, "").await).to_string();
    assert!(records.contains("POST /workspaces/{workspace}/undo/deletes/{removal}") && records.contains(r#""removal":"1""#), "{records}");
}

#[tokio::test]
async fn the_tags_of_a_deleted_namespace_guard_its_versions_and_return_with_a_revert() {
    let node = Secured::start(&[]).await;
    let by_tag = json!({"StringEquals": {"aws:ResourceTag/team": "secret"}});
    let statements = json!([{"Effect": "Allow", "Action": "aps:*", "Resource": "*"}, {"Effect": "Deny", "Action": "aps:*", "Resource": "*", "Condition": by_tag}]);
    let denied = node.user("denied", statements).await;
    let send = async |who: &Caller, method: &str, path: &str, body: &str| {
        who.send_once(method.parse::<Method>().unwrap(), &format!("/workspaces/default/{path}"), body).await
    };
    let [_, path, first, second, _] = DOCUMENTS[0];
    let created = json!({"name": "alerts", "data": BASE64_STANDARD.encode(first), "tags": {"team": "secret"}});
    send(&node.owner, "POST", "rulegroupsnamespaces", &created.to_string()).await.success();
    send(&node.owner, "PUT", path, second).await.success();
    send(&node.owner, "DELETE", path, "").await.success();
    for has_successor in [false, true] {
        if has_successor {
            send(&denied, "PUT", path, "groups: [{name: own, rules: [{record: c, expr: vector(1)}]}]").await.success();
        }
        assert_eq!(send(&denied, "GET", "versions", "").await.data()["versions"], json!([]));
        for (method, path) in [("GET", "versions/1"), ("POST", "versions/1/rules/alerts"), ("DELETE", "versions/2/rules/alerts")] {
            send(&denied, method, path, "").await.expect(404);
        }
    }
    send(&denied, "DELETE", path, "").await.success();
    assert_eq!(send(&denied, "GET", "versions", "").await.data()["versions"].as_array().unwrap().len(), 1);
    for has_successor in [false, true] {
        if has_successor {
            send(&node.owner, "DELETE", path, "").await.success();
            send(&denied, "PUT", path, "groups: [{name: own, rules: [{record: c, expr: vector(1)}]}]").await.success();
        }
        send(&node.owner, "POST", "versions/1/rules/alerts", "").await.success();
        send(&denied, "GET", path, "").await.expect(403);
    }
}
