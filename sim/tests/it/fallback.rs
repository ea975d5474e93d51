//! Alerts while two of five nodes have taken a shard with them.

mod minority;
mod monitored;

use crate::support::{NO_USAGE_TRACKING, call, control_leader, value, wait_level};
use alerting::receivers::Content;
use monitored::{
    DELAY_MS_MAX, INTERVAL_MS, Monitored, OUTAGE_MS, RESERVE_BYTES, TARGETS, TROUBLES, Troubles, fatal_pair, generate_troubles,
};
use parking_lot::Mutex;
use sim::scenario::{self, Node};
use std::sync::Arc;
use std::time::Duration;

async fn waiting(node: Node<'_>) -> String {
    let groups = node.get("/api/v1/rules").await.assert_status(200).json()["data"]["groups"].take();
    let rules = groups.as_array().unwrap().iter().flat_map(|group| group["rules"].as_array().unwrap().iter().chain([group]));
    rules.filter_map(|one| Some(format!("{}: {}\n", one["name"].as_str()?, one["waiting"].as_str()?))).collect()
}

/// A time in which two nodes are dead.
struct Outage<'m, 'c> {
    monitored: &'m Monitored<'c>,
    dead: [Node<'c>; 2],
    survivors: Vec<Node<'c>>,
    start_ms: i64,
}

impl<'m, 'c> Outage<'m, 'c> {
    async fn begin(monitored: &'m Monitored<'c>, troubles: impl FnOnce(i64) -> Troubles) -> Self {
        let dead = fatal_pair(&monitored.nodes, "default", &["(meta)", "(control)"]).await;
        let survivors: Vec<Node<'_>> = monitored.nodes.iter().copied().filter(|node| !dead.contains(node)).collect();
        let start_ms = dead[0].cluster.now_ms() + 4 * INTERVAL_MS;
        *monitored.troubles.lock() = troubles(start_ms);
        Monitored::beat(survivors[0], 4).await;
        dead.iter().for_each(|node| node.kill());
        Self { monitored, dead, survivors, start_ms }
    }

    async fn last_for(&self, length_ms: i64) {
        let cluster = self.dead[0].cluster;
        cluster.sleep(model::time::duration(self.start_ms + length_ms - cluster.now_ms())).await;
    }

    /// With full disks, the spool is in memory, and its oldest scrapes are dropped.
    fn lose_spools(&self) {
        for node in &self.survivors {
            let folder = node.inspect(|node| node.cluster().config().node.data.join("scrape-spool")).unwrap();
            std::fs::read_dir(folder).into_iter().flatten().for_each(|file| std::fs::write(file.unwrap().path(), "").unwrap());
        }
    }

    async fn end(&self) {
        let waits = waiting(self.survivors[0]).await;
        assert!(waits.contains("alerts: only alerts are evaluated, because a shard has no majority"), "{waits}");
        assert!(waits.contains("Silent: frozen during an outage, because samples of") && !waits.contains("Down:"), "{waits}");
        futures::future::join(self.dead[0].restart(), self.dead[1].restart()).await;
        // The sender backs off. `rate` needs two of its samples within the 25 s for which a gap in a window resolves no alert.
        self.survivors[0].cluster.sleep(Duration::from_secs(10)).await;
        Monitored::beat(self.survivors[0], 50).await;
        self.monitored.check();
        assert_eq!(waiting(self.survivors[0]).await, "");
    }
}

#[test]
fn generated_troubles_of_scraped_targets_page_once_while_a_shard_has_no_majority() {
    scenario::run(async |cluster| {
        let monitored = Monitored::start::<5>(cluster, 5).await;
        let outage = Outage::begin(&monitored, |start_ms| generate_troubles(cluster, start_ms)).await;
        outage.last_for(OUTAGE_MS).await;
        outage.end().await;
        // At most 60 slots are made up for, and the nodes need a moment to return.
        let query = format!("sum_over_time(targets[{}ms])", 57 * INTERVAL_MS);
        assert_eq!(value(outage.survivors[0], "default", &query, outage.start_ms + OUTAGE_MS).await, (57 * TARGETS) as f64);
    });
}

#[test]
fn generated_alerts_that_have_fallen_back_do_not_change_when_the_spooled_scrapes_are_lost() {
    scenario::run(async |cluster| {
        let monitored = Monitored::start::<5>(cluster, 5).await;
        let outage = Outage::begin(&monitored, |start_ms| generate_troubles(cluster, start_ms)).await;
        outage.last_for(OUTAGE_MS).await;
        outage.lose_spools();
        outage.end().await;
    });
}

/// Only `worker` of the last target is in the shard that fails, so its next owner can write all that it scrapes.
#[test]
fn a_series_that_vanishes_with_its_owner_and_its_shard_pages() {
    scenario::run(async |cluster| {
        let monitored = Monitored::start::<5>(cluster, 5).await;
        // A node that has just started also spools because the others do.
        Monitored::beat(monitored.nodes[0], 10).await;
        let outage = Outage::begin(&monitored, |start_ms| [(5, (2, Vec::from_iter(Some(start_ms - 1000..i64::MAX))))].into()).await;
        outage.last_for(DELAY_MS_MAX).await;
        for sent in monitored.sent() {
            let vanished: Vec<_> = sent.iter().filter(|((alert, _), _)| alert == "Vanished").collect();
            assert!(matches!(vanished[..], [((_, target), times)] if target == "5" && matches!(times[..], [(_, true)])), "{sent:?}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn restarts_that_lose_all_unwritten_scrapes_neither_page_nor_resolve() {
    scenario::run(async |cluster| {
        let monitored = Monitored::start::<5>(cluster, 5).await;
        // Of each kind, one trouble ends before the restarts, and one outlasts the outage.
        let times = [-20_000..50_000, 20_000..OUTAGE_MS + 100_000];
        let trouble = |start_ms: i64, target: usize| {
            let time = &times[target / TROUBLES.len()];
            (target, (target % TROUBLES.len(), Vec::from_iter(Some(start_ms + time.start..start_ms + time.end))))
        };
        let outage = Outage::begin(&monitored, |start_ms| (0..TARGETS).map(|target| trouble(start_ms, target)).collect()).await;
        outage.last_for(80_000).await;
        let added = "groups: [{name: g, interval: 5s, rules: [{alert: Added, expr: 'absent_over_time(beat[30s])'}]}]";
        call(outage.survivors[0], "PUT", "/config/v1/rules/added", added).await.assert_status(202);
        for at_ms in [120_000, 220_000] {
            outage.last_for(at_ms).await;
            outage.lose_spools();
            outage.survivors.iter().for_each(|node| node.kill());
            outage.survivors.iter().for_each(|node| node.start());
        }
        outage.last_for(OUTAGE_MS).await;
        outage.end().await;
    });
}

#[test]
fn restarts_on_full_disks_do_not_renew_the_wait_for_the_fallback() {
    scenario::run(async |cluster| {
        let monitored = Monitored::start::<1>(cluster, 1).await;
        *monitored.troubles.lock() = [(0, (0, Vec::from_iter(Some(cluster.now_ms()..i64::MAX))))].into();
        monitored.set_free_bytes(RESERVE_BYTES - 1);
        for _ in 0..3 {
            cluster.sleep(Duration::from_secs(40)).await;
            monitored.nodes[0].kill();
            monitored.nodes[0].start();
        }
        assert!(monitored.notifications.lock().contains_key(&("Down".to_owned(), "0".to_owned())));
    });
}

#[test]
#[ignore = "slow"]
fn failovers_rolling_restarts_and_slow_disks_start_no_fallback() {
    scenario::run(async |cluster| {
        let monitored = Monitored::start::<5>(cluster, 5).await;
        let leader = control_leader(monitored.nodes[0]).await;
        let node = monitored.nodes.iter().copied().find(|node| *node != leader).unwrap();
        let is_ordinary = async || !waiting(node).await.contains("only alerts");
        leader.kill();
        Monitored::beat(node, 12).await;
        assert!(is_ordinary().await);
        leader.restart().await;
        for other in monitored.nodes.iter().copied().filter(|other| *other != node) {
            other.stop().await;
            Monitored::beat(node, 3).await;
            assert!(is_ordinary().await);
            other.restart().await;
        }
        monitored.check();
        // All disks are slow, so that no node counts as impaired.
        monitored.nodes.iter().for_each(|node| node.disk().delay_syncs(Duration::from_secs(2)));
        cluster.sleep(Duration::from_secs(70)).await;
        assert!(is_ordinary().await);
        assert_eq!(*monitored.senders_alone.lock(), Default::default());
    });
}

#[test]
fn the_alerts_that_nodes_compute_for_a_failed_system_workspace_reach_external_alertmanagers() {
    scenario::run(async |cluster| {
        let bodies = Arc::<Mutex<String>>::default();
        let received = Arc::clone(&bodies);
        cluster.on_start(move |node| {
            let received = Arc::clone(&received);
            node.rules().notifier().intercept(move |_, message| {
                let Content::Http(http) = &message.content else { panic!("alerts are posted") };
                received.lock().push_str(http.requests[0].body.expose());
                Box::pin(async { Ok(Default::default()) })
            });
        });
        let nodes = cluster.start::<5>(&["--cluster.initial-shards=5", NO_USAGE_TRACKING, "--self-metrics.interval=30s"]).await;
        wait_level(&nodes).await;
        let settings = "alerting: {alertmanagers: [static_configs: [targets: ['alertmanager.invalid:9093']]]}";
        call(nodes[0], "PUT", "/workspaces/system/config/v1/rule-settings", settings).await.assert_status(202);
        fatal_pair(&nodes, "system", &["(meta)", "(control)"]).await.iter().for_each(|node| node.kill());
        let has_arrived = async || bodies.lock().contains(r#""fallback":"true""#).then_some(());
        cluster.eventually("an alert of a node arrives", Duration::from_secs(600), has_arrived).await;
    });
}
