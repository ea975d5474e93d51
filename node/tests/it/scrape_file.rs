//! The operator's `prometheus.yml`: its start, its reloads, its rules and settings, and the quick start.

use crate::support::peers::program;
use crate::support::scrape::{Peer, flag, json_of, reload, write};
use crate::support::{
    FLOTILLA, Node, Single, Up, Who, World, audit, ctl_command, eventually, flotilla, free_ports, get, is_alive, metric_at, request,
};
use reqwest::{Method, StatusCode};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::fs;

use std::path::Path;
use std::process::Command;

const RULES: &str = "groups: [{name: g, rules: [{alert: Answered, expr: answer == 42}]}]";
const RELOADED: &str = "prometheus_config_last_reload_successful";

fn wait_for_series(port: u16, prefix: &str, selector: &str) {
    let path = format!("{prefix}/api/v1/query?query={}", base::client::escape(selector));
    eventually(selector, || json_of(port, &path)["data"]["result"].get(0).map(drop));
}

fn namespaces(port: u16) -> Vec<Value> {
    json_of(port, "/workspaces/default/rulegroupsnamespaces")["ruleGroupsNamespaces"].as_array().unwrap().clone()
}

fn names(namespaces: &[Value]) -> Vec<&str> {
    namespaces.iter().map(|namespace| namespace["name"].as_str().unwrap()).collect()
}

#[test]
fn an_invalid_file_at_the_start_is_named_with_its_line() {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "rules.yml", "groups:\n- name: g\n  rules:\n  - {record: a, expr: 'sum('}\n");
    for (text, file, cause) in [
        ("global:\n  scrape_interval: soon\n", "prometheus.yml: ", "line 2"),
        ("alerting:\n  alertmanagers: [{schema: http}]\n", "prometheus.yml: ", "line 2"),
        ("rule_files: [rules.yml]\n", "rules.yml: ", "4"),
    ] {
        let config = flag(&write(&dir, "prometheus.yml", text));
        for command in [&["up"][..], &["serve", "--bootstrap", "--web.listen-address=127.0.0.1:1"]] {
            let data = dir.path().join("data");
            let output = flotilla().args(command).arg(&config).arg("--data").arg(&data).output().unwrap();
            let error = String::from_utf8(output.stderr).unwrap();
            assert_eq!(output.status.code(), Some(2), "{error}");
            assert!(error.split_once(file).is_some_and(|(_, rest)| rest.contains(cause)) && !data.exists(), "{error}");
        }
    }
}

#[test]
fn a_cluster_follows_changes_and_keeps_the_old_file_while_the_new_one_is_invalid() {
    let (dir, peer) = (tempfile::tempdir().unwrap(), Peer::start());
    let up = Up::ready(3, &dir, &[&flag(&write(&dir, "prometheus.yml", &peer.jobs(&["a"])))]);
    let ports = [up.port, up.port + 2, up.port + 4];
    wait_for_series(up.port, "", "answer{job='a'}");
    write(&dir, "prometheus.yml", &peer.jobs(&["a", "b"]));
    wait_for_series(up.port, "", "answer{job='b'}");

    write(&dir, "prometheus.yml", &(peer.jobs(&["a"]) + "unknown: 1\n"));
    for port in ports {
        let (status, body) = request(port, "PUT", "/-/reload", "").unwrap();
        assert!(status == 500 && body.contains("prometheus.yml: line 3"), "{status} {body}");
        assert_eq!(metric_at(port, RELOADED), Some(0));
        assert_eq!(json_of(port, "/api/v1/status/runtimeinfo")["data"]["reloadConfigSuccess"], false);
    }
    assert_eq!(json_of(up.port, "/api/v1/scrape_pools")["data"]["scrapePools"], json!(["a", "b"]));
    eventually("the error is a problem", || get(up.port, "/api/v1/targets")?.1.contains("the previous content stays in use").then_some(()));

    write(&dir, "prometheus.yml", &(peer.jobs(&["c"]) + "remote_write: [url: nowhere]\n"));
    let (status, body) = reload(ports[1]);
    assert!(status == 200 && body.contains("warning: ") && body.contains("remote_write"), "{status} {body}");
    assert_eq!(ports.map(|port| metric_at(port, RELOADED)), [Some(1); 3]);
    wait_for_series(up.port, "", "answer{job='c'}");

    // An empty file is used only on request, so its effect shows that the signal has reached every node.
    let pids = up.node_pids();
    write(&dir, "prometheus.yml", "");
    eventually("all nodes refuse the empty file", || ports.iter().all(|port| metric_at(*port, RELOADED) == Some(0)).then_some(()));
    assert_eq!(json_of(up.port, "/api/v1/scrape_pools")["data"]["scrapePools"], json!(["c"]));
    kill_process(up.pid(), Signal::HUP).unwrap();
    eventually("all nodes reload", || ports.iter().all(|port| metric_at(*port, RELOADED) == Some(1)).then_some(()));
    eventually("the job ends", || (json_of(up.port, "/api/v1/scrape_pools")["data"]["scrapePools"] == json!([])).then_some(()));
    assert!(pids == up.node_pids() && pids.into_iter().all(is_alive));
}

#[test]
fn serve_stores_rules_and_settings_and_undoes_only_its_own() {
    let (dir, peer) = (tempfile::tempdir().unwrap(), Peer::start());
    write(&dir, "a.rules", RULES);
    let sections = format!(
        "global: {{evaluation_interval: 1s, rule_query_offset: 500ms, external_labels: {{site: eu, replica: a}}}}
rule_files: ['*.rules']
otlp: {{promote_resource_attributes: [team]}}
alerting:
  alert_relabel_configs: [{{regex: replica, action: labeldrop}}]
  alertmanagers: [{{basic_auth: {{username: u, password: hunter2}}, static_configs: [targets: ['127.0.0.1:{}']]}}]
",
        peer.port
    );
    let node = Single::start(&[&flag(&write(&dir, "prometheus.yml", &(peer.jobs(&["a"]) + &sections)))]);
    let port = node.port;
    let alerts = eventually("an alert arrives", || Some(peer.posted.lock().unwrap().clone()).filter(|alerts| alerts.contains("Answered")));
    assert!(alerts.contains(r#""site":"eu""#) && !alerts.contains("replica"), "{alerts}");
    assert_eq!(json_of(port, "/api/v1/rules")["data"]["groups"][0]["origin"], "prometheus.yml");
    assert_eq!(json_of(port, "/api/v1/rules")["data"]["groups"][0]["interval"].as_f64(), Some(1.0));
    assert_eq!(json_of(port, "/api/v1/query?query=answer")["data"]["result"][0]["metric"].get("site"), None);
    let (_, shown) = get(port, "/api/v1/status/config").unwrap();
    assert!(shown.contains("job_name") && !shown.contains("hunter2"), "{shown}");
    assert!(!get(port, "/workspaces/system/api/v1/status/config").unwrap().1.contains("job_name"));

    // A reload without a change writes nothing, and an edit through the API does not last.
    assert_eq!(request(port, "PUT", "/config/v1/rules/b.rules", RULES).unwrap().0, 202);
    let before = namespaces(port);
    assert_eq!(before[0]["tags"], json!({"flotilla:applied-by": "prometheus.yml"}));
    assert_eq!((reload(port).0, namespaces(port)), (200, before));
    assert!(request(port, "PUT", "/config/v1/rules/a.rules", "groups: []").unwrap().1.contains("overrides this change"));
    eventually("the file's rules are back", || get(port, "/config/v1/rules/a.rules")?.1.contains("Answered").then_some(()));

    write(&dir, "b.rules", "groups: []");
    let (status, body) = reload(port);
    assert!(status == 500 && body.contains("rule namespace b.rules: the namespace exists"), "{status} {body}");

    write(&dir, "prometheus.yml", &peer.jobs(&["a"]));
    assert_eq!(reload(port).0, 200);
    assert_eq!(names(&namespaces(port)), ["b.rules"]);
    let settings = json_of(port, "/config/v1/rule-settings");
    assert_eq!(
        [&settings["data"]["global"], &settings["data"]["alerting"]["alertmanagers"]],
        [&json!({"external_labels": {}}), &json!([])]
    );

    assert_eq!(request(port, "PUT", "/config/v1/rule-settings", "global: {external_labels: {mine: x}}").unwrap().0, 202);
    write(&dir, "prometheus.yml", "global: {evaluation_interval: 2s}");
    assert_eq!(reload(port).0, 200);
    let global = json!({"external_labels": {"mine": "x"}, "evaluation_interval": "2s"});
    assert_eq!(json_of(port, "/config/v1/rule-settings")["data"]["global"], global);
}

/// Runs `flotilla ctl`. Returns whether it has failed, which it may only because its change is reverted.
fn is_reverted(port: u16, args: &[&str]) -> bool {
    let output = ctl_command(&format!("http://127.0.0.1:{port}"), args).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() || (error.contains("does not last") && output.stdout.is_empty()), "{args:?}: {error}");
    !output.status.success()
}

#[test]
fn ctl_fails_if_the_file_reverts_its_change() {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "a.rules", RULES);
    let config = "global: {evaluation_interval: 1m, external_labels: {site: eu}}
rule_files: [a.rules]
otlp: {promote_resource_attributes: [a]}";
    let node = Single::start(&[&flag(&write(&dir, "prometheus.yml", config))]);
    for (command, input, expected) in [
        ("rules delete a.rules", "", true),
        ("rules delete a.rules g", "", true),
        ("rules load --namespace a.rules FILE", "groups: []", true),
        ("rules load --namespace a.rules FILE", RULES, false),
        ("rules load --namespace own FILE", RULES, false),
        ("rules delete own", "", false),
        ("rules settings --set FILE", "global: {external_labels: {site: us}}", true),
        ("rules settings --set FILE", "", true),
        ("rules settings --set FILE", "global: {evaluation_interval: 60s, rule_query_offset: 1s}", false),
        ("otlp default --set FILE", "promote_resource_attributes: [b]", true),
        ("otlp default --set FILE", "promote_resource_attributes: [a]", false),
    ] {
        eventually("the file's rules are stored", || get(node.port, "/config/v1/rules/a.rules")?.1.contains("Answered").then_some(()));
        let file = write(&dir, "input.yml", input);
        let args: Vec<&str> = command.split(' ').map(|arg| if arg == "FILE" { file.to_str().unwrap() } else { arg }).collect();
        assert_eq!(is_reverted(node.port, &args), expected, "{command} with {input}");
    }
}

#[test]
fn ctl_fails_to_change_the_namespace_of_a_rule_object() {
    // The API server never answers, so the node does not remove the namespace itself.
    let (dir, server) = (tempfile::tempdir().unwrap(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let port = server.local_addr().unwrap().port();
    let kubernetes = json!({"api_server": format!("http://127.0.0.1:{port}"), "monitors": [{"workspace": "default"}]});
    let sources = json!({"sources": [{"name": "lab", "networks": ["127.0.0.1/32"], "ports": [port], "kubernetes": kubernetes}]});
    let node = Single::start(&[&format!("--scrape.sources-file={}", write(&dir, "sources.yml", &sources.to_string()).display())]);
    let (same, other) = (write(&dir, "n.yml", RULES), write(&dir, "n.yaml", "groups: []"));
    let hash = meta::content::ContentId::of(&base64::Engine::encode(&base64::prelude::BASE64_STANDARD, RULES)).sha256;
    for (owner, expected) in [("PrometheusRule", true), ("helm", false)] {
        assert_eq!(request(node.port, "PUT", "/config/v1/rules/n", RULES).unwrap().0, 202);
        let path = format!("/tags/{}", base::client::escape(namespaces(node.port)[0]["arn"].as_str().unwrap()));
        let tags = json!({"tags": {"flotilla:applied-by": owner, "flotilla:applied-sha256": hash}});
        assert_eq!(request(node.port, "POST", &path, &tags.to_string()).unwrap().0, 200);
        let loads = [&same, &other, &other, &same].map(|file| is_reverted(node.port, &["rules", "load", file.to_str().unwrap()]));
        assert_eq!(loads, [false, expected, expected, false]);
        assert_eq!(is_reverted(node.port, &["rules", "delete", "n"]), expected);
    }
}

#[test]
fn a_missing_workspace_is_created_and_external_labels_can_be_stored() {
    let (dir, peer) = (tempfile::tempdir().unwrap(), Peer::start());
    let config = write(&dir, "prometheus.yml", &(peer.jobs(&["a"]) + "global: {external_labels: {site: eu}}"));
    let node = Single::start(&[&flag(&config), "--scrape.workspace=platform", "--scrape.add-external-labels"]);
    wait_for_series(node.port, "/workspaces/platform", "answer{site='eu'}");
}

#[test]
fn a_leader_without_the_setting_keeps_the_rules_and_says_so() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(2));
    write(&dir, "a.rules", RULES);
    let (data, config) = (dir.path().join("data"), flag(&write(&dir, "prometheus.yml", "rule_files: [a.rules]")));
    let mut node = Node::start(&data, port, &["--bootstrap", &config]);
    eventually("the node is ready", || node.is_ready().then_some(()));
    eventually("the rules are stored", || (reload(port).0 == 200).then_some(()));
    eventually("the workspace is marked", || get(port, "/workspaces/default").filter(|(_, text)| text.contains("scrape-applied-by")));
    node.stop();

    let mut node = Node::start(&data, port, &["--bootstrap"]);
    eventually("the leader reports it", || node.log().contains("its rules and settings stay").then_some(()));
    assert_eq!(names(&namespaces(port)), ["a.rules"]);
    assert_eq!(request(port, "POST", "/-/reload", "").unwrap().0, 404);
    assert!(!is_reverted(port, &["rules", "delete", "a.rules"]));

    // SIGHUP does not end a node that has no file to reload.
    let pid = fs::read_to_string(data.join("pid")).unwrap().trim().parse().unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::HUP).unwrap();
    eventually("the signal is handled", || node.log().contains("SIGHUP: reloading").then_some(()));
    assert!(node.is_ready());
    node.stop();
}

#[tokio::test]
async fn with_access_control_a_reload_is_audited_and_up_defines_no_source() {
    let (dir, open_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let up = Up::with_auth(1, &dir, &[]);
    let world = World::new(&up);
    let tenant = world.user("tenant", &["aps:*"], json!("*")).await;
    assert_eq!(world.ask(&tenant, Method::POST, "/-/reload").await.0, StatusCode::FORBIDDEN);
    assert_eq!(world.ask(&Who::Root, Method::POST, "/-/reload").await.0, StatusCode::NOT_FOUND, "no node has a sources file");
    let records = audit(&world, "").await;
    assert!(records.iter().any(|record| record["status"] == 404 && record.to_string().contains("POST /-/reload")), "{records:?}");

    let open = Up::ready(1, &open_dir, &[]);
    assert_eq!(request(open.port, "POST", "/-/reload", "").unwrap(), (200, String::new()));
    let sources = scrape_config::source::Sources::parse(&fs::read(open.data.join("local-sources.yml")).unwrap(), &open.data).unwrap();
    assert!(sources.get("local").unwrap().networks.iter().all(|network| network.addr().is_loopback()));
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn the_commands_of_the_quick_start_give_a_graph_and_a_page() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients/quickstart.py");
    let mut command = Command::new(program("python"));
    let output = command.arg(script).arg(FLOTILLA).arg(free_ports(8).to_string()).env("PYTHONDONTWRITEBYTECODE", "1").output().unwrap();
    assert!(output.status.success(), "{}\n{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
}
