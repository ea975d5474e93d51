//! Nodes that stop, and the lease that they take first.

use crate::support::{NO_USAGE_TRACKING, THREE_SHARDS, TIMEOUT, call, status, value, wait_level, write_and_count};
use serde_json::json;
use sim::scenario::{self, Node};
use std::cell::Cell;
use std::time::Duration;

const LEASE: &str = "/cluster/stop/lease";

/// Sends queries to the nodes that were ready at the last check, which is every 2 s. Returns their number.
async fn balance(nodes: &[Node<'_>], is_done: &Cell<bool>) -> usize {
    let cluster = nodes[0].cluster;
    let time_ms = cluster.now_ms();
    let mut count = 0;
    while !is_done.get() {
        let mut ready = Vec::new();
        for node in nodes {
            if node.inspect(|_| ()).is_some() && node.get("/-/ready").await.status == 200 {
                ready.push(*node);
            }
        }
        let next_check_ms = cluster.now_ms() + 2000;
        while cluster.now_ms() < next_check_ms {
            assert_eq!(value(ready[count % ready.len()], "default", "count_over_time(kept[1h])", time_ms).await, 1.0);
            count += 1;
            cluster.sleep(Duration::from_millis(200)).await;
        }
    }
    count
}

#[test]
fn no_query_fails_during_a_rolling_restart_behind_a_balancer() {
    scenario::run(async |cluster| {
        let nodes @ [one, two, _] = cluster.start(&[THREE_SHARDS, NO_USAGE_TRACKING, "--web.shutdown-delay=4s"]).await;
        write_and_count(one, two, 1).await;
        let is_done = Cell::new(false);
        let restart_all = async {
            for node in nodes {
                let asked = if node == one { two } else { one };
                let is_reported = async || (status(asked).await["stoppingNodes"] == json!([node.id()])).then_some(());
                futures::future::join(node.stop(), cluster.eventually("the stop is reported", TIMEOUT, is_reported)).await;
                node.restart().await;
                cluster.sleep(Duration::from_secs(3)).await;
            }
            is_done.set(true);
        };
        assert!(futures::future::join(balance(&nodes, &is_done), restart_all).await.0 > 50);
    });
}

#[test]
fn the_lease_to_stop_ends_with_the_restart_of_its_holder_or_after_its_time() {
    scenario::run(async |cluster| {
        let nodes @ [one, two, three] = cluster.start(&[NO_USAGE_TRACKING]).await;
        wait_level(&nodes).await;
        call(one, "POST", LEASE, "").await.assert_status(200);
        let refusal = call(two, "POST", LEASE, "").await.assert_status(400);
        assert!(refusal.text.contains(&format!("node {} is about to stop", one.name())), "{refusal:?}");

        one.stop().await;
        one.restart().await;
        let is_granted = async |node| (call(node, "POST", LEASE, "").await.status == 200).then_some(());
        cluster.eventually("the lease is released", Duration::from_secs(5), async || is_granted(two).await).await;
        cluster.sleep(Duration::from_secs(29)).await;
        assert_eq!(is_granted(three).await, None);
        cluster.sleep(Duration::from_secs(2)).await;
        assert_eq!(is_granted(three).await, Some(()));
    });
}
