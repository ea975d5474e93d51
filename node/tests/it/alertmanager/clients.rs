//! amtool and Prometheus, unmodified, against three nodes.

use super::{Node, Sink, config, names};
use crate::support::peers::program;
use crate::support::{Server, Up, eventually_async, free_ports};
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Command, Stdio};

/// Runs amtool with arguments that are separated by spaces.
fn amtool(node: &Node, args: &str) -> String {
    let url = format!("--alertmanager.url={}/workspaces/default/alertmanager", node.url());
    let output = Command::new(program("amtool")).arg(url).args(args.split(' ')).stdin(Stdio::null()).output().unwrap();
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && !err.contains("version"), "amtool {args}: {out}\n{err}");
    out.trim().to_owned()
}

fn amtool_json(node: &Node, args: &str) -> Value {
    serde_json::from_str(&amtool(node, &format!("--output=json {args}"))).unwrap()
}

/// Starts a Prometheus that sends one alert to every node, as it would to the replicas of an Alertmanager cluster.
fn prometheus(dir: &Path, nodes: &[Node]) -> Server {
    let rule = json!({"alert": "Outside", "expr": "vector(7)", "annotations": {"summary": "value {{ $value }}"}});
    let targets: Vec<&str> = nodes.iter().map(|node| node.url().trim_start_matches("http://")).collect();
    let config = json!({
        "global": {"evaluation_interval": "1s", "external_labels": {"origin": "prometheus"}},
        "rule_files": ["rules.yml"],
        "alerting": {"alertmanagers": [{"path_prefix": "/alertmanager", "static_configs": [{"targets": targets}]}]},
    });
    std::fs::write(dir.join("rules.yml"), json!({"groups": [{"name": "g", "rules": [rule]}]}).to_string()).unwrap();
    std::fs::write(dir.join("prometheus.yml"), config.to_string()).unwrap();
    let listen = format!("--web.listen-address=127.0.0.1:{}", free_ports(1));
    let args = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--rules.alert.resend-delay=2s", "--log.level=error", &listen];
    Server::spawn(Command::new(program("prometheus")).current_dir(dir).args(args))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn amtool_works_through_any_node_and_prometheus_sends_its_alerts() {
    let (dir, sink) = (tempfile::tempdir().unwrap(), Sink::start().await);
    let up = Up::ready(3, &dir, &[]);
    let nodes = [0, 1, 2].map(|index| Node::of(&up, index));
    let [a, b, c] = &nodes;
    assert_eq!(amtool(a, "config routes test a=1"), "none");
    a.load(&config(&sink)).await;
    let _prometheus = prometheus(dir.path(), &nodes);

    assert!(amtool(b, "cluster show").contains("ready"));
    assert_eq!(amtool(c, "config routes test to=flaky"), "flaky");
    assert!(amtool(b, "config routes").contains("{to=\"hang\"}  receiver: hang"));
    let shown = dir.path().join("shown.yml");
    std::fs::write(&shown, amtool(c, "config show")).unwrap();
    assert!(amtool(c, &format!("check-config {}", shown.display())).contains("4 receivers"));

    // Waits until the control group has a leader, since amtool does not repeat requests.
    a.get("alerts").await;
    amtool(a, "alert add Disk instance=db-1 --annotation=summary=full");
    assert_eq!(amtool_json(b, "alert query instance=~db-.*")[0]["annotations"]["summary"], "full");
    let id = amtool(a, "silence add Disk instance=~db-.* --author=test --comment=repair --duration=1h");
    assert_eq!(amtool(b, "silence query --quiet"), id);
    assert_eq!(names(&amtool_json(c, "alert query --silenced")), ["Disk"]);
    assert_eq!(amtool_json(c, "alert query Disk"), json!([]));
    assert_eq!(amtool_json(b, &format!("silence update --duration=2h --comment=longer {id}"))[0]["id"], id);
    let exported = amtool_json(c, "silence query alertname=Disk");
    assert_eq!(exported[0]["comment"], "longer");
    amtool(c, &format!("silence expire {id}"));
    assert_eq!((amtool(a, "silence query --quiet"), amtool(a, "silence query --quiet --expired")), (String::new(), id.clone()));
    let file = dir.path().join("silences.json");
    std::fs::write(&file, exported.to_string()).unwrap();
    let imported = amtool(a, &format!("silence import {}", file.display()));
    assert!(imported != id && amtool(b, "silence query --quiet") == imported, "{imported}");

    let outside = &sink.wait("Outside", 1).await[0].body["alerts"][0];
    assert_eq!(outside["labels"], json!({"alertname": "Outside", "origin": "prometheus"}));
    assert!(outside["annotations"]["summary"] == "value 7" && outside["generatorURL"].as_str().unwrap().contains("vector"), "{outside}");
    let first_end = b.get("alerts?filter=alertname=Outside").await[0]["endsAt"].clone();
    eventually_async("Prometheus repeats its alert", || async {
        (c.get("alerts?filter=alertname=Outside").await[0]["endsAt"] != first_end).then_some(())
    })
    .await;
    assert_eq!(sink.statuses("Outside"), ["firing"]);
}
