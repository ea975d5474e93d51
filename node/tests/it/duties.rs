//! Overdue duties in the status and the metrics of real processes. The service tests stall each duty.

use crate::support::scrape::json_of;
use crate::support::{Machines, eventually, get, request, sum_of};
use alerting::alertmanager::definition::wrap;
use alerting::alertmanager::limits::GROUPS_MAX;
use serde_json::{Value, json};

fn problem_of(port: u16, duty: &str) -> Option<Value> {
    json_of(port, "/cluster/status")["data"]["problems"].as_array()?.iter().find(|problem| problem["duty"] == duty).cloned()
}

#[test]
fn a_node_that_dies_in_a_loop_is_named() {
    let machines = Machines::new("looping", 1);
    let is_exported = |port| get(port, "/metrics").unwrap().1.contains("duty=\"uptime\"");
    for _ in 0..3 {
        let mut node = machines.start(&[]).remove(0);
        assert!(!is_exported(node.port));
        node.kill();
    }
    // Lives that are this short would end the loop before the status shows it.
    let path = machines.data(0).join("duties.json");
    let mut stored: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    stored["starts"][0] = (stored["starts"][0].as_i64().unwrap() - 600_000).into();
    std::fs::write(&path, stored.to_string()).unwrap();

    let mut node = machines.start(&[]).remove(0);
    let problem = eventually("the loop is a problem", || problem_of(node.port, "uptime"));
    assert!(problem["kind"] == "work_overdue" && problem["summary"].as_str().unwrap().contains("looping-0"), "{problem}");
    assert!(is_exported(node.port) && json_of(node.port, "/cluster/status")["data"]["verdict"] == "degraded");

    node.stop();
    let node = machines.start(&[]).remove(0);
    eventually("it is healthy", || (json_of(node.port, "/cluster/status")["data"]["verdict"] == "healthy").then_some(()));
}

#[test]
fn dropped_alerts_are_named() {
    let machines = Machines::new("dropping", 1);
    let node = machines.start(&[]).remove(0);
    let routes = "{continue: true},".repeat(100);
    let config = wrap(&format!("route: {{receiver: nobody, group_by: ['...'], routes: [{routes}]}}\nreceivers: [name: nobody]"), &[]);
    assert_eq!(request(node.port, "POST", "/mimir/api/v1/alerts", &config).unwrap().0, 201);
    let alerts: Value = (0..=GROUPS_MAX / 100).map(|n| json!({"labels": {"alertname": n.to_string()}})).collect();
    assert_eq!(request(node.port, "POST", "/alertmanager/api/v2/alerts", &alerts.to_string()).unwrap().0, 200);
    let problem = eventually("the alerts are a problem", || problem_of(node.port, "alerts"));
    assert!(problem["kind"] == "notifications_failing" && problem["workspaces"][0] == "default", "{problem}");
    let seconds = || sum_of(&get(node.port, "/metrics").unwrap().1, "flotilla_overdue_seconds", &["alerts", "dropped", "default"]);
    eventually("the metric grows", || (seconds() > 0.0).then_some(()));
}
