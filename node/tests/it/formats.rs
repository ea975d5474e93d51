//! A node whose disk another version of this program wrote: nothing of it is taken for damage.

use crate::support::{Node, caller, eventually, free_ports, get, now_ms, series, set_format};
use model::ShardId;
use reqwest::StatusCode;
use std::path::Path;
use std::process::ExitStatus;
use tsdb::db::ShardIdentity;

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

    /// Waits until `/-/ready` has this status and contains `text`.
    fn answers(&self, expected: StatusCode, text: &str) {
        eventually(text, || get(self.0.port, "/-/ready").filter(|(status, body)| expected == *status && body.contains(text)));
    }
}

#[tokio::test]
async fn disk_of_another_version_is_left_as_it_is_and_the_node_says_which_binary_reads_it() {
    let dir = tempfile::tempdir().unwrap();
    let (data, port) = (dir.path().join("data"), free_ports(2));
    let node = Alone::start(&data, port);
    node.answers(StatusCode::OK, "Ready");
    let t = now_ms() / 1000 * 1000;
    let rows = (0..50).map(|i| series(&[("__name__", "kept"), ("i", &i.to_string())], &[(t, 1.0)])).collect();
    caller(&[&node.0.url]).store(0, rows).await;
    node.stop();

    // The meta group's state is needed to start.
    let of_meta = |identity: &ShardIdentity| identity.shard == ShardId::META;
    let known = set_format(&data, of_meta, 99);
    let (status, said) = Alone::start(&data, port).wait();
    assert!(!status.success());
    assert!(said.contains("the format of a record of the meta group is 99, which this binary does not know"), "{said}");
    assert_eq!(set_format(&data, of_meta, known), 99, "it was not touched");

    // A shard is not: the node runs, keeps it, and is not ready, so that whoever changes one binary after the other stops.
    let of_default = |identity: &ShardIdentity| identity.workspace.as_str() == "default";
    let known = set_format(&data, of_default, 99);
    let node = Alone::start(&data, port);
    node.answers(StatusCode::SERVICE_UNAVAILABLE, "the format of a checkpoint's page is 99, the newest that this binary knows is");
    let metrics = get(node.0.port, "/metrics").unwrap().1;
    assert!(metrics.contains("\nflotilla_halted_replicas 1\n"), "{metrics}");
    assert!(!metrics.lines().any(|line| line.starts_with("flotilla_raft_lost_replicas") && !line.ends_with(" 0")));
    node.stop();
    assert_eq!(set_format(&data, of_default, known), 99, "it was not touched");
    let node = Alone::start(&data, port);
    node.answers(StatusCode::OK, "Ready");
    assert_eq!(caller(&[&node.0.url]).result(0, "sum(count_over_time(kept[1m]))", t).await[0]["value"][1], "50");
}
