//! The Alertmanagers of the operator's `prometheus.yml`.

use crate::support::peers::{program, real_alertmanager};
use crate::support::scrape::{Peer, flag, json_of, reload, write};
use crate::support::{Server, Single, Up, eventually, free_ports, get};
use base::tls::authority::{Authority, Life};
use model::{Clock, clock::SystemClock};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Command;

const RULES: &str = "groups: [{name: g, rules: [{alert: Paged, expr: vector(1), labels: {replica: a}}]}]";

fn listed(port: u16) -> Value {
    json_of(port, "/api/v1/alertmanagers")["data"].take()
}

fn wait_for_alert(peer: &Peer, name: &str) {
    eventually(name, || peer.posted.lock().unwrap().contains(name).then_some(()));
}

#[test]
fn an_alert_that_fired_before_discovery_answered_is_sent_without_waiting_for_the_resend_delay() {
    let (dir, peer) = (tempfile::tempdir().unwrap(), Peer::start());
    write(&dir, "a.rules", RULES);
    write(&dir, "token", "sesame\n");
    write(&dir, "found.json", "[{");
    let config = "global: {evaluation_interval: 1s}
rule_files: [a.rules]
alerting:
  alertmanagers:
  - path_prefix: /am
    authorization: {credentials_file: token}
    http_headers: {X-Team: {values: [db]}}
    file_sd_configs: [files: [found.json]]
    relabel_configs: [{source_labels: [role], regex: spare, action: drop}]
  - static_configs: [targets: ['127.0.0.1:PORT']]
    alert_relabel_configs: [{target_label: alertname, replacement: Renamed}]";
    let other = Peer::start();
    let config = flag(&write(&dir, "prometheus.yml", &config.replace("PORT", &other.port.to_string())));
    let node = Single::start(&[&config, "--rules.alert.resend-delay=1h"]);
    wait_for_alert(&other, "Renamed");

    let targets = json!([{"targets": [format!("127.0.0.1:{}", peer.port)]}, {"targets": ["127.0.0.1:1"], "labels": {"role": "spare"}}]);
    write(&dir, "found.json", &targets.to_string());
    wait_for_alert(&peer, "Paged");
    let heads = peer.heads.lock().unwrap().clone();
    for expected in ["POST /am/api/v2/alerts ", "Authorization: Bearer sesame", "X-Team: db", "Content-Type: application/json"] {
        assert!(heads.contains(expected), "{expected} in {heads}");
    }
    let url = |port: u16, prefix: &str| json!({"url": format!("http://127.0.0.1:{port}{prefix}/api/v2/alerts")});
    let expected = json!({"activeAlertmanagers": [url(peer.port, "/am"), url(other.port, "")], "droppedAlertmanagers": [url(1, "/am")]});
    eventually("all are listed", || (listed(node.port) == expected).then_some(()));
    assert_eq!(
        json_of(node.port, "/workspaces/system/api/v1/alertmanagers")["data"]["activeAlertmanagers"],
        expected["activeAlertmanagers"]
    );
    assert_eq!(json_of(node.port, "/config/v1/rule-settings")["data"]["alerting"]["alertmanagers"], json!([]));

    write(&dir, "prometheus.yml", "rule_files: [a.rules]");
    assert_eq!(reload(node.port).0, 200);
    eventually("none is listed", || (listed(node.port)["activeAlertmanagers"] == json!([])).then_some(()));
}

#[test]
fn a_new_leader_and_a_restarted_node_reach_the_alertmanagers_while_their_discovery_fails() {
    let (dir, peer) = (tempfile::tempdir().unwrap(), Peer::start());
    write(&dir, "a.rules", RULES);
    write(&dir, "found.yml", &format!("- targets: ['127.0.0.1:{}']", peer.port));
    let config =
        "global: {evaluation_interval: 1s}\nrule_files: [a.rules]\nalerting: {alertmanagers: [file_sd_configs: [files: [found.yml]]]}";
    let mut up = Up::ready(3, &dir, &[&flag(&write(&dir, "prometheus.yml", config)), "--rules.alert.resend-delay=1s"]);
    let ports = [up.port, up.port + 2, up.port + 4];
    wait_for_alert(&peer, "Paged");
    eventually("all nodes know it", || ports.iter().all(|port| listed(*port)["activeAlertmanagers"][0].is_object()).then_some(()));

    write(&dir, "found.yml", "- target: []");
    let is_reported = |body: String| body.contains("alerting.alertmanagers[0]") && body.contains("found.yml");
    eventually("the failure is a problem", || is_reported(get(up.port, "/api/v1/targets")?.1).then_some(()));

    let sent = |port: &u16| get(*port, "/metrics").unwrap().1.lines().any(|line| is_positive(line, "prometheus_notifications_sent_total"));
    let leader = (1..).zip(ports).find(|(_, port)| sent(port)).unwrap().0;
    up.kill_and(leader, || {
        // A request of the old leader may still be on its way, so two more are awaited.
        for _ in 0..2 {
            peer.posted.lock().unwrap().clear();
            wait_for_alert(&peer, "Paged");
        }
    });
    up.wait_back(leader..=leader);
    let restarted = ports[usize::from(leader) - 1];
    eventually("the restarted node knows it", || listed(restarted)["activeAlertmanagers"][0].is_object().then_some(()));

    write(&dir, "found.yml", "[]");
    eventually("it is forgotten", || ports.iter().all(|port| listed(*port)["activeAlertmanagers"] == json!([])).then_some(()));
}

#[test]
fn all_12013_alerts_of_one_group_arrive_with_their_first_evaluation() {
    let (dir, peer) = (tempfile::tempdir().unwrap(), Peer::start());
    let values = |name: &str, count: usize| {
        let one = |value| format!(r#"label_replace(vector(1), "{name}", "{value}", "", "")"#);
        (0..count).map(one).collect::<Vec<_>>().join(" or ")
    };
    let product = |left: String, name: &str| {
        let one = |value| format!(r#"label_replace({left}, "{name}", "{value}", "", "")"#);
        (0..10).map(one).collect::<Vec<_>>().join(" or ")
    };
    let thousand = product(product(values("a", 10), "b"), "c");
    let many = (0..12).map(|n| json!({"alert": format!("Many{n}"), "expr": thousand}));
    let rules: Vec<Value> = [json!({"alert": "Critical", "expr": values("a", 13)})].into_iter().chain(many).collect();
    write(&dir, "a.rules", &json!({"groups": [{"name": "g", "interval": "10s", "rules": rules}]}).to_string());
    let config = format!("rule_files: [a.rules]\nalerting: {{alertmanagers: [static_configs: [targets: ['127.0.0.1:{}']]]}}", peer.port);
    let _node = Single::start(&[&flag(&write(&dir, "prometheus.yml", &config)), "--rules.alert.resend-delay=1h"]);
    eventually("all have arrived", || {
        let posted = peer.posted.lock().unwrap().clone();
        (posted.matches("generatorURL").count() >= 12_013).then_some(())?;
        let batches = serde_json::Deserializer::from_str(&posted).into_iter::<Vec<Value>>().map_while(Result::ok);
        (batches.flatten().map(|alert| alert["labels"].to_string()).collect::<BTreeSet<_>>().len() == 12_013).then_some(())
    });
}

fn is_positive(line: &str, metric: &str) -> bool {
    line.starts_with(metric) && !line.ends_with(" 0")
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS, user namespaces"]
fn the_real_alertmanager_is_found_by_file_discovery_and_reached_with_a_client_certificate() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(1));
    let life = || Life::days(SystemClock::default().now_ms(), 1).unwrap();
    let (authority, ca) = Authority::create("pages", life()).unwrap();
    let issued = authority.node("n1", None, &["127.0.0.1".to_owned()], life()).unwrap();
    let tls =
        "tls_server_config: {cert_file: n1.crt, key_file: n1.key, client_ca_file: ca.crt, client_auth_type: RequireAndVerifyClientCert}";
    let client = "tls_config: {ca_file: ca.crt, cert_file: n1.crt, key_file: n1.key}";
    for (name, text) in [
        ("ca.crt", ca.certificate.as_str()),
        ("n1.crt", &issued.certificate),
        ("n1.key", &issued.key),
        ("web.yml", tls),
        ("client.yml", client),
        ("alertmanager.yml", "route: {receiver: none}\nreceivers: [name: none]"),
        ("found.yml", &format!("- targets: ['127.0.0.1:{port}']")),
        ("a.rules", RULES),
    ] {
        write(&dir, name, text);
    }

    let flags = ["--config.file=alertmanager.yml", "--web.config.file=web.yml", "--storage.path=am", "--cluster.listen-address="];
    let mut server = real_alertmanager();
    server.arg("--log.level=error").current_dir(dir.path());
    let _server = Server::spawn(server.args(flags).arg(format!("--web.listen-address=127.0.0.1:{port}")));
    let alerts = || {
        let url = format!("--alertmanager.url=https://127.0.0.1:{port}");
        let output = Command::new(program("amtool"))
            .current_dir(dir.path())
            .args([&url, "--http.config.file=client.yml", "--output=json", "alert", "query"])
            .output()
            .unwrap();
        serde_json::from_slice::<Value>(&output.stdout).ok()
    };
    eventually("Alertmanager is ready", alerts);

    let config = format!(
        "global: {{evaluation_interval: 1s, external_labels: {{site: eu}}}}
rule_files: [a.rules]
alerting:
  alert_relabel_configs: [{{regex: replica, action: labeldrop}}]
  alertmanagers: [{{scheme: https, {client}, file_sd_configs: [files: [found.yml]]}}]"
    );
    let node = Single::start(&[&flag(&write(&dir, "prometheus.yml", &config))]);
    let alert = eventually("the alert arrives", || alerts()?.get(0).cloned());
    assert_eq!(alert["labels"], json!({"alertname": "Paged", "site": "eu"}));
    assert_eq!(listed(node.port)["activeAlertmanagers"], json!([{"url": format!("https://127.0.0.1:{port}/api/v2/alerts")}]));
}
