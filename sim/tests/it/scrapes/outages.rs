//! A node without a majority spools its scrapes, and writes them afterwards.

use super::{Link, TARGETS, Targets, assert_never_down, slots, wait_for_slots};
use crate::support::{TIMEOUT, call, control_leader, value};
use sim::scenario::{self, Node};
use std::path::PathBuf;
use std::time::Duration;

const OUTAGE: Duration = Duration::from_secs(20);
/// By then a node has taken over the targets of the others.
const TAKEOVER_MS: i64 = 4_000;
const DROPPED: &str = r#"flotilla_scrape_dropped_samples_total{workspace="default"}"#;

fn files(node: Node<'_>) -> Vec<PathBuf> {
    let folder = node.inspect(|node| node.cluster().config().node.data.join("scrape-spool")).unwrap();
    let mut files: Vec<_> = std::fs::read_dir(folder).into_iter().flatten().map(|file| file.unwrap().path()).collect();
    files.sort();
    files
}

async fn wait_until_written(node: Node<'_>) {
    let is_written = async || files(node).is_empty().then_some(());
    node.cluster.eventually("the queue is empty", TIMEOUT, is_written).await;
}

#[test]
fn i31_the_last_node_scrapes_all_targets_and_writes_them_before_any_newer_scrape() {
    scenario::run(async |cluster| {
        // Without this window, a scrape that is overtaken is lost.
        let (targets, [one, two, three]) = Targets::start(cluster, 1_000, &["--limits.out-of-order-window=0"]).await;
        let began_ms = cluster.now_ms();
        two.kill();
        three.kill();
        cluster.sleep(OUTAGE).await;
        assert!(!files(one).is_empty());

        futures::future::join(two.restart(), three.restart()).await;
        let ready_ms = cluster.now_ms();
        let up = wait_for_slots(two, TARGETS, ready_ms).await;
        assert!(cluster.now_ms() < ready_ms + 8_000, "{} ms", cluster.now_ms() - ready_ms);
        assert_never_down(&up);
        assert_eq!(targets.gaps(&up).into_iter().find(|slot_ms| *slot_ms > began_ms + TAKEOVER_MS), None);
        wait_until_written(one).await;
        assert_eq!(one.metric(DROPPED).await, Some(0.0));
    });
}

#[test]
fn i31_an_isolated_node_fills_only_vacant_slots_and_revives_no_removed_target() {
    scenario::run(async |cluster| {
        let (targets, nodes) = Targets::start::<3>(cluster, 1_000, &[]).await;
        let leader = control_leader(nodes[0]).await;
        let isolated = nodes.into_iter().find(|node| *node != leader).unwrap();
        let id = isolated.id();
        // The handovers of the start end first, in which two nodes scrape a slot.
        cluster.sleep(Duration::from_secs(3)).await;
        let began_ms = cluster.now_ms();
        isolated.isolate();
        targets.set_network(move |node, target| if node == id && target == 0 { Link::Closed } else { Link::Open });
        cluster.sleep(Duration::from_secs(6)).await;
        targets.list(TARGETS - 1);
        cluster.sleep(OUTAGE).await;
        let until_ms = cluster.now_ms() - 2_000;
        let of_majority = slots(leader, "scraped_by", until_ms).await;
        assert!(!files(isolated).is_empty() && of_majority[&(TARGETS - 1)].range(until_ms - 3_000..).next().is_none());

        targets.set_network(|_, _| Link::Open);
        cluster.heal();
        wait_until_written(isolated).await;
        let mut all = slots(leader, "scraped_by", until_ms).await;
        let labelled = slots(leader, "only_for", until_ms).await;
        for (target, values) in &all {
            assert!(values.range(began_ms..).eq(labelled[target].range(began_ms..)), "scrapes are mixed: {labelled:?}");
            assert!(values.range(began_ms + 5_000..).eq(of_majority[target].range(began_ms + 5_000..)), "{target}: {values:?}");
        }
        all.remove(&0);
        assert!(!targets.gaps(&of_majority).is_empty() && targets.gaps(&all).is_empty(), "{all:?}");
        assert_never_down(&slots(leader, "up", cluster.now_ms()).await);
        assert_eq!(value(leader, "default", "count(scraped_by)", cluster.now_ms()).await, (TARGETS - 1) as f64);
    });
}

#[test]
fn i31_the_spool_survives_a_power_loss_that_tears_its_end() {
    scenario::run(async |cluster| {
        let (targets, nodes @ [one, two, three]) = Targets::start(cluster, 1_000, &[]).await;
        let began_ms = cluster.now_ms();
        two.kill();
        three.kill();
        cluster.sleep(OUTAGE).await;
        let last = files(one).pop().unwrap();
        let durable = began_ms + TAKEOVER_MS..cluster.now_ms() - 3_500;
        one.kill();
        let bytes = std::fs::read(&last).unwrap();
        std::fs::write(&last, &bytes[..bytes.len() - 1]).unwrap();

        futures::future::join_all(nodes.map(Node::restart)).await;
        wait_until_written(one).await;
        let up = wait_for_slots(two, TARGETS, cluster.now_ms()).await;
        assert_eq!(targets.gaps(&up).into_iter().find(|slot_ms| durable.contains(slot_ms)), None);
        assert_eq!(one.metric(DROPPED).await, Some(7.0), "the samples of one scrape");
    });
}

#[test]
fn c6_a_spool_that_is_older_than_the_late_window_is_stored() {
    scenario::run(async |cluster| {
        let (targets, nodes @ [one, two, three]) = Targets::start(cluster, 1_000, &[]).await;
        let began_ms = cluster.now_ms();
        two.kill();
        three.kill();
        cluster.sleep(OUTAGE).await;
        let until_ms = cluster.now_ms() - 1_000;
        one.stop().await;
        nodes.iter().for_each(|node| node.set_clock_offset(4 * 3_600_000));

        futures::future::join_all(nodes.map(Node::restart)).await;
        wait_until_written(one).await;
        let up = slots(two, "up", until_ms).await;
        assert!(up.values().all(|values| values.keys().last() >= Some(&(until_ms - 1_000))), "{up:?}");
        assert_eq!(targets.gaps(&up).into_iter().find(|slot_ms| *slot_ms > began_ms + TAKEOVER_MS), None);
        assert_eq!(one.metric(DROPPED).await.unwrap_or(0.0), 0.0);
    });
}

#[test]
#[ignore = "slow"]
fn a_spool_that_drains_slowly_delays_newer_scrapes_by_two_minutes() {
    scenario::run(async |cluster| {
        let (_targets, [one, two, three]) = Targets::start(cluster, 5_000, &[]).await;
        // The targets have 12.6 samples a second.
        call(one, "PUT", "/workspaces/default/limits", r#"{"ingestion_rate": 14}"#).await.assert_status(200);
        two.kill();
        three.kill();
        cluster.sleep(6 * OUTAGE).await;
        futures::future::join(two.restart(), three.restart()).await;
        let ready_ms = cluster.now_ms();
        cluster.sleep(Duration::from_secs(120)).await;
        wait_for_slots(one, TARGETS, cluster.now_ms()).await;
        assert!(cluster.now_ms() < ready_ms + 150_000 && !files(one).is_empty(), "{} ms", cluster.now_ms() - ready_ms);

        // Newer scrapes catch up, although the spool is not empty.
        cluster.sleep(Duration::from_secs(180)).await;
        let now_ms = cluster.now_ms();
        wait_for_slots(one, TARGETS, now_ms).await;
        assert!(cluster.now_ms() < now_ms + 15_000 && !files(one).is_empty(), "{} ms", cluster.now_ms() - now_ms);
        cluster.eventually("the spool is empty", Duration::from_secs(3600), async || files(one).is_empty().then_some(())).await;
        assert_eq!(one.metric(DROPPED).await.unwrap_or(0.0), 0.0);
    });
}

#[test]
#[ignore = "slow"]
fn a_spool_that_the_ingestion_rate_never_admits_is_dropped_within_a_bound() {
    scenario::run(async |cluster| {
        let flags = ["--limits.out-of-order-window=0", "--limits.late-window=8m"];
        let (_targets, [one, two, three]) = Targets::start(cluster, 5_000, &flags).await;
        // No scrape is as small as the burst.
        call(one, "PUT", "/workspaces/default/limits", r#"{"ingestion_rate": 1, "ingestion_burst_size": 1}"#).await.assert_status(200);
        two.kill();
        three.kill();
        cluster.sleep(2 * OUTAGE).await;
        futures::future::join(two.restart(), three.restart()).await;
        let ready_ms = cluster.now_ms();
        // Newer scrapes join the spool for two minutes, and all stay until the late window has passed.
        cluster.eventually("the spool is empty", Duration::from_secs(660), async || files(one).is_empty().then_some(())).await;
        assert!(cluster.now_ms() - ready_ms > 420_000, "{} ms", cluster.now_ms() - ready_ms);
        assert!(one.metric(DROPPED).await > Some(0.0));
    });
}

#[test]
#[ignore = "slow"]
fn spooled_scrapes_are_removed_when_they_expire() {
    scenario::run(async |cluster| {
        let flags = ["--limits.out-of-order-window=0", "--limits.late-window=1m"];
        let (_targets, [one, _, _]) = Targets::start(cluster, 5_000, &flags).await;
        one.isolate();
        cluster.sleep(Duration::from_secs(70)).await;
        assert!(one.metric(DROPPED).await > Some(0.0));
        assert!((10..=30).contains(&files(one).len()), "those of the last minute stay");
    });
}

#[test]
#[ignore = "slow"]
fn i31_two_of_five_nodes_scrape_all_targets_and_a_stop_loses_none_of_their_scrapes() {
    scenario::run(async |cluster| {
        let (targets, nodes @ [one, two, ..]) = Targets::start::<5>(cluster, 1_000, &[]).await;
        let began_ms = cluster.now_ms();
        nodes[2..].iter().for_each(|node| node.kill());
        cluster.sleep(OUTAGE).await;
        let scraped = began_ms + TAKEOVER_MS..cluster.now_ms();
        futures::future::join(one.stop(), two.stop()).await;
        futures::future::join_all(nodes.map(Node::restart)).await;
        futures::future::join_all([one, two].map(wait_until_written)).await;
        let up = wait_for_slots(two, TARGETS, cluster.now_ms()).await;
        assert_eq!(targets.gaps(&up).into_iter().find(|slot_ms| scraped.contains(slot_ms)), None);
    });
}
