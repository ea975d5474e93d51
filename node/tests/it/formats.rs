//! A node whose disk another version of this program wrote: nothing of it is taken for damage.

use crate::cluster::{now_ms, series};
use crate::launcher::Node;
use crate::local::free_ports;
use crate::members::caller;
use model::ShardId;
use model::seal::Seal;
use reqwest::StatusCode;
use std::path::Path;
use std::process::ExitStatus;
use tsdb::db::{Db, DbOptions, ShardIdentity};
use tsdb::error::StoreError;
use tsdb::store::FaultPlan;

/// A node that is alone in its cluster.
struct Alone(Node);

impl Alone {
    fn start(data: &Path, port: u16) -> Self {
        let initial = format!("--initial-nodes=127.0.0.1:{}", port + 1);
        Self(Node::start(data, port, &["--bootstrap", &initial, "--self-metrics.interval=0s", "--log.level=error"]))
    }

    fn stop(mut self) {
        self.0.stop();
    }

    /// Waits until it ends; what it said with it.
    fn wait(&mut self) -> (ExitStatus, String) {
        (self.0.wait(), self.0.kill())
    }

    /// What `/-/ready` answers, once that is `expected` and contains `text`.
    async fn answers(&self, expected: StatusCode, text: &str) {
        let client = crate::http::client();
        let mut last = String::new();
        for _ in 0..1200 {
            if let Ok(response) = client.get(format!("{}/-/ready", self.0.url)).send().await {
                let status = response.status();
                last = response.text().await.unwrap();
                if status == expected && last.contains(text) {
                    return;
                }
            }
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
        panic!("{last}");
    }
}

/// Gives the first page of checkpoints another first byte, under right checksums; gives the one that was there.
pub(crate) fn set_format(data: &Path, is_meant: fn(&ShardIdentity) -> bool, format: u8) -> u8 {
    let options = DbOptions { path: data.join("chunkdb"), memory_bytes: 8 << 20, seal: Seal::identity(), faults: FaultPlan::default() };
    let db = Db::open(options).unwrap();
    let mut former = None;
    for identity in db.shards().into_iter().filter(is_meant) {
        let store = db.open_shard(identity.shard, identity.replica).unwrap();
        let mut pages: Vec<Vec<u8>> = Vec::new();
        let view = store.view();
        view.pages(|page| {
            pages.push(page.to_vec());
            Ok::<(), StoreError>(())
        })
        .unwrap();
        former = Some(std::mem::replace(&mut pages[0][0], format));
        let mut writer = store.begin_checkpoint().unwrap();
        pages.iter().for_each(|page| writer.page(page).unwrap());
        writer.commit(view.point().unwrap(), view.extra()).unwrap();
    }
    former.expect("a checkpoint that is meant")
}

#[tokio::test]
async fn disk_of_another_version_is_left_as_it_is_and_the_node_says_which_binary_reads_it() {
    let dir = tempfile::tempdir().unwrap();
    let (data, port) = (dir.path().join("data"), free_ports(2));
    let node = Alone::start(&data, port);
    node.answers(StatusCode::OK, "Ready").await;
    let t = now_ms() / 1000 * 1000;
    let rows = (0..50).map(|i| series(&[("__name__", "kept"), ("i", &i.to_string())], &[(t, 1.0)])).collect();
    assert_eq!(caller(&[&node.0.url]).write(0, "/api/v1/write", rows).await.0, StatusCode::NO_CONTENT);
    node.stop();

    // The meta group's state is needed to start.
    let of_meta = |identity: &ShardIdentity| identity.shard == ShardId::META;
    let known = set_format(&data, of_meta, 99);
    let (status, said) = Alone::start(&data, port).wait();
    assert!(!status.success());
    assert!(said.contains(&format!("the format of a record of the meta group is 99, this binary knows {known}")), "{said}");
    assert_eq!(set_format(&data, of_meta, known), 99, "it was not touched");

    // A shard is not: the node runs, keeps it, and is not ready, so that whoever changes one binary after the other stops.
    let of_default = |identity: &ShardIdentity| identity.workspace.as_str() == "default";
    let known = set_format(&data, of_default, 99);
    let node = Alone::start(&data, port);
    node.answers(StatusCode::SERVICE_UNAVAILABLE, "the format of a checkpoint's page is 99, the newest that this binary knows is").await;
    let metrics = crate::http::client().get(format!("{}/metrics", node.0.url)).send().await.unwrap().text().await.unwrap();
    assert!(metrics.contains("\nflotilla_halted_replicas 1\n"), "{metrics}");
    assert!(!metrics.lines().any(|line| line.starts_with("flotilla_raft_lost_replicas") && !line.ends_with(" 0")));
    node.stop();
    assert_eq!(set_format(&data, of_default, known), 99, "it was not touched");
    let node = Alone::start(&data, port);
    node.answers(StatusCode::OK, "Ready").await;
    assert_eq!(caller(&[&node.0.url]).result(0, "sum(count_over_time(kept[1m]))", t).await[0]["value"][1], "50");
}
