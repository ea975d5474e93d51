//! A node whose alerts go to an external Alertmanager says only what is true of that.

use super::status;
use crate::support::scrape::{Peer, json_of, write};
use crate::support::{Node, ctl, ctl_text, eventually, free_ports, get, sum_of};

#[test]
fn silences_explanations_and_own_alerts_name_the_external_alertmanager() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(2);
    let external = Peer::start();
    let rules = |name: &str| format!("groups: [{{name: g, interval: 1s, rules: [{{alert: {name}, expr: vector(1)}}]}}]");
    write(&dir, "a.rules", &rules("Paged"));
    let alerting = format!("{{alertmanagers: [static_configs: [targets: ['127.0.0.1:{}']]]}}", external.port);
    write(&dir, "prometheus.yml", &format!("{{global: {{external_labels: {{site: a}}}}, rule_files: [a.rules], alerting: {alerting}}}"));
    let posted = |name: &str| external.posted.lock().unwrap().split("\"labels\"").find(|alert| alert.contains(name)).map(str::to_owned);

    let mut node = Node::prometheus(dir.path(), port, &["--auth=off"]);
    eventually("the alert pages", || posted("Paged"));
    let silence = ["silence", "add", "Paged", "--comment=c"];
    let refusal = ctl_text(&node.url, &silence).unwrap_err();
    assert!(refusal.contains(&format!("(http://127.0.0.1:{})", external.port)) && refusal.contains("--built-in"), "{refusal}");
    assert_eq!(ctl_text(&node.url, &["silence"]).unwrap().trim(), "no silences");
    ctl(&node.url, &[&silence[..], &["--built-in"]].concat()).unwrap();
    let listed = crate::support::ctl_command(&node.url, &["alerts", "list"]).output().unwrap();
    assert!(String::from_utf8_lossy(&listed.stderr).contains("still go to an external"), "{listed:?}");
    let explanation = ctl_text(&node.url, &["alerts", "explain", "Paged"]).unwrap();
    assert!(
        explanation.contains("go to an external") && !explanation.contains("nothing") && !explanation.contains("silenced"),
        "{explanation}"
    );
    ctl(&node.url, &["rules", "load", "--workspace=system", write(&dir, "own.yml", &rules("Own")).to_str().unwrap()]).unwrap();
    assert!(eventually("the own alert pages", || posted("Own")).contains(r#""site":"a""#));
    node.stop();

    let _node = Node::prometheus(dir.path(), port, &[]);
    let actions = json_of(port, "/access/caller")["data"]["actions"].to_string();
    assert!(actions.contains("aps:QueryMetrics") && !actions.contains("CreateBackup") && !actions.contains("RemoteWrite"), "{actions}");
}

#[test]
fn one_dead_alertmanager_drops_no_alert_unless_it_is_alone_in_its_entry() {
    let external = Peer::start();
    let [working, dead] = [external.port, free_ports(1)].map(|port| format!("'127.0.0.1:{port}'"));
    let entry = |targets: &str| format!("{{static_configs: [targets: [{targets}]]}}");
    for (entries, is_lost) in [(entry(&format!("{working}, {dead}")), false), (format!("{}, {}", entry(&working), entry(&dead)), true)] {
        let dir = tempfile::tempdir().unwrap();
        write(&dir, "a.rules", "groups: [{name: g, interval: 1s, rules: [{alert: Paged, expr: vector(1)}]}]");
        write(&dir, "prometheus.yml", &format!("{{rule_files: [a.rules], alerting: {{alertmanagers: [{entries}]}}}}"));
        let node = Node::prometheus(dir.path(), free_ports(2), &["--rules.alert.resend-delay=1s"]);
        let count = |name: &str| sum_of(&get(node.port, "/metrics").unwrap().1, name, &[]);
        eventually("two requests have failed", || (count("prometheus_notifications_errors_total") >= 2.0).then_some(()));
        assert_eq!(count("prometheus_notifications_dropped_total") > 0.0, is_lost);
        eventually("the status agrees", || (status(&node).contains("Notifications are not") == is_lost).then_some(()));
    }
}
