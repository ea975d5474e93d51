//! Stopping a real Prometheus and starting `flotilla prometheus` looks like a restart.

use super::value;
use crate::support::scrape::{json_of, write};
use crate::support::{Caller, MINUTE_MS, Node, Server, eventually, free_ports, get, now_ms, peers, request, series};
use model::sample::stale_nan;
use std::collections::BTreeMap;
use std::process::Command;

/// Prometheus runs the first group. For the second, the test writes what it would have written in the last hours.
const RULES: &str = "
groups:
- name: live
  rules:
  - {alert: Short, expr: 'last_over_time(recent[1h])', for: 2s}
  - {alert: Absent, expr: 'absent_over_time(recent[1h])'}
";
const SEEDED_RULES: &str = "
groups:
- name: seeded
  rules:
  - {alert: Long, expr: 'last_over_time(input[1h])', for: 1h}
";

#[derive(Clone, Debug, PartialEq)]
struct ActiveAlert {
    state: String,
    since_s: i64,
}

/// Returns the alerts by their label `case`.
fn alerts(port: u16) -> BTreeMap<String, ActiveAlert> {
    let answer = json_of(port, "/api/v1/alerts");
    let alerts = answer["data"]["alerts"].as_array().unwrap().iter().map(|alert| {
        let since_s = model::time::parse_time(alert["activeAt"].as_str().unwrap()).unwrap() / 1000;
        let case = alert["labels"]["case"].as_str().unwrap_or("absent").to_owned();
        (case, ActiveAlert { state: alert["state"].as_str().unwrap().to_owned(), since_s })
    });
    alerts.collect()
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn rules_see_the_write_ahead_log_and_continue_the_alerts_of_prometheus() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(3);
    write(
        &dir,
        "prometheus.yml",
        "{global: {evaluation_interval: 1s}, rule_files: ['*.rules'], storage: {tsdb: {out_of_order_time_window: 1d}}}",
    );
    write(&dir, "live.rules", RULES);
    let mut command = Command::new(peers::program("prometheus"));
    command.args([&format!("--web.listen-address=127.0.0.1:{}", port + 2), "--web.enable-remote-write-receiver", "--log.level=error"]);
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.enable-admin-api"]);
    let mut prometheus = Server::spawn(command.current_dir(dir.path()).env_clear());
    eventually("Prometheus is ready", || get(port + 2, "/-/ready").filter(|(status, _)| *status == 200));

    let start_s = now_ms() / 1000;
    let ago_ms = |minutes: i64| start_s * 1000 - minutes * MINUTE_MS;
    let mut written = vec![series(&[("__name__", "recent"), ("case", "short")], &[(ago_ms(20), 1.0)])];
    for (case, active, stopped) in [("firing", 90, 5), ("pending", 25, 5), ("nearly", 63, 5), ("old", 150, 70), ("ended", 90, 5)] {
        let mut states = vec![(ago_ms(stopped), (ago_ms(active) / 1000) as f64)];
        states.extend((case == "ended").then(|| (ago_ms(4), stale_nan())));
        written.push(series(&[("__name__", "ALERTS_FOR_STATE"), ("alertname", "Long"), ("case", case)], &states));
        written.push(series(&[("__name__", "input"), ("case", case)], &[(ago_ms(5), 1.0)]));
    }
    Caller::unpooled(&format!("http://127.0.0.1:{}", port + 2)).store(0, written).await;
    let has_fired = || value(port + 2, "count_over_time(ALERTS%7Balertname=%22Short%22,alertstate=%22firing%22%7D[1m])%3E1").is_string();
    eventually("the alert fires in Prometheus", || has_fired().then_some(()));
    let short = alerts(port + 2).remove("short").unwrap();
    // The only block of the directory is then that of the snapshot.
    assert_eq!(request(port + 2, "POST", "/api/v1/admin/tsdb/snapshot", "").unwrap().0, 200);
    prometheus.end();

    write(&dir, "seeded.rules", SEEDED_RULES);
    let swapped_ms = now_ms();
    let flags = ["--rules.alert.for-grace-period=15m", "--web.enable-remote-write-receiver"];
    let mut node = Node::prometheus(dir.path(), port, &flags);
    let found = eventually("the rules have run", || Some(alerts(port)).filter(|alerts| alerts.len() >= 6));
    assert_eq!(found["short"], short);
    assert_eq!(found["firing"], ActiveAlert { state: "firing".to_owned(), since_s: ago_ms(90) / 1000 });
    let evaluated_s = found["old"].since_s;
    assert!(evaluated_s >= start_s, "{found:?}");
    for (case, left) in [("pending", 40), ("nearly", 15), ("old", 60), ("ended", 60)] {
        assert_eq!(found[case], ActiveAlert { state: "pending".to_owned(), since_s: evaluated_s - (60 - left) * 60 }, "{case}");
    }
    for selector in ["alertname=%22Absent%22", "alertname=%22Short%22,alertstate=%22pending%22"] {
        let query =
            format!("count_over_time(ALERTS%7B{selector}%7D[{}ms])&time={}", 10 * MINUTE_MS, (swapped_ms + 10 * MINUTE_MS) as f64 / 1e3);
        assert!(value(port, &query).is_null(), "{selector}");
    }
    // Only the window of the file admits this sample.
    Caller::unpooled(&node.url).store(0, vec![series(&[("__name__", "recent"), ("case", "short")], &[(ago_ms(600), 1.0)])]).await;
    node.stop();

    let node = Node::prometheus(dir.path(), port, &flags);
    let restarted_s = now_ms() / 1000;
    eventually("the rules run again", || value(port, &format!("count(timestamp(ALERTS)%3E{})", restarted_s + 2)).is_string().then_some(()));
    assert_eq!([&alerts(port)["short"], &alerts(port)["firing"]], [&short, &found["firing"]]);
    assert!(!node.log().contains("importing the"), "{}", node.log());
}
