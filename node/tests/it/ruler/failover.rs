//! Rules through the loss of the node that schedules them.

use super::Cluster;
use crate::support::{eventually_async, now_ms};
use model::time::parse_time;

const GROUPS: usize = 4;
const FOR_MS: i64 = 6000;

/// Each group writes one series for ever, and one series in each slot that ends in the next.
fn rules() -> String {
    let group = |n: usize| {
        format!(
            "- name: g{n}
  interval: 1s
  labels: {{group: '{n}'}}
  rules:
  - {{record: clock, expr: time()}}
  - {{record: brief, expr: 'count_values(\"slot\", clock{{group=\"{n}\"}})'}}
  - {{alert: Always, expr: 'clock{{group=\"{n}\"}}', for: {FOR_MS}ms}}
"
        )
    };
    format!("groups:\n{}", (0..GROUPS).map(group).collect::<String>())
}

async fn control_leader(cluster: &Cluster) -> u16 {
    eventually_async("the control group has a leader", || async {
        let (shards, nodes) = (cluster.data("/cluster/shards").await, cluster.data("/cluster/nodes").await);
        let leader = &shards.as_array()?.iter().find(|shard| shard["workspace"] == "(control)")?["leader"];
        nodes.as_array()?.iter().find(|node| node["id"] == *leader)?["name"].as_str()?.strip_prefix("node-")?.parse().ok()
    })
    .await
}

#[tokio::test]
async fn c17_through_the_loss_of_the_leader_each_slot_has_one_sample_and_for_is_exact() {
    let mut cluster = Cluster::start(3, &rules(), &[]);
    cluster.until("ALERTS", GROUPS).await;
    let leader = control_leader(&cluster).await;
    cluster.up.kill(leader..=leader);
    let back_ms = now_ms();
    cluster.until(&format!("clock > {} and on(group) ALERTS{{alertstate='firing'}}", back_ms / 1000 + 2), GROUPS).await;

    let alerts = cluster.data("/api/v1/alerts").await["alerts"].take();
    assert_eq!(alerts.as_array().unwrap().len(), GROUPS);
    for alert in alerts.as_array().unwrap() {
        let of_group = |name: &str, more: &str| format!("{name}{{group={}{more}}}", alert["labels"]["group"]);
        let slots = cluster.times(&of_group("clock", "")).await;
        assert!(slots.windows(2).all(|pair| pair[1] - pair[0] == 1000), "{slots:?}");
        assert_eq!(parse_time(alert["activeAt"].as_str().unwrap()).unwrap(), slots[0]);
        assert_eq!(cluster.times(&of_group("ALERTS", ", alertstate='pending'")).await, slots[..6]);
        assert_eq!(cluster.times(&of_group("ALERTS", ", alertstate='firing'")).await[0], slots[0] + FOR_MS);
    }
    // A lost stale marker would leave a second series of `brief`, or of the pending alert.
    for name in ["brief", "ALERTS"] {
        let most = cluster.query(&format!("max_over_time(max(count by (group) ({name}))[5m:1s] @ {})", back_ms / 1000 + 1)).await;
        assert_eq!(most[0]["value"][1], "1", "{name}");
    }
}
