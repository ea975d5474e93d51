//! Targets on loopback addresses. Each node is on a host of its own.

use super::{assert_never_down, slots, wait_for_slots};
use crate::support::{NO_USAGE_TRACKING, TIMEOUT, wait_level};
use fetch::FetchError;
use scrape_config::job::Protocol;
use scrape_config::result::Body;
use serde_json::{Value, json};
use sim::scenario::{self, Cluster, Node};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Lists a target on each port, which is also its instance, and returns the flag of the file. Port 1 is open only on the host of store 2.
fn configure(cluster: &Cluster, files: &tempfile::TempDir, ports: &[(u16, &str)]) -> String {
    cluster.on_start(|node| {
        let id = node.cluster().store_id().0;
        node.scraper().fetcher().intercept(Arc::new(move |url| {
            let body = Body { bytes: format!("scraped_by {id}\n").into(), protocol: Protocol::Text0 };
            let is_closed = url.contains(":1/") && id != 2;
            Box::pin(std::future::ready(if is_closed { Err(FetchError::Timeout { timeout: Duration::ZERO }) } else { Ok(body) }))
        }));
    });
    let group = |(port, host): &(u16, &str)| json!({"targets": [format!("localhost:{port}")], "labels": {"instance": port.to_string(), "__scrape_host__": host}});
    let job = json!({"job_name": "a", "scrape_interval": "5s", "static_configs": Value::from_iter(ports.iter().map(group))});
    let file = files.path().join("prometheus.yml");
    std::fs::write(&file, json!({"scrape_configs": [job]}).to_string()).unwrap();
    format!("--scrape.config-file={}", file.display())
}

/// Waits until the targets, in the order of their ports, are shown with the hosts of `nodes`.
async fn wait_for_hosts(asked: Node<'_>, nodes: &[Node<'_>]) {
    let hosts = async || {
        let body = asked.get("/api/v1/targets").await.json();
        let shown = body["data"]["activeTargets"].as_array()?.iter().map(|target| target["host"].as_str().map(str::to_owned));
        shown.eq(nodes.iter().map(|node| Some(node.name()))).then_some(())
    };
    asked.cluster.eventually("the targets have their hosts", TIMEOUT, hosts).await;
}

/// The stores that have scraped each target.
async fn scrapers(node: Node<'_>) -> Vec<BTreeSet<u64>> {
    slots(node, "scraped_by", node.cluster.now_ms()).await.into_values().map(|values| values.into_values().collect()).collect()
}

#[test]
fn a_loopback_target_stays_with_its_host_when_the_cluster_grows_and_is_down_two_minutes_after_that_host() {
    scenario::run(async |cluster| {
        let files = tempfile::tempdir().unwrap();
        let file = configure(cluster, &files, &[2, 3, 4, 5].map(|port| (port, "")));
        let flags = [NO_USAGE_TRACKING, file.as_str()];
        let [one] = cluster.start(&flags).await;
        wait_for_hosts(one, &[one; 4]).await;
        let two = cluster.add(one, &flags).await;
        cluster.add(one, &flags).await;
        let has_copies = async || (crate::support::status(one).await["redundancy"] == "full").then_some(());
        cluster.eventually("the cluster has three copies", TIMEOUT, has_copies).await;
        wait_for_slots(two, 4, cluster.now_ms()).await;

        one.kill();
        cluster.sleep(Duration::from_secs(115)).await;
        assert_never_down(&slots(two, "up", cluster.now_ms()).await);
        cluster.sleep(Duration::from_secs(25)).await;
        let last_up = async || Vec::from_iter(slots(two, "up", cluster.now_ms()).await.values().map(|up| *up.values().last().unwrap()));
        assert_eq!(last_up().await, [0; 4]);
        let error = two.get("/api/v1/targets").await.json()["data"]["activeTargets"][0]["lastError"].to_string();
        assert!(error.contains("its host store-1 has no running node"), "{error}");

        one.start();
        cluster.eventually("the targets are up", TIMEOUT, async || (last_up().await == [1; 4]).then_some(())).await;
        assert_eq!(scrapers(two).await, vec![BTreeSet::from([1]); 4]);
    });
}

#[test]
fn a_loopback_target_gets_the_host_that_a_user_names_or_else_the_oldest_that_has_it() {
    scenario::run(async |cluster| {
        let files = tempfile::tempdir().unwrap();
        let file = configure(cluster, &files, &[(1, ""), (2, ""), (3, "store-3")]);
        let nodes @ [one, two, three] = cluster.start(&[NO_USAGE_TRACKING, &file]).await;
        wait_level(&nodes).await;
        wait_for_hosts(one, &[two, one, three]).await;
        assert_never_down(&wait_for_slots(one, 3, cluster.now_ms() + 15_000).await);
        assert_eq!(scrapers(one).await, [two, one, three].map(|node| BTreeSet::from([node.id()])));
        assert_eq!(crate::support::status(one).await["verdict"], "healthy");
    });
}
