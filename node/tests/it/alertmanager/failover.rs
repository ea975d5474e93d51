//! Alertmanager while its leader changes.

use super::{Node, Sink, config, names};
use crate::support::{Up, eventually_async};
use reqwest::Method;
use serde_json::json;

/// Returns the number of the node that leads the control group.
async fn leader(node: &Node) -> u16 {
    eventually_async("the control group has a leader", || async {
        let (_, shards) = node.send(Method::GET, "/cluster/shards", "").await.with_json();
        let store = shards["data"].as_array()?.iter().find(|shard| shard["workspace"] == "(control)")?["leader"].as_u64()?;
        let (_, nodes) = node.send(Method::GET, "/cluster/nodes", "").await.with_json();
        nodes["data"].as_array()?.iter().find(|node| node["id"] == store)?["name"].as_str()?.strip_prefix("node-")?.parse().ok()
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_nodes_loses_no_silence_and_repeats_only_the_unrecorded_notification() {
    let (dir, sink) = (tempfile::tempdir().unwrap(), Sink::start().await);
    // Without the built-in alerts, the only control group is that of `default`.
    let mut up = Up::start_with(3, &dir, &["--self-metrics.alerts=false"]);
    up.wait_ready();
    let nodes = [0, 1, 2].map(|index| Node::of(&up, index));
    nodes[0].load(&config(&sink)).await;
    nodes[1].fire(json!({"alertname": "Recorded"})).await;
    nodes[2].recorded("Recorded", "delivered").await;
    let id = nodes[0].silence("Quiet").await;
    nodes[1].fire(json!({"alertname": "Quiet"})).await;
    nodes[2].fire(json!({"alertname": "Stalled", "to": "stall"})).await;
    sink.wait("Stalled", 1).await;
    nodes[0].resolve(json!({"alertname": "Stalled", "to": "stall"})).await;

    let killed = leader(&nodes[0]).await;
    up.kill(killed..=killed);
    let stalled = sink.wait("Stalled", 3).await;
    assert_eq!(sink.statuses("Stalled"), ["firing", "firing", "resolved"]);
    assert!(stalled[0].id == stalled[1].id && stalled[1].id != stalled[2].id);
    eventually_async("both notifications are recorded", || async {
        nodes[0].get("history?filter=alertname=Stalled&kind=delivered").await["events"].get(1).map(drop)
    })
    .await;

    up.kill(1..=3);
    for node in &nodes {
        assert_eq!(node.get(&format!("silence/{id}")).await["status"]["state"], "active");
        assert_eq!(names(&node.get("alerts").await), ["Quiet", "Recorded"]);
    }
    nodes[1].resolve(json!({"alertname": "Recorded"})).await;
    sink.wait("Recorded", 2).await;
    assert_eq!(sink.statuses("Recorded"), ["firing", "resolved"]);
    assert_eq!((sink.of("Stalled").len(), sink.of("Quiet").len()), (3, 0));
}
