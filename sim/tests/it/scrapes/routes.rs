//! A node reaches its peers, but not its targets.

use super::{Link, TARGETS, Targets, assert_never_down, slots, wait_for_slots};
use crate::support::{TIMEOUT, status, wait_egress_fault};
use sim::scenario;
use std::time::Duration;

fn survive(link: Link, interval_ms: i64) {
    scenario::run(async move |cluster| {
        let (targets, [one, two, _]) = Targets::start(cluster, interval_ms, &[]).await;
        let id = two.id();
        let began_ms = cluster.now_ms();
        targets.set_network(move |node, _| if node == id { link } else { Link::Open });
        let up = wait_for_slots(one, TARGETS, began_ms + 8_000).await;
        assert_never_down(&up);
        assert_eq!(targets.gaps(&up).into_iter().find(|slot_ms| interval_ms >= 15_000 || *slot_ms > began_ms + 6_000), None);
        wait_egress_fault(one, two, "scrape targets").await;

        targets.set_network(|_, _| Link::Open);
        cluster.eventually("the cluster is healthy", TIMEOUT, async || (status(one).await["verdict"] == "healthy").then_some(())).await;
        assert!(two.metric(r#"flotilla_scrape_targets{workspace="default"}"#).await > Some(0.0));
    });
}

#[test]
fn i33_a_node_whose_connections_to_targets_fail_gives_them_away_and_is_named() {
    survive(Link::Closed, 1_000);
}

#[test]
#[ignore = "slow"]
fn i33_a_node_whose_packets_to_targets_are_dropped_loses_no_slot_of_15_seconds() {
    survive(Link::Silent, 15_000);
}

#[test]
fn i33_a_target_is_down_exactly_if_no_node_reaches_it() {
    scenario::run(async |cluster| {
        let (targets, [one, _, _]) = Targets::start(cluster, 2_000, &[]).await;
        let owner = *slots(one, "scraped_by", cluster.now_ms()).await[&0].values().last().unwrap();
        targets.set_network(move |node, target| if target == 0 && node != owner % 3 + 1 { Link::Closed } else { Link::Open });
        assert_never_down(&wait_for_slots(one, TARGETS, cluster.now_ms() + 4_000).await);
        assert_eq!(status(one).await["verdict"], "healthy");

        let began_ms = cluster.now_ms();
        targets.set_network(|_, target| if target % 2 == 0 { Link::Closed } else { Link::Silent });
        cluster.sleep(Duration::from_secs(8)).await;
        for (target, up) in slots(one, "up", began_ms + 4_000).await {
            assert_eq!(up.range(began_ms + 1..).map(|(_, value)| *value).collect::<Vec<_>>(), [0, 0], "{target}");
        }
        assert_eq!(status(one).await["verdict"], "healthy");
    });
}
