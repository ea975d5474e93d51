//! A cluster supports many workspaces, and deleted ones leave nothing behind. `bench/years.py` measures the latter over two years.

use crate::hibernate::wait_hibernating;
use crate::support::{NO_USAGE_TRACKING, TIMEOUT, call, create_workspace, data, numbered, status, value, wait_level, write};
use futures::future::join_all;
use sim::scenario::{self, Node};
use std::time::Duration;

/// More than 64, so that some groups have the slower timers.
const WORKSPACES: u32 = 80;

/// Writes each workspace's number to it.
async fn write_all(node: Node<'_>, ids: &[String]) {
    let time_ms = node.cluster.now_ms();
    let write_one = async |(id, number): (&String, u32)| {
        write(node, id, &numbered("number", 1, time_ms, number.into())).await.assert_status(204);
    };
    join_all(ids.iter().zip(0..).map(write_one)).await;
}

#[test]
fn c17_many_workspaces_hibernate_and_outlive_a_node() {
    scenario::run(async |cluster| {
        let nodes @ [one, two, three] = cluster.start(&["--cluster.hibernate-after=1s"]).await;
        wait_level(&nodes).await;
        let mut ids = Vec::new();
        for node in nodes.into_iter().cycle().take(WORKSPACES as usize) {
            ids.push(create_workspace(node).await);
        }
        write_all(one, &ids).await;
        assert_eq!(status(one).await["shards"], WORKSPACES + 2);
        wait_hibernating(&nodes, WORKSPACES + 2).await;

        three.isolate();
        write_all(two, &ids).await;
        wait_hibernating(&[one, two], WORKSPACES + 2).await;
        cluster.heal();

        for (id, number) in ids.iter().zip(0..) {
            assert_eq!(value(three, id, "sum_over_time(number[1h])", cluster.now_ms()).await, f64::from(2 * number));
        }
    });
}

#[test]
fn a_deleted_workspace_leaves_the_metrics_and_the_meta_state() {
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[]).await;
        let metrics = async || node.get("/metrics").await.assert_status(200).text;
        let meta_bytes = async || data(node, "/cluster/shards/0/digest").await["bytes"].as_u64().unwrap();
        let id = create_workspace(node).await;
        for workspace in ["default", &id] {
            write(node, workspace, &numbered("m", 1, cluster.now_ms(), 1.0)).await.assert_status(204);
        }
        assert!(metrics().await.contains(&id));
        let bytes_before = meta_bytes().await;

        call(node, "DELETE", &format!("/workspaces/{id}"), "").await.assert_status(202);
        let text =
            cluster.eventually("the series are removed", TIMEOUT, async || Some(metrics().await).filter(|text| !text.contains(&id))).await;
        assert!(text.contains("samples_total{workspace=\"default\"} 1\n"), "{text}");
        call(node, "DELETE", &format!("/cluster/workspaces/{id}/undo/1"), "").await.assert_status(200);
        assert!(meta_bytes().await < bytes_before);
        let mut types: Vec<&str> = text.lines().filter(|line| line.starts_with("# TYPE")).collect();
        types.sort_unstable();
        assert!(types.windows(2).all(|pair| pair[0] != pair[1]), "a metric occurs twice: {text}");
    });
}

#[test]
fn a_new_workspace_is_soon_known_on_the_nodes_outside_the_meta_group() {
    scenario::run(async |cluster| {
        let [first, ..] = cluster.start::<3>(&[NO_USAGE_TRACKING, "--cluster.initial-shards=1"]).await;
        for _ in 0..6 {
            cluster.add(first, &[]).await;
        }
        // Every node asks each of the others in this time.
        let end_ms = cluster.now_ms() + 20_000;
        while cluster.now_ms() < end_ms {
            let workspace = create_workspace(first).await;
            cluster.sleep(Duration::from_millis(1500)).await;
            let knows = |node: &Node<'_>| node.inspect(|node| node.cluster().meta().workspace(&workspace).is_some()).unwrap();
            let unaware: Vec<String> = cluster.nodes().into_iter().filter(|node| !knows(node)).map(Node::name).collect();
            assert!(unaware.is_empty(), "{unaware:?}");
        }
    });
}
