//! A job whose deletes never stop holds up no work for more than about one window.

use super::{WORKSPACE, stored};
use crate::support::{NO_USAGE_TRACKING, TIMEOUT, call, data, wait_level};
use meta::retention::DAY_MS;
use serde_json::Value;
use sim::scenario::{self, Cluster, Node, Series};
use std::time::Duration;

const WINDOW_MS: i64 = 20_000;
const SERIES: u64 = 100;
const PAUSE: Duration = Duration::from_secs(2);

/// Deletes one series after another. Each has one sample, all on the same day.
struct Job<'c> {
    node: Node<'c>,
    deleted: u64,
}

impl<'c> Job<'c> {
    async fn begin(cluster: &'c Cluster, nodes: &[Node<'c>]) -> Self {
        wait_level(nodes).await;
        let samples = [(cluster.now_ms() / 1000 * 1000 - 4 * DAY_MS, 1.0)];
        let rows: Vec<Series> = (0..SERIES).map(|i| Series::new("m", &[("i", &i.to_string())], &samples)).collect();
        cluster.eventually("the import succeeds", TIMEOUT, async || (nodes[0].import(&rows).await.status == 200).then_some(())).await;
        Self { node: nodes[0], deleted: 0 }
    }

    /// Goes on until `is_done`, which must be within `limit_ms`.
    async fn run_until(&mut self, what: &str, limit_ms: i64, is_done: impl AsyncFn(Node<'_>) -> bool) {
        let deadline_ms = self.node.cluster.now_ms() + limit_ms;
        loop {
            let path = format!("/api/v1/admin/tsdb/delete_series?match[]=m%7Bi=%22{}%22%7D", self.deleted);
            call(self.node, "POST", &path, "").await.assert_status(204);
            self.deleted += 1;
            self.node.cluster.sleep(PAUSE).await;
            if is_done(self.node).await {
                return;
            }
            assert!(self.node.cluster.now_ms() < deadline_ms, "not within {limit_ms} ms: {what}");
        }
    }

    /// Undoes the deletes of the last half window, which must still be pending, and checks that exactly their series return.
    async fn undo_recent(&self, nodes: &[Node<'_>]) {
        let kept_from = self.deleted - WINDOW_MS.cast_unsigned() / 2 / PAUSE.as_millis() as u64;
        for id in kept_from + 1..=self.deleted {
            call(self.node, "POST", &format!("{WORKSPACE}/undo/deletes/{id}"), "").await.assert_status(200);
        }
        for node in nodes {
            let mut left: Vec<u64> = stored(*node).await.keys().map(|i| i.parse().unwrap()).collect();
            left.sort_unstable();
            assert_eq!(left, Vec::from_iter(kept_from..SERIES), "{}", node.name());
        }
    }
}

async fn cold(node: Node<'_>) -> Value {
    let workspaces = data(node, "/cluster/cold").await["workspaces"].take();
    workspaces.as_array().unwrap().iter().find(|workspace| workspace["id"] == "default").unwrap().clone()
}

fn flags() -> [String; 3] {
    [NO_USAGE_TRACKING.to_owned(), "--cluster.initial-shards=1".to_owned(), format!("--storage.undo-window={WINDOW_MS}ms")]
}

#[test]
fn c14_a_day_cools_loses_its_final_deletes_and_gets_a_new_key_while_deletes_never_stop() {
    scenario::run(async |cluster| {
        let folder = tempfile::tempdir().unwrap();
        let key_file = folder.path().join("key");
        std::fs::write(&key_file, "01".repeat(32)).unwrap();
        let (flags, key_flag) = (flags(), format!("--storage.encryption-key-file={}", key_file.display()));
        // Both the time to settle and an upload are longer than the pause between two deletes.
        let slow = [key_flag.as_str(), "--cold.settle=5s", "--cold.rate=400"];
        let nodes: [Node<'_>; 3] = cluster.start_with_cold_store(&Vec::from_iter(flags.iter().map(String::as_str).chain(slow))).await;
        let mut job = Job::begin(cluster, &nodes).await;
        job.run_until("the day cools", 2 * WINDOW_MS, async |node| cold(node).await["coldDays"] == 1).await;

        // One window makes the deletes so far final, one is the wait, and the rest is for the upload.
        let left = SERIES - job.deleted;
        job.run_until("final deletes leave the object", 4 * WINDOW_MS, async |node| cold(node).await["coldSamples"].as_u64() <= Some(left))
            .await;

        call(job.node, "POST", "/cluster/workspaces/default/key/rotate", "").await.assert_status(200);
        call(job.node, "POST", "/cluster/workspaces/default/cold/rewrite", "").await.assert_status(200);
        job.run_until("the object gets the new key", 2 * WINDOW_MS, async |node| cold(node).await["objectsWithOldKey"] == 0).await;
        job.undo_recent(&nodes).await;
    });
}

#[test]
fn c14_final_deletes_leave_the_parts_while_deletes_never_stop() {
    scenario::run(async |cluster| {
        let nodes: [Node<'_>; 1] = cluster.start(&flags().each_ref().map(String::as_str)).await;
        let mut job = Job::begin(cluster, &nodes).await;
        let oldest = |node: Node<'_>| {
            let shards = node.inspect(|node| node.storage().shards().all()).unwrap();
            shards.iter().find(|local| local.workspace.as_str() == "default").unwrap().shard.oldest_unerased(false)
        };
        job.run_until("a delete is final", 2 * WINDOW_MS, async |node| oldest(node).is_some()).await;
        let first = oldest(job.node);
        job.run_until("it is carried out", WINDOW_MS, async |node| oldest(node) != first).await;
        job.undo_recent(&nodes).await;
    });
}
