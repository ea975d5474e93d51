//! Replicas that do not run are reported or replaced.

use crate::support::{NO_USAGE_TRACKING, THREE_SHARDS, TIMEOUT, call, listed, numbered, status, value, wait_placed_on, write};
use serde_json::Value;
use sim::scenario::{self, Node};

/// The meta group, and three shards each of `default` and `system`.
const GROUPS: u32 = 7;

/// Waits until a node reports exactly `count` unavailable replicas, all of them unreachable on `store`. Returns its status.
async fn wait_unreachable(node: Node<'_>, count: u32, store: u64) -> Value {
    let is_reported = async || {
        let status = status(node).await;
        let replicas = status["unavailableReplicas"].as_array()?;
        let is_expected = |replica: &Value| replica["node"] == store && replica["cause"] == "unreachable";
        (replicas.len() == count as usize && replicas.iter().all(is_expected)).then_some(status)
    };
    node.cluster.eventually(&format!("{count} replicas are reported as unreachable"), TIMEOUT, is_reported).await
}

#[test]
fn an_unreachable_node_is_reported_with_one_start_time_across_meta_leaders() {
    scenario::run(async |cluster| {
        let [one, two, three] = cluster.start(&[THREE_SHARDS, NO_USAGE_TRACKING]).await;
        three.isolate();
        assert_eq!(wait_unreachable(one, GROUPS, three.id()).await["groupsAtTarget"], 0);
        let all_groups = Some(f64::from(GROUPS));
        assert_eq!(one.metric(r#"flotilla_cluster_unavailable_replicas{cause="unreachable"}"#).await, all_groups);
        let since = async || listed(one, three).await?["silentSinceMs"].as_i64();
        let first = cluster.eventually("the start time is recorded", TIMEOUT, since).await;

        futures::future::join(one.restart(), two.restart()).await;
        let counts_all = async |node: Node<'_>| node.metric("flotilla_cluster_groups_below_target").await == all_groups;
        let is_counted = async || (counts_all(one).await || counts_all(two).await).then_some(());
        cluster.eventually("a new meta leader counts the groups", TIMEOUT, is_counted).await;
        assert_eq!(since().await, Some(first));

        cluster.heal();
        assert_eq!(wait_unreachable(one, 0, three.id()).await["groupsAtTarget"], GROUPS);
        cluster.eventually("the start time is forgotten", TIMEOUT, async || since().await.is_none().then_some(())).await;
    });
}

#[test]
fn replicas_of_a_wiped_disk_are_replaced_without_waiting_for_the_timeout() {
    scenario::run(async |cluster| {
        let nodes @ [one, _, three] = cluster.start(&[THREE_SHARDS, NO_USAGE_TRACKING, "--cluster.replace-after=24h"]).await;
        for request in 0..20 {
            write(one, "default", &numbered("kept", 30, cluster.now_ms(), 1.0)).await.assert_status(204);
            if request == 9 {
                // This writes a checkpoint, so that half of the samples are only in the log.
                call(one, "POST", "/api/v1/admin/tsdb/clean_tombstones", "").await.assert_status(204);
            }
        }
        let old_id = three.id();
        three.wipe();
        three.restart().await;
        assert_ne!(three.id(), old_id);
        wait_placed_on(&nodes).await;
        assert_eq!(wait_unreachable(one, 0, old_id).await["groupsAtTarget"], GROUPS);
        assert_eq!(value(three, "default", "sum(count_over_time(kept[1h]))", cluster.now_ms()).await, 600.0);

        for node in nodes {
            cluster.eventually("it is healthy", TIMEOUT, async || (status(node).await["verdict"] == "healthy").then_some(())).await;
        }
        call(one, "DELETE", &format!("/cluster/nodes/{}", three.name()), "").await.assert_status(200);
        cluster.eventually("the lost disk is removed", TIMEOUT, async || (status(one).await["nodes"] == 3).then_some(())).await;
        assert!(listed(one, three).await.is_some());
    });
}
