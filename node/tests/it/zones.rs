//! Reads from a node without a replica: they stay in its zone, and a slow replica is hedged.

use crate::support::{Node, caller, ctl, eventually, free_ports, get, id_of, now_ms, series, sum_of};

const SAME_ZONE: &str = "flotilla_remote_shard_reads_total{zone=\"same\"}";
const OTHER_ZONE: &str = "flotilla_remote_shard_reads_total{zone=\"other\"}";
const HEDGES_WON: &str = "flotilla_hedged_reads_total{outcome=\"won\"}";

/// Returns by how much `work` raises the counters that begin with `names`.
fn increase<const N: usize>(node: &Node, names: [&str; N], work: impl FnOnce()) -> [u64; N] {
    let read = || {
        let (_, text) = get(node.port, "/metrics").unwrap();
        names.map(|name| sum_of(&text, name, &[]) as u64)
    };
    let before = read();
    work();
    let after = read();
    std::array::from_fn(|i| after[i] - before[i])
}

fn expect(node: &Node, path: &str, part: &str) {
    let (status, body) = get(node.port, path).unwrap();
    assert!(status == 200 && body.contains(part), "{path}: {status} {body}");
}

/// Starts three nodes in the zones a, b and c, and a fourth in zone b that gets no replicas. The node in zone a leads shard 1.
fn start(dir: &tempfile::TempDir) -> [Node; 4] {
    let port = free_ports(8);
    let initial = format!("--initial-nodes=127.0.0.1:{},127.0.0.1:{},127.0.0.1:{}", port + 1, port + 3, port + 5);
    let mut nodes = [(0, "a", "a"), (2, "b", "b"), (4, "c", "c"), (6, "reader", "b")].map(|(offset, name, zone)| {
        let flags = ["--node-name", name, "--zone", zone, &initial, "--self-metrics.interval=0", "--log.level=error"];
        Node::start(&dir.path().join(name), port + offset, &flags)
    });
    eventually("all nodes are ready", || nodes.iter_mut().all(Node::is_ready).then_some(()));
    let url = &nodes[0].url;
    let (a, b) = (id_of(url, "a"), id_of(url, "b"));
    eventually("the reader is drained", || ctl(url, &["drain", "reader"]).ok());
    eventually("a leads, and b has a replica", || {
        let shards = ctl(url, &["shards"]).ok()?;
        let shard = shards.as_array()?.iter().find(|shard| shard["id"] == 1)?;
        let has_voter = shard["replicas"].as_array()?.iter().any(|replica| replica["store"] == b && replica["role"] == "voter");
        ctl(url, &["leader", "1", "--to", "a"]).ok()?;
        (shard["leader"] == a && shard["change"].is_null() && has_voter).then_some(())
    });
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_stay_in_their_zone_and_slow_ones_are_hedged() {
    let dir = tempfile::tempdir().unwrap();
    let [a, b, _c, reader] = &start(&dir);
    let (writer, first_s) = (caller(&[&a.url]), now_ms() / 1000 - 60);
    // A follower learns of a commit late, so only the read barrier makes it return the newest sample.
    for n in 0..20 {
        let rows = vec![series(&[("__name__", "zoned")], &[((first_s + n) * 1000, n as f64)])];
        writer.store(0, rows).await;
        expect(reader, "/api/v1/query?query=zoned", &format!("\"{n}\"]"));
    }
    let labels = format!("/api/v1/label/__name__/values?start={first_s}");
    let reads = [("/api/v1/query?query=zoned", "\"19\"]"), (&labels, "zoned"), ("/federate?match[]=zoned", " 19 ")];
    for (path, part) in reads {
        eventually(&format!("{path} stays in its zone"), || {
            let [same, other] = increase(reader, [SAME_ZONE, OTHER_ZONE], || expect(reader, path, part));
            (same > 0 && other == 0).then_some(())
        });
    }

    for (path, part) in [("/api/v1/query?query=last_over_time(zoned[3d])", "\"19\"]"), reads[0]] {
        eventually("a hedge wins", || {
            // The replica in the own zone is avoided for a while after it has failed.
            let [same] = increase(reader, [SAME_ZONE], || expect(reader, path, part));
            (same > 0 && increase(reader, [HEDGES_WON], || b.frozen(|| expect(reader, path, part))) == [1]).then_some(())
        });
    }
}
