//! Nodes join, leave and die, and replicas move.

use crate::support::{
    NO_USAGE_TRACKING, THREE_SHARDS, TIMEOUT, call, create_workspace, drain, list, listed, numbered, remove, status, value, wait_metric,
    wait_placed_on, wait_placement, write, write_and_count,
};
use serde_json::json;
use sim::scenario::{self, Node, Response, Series};
use std::cell::Cell;
use std::time::Duration;

/// The shard that the tests move.
const SHARD: usize = 1;

/// A sender that writes eight series through one node. Sample number `n` has the value `n`.
struct Load<'c> {
    node: Node<'c>,
    first_ms: i64,
    acknowledged: Cell<u32>,
    is_stopped: Cell<bool>,
}

impl<'c> Load<'c> {
    const STEP_MS: i64 = 100;

    fn new(node: Node<'c>) -> Self {
        Self { node, first_ms: node.cluster.now_ms(), acknowledged: Cell::new(0), is_stopped: Cell::new(false) }
    }

    fn time_ms(&self, number: u32) -> i64 {
        self.first_ms + i64::from(number) * Self::STEP_MS
    }

    /// Writes until it is stopped. Any error but 503 fails the test, because a sender would drop the samples.
    async fn run(&self) {
        while !self.is_stopped.get() {
            let number = self.acknowledged.get();
            write(self.node, "default", &numbered("kept", 8, self.time_ms(number), number.into())).await.assert_status(204);
            self.acknowledged.set(number + 1);
            self.node.cluster.sleep(Duration::from_millis(Self::STEP_MS.unsigned_abs())).await;
        }
    }

    /// Checks that each node returns every acknowledged sample once.
    async fn check(&self, nodes: &[Node<'_>]) {
        let last = self.acknowledged.get() - 1;
        for node in nodes {
            let total = async |function| value(*node, "default", &format!("sum({function}(kept[1h]))"), self.time_ms(last)).await;
            assert_eq!(total("count_over_time").await, f64::from(8 * (last + 1)), "{}", node.name());
            assert_eq!(total("sum_over_time").await, f64::from(4 * last * (last + 1)), "{}", node.name());
        }
    }
}

async fn request_move(asked: Node<'_>, from: u64, to: Node<'_>) -> Response {
    call(asked, "POST", &format!("/cluster/shards/{SHARD}/move?from={from}&to={}", to.name()), "").await
}

/// Grows a cluster of one node to three, replaces the other two, and shrinks it to one again.
async fn replace_nodes(one: Node<'_>, load: &Load<'_>) {
    let cluster = one.cluster;
    let two = cluster.add(one, &[]).await;
    assert_eq!(two.id(), 1024);
    // The meta group, the shards of `default` and `system`, and the control group of the built-in alerts.
    let groups = wait_placement(one, "the built-in alerts are installed", |groups| groups.len() > 3).await;
    assert_eq!(groups, [[1], [1], [1], [1]], "a group never has two replicas");
    let three = cluster.add(one, &[]).await;
    wait_placed_on(&[one, two, three]).await;
    load.check(&[one, two, three]).await;

    let four = cluster.add(one, &[]).await;
    let refused = call(one, "DELETE", &format!("/cluster/nodes/{}", two.name()), "").await.assert_status(400);
    assert!(refused.text.contains("drain it first"), "{refused:?}");
    drain(three, two).await;
    wait_placed_on(&[one, three, four]).await;
    cluster.eventually("the replicas are destroyed", TIMEOUT, async || (status(two).await["groupsHere"] == 0).then_some(())).await;
    remove(one, two).await;
    assert_eq!(list(one, "/cluster/nodes").await.len(), 3);
    two.kill();
    load.check(&[one, three, four]).await;

    let five = cluster.add(one, &[]).await;
    three.kill();
    let groups = wait_placement(one, "the dead node is replaced", |groups| !groups.concat().contains(&three.id())).await;
    assert!(groups.iter().all(|stores| *stores == [one.id(), four.id(), five.id()]), "{groups:?}");
    load.check(&[one, four, five]).await;
    let is_overdue = async || listed(one, three).await?["silentSinceMs"].as_i64().filter(|since_ms| cluster.now_ms() > since_ms + 4000);
    cluster.eventually("the node has been unreachable for --cluster.replace-after", TIMEOUT, is_overdue).await;
    let refused = request_move(one, four.id(), three).await.assert_status(400);
    assert!(refused.text.contains("unreachable since"), "{refused:?}");

    // Until the dead node is removed, the cluster counts it and keeps three replicas.
    remove(one, three).await;
    drain(one, four).await;
    drain(one, five).await;
    wait_placed_on(&[one]).await;
    for node in [four, five] {
        remove(one, node).await;
        node.kill();
    }
}

#[test]
fn c12_one_node_becomes_three_whose_nodes_are_replaced_and_then_one_again_under_load() {
    scenario::run(async |cluster| {
        let [one] = cluster.start(&["--cluster.replace-after=4s", "--self-metrics.interval=15s"]).await;
        let load = Load::new(one);
        let operator = async {
            replace_nodes(one, &load).await;
            load.is_stopped.set(true);
        };
        futures::future::join(load.run(), operator).await;
        load.check(&[one]).await;
    });
}

/// Waits until four initial nodes have placed all groups. Returns the placement, the nodes that hold [`SHARD`], and the other node.
async fn settle(nodes: [Node<'_>; 4]) -> (Vec<Vec<u64>>, Vec<Node<'_>>, Node<'_>) {
    // All four bootstrap the meta group, which then keeps three.
    let groups = wait_placement(nodes[0], "all groups are placed", |groups| groups[0].len() == 3).await;
    let (holders, others): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| groups[SHARD].contains(&node.id()));
    (groups, holders, others[0])
}

#[test]
fn a_move_that_hangs_is_cancelled_and_can_be_requested_again() {
    scenario::run(async |cluster| {
        let (before, holders, target) = settle(cluster.start(&[THREE_SHARDS, NO_USAGE_TRACKING]).await).await;
        let (asked, from) = (holders[0], holders[0].id());
        write_and_count(asked, asked, 1).await;

        target.isolate();
        request_move(asked, from, target).await.assert_status(200);
        let first_operator = async || list(holders[1], "/cluster/operators").await.first().cloned();
        let operator = cluster.eventually("the move begins", TIMEOUT, first_operator).await;
        assert_eq!((&operator["kind"], &operator["to"][0]), (&json!("replicas"), &json!(target.id())));
        let steps = r#"flotilla_cluster_change_steps_total{step="add_learner",outcome="taken"}"#;
        let is_added = async || futures::future::join_all(holders.iter().map(|node| node.metric(steps))).await.into_iter().flatten().next();
        cluster.eventually("the learner is added", TIMEOUT, is_added).await;
        cluster.sleep(Duration::from_secs(2)).await;
        assert_eq!(list(asked, "/cluster/operators").await.len(), 1, "the move hangs");
        call(holders[1], "POST", &format!("/cluster/operators/{SHARD}/cancel"), "").await.assert_status(200);
        wait_placement(asked, "the placement is as before", |groups| groups == before).await;
        assert!(list(asked, "/cluster/operators").await.is_empty());
        write_and_count(asked, asked, 2).await;

        cluster.heal();
        request_move(asked, from, target).await.assert_status(200);
        wait_placement(asked, "the replica has moved", |groups| groups[SHARD].contains(&target.id())).await;
        for node in holders {
            assert_eq!(value(node, "default", "count_over_time(kept[1h])", cluster.now_ms()).await, 2.0);
        }
    });
}

#[test]
fn a_replica_that_receives_its_snapshot_is_not_leaderless() {
    scenario::run(async |cluster| {
        let (_, holders, target) = settle(cluster.start(&["--cluster.transfer-rate=1MiB"]).await).await;
        // Random values do not compress, so the snapshot takes seconds.
        let (mut random, first_ms) = (sim::random::Random::new(1, "values"), cluster.now_ms() - 600_000);
        for n in 0..8 {
            let samples: Vec<(i64, f64)> = (0..50_000).map(|step| (first_ms + step, f64::from_bits(random.bits() >> 2))).collect();
            write(holders[0], "default", &[Series::new("random", &[("n", &n.to_string())], &samples)]).await.assert_status(204);
        }
        // The idle shard writes a checkpoint and purges its log, so the new replica needs a snapshot.
        for node in &holders {
            wait_metric(*node, "flotilla_checkpoint_seconds_count", |count| count > 0.0).await;
            wait_metric(*node, "flotilla_raft_log_kept_bytes", |bytes| bytes < 1e6).await;
        }
        request_move(target, holders[2].id(), target).await.assert_status(200);

        wait_metric(target, r#"flotilla_raft_snapshot_bytes_total{direction="received"}"#, |bytes| bytes > 0.0).await;
        assert_eq!(target.metric("flotilla_raft_leaderless_replicas").await, Some(0.0));
        let status = status(target).await;
        assert_eq!((&status["groupsWithoutLeaderHere"], &status["problems"]), (&json!([]), &json!([])), "{status}");
        assert_eq!(list(target, "/cluster/operators").await.len(), 1);
    });
}

#[test]
fn two_nodes_join_through_any_node_and_once_they_are_dead_a_new_workspace_takes_writes() {
    scenario::run(async |cluster| {
        let [one, two, _] = cluster.start(&[THREE_SHARDS, "--cluster.replace-after=8s"]).await;
        // At least one of them joins through a node that does not lead the meta group.
        let joined = [cluster.add(one, &[]).await, cluster.add(two, &[]).await];
        wait_placement(one, "the meta group has all five nodes", |groups| groups[0].len() == 5).await;
        for node in joined {
            node.kill();
            let is_recorded = async || listed(one, node).await.filter(|node| node["state"] == "silent" && node["silentSinceMs"].is_i64());
            cluster.eventually("the node is recorded as unreachable", TIMEOUT, is_recorded).await;
            wait_placement(one, "the node has no shard", |groups| !groups[1..].concat().contains(&node.id())).await;
        }
        let workspace = create_workspace(one).await;
        write(one, &workspace, &numbered("kept", 8, cluster.now_ms(), 1.0)).await.assert_status(204);
    });
}

/// Drains and removes a node, and checks that two replicas of each group are left and reported as too few.
async fn take_out(node: Node<'_>, staying: [Node<'_>; 2]) {
    drain(staying[0], node).await;
    wait_placed_on(&staying).await;
    remove(staying[0], node).await;
    let status = status(staying[0]).await;
    assert_eq!([&status["nodes"], &status["replicationTarget"], &status["groupsAtTarget"]], [2, 3, 0], "{status}");
}

#[test]
fn c12_draining_one_of_three_nodes_alive_or_dead_keeps_two_copies_and_a_new_node_restores_three() {
    scenario::run(async |cluster| {
        let [one] = cluster.start(&[]).await;
        let (two, three) = (cluster.add(one, &[]).await, cluster.add(one, &[]).await);
        wait_placed_on(&[one, two, three]).await;
        write_and_count(one, two, 1).await;

        take_out(three, [one, two]).await;
        let is_removed = |ready: &Response| ready.status == 503 && ready.text.contains("was removed from the cluster");
        cluster.eventually("the removed node is not ready", TIMEOUT, async || Some(three.get("/-/ready").await).filter(is_removed)).await;
        three.kill();
        write_and_count(one, two, 2).await;

        let four = cluster.add(one, &[]).await;
        wait_placed_on(&[one, two, four]).await;
        four.kill();
        take_out(four, [one, two]).await;
        write_and_count(one, two, 3).await;
    });
}

/// Reports a disk for each node that holds nothing but its replicas. Returns the bytes of each.
fn measure_disks(nodes: &[Node<'_>], sizes: &[u64]) -> Vec<u64> {
    let measure = |node: Node<'_>, size_bytes: u64| {
        node.inspect(|node| {
            let used_bytes: u64 = node.storage().shards().all().iter().map(|local| local.shard.stored_bytes()).sum();
            node.cluster().disk_state().set_usage(cluster::disk::DiskUsage { size_bytes, used_bytes });
            used_bytes
        })
    };
    nodes.iter().zip(sizes).map(|(node, size_bytes)| measure(*node, *size_bytes).unwrap()).collect()
}

#[test]
fn replicas_leave_a_crowded_disk_and_do_not_return_after_a_restart() {
    scenario::run(async |cluster| {
        let nodes = cluster.start::<4>(&["--cluster.initial-shards=8", NO_USAGE_TRACKING, "--self-metrics.interval=0"]).await;
        let (mut random, first_ms) = (cluster.random("values"), cluster.now_ms() - 2 * 86_400_000);
        let mut series = |n: u32| {
            let samples: Vec<(i64, f64)> = (0..100).map(|step| (first_ms + step, f64::from_bits(random.bits() >> 2))).collect();
            Series::new("old", &[("n", &n.to_string())], &samples)
        };
        nodes[0].import(&Vec::from_iter((0..400).map(&mut series))).await.assert_status(200);
        let is_stored = |used: &Vec<u64>| used.iter().sum::<u64>() > 3 * 400 * 100 * 7;
        cluster.eventually("the samples are in parts", 5 * TIMEOUT, async || Some(measure_disks(&nodes, &[0; 4])).filter(is_stored)).await;
        wait_placement(nodes[0], "no replica moves", |_| true).await;
        // The first disk is 80 % full, and the others are four times as large.
        let used = measure_disks(&nodes, &[0; 4]);
        let sizes = [used[0] * 5 / 4, used[0] * 5, used[0] * 5, used[0] * 5];
        let is_relieved = || {
            let used = measure_disks(&nodes, &sizes);
            used[0] as f64 / sizes[0] as f64 <= used.iter().sum::<u64>() as f64 / sizes.iter().sum::<u64>() as f64 + 0.1
        };
        cluster.eventually("the first disk is relieved", 2 * TIMEOUT, async || is_relieved().then_some(())).await;
        assert!(measure_disks(&nodes, &sizes)[0] > 0, "no more leaves it than must");

        nodes.iter().for_each(|node| node.kill());
        futures::future::join_all(nodes.map(Node::restart)).await;
        for _ in 0..18 {
            assert!(is_relieved());
            cluster.sleep(Duration::from_secs(5)).await;
        }
        assert_eq!(value(nodes[0], "default", "sum(count_over_time(old[1h]))", first_ms + 1000).await, 40_000.0);
    });
}
