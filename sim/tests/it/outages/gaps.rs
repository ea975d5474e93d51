//! Rules whose samples never arrive, and an outage that the leader of the rules outlasts.

use super::sources::stored;
use crate::support::{NO_USAGE_TRACKING, call, data, list, wait_level, write};
use serde_json::Value;
use sim::scenario::{self, Node, Series};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const RULES: &str = "groups:
- name: g
  interval: 1s
  rules:
  - {alert: Unrecorded, expr: 'absent_over_time(samples[3s])', for: 3s}
  - {record: samples, expr: 'count_over_time(m[10s])'}
  - {record: highest, expr: 'max(highest or m)'}
  - {alert: Slow, expr: m, for: 20s}";

/// Writes a sample for each second from `from_s` on, and goes on for `seconds`. Each is a little early. Returns the next second.
async fn send(node: Node<'_>, mut from_s: i64, seconds: u32) -> i64 {
    for _ in 0..seconds {
        let to_s = node.cluster.now_ms() / 1000 + 3;
        let samples: Vec<_> = (from_s..to_s).map(|second| (second * 1000, 1.0)).collect();
        write(node, "default", &[Series::new("m", &[], &samples)]).await.assert_status(204);
        from_s = to_s;
        node.cluster.sleep(SECOND).await;
    }
    from_s
}

async fn start(node: Node<'_>) -> i64 {
    let next_s = send(node, node.cluster.now_ms() / 1000 - 30, 1).await;
    call(node, "PUT", "/config/v1/rules/main", RULES).await.assert_status(202);
    send(node, next_s, 8).await
}

/// Checks what holds with and without a gap, and returns the times of `samples`.
async fn recorded_times(node: Node<'_>) -> Vec<i64> {
    let firing = stored(node, "ALERTS{alertstate='firing'}").await;
    assert_eq!(firing.iter().map(|series| series.labels.get("alertname")).collect::<Vec<_>>(), [Some("Slow")]);
    assert_eq!(stored(node, "ALERTS{alertname='Slow', alertstate='pending'}").await[0].len(), 20, "only evaluated slots count");
    assert!(stored(node, "highest").await[0].timestamps.last() > Some(&(node.cluster.now_ms() - 3000)), "a cycle resumes");
    let samples = stored(node, "samples").await.remove(0);
    let written = stored(node, "m").await.remove(0).timestamps;
    for (time_ms, value) in samples.timestamps.iter().zip(&samples.values) {
        let in_window = written.iter().filter(|written_ms| (time_ms - 9999..=*time_ms).contains(written_ms));
        assert_eq!(*value, in_window.count() as f64, "at {time_ms}");
    }
    samples.timestamps
}

#[test]
fn later_slots_read_over_a_gap_which_does_not_count_towards_for_even_after_another_restart() {
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[NO_USAGE_TRACKING]).await;
        wait_level(&[node]).await;
        start(node).await;
        node.kill();
        cluster.sleep(100 * SECOND).await;
        node.restart().await;
        let next_s = send(node, cluster.now_ms() / 1000, 5).await;
        node.restart().await;
        send(node, next_s, 60).await;
        assert_eq!(recorded_times(node).await.windows(2).filter(|pair| pair[1] - pair[0] > 1000).count(), 1);
        assert!(node.metric("flotilla_rule_evaluations_skipped_total{workspace=\"default\"}").await > Some(0.0));

        let longer = "groups: [{name: g, interval: 1s, rules: [{record: long, expr: 'count_over_time(m[5m])'}]}]";
        call(node, "PUT", "/config/v1/rules/main", longer).await.assert_status(202);
        send(node, cluster.now_ms() / 1000, 3).await;
        let rule = data(node, "/api/v1/rules").await["groups"][0]["rules"][0].take();
        assert!(rule["skipped"].is_null() && rule["health"] == "ok", "{rule}");
    });
}

/// The OpenTelemetry Collector sends new samples at once, and retries each older request within 45 s.
#[test]
fn a_backlog_that_is_retried_in_any_order_costs_no_slot() {
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[NO_USAGE_TRACKING]).await;
        wait_level(&[node]).await;
        let queued_s = start(node).await;
        node.kill();
        cluster.sleep(60 * SECOND).await;
        node.restart().await;
        let resumed_s = cluster.now_ms() / 1000;
        let retry = async |first_s: i64| {
            cluster.sleep(cluster.random(&first_s.to_string()).millis(15_000, 45_000)).await;
            let samples: Vec<_> = (first_s..resumed_s.min(first_s + 15)).map(|second| (second * 1000, 1.0)).collect();
            write(node, "default", &[Series::new("m", &[], &samples)]).await.assert_status(204);
        };
        futures::future::join(send(node, resumed_s, 55), futures::future::join_all((queued_s..resumed_s).step_by(15).map(retry))).await;
        assert!(recorded_times(node).await.windows(2).all(|pair| pair[1] - pair[0] == 1000));
    });
}

#[test]
fn rules_wait_if_only_their_shard_has_lost_its_majority() {
    scenario::run(async |cluster| {
        let nodes: [Node<'_>; 5] = cluster.start(&[NO_USAGE_TRACKING, "--cluster.initial-shards=1"]).await;
        wait_level(&nodes).await;
        let next_s = start(nodes[0]).await;
        let groups = list(nodes[0], "/cluster/shards").await;
        let holds = |node: &Node<'_>, workspace: &str| {
            let group = groups.iter().find(|group| group["workspace"] == workspace).unwrap();
            group["replicas"].as_array().unwrap().iter().any(|replica: &Value| replica["store"] == node.id())
        };
        let mut victims: Vec<_> = nodes.into_iter().filter(|node| holds(node, "default")).collect();
        victims.sort_by_key(|node| holds(node, "(control)"));
        let survivor = victims.pop().unwrap();
        assert!(!holds(&victims[0], "(control)"), "the control group keeps its majority: {groups:?}");
        victims.iter().for_each(|node| node.kill());
        cluster.sleep(20 * SECOND).await;
        victims.iter().for_each(|node| node.start());
        cluster.sleep(12 * SECOND).await;
        send(survivor, next_s, 8).await;
        assert!(recorded_times(survivor).await.windows(2).all(|pair| pair[1] - pair[0] == 1000));
    });
}
