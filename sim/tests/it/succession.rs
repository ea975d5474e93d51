//! A cluster outlives its initial nodes and their disks.

use crate::support::{THREE_SHARDS, TIMEOUT, drain, list, remove, status, wait_placed_on, write_and_count};
use sim::scenario::{self, Node};

#[test]
fn c5_one_of_three_initial_nodes_continues_alone_when_the_others_were_removed() {
    scenario::run(async |cluster| {
        let [one, two, three] = cluster.start(&[THREE_SHARDS]).await;
        write_and_count(one, one, 1).await;
        drain(one, two).await;
        drain(one, three).await;
        wait_placed_on(&[one]).await;
        for node in [two, three] {
            remove(one, node).await;
            node.kill();
        }
        // The restart discards what the node knows about their clocks.
        one.restart().await;
        write_and_count(one, one, 2).await;
    });
}

#[test]
fn c5_writes_continue_when_every_node_has_lost_its_disk_in_turn() {
    scenario::run(async |cluster| {
        let nodes @ [one, two, three] = cluster.start(&[THREE_SHARDS, "--cluster.replace-after=2s"]).await;
        write_and_count(one, one, 1).await;
        for (count, order) in (2..).zip([[one, two, three], [two, three, one], [three, one, two]]) {
            let (wiped, old_id) = (order[0], order[0].id());
            wiped.wipe();
            wiped.restart().await;
            assert_ne!(wiped.id(), old_id);
            wait_placed_on(&order).await;
            write_and_count(one, one, count).await;
        }
        let are_forgotten = async || {
            let ids: Vec<u64> = list(one, "/cluster/nodes").await.iter().filter_map(|node| node["id"].as_u64()).collect();
            (ids == nodes.map(Node::id)).then_some(())
        };
        cluster.eventually("the lost disks are forgotten", TIMEOUT, are_forgotten).await;
    });
}

#[test]
fn a_node_outside_the_meta_group_finds_its_cluster_without_the_node_that_it_joined_through() {
    scenario::run(async |cluster| {
        let [one, _, _] = cluster.start(&[THREE_SHARDS]).await;
        let four = cluster.add(one, &[]).await;
        let knows_all =
            async || four.inspect(|node| node.cluster().identity().membership)?.filter(|membership| membership.peers.len() == 3);
        cluster.eventually("the node has recorded its peers", TIMEOUT, knows_all).await;
        one.kill();
        four.restart().await;
        assert_eq!(status(four).await["ready"], true);
    });
}
