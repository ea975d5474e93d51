//! A node that answers but makes no progress harms no other (I33).

mod load;
mod slow_syncs;

use crate::hibernate::wait_hibernating;
use crate::support::{NO_USAGE_TRACKING, THREE_SHARDS, TIMEOUT, control_leader, numbered, status, wait_level, write};
use load::{FAST, Load, SLOW};
use serde_json::Value;
use sim::scenario::{self, Filter, Node};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);

fn led_groups(node: Node<'_>) -> usize {
    node.inspect(|node| node.cluster().groups().list().iter().filter(|group| group.is_leader()).count()).unwrap()
}

fn other_than(node: Node<'_>) -> Node<'_> {
    node.cluster.nodes().into_iter().find(|other| *other != node).unwrap()
}

async fn impairments(asked: Node<'_>) -> Vec<String> {
    let problems = status(asked).await["problems"].take();
    let is_impairment = |problem: &&Value| problem["kind"] == "node_impaired";
    problems.as_array().unwrap().iter().filter(is_impairment).map(|problem| problem["summary"].as_str().unwrap().to_owned()).collect()
}

/// Checks that `impaired` is not ready, and that the status and the metrics of `asked` name it with `cause`.
async fn assert_named(asked: Node<'_>, impaired: Node<'_>, cause: &str) {
    impaired.get("/-/ready").await.assert_status(503);
    let found = impairments(asked).await;
    assert!(found.len() == 1 && found[0].starts_with(&format!("Node {} is impaired: ", impaired.name())), "{found:?}");
    let series =
        format!(r#"flotilla_cluster_node_impaired{{cause="{cause}",node_id="{}",node_name="{}"}}"#, impaired.id(), impaired.name());
    assert_eq!(asked.metric(&series).await, Some(1.0), "{found:?}");
    // This keeps `ctl wait redundant` waiting.
    assert_eq!(status(asked).await["groupsAtTarget"], 0);
}

/// Applies a fault to the node that schedules the rules, which also leads shards, and checks the guarantee.
fn survive(cause: &str, fault: impl Fn(Node<'_>) + Send) {
    scenario::run(async move |cluster| {
        let (load, [first, _, _]) = Load::start(cluster, FAST).await;
        let leader = control_leader(first).await;
        fault(leader);
        assert_eq!(load.assert_recovery().await, 2);
        assert_named(leader, leader, cause).await;
        assert_eq!(status(other_than(leader)).await["verdict"], "degraded");
    });
}

#[test]
fn i33_a_leader_whose_syncs_hang_is_replaced() {
    survive("disk", |node| node.disk().stall(HOUR));
}

#[test]
#[ignore = "slow"]
fn i33_a_leader_whose_syncs_take_seconds_is_replaced() {
    survive("disk", |node| node.disk().delay_syncs(Duration::from_millis(1500)));
}

#[test]
fn i33_a_leader_that_cannot_send_large_packets_is_replaced() {
    survive("network", |node| node.filter(Filter::LargeOutgoing));
}

#[test]
#[ignore = "slow"]
fn i33_a_leader_that_cannot_receive_large_packets_is_replaced() {
    survive("network", |node| node.filter(Filter::LargeIncoming));
}

#[test]
#[ignore = "slow"]
fn i33_a_leader_that_cannot_be_dialed_is_replaced() {
    survive("network", |node| node.filter(Filter::IncomingConnections));
}

#[test]
#[ignore = "slow"]
fn i33_a_leader_whose_links_are_slow_is_replaced() {
    survive("network", |node| {
        for other in node.cluster.nodes().into_iter().filter(|other| *other != node) {
            node.set_latency(other, Duration::from_millis(175));
        }
    });
}

#[test]
#[ignore = "slow"]
fn i33_a_leader_that_cannot_dial_is_replaced() {
    scenario::run(async |cluster| {
        let (load, [first, _, _]) = Load::start(cluster, FAST).await;
        let leader = control_leader(first).await;
        leader.filter(Filter::OutgoingConnections);
        assert_eq!(load.assert_recovery().await, 2);
        assert_named(other_than(leader), leader, "network").await;
    });
}

#[test]
#[ignore = "slow"]
fn i33_a_follower_whose_syncs_hang_loses_its_work_and_earns_it_back_slowly() {
    scenario::run(async |cluster| {
        let (load, [first, _, _]) = Load::start(cluster, FAST).await;
        let leader = control_leader(first).await;
        let follower = other_than(leader);
        follower.disk().stall(Duration::from_secs(22));
        assert_eq!(load.assert_recovery().await, 2);
        assert_named(leader, follower, "disk").await;

        follower.ready().await;
        cluster.eventually("the cluster is healthy", TIMEOUT, async || (status(leader).await["verdict"] == "healthy").then_some(())).await;
        cluster.sleep(Duration::from_secs(20)).await;
        assert_eq!(led_groups(follower), 0);
        cluster.eventually("it leads again", TIMEOUT, async || (led_groups(follower) > 0).then_some(())).await;
    });
}

#[test]
fn i22_a_leader_with_a_full_disk_hands_over_to_voters_on_probation() {
    scenario::run(async |cluster| {
        let (_load, [full, second, third]) = Load::start(cluster, FAST).await;
        let is_on_probation = |node: Node<'_>| node.inspect(|node| node.cluster().health().is_on_probation()) == Some(true);
        for node in [second, third] {
            node.disk().stall(Duration::from_secs(8));
            cluster.eventually("it is on probation", TIMEOUT, async || is_on_probation(node).then_some(())).await;
            cluster.eventually("it works again", TIMEOUT, async || impairments(full).await.is_empty().then_some(())).await;
            node.ready().await;
        }
        cluster.eventually("one node leads all", TIMEOUT, async || (led_groups(second) + led_groups(third) == 0).then_some(())).await;
        let placement = full.inspect(|node| std::sync::Arc::clone(node.placement())).unwrap();
        let led = led_groups(full);
        // A scenario runs outside of any runtime. This one only holds the timeouts of the transfers, which never fire.
        let timers = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let give_away = async |free_bytes| {
            let mut transfers = placement::upkeep::give_away(&placement);
            std::future::poll_fn(|context| {
                // The node measures the real disk in every round, which would end the fault.
                placement.cluster().disk_state().record(free_bytes, 4);
                let _entered = timers.enter();
                transfers.as_mut().poll(context)
            })
            .await;
        };
        give_away(u64::MAX).await;
        assert_eq!(led_groups(full), led, "a leader with free space keeps its groups");
        give_away(3).await;
        assert!(is_on_probation(second) && is_on_probation(third));
        assert_eq!(led_groups(full), 0);
    });
}

#[test]
fn i33_of_two_nodes_that_cannot_reach_each_other_one_steps_aside_and_both_take_writes() {
    scenario::run(async |cluster| {
        let (load, [one, two, three]) = Load::start(cluster, FAST).await;
        one.cut_to(three);
        three.cut_to(one);
        assert_eq!(load.assert_recovery().await, 2);
        assert_named(two, three, "network").await;
        three.write("default", &numbered("relayed", 30, cluster.now_ms(), 1.0)).await.assert_status(204);
        assert_eq!(three.query("default", "count(relayed)", cluster.now_ms()).await.json()["data"]["result"][0]["value"][1], "30");
    });
}

#[test]
#[ignore = "slow"]
fn i33_nodes_whose_syncs_are_all_slow_keep_serving_and_elect_leaders() {
    scenario::run(async |cluster| {
        let (load, nodes) = Load::start::<3>(cluster, SLOW).await;
        for node in nodes {
            node.disk().delay_syncs(Duration::from_millis(400));
        }
        control_leader(nodes[0]).await.isolate();
        cluster.sleep(Duration::from_secs(5)).await;
        cluster.heal();
        assert_eq!(load.assert_recovery().await, 3);
        assert_eq!(impairments(nodes[0]).await, [""; 0]);
    });
}

#[test]
#[ignore = "slow"]
fn i33_nodes_that_are_all_300_ms_apart_keep_serving() {
    scenario::run(async |cluster| {
        let (load, nodes @ [one, two, three]) = Load::start(cluster, SLOW).await;
        for (from, to) in [(one, two), (one, three), (two, three)] {
            from.set_latency(to, Duration::from_millis(150));
        }
        assert_eq!(load.assert_recovery().await, 3);
        for node in nodes {
            assert_eq!(status(node).await["verdict"], "healthy");
        }
    });
}

#[test]
fn i33_a_node_that_has_always_been_far_away_is_not_impaired() {
    scenario::run(async |cluster| {
        let nodes @ [one, two, far] = cluster.start(&[NO_USAGE_TRACKING]).await;
        far.kill();
        [one, two].into_iter().for_each(|near| far.set_latency(near, Duration::from_millis(150)));
        far.restart().await;
        cluster.sleep(Duration::from_secs(20)).await;
        for node in nodes {
            let status = status(node).await;
            assert_eq!(status["verdict"], "healthy", "{status}");
        }
    });
}

#[test]
fn i33_a_single_node_whose_syncs_hang_stays_ready_and_says_so() {
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[]).await;
        node.disk().stall(Duration::from_secs(14));
        node.write("default", &numbered("late", 3, cluster.now_ms(), 1.0)).await.assert_status(503);
        node.get("/-/ready").await.assert_status(200);
        assert_eq!((&status(node).await["verdict"], impairments(node).await.len()), (&"down".into(), 1));
        write(node, "default", &numbered("late", 3, cluster.now_ms(), 1.0)).await.assert_status(204);
        cluster.eventually("it is healthy", TIMEOUT, async || (status(node).await["verdict"] == "healthy").then_some(())).await;
    });
}

#[test]
#[ignore = "slow"]
fn i33_groups_hibernate_beside_a_node_whose_syncs_hang() {
    scenario::run(async |cluster| {
        let nodes @ [one, two, three] = cluster.start(&[THREE_SHARDS, NO_USAGE_TRACKING, "--cluster.hibernate-after=1s"]).await;
        wait_level(&nodes).await;
        wait_hibernating(&nodes, 6).await;
        three.disk().stall(HOUR);
        write(one, "default", &numbered("kept", 30, cluster.now_ms(), 1.0)).await.assert_status(204);
        cluster.eventually("it is impaired", TIMEOUT, async || impairments(one).await.pop()).await;
        cluster.sleep(Duration::from_secs(5)).await;
        wait_hibernating(&[one, two], 6).await;
        two.write("default", &numbered("kept", 30, cluster.now_ms(), 1.0)).await.assert_status(204);
    });
}

#[test]
#[ignore = "slow"]
fn i33_a_node_that_is_cut_off_for_4_s_of_every_20_leads_nothing_until_that_ends() {
    scenario::run(async |cluster| {
        let nodes @ [_, _, three] = cluster.start(&[THREE_SHARDS, NO_USAGE_TRACKING]).await;
        wait_level(&nodes).await;
        let leads = async || (led_groups(three) > 0).then_some(());
        cluster.eventually("it leads", TIMEOUT, leads).await;
        for cut in 1..=3 {
            three.interrupt(Duration::from_secs(4)).await;
            cluster.sleep(Duration::from_secs(16)).await;
            assert!(cut == 1 || led_groups(three) == 0, "it leads after cut {cut}");
            three.get("/-/ready").await.assert_status(200);
        }
        cluster.eventually("it leads again", TIMEOUT * 2, leads).await;
    });
}
