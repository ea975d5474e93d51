//! `flotilla prometheus`, and what `serve` has in common with it.

mod alertmanagers;
mod compare;
mod metrics;
mod readiness;
mod storage;
mod swap;
mod trial;
mod way_back;
mod web;

use crate::support::scrape::{flag, json_of, write};
use crate::support::{
    Caller, DAY_MS, Node, Server, Single, ctl, eventually, files, flotilla, free_ports, get, now_ms, peers, request, run, series,
};
use serde_json::{Value, json};
use std::fs;

const GLOBAL: &str = "global: {scrape_interval: 1s, evaluation_interval: 10s, external_labels: {site: a, job: none}}\n";

fn value(port: u16, query: &str) -> Value {
    json_of(port, &format!("/api/v1/query?query={query}"))["data"]["result"][0]["value"][1].clone()
}

fn status(node: &Node) -> String {
    eventually("the status is known", || ctl(&node.url, &["status"]).ok()).to_string()
}

/// Starts the real Prometheus in `dir`, with its data in `data`.
fn real_prometheus(dir: &tempfile::TempDir, port: u16, flags: &[&str]) -> Node {
    let mut command = std::process::Command::new(peers::program("prometheus"));
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=error"]);
    command.arg(format!("--web.listen-address=127.0.0.1:{port}")).args(flags);
    Node::serving(Server::spawn(command.current_dir(dir).env_clear()), port)
}

/// Returns the samples that an export by remote read finds for a selector.
fn exported(url: &str, selector: &str) -> String {
    run(flotilla().args(["tool", "export", "--url", url, "--format=json-lines", "--start=1h", "--match", selector, "--output=-"])).unwrap()
}

#[tokio::test]
async fn under_serve_the_file_sets_the_step_of_subqueries_and_the_external_labels_of_reads() {
    let dir = tempfile::tempdir().unwrap();
    let rules = "groups: [{name: g, interval: 1s, rules: [{record: steps, expr: 'count_over_time(vector(1)[10m:])'}]}]";
    write(&dir, "rules.yml", rules);
    let path = write(&dir, "prometheus.yml", &format!("{GLOBAL}rule_files: [rules.yml]"));
    let node = Single::start(&[&flag(&path)]);
    Caller::unpooled(&node.url).store(0, vec![series(&[("__name__", "m"), ("job", "j")], &[(now_ms() - 1000, 1.0)])]).await;
    eventually("the rule has run with the settings of the file", || (value(node.port, "steps") == "60").then_some(()));
    assert_eq!(value(node.port, "count_over_time(vector(1)[10m:])"), "60");
    let federated = get(node.port, "/federate?match[]=m").unwrap().1;
    assert!(federated.contains(r#"m{job="j",site="a",instance=""}"#), "{federated}");
    assert!(exported(&node.url, r#"m{site="a"}"#).contains(r#""site":"a""#));
    assert_eq!(json_of(node.port, "/api/v1/status/buildinfo")["data"]["version"], "3.14.0");
}

#[tokio::test]
async fn the_command_line_of_prometheus_scrapes_itself_imports_the_blocks_and_opens_no_more_than_prometheus() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(2));
    let (source, tsdb) = (Single::start(&[]), dir.path().join("tsdb"));
    let history = write(&dir, "history.txt", &format!("old 2 {}\nold 7 {}\n", now_ms() - 40 * DAY_MS, now_ms() - 20 * DAY_MS));
    run(flotilla().args(["tool", "import", "--url", &source.url]).arg(history)).unwrap();
    run(flotilla().args(["tool", "export", "--url", &source.url, "--start=50d", "--output"]).arg(&tsdb)).unwrap();
    fs::create_dir(tsdb.join("wal")).unwrap();
    // A crash has cut the only record.
    fs::write(tsdb.join("wal/00000000"), [1, 0]).unwrap();
    let originals: Vec<_> = files(&tsdb).into_iter().map(|path| (fs::read(&path).unwrap(), path)).collect();
    write(
        &dir,
        "prometheus.yml",
        &format!("{GLOBAL}scrape_configs: [{{job_name: self, static_configs: [targets: ['localhost:{port}']]}}]"),
    );

    let flags =
        ["--storage.tsdb.path=tsdb", "--web.console.templates=c", "--web.route-prefix=/prom", "--enable-feature=extra-scrape-metrics"];
    let mut node = Node::prometheus(dir.path(), port, &[&flags[..], &["--storage.tsdb.retention.time=30d"]].concat());
    eventually("the import ends", || node.log().contains("the import has ended;").then_some(()));
    assert_eq!(value(port, "sum_over_time(old[1y])"), "7");
    eventually("expired samples and a torn record leave no warning", || (!status(&node).contains("of Prometheus")).then_some(()));
    assert!(node.log().contains("write-ahead log") && node.log().matches("--web.console.templates").count() == 1, "{}", node.log());
    eventually("the node has scraped itself", || (value(port, "up*scrape_timeout_seconds") == "1").then_some(()));
    assert_eq!(json_of(port, "/prom/api/v1/query?query=vector(1)")["status"], "success");
    assert_eq!(request(port, "POST", "/api/v1/query?query=up", "").unwrap().0, 200);
    for (method, path, flag) in [
        ("POST", "/prom/api/v1/write", "--web.enable-remote-write-receiver"),
        ("POST", "/-/reload", "--web.enable-lifecycle"),
        ("PATCH", "/workspaces/default/configuration", "--auth=off"),
    ] {
        let (status, body) = request(port, method, path, "{}").unwrap();
        assert!(status == 403 && body.contains(flag), "{path}: {status} {body}");
    }
    node.stop();

    let node = Node::prometheus(dir.path(), port, &[&flags[..], &["--storage.tsdb.retention.time=1y", "--web.enable-lifecycle"]].concat());
    let retention = || json_of(port, "/api/v1/status/runtimeinfo")["data"]["storageRetention"].take();
    eventually("the new retention applies", || (retention() == "1y").then_some(()));
    assert_eq!(crate::support::scrape::reload(port).0, 200);
    eventually("the samples that the retention refused are imported", || (value(port, "sum_over_time(old[1y])") == "9").then_some(()));
    assert!(originals.iter().all(|(bytes, path)| fs::read(path).unwrap() == *bytes));

    let first = format!("--initial-nodes=127.0.0.1:{}", port + 1);
    let join =
        |name: &str| Node::prometheus(dir.path(), free_ports(2), &[&format!("--storage.tsdb.path={name}"), &first, "--node-name", name]);
    let others = [join("second"), join("third")];
    eventually("the cluster has three copies", || (ctl(&node.url, &["status"]).ok()?["redundancy"] == json!("full")).then_some(()));
    assert_eq!(value(others[1].port, "sum_over_time(old[30d])"), "7");
}

#[test]
fn a_damaged_block_or_log_or_a_refused_series_holds_up_no_other_and_the_status_keeps_warning() {
    const WARNING: &str = "samples were damaged or refused";
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(2));
    let (source, tsdb) = (Single::start(&[]), dir.path().join("data"));
    let limit = |url: &str, bytes: u32| ctl(url, &["limits", "default", "--set", &format!("max_label_value_length={bytes}")]).unwrap();
    let [earlier, later] = [9, 3].map(|days| now_ms() - days * DAY_MS);
    let history = write(&dir, "history.txt", &format!("old 1 {earlier}\nold 2 {later}\nold{{a=\"{}\"}} 4 {later}\n", "x".repeat(3000)));
    run(flotilla().args(["tool", "import", "--url", &source.url]).arg(history)).unwrap();
    write(&dir, "prometheus.yml", GLOBAL);
    let mut empty = Node::prometheus(dir.path(), port, &["--auth=off"]);
    limit(&empty.url, 2000);
    empty.stop();
    run(flotilla().args(["tool", "export", "--url", &source.url, "--start=10d", "--output"]).arg(dir.path().join("blocks"))).unwrap();
    for block in fs::read_dir(dir.path().join("blocks")).unwrap().map(Result::unwrap) {
        fs::rename(block.path(), tsdb.join(block.file_name())).unwrap();
    }
    let start = |sum: &str, has_warning: bool| {
        let node = Node::prometheus(dir.path(), port, &["--auth=off"]);
        eventually("the samples are imported", || (value(port, "sum(sum_over_time(old[1y]))") == sum).then_some(()));
        let is_expected = |status: &str| if has_warning { status.contains(WARNING) } else { !status.contains("of Prometheus") };
        eventually("the status has the outcome", || is_expected(&status(&node)).then_some(()));
        node
    };
    start("3", true).stop();
    let mut node = start("3", true);
    assert!(!node.log().contains("importing the blocks"));
    limit(&node.url, 0);
    node.stop();

    let damaged = tsdb.join("01ARZ3NDEKTSV4RRFFQ69G5FAV");
    fs::create_dir(&damaged).unwrap();
    fs::write(damaged.join("meta.json"), "{").unwrap();
    start("7", true).stop();
    fs::remove_dir_all(damaged).unwrap();
    fs::remove_file(tsdb.join("flotilla/imported-blocks")).unwrap();
    fs::create_dir(tsdb.join("wal")).unwrap();
    fs::write(tsdb.join("wal/00000000"), "not a record").unwrap();
    let mut node = start("7", true);
    assert!(node.log().contains("wal/00000000: the record at byte 0 is malformed"), "{}", node.log());
    node.stop();
    fs::remove_dir_all(tsdb.join("wal")).unwrap();
    let mut node = start("7", false);
    assert!(!node.log().contains("importing the"));
    node.stop();

    // The only blocks are those of a snapshot, and the volume of the log is not mounted.
    let snapshot = tsdb.join("snapshots/first");
    fs::create_dir_all(&snapshot).unwrap();
    for block in
        fs::read_dir(&tsdb).unwrap().map(Result::unwrap).filter(|entry| entry.file_name().to_str().is_some_and(exchange::block::is_ulid))
    {
        fs::rename(block.path(), snapshot.join(block.file_name())).unwrap();
    }
    std::os::unix::fs::symlink("unmounted", tsdb.join("wal")).unwrap();
    start("7", true).stop();
}
