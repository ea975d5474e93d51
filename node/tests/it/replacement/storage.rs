//! The size limit, snapshots, and rules during the import of blocks.

use super::{GLOBAL, status, value};
use crate::support::scrape::{json_of, write};
use crate::support::{DAY_MS, Node, Server, ctl, eventually, flotilla, free_ports, metric_at, now_ms, peers, request, run};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use tempfile::TempDir;

const DAYS: i64 = 10;
const SAMPLES_PER_DAY: i64 = 5000;
const ADMIN: [&str; 3] = ["--auth=off", "--web.enable-admin-api", "--self-metrics.interval=0"];

/// Starts a node that has days of equal size, the last of which is the day before yesterday.
fn with_history(dir: &TempDir, port: u16) -> Node {
    write(dir, "prometheus.yml", GLOBAL);
    let node = Node::prometheus(dir.path(), port, &ADMIN);
    let first_ms = (now_ms() / DAY_MS - DAYS - 1) * DAY_MS;
    let line = |n: i64| format!("old {} {}\n", (n as f64).powi(2).sin(), first_ms + n * (DAY_MS / SAMPLES_PER_DAY));
    let history = write(dir, "history.txt", &(0..DAYS * SAMPLES_PER_DAY).map(line).collect::<String>());
    run(flotilla().args(["tool", "import", "--url", &node.url]).arg(history)).unwrap();
    node
}

fn samples_of(days: i64) -> String {
    (days * SAMPLES_PER_DAY).to_string()
}

/// Returns the flag with which a server starts on a new snapshot.
fn snapshot(port: u16) -> String {
    // The node is ready before it has found that there is nothing to import.
    let (code, body) = eventually("the import has ended", || {
        Some(request(port, "POST", "/api/v1/admin/tsdb/snapshot", "").unwrap()).filter(|(_, body)| !body.contains("being imported"))
    });
    assert_eq!(code, 200, "{body}");
    format!("--storage.tsdb.path=data/snapshots/{}", serde_json::from_str::<Value>(&body).unwrap()["data"]["name"].as_str().unwrap())
}

#[test]
fn the_size_limit_deletes_the_fewest_days_and_none_of_an_earlier_version_until_it_is_confirmed() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(2);
    with_history(&dir, port).stop();
    let start = |flags: &[&str], note: &str, days: i64| {
        let node = Node::prometheus(dir.path(), port, &[&ADMIN, flags].concat());
        eventually("the limit has been applied", || status(&node).contains(note).then_some(()));
        assert_eq!(value(port, "count_over_time(old[1y])"), samples_of(days));
        assert_eq!(value(port, &format!("count_over_time(old[{}d])", days + 3)), samples_of(days));
        node
    };
    let mut node = start(&["--storage.tsdb.retention.size=10MB"], "the oldest days are deleted", DAYS);
    let day_bytes = metric_at(port, "prometheus_tsdb_storage_blocks_bytes").unwrap() as i64 / DAYS;
    let limit = |days: i64| format!("--storage.tsdb.retention.size={}B", days * day_bytes + day_bytes / 2);
    node.stop();
    start(&[&limit(8)], "the oldest days are deleted", 8).kill();

    fs::remove_file(dir.path().join("data/flotilla/size-retention")).unwrap();
    start(&[&limit(5)], "--confirm-retention-size", 8).stop();
    start(&[&limit(5), "--confirm-retention-size"], "the oldest days are deleted", 5).stop();
    let mut node = start(&[&limit(3)], "the oldest days are deleted", 3);
    assert_eq!(metric_at(port, "prometheus_tsdb_size_retentions_total"), Some(1));

    let joining = ["--storage.tsdb.path=second", "--node-name=second", &format!("--initial-nodes=127.0.0.1:{}", port + 1)];
    let _second = Node::prometheus(dir.path(), free_ports(2), &joining);
    node.stop();
    start(&[&limit(1)], "more than one node", 3);
}

#[test]
fn a_node_starts_on_a_snapshot_and_no_rule_sees_a_part_of_its_history() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(2);
    let mut node = with_history(&dir, port);
    assert_eq!(request(port, "POST", "/-/quit", "").unwrap().0, 404);
    let path = snapshot(port);
    node.stop();

    let rules = "groups: [{name: a, rules: [{record: seen, expr: 'count_over_time(old[20d]) or vector(0)'}, \
                 {record: derived, expr: 'seen or vector(0)'}]}]";
    write(&dir, "rules.yml", rules);
    write(&dir, "prometheus.yml", "{global: {evaluation_interval: 1s}, rule_files: [rules.yml]}");
    let node = Node::prometheus(dir.path(), port, &[&path]);
    eventually("the rules have run", || (value(port, "derived") == samples_of(DAYS)).then_some(()));
    assert_eq!([value(port, "min_over_time(seen[1h])"), value(port, "min_over_time(derived[1h])")], [samples_of(DAYS), samples_of(DAYS)]);
    assert_eq!(json_of(port, "/api/v1/series?match[]=old")["data"], json!([{"__name__": "old"}]));
    assert!(request(port, "POST", "/api/v1/admin/tsdb/snapshot", "").unwrap().1.contains("admin APIs disabled"));
    eventually("the node is healthy", || (ctl(&node.url, &["status"]).ok()?["verdict"] == "healthy").then_some(()));
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn prometheus_starts_on_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(3);
    let _node = with_history(&dir, port);
    let flags = ["--config.file=prometheus.yml", &snapshot(port), &format!("--web.listen-address=127.0.0.1:{}", port + 2)];
    let _prometheus = Node::serving(Server::spawn(Command::new(peers::program("prometheus")).current_dir(&dir).args(flags)), port + 2);
    let samples = |port| json_of(port, "/api/v1/query?query=old[20d]")["data"]["result"].take();
    assert_eq!(value(port + 2, "count_over_time(old[1y])"), samples_of(DAYS));
    assert!(samples(port) == samples(port + 2));
}

#[test]
fn with_only_a_size_limit_the_history_has_no_end_unless_a_user_has_chosen_one() {
    let (dir, port, source) = (tempfile::tempdir().unwrap(), free_ports(2), crate::support::Single::start(&["--storage.retention=3y"]));
    let history = write(&dir, "history.txt", &format!("old{{a=\"{}\"}} 7 {}\n", "x".repeat(3000), now_ms() - 400 * DAY_MS));
    run(flotilla().args(["tool", "import", "--url", &source.url]).arg(history)).unwrap();
    run(flotilla().args(["tool", "export", "--url", &source.url, "--start=2y", "--output"]).arg(dir.path().join("data"))).unwrap();
    write(&dir, "prometheus.yml", GLOBAL);
    // Earlier versions stored 150 days.
    for (chosen_days, expected) in [(Some(150), "100y"), (Some(500), "100y"), (None, "500d")] {
        let mut node = Node::prometheus(dir.path(), port, &["--auth=off", "--storage.tsdb.retention.size=1GB"]);
        eventually("the limit has been applied", || status(&node).contains("the oldest days are deleted").then_some(()));
        assert_eq!(json_of(port, "/api/v1/status/flags")["data"]["storage.tsdb.retention.time"], expected);
        assert_eq!(value(port, "sum_over_time(old[2y])"), "7");
        if let Some(days) = chosen_days {
            let body = json!({"retentionPeriodInDays": days}).to_string();
            assert_eq!(request(port, "PATCH", "/workspaces/default/configuration", &body).unwrap().0, 202);
        }
        node.stop();
    }
}
