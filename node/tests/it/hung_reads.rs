//! A disk that takes writes while its reads hang. A simulation has one thread, so it cannot block a read.

use crate::support::{DAY_MS, FLOTILLA, Node, eventually, free_ports, get, now_ms, request, run};
use serde_json::json;
use std::process::Command;

#[test]
#[ignore = "slow"]
fn i33_a_node_whose_reads_hang_is_impaired_and_other_nodes_finish_its_queries() {
    let dir = tempfile::tempdir().unwrap();
    let library = dir.path().join("hung_reads.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/hung_reads.c");
    run(Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library)).unwrap();
    let port = free_ports(6);
    let initial = format!("--initial-nodes=127.0.0.1:{},127.0.0.1:{},127.0.0.1:{}", port + 1, port + 3, port + 5);
    let switch = |number: u16| dir.path().join(format!("hang-{number}"));
    let start = |number: u16| {
        let name = format!("n{number}");
        // Neither a timeout nor a hedge can end the wait of a query.
        let flags = ["--node-name", &name, &initial, "--query.timeout=1h", "--query.hedge-after=0", "--self-metrics.interval=0"];
        let mut command = Command::new(FLOTILLA);
        command.env("LD_PRELOAD", &library).env("HANG_READS_FILE", switch(number));
        Node::start_with(&mut command, "127.0.0.1", &dir.path().join(&name), port + 2 * number, &flags)
    };
    let [mut sick, other, _third] = [0, 1, 2].map(start);
    let line = json!({"metric": {"__name__": "old"}, "values": [42], "timestamps": [now_ms() - 5 * DAY_MS]}).to_string();
    eventually("the import succeeds", || request(port, "POST", "/api/v1/import", &line).filter(|(status, _)| *status < 300));
    let finds = |path: &str, part: &str| get(port, path).is_some_and(|(_, body)| body.contains(part));
    let finds_sample = || finds("/api/v1/query?query=last_over_time(old[7d])", "\"42\"]");
    assert!(finds_sample());
    // After a restart, the sample is on the disk and in no cache.
    sick.stop();
    sick = start(0);
    eventually("the node is ready", || sick.is_ready().then_some(()));

    std::fs::write(switch(0), "").unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| assert!(finds("/api/v1/series?match[]=old&start=0", "\"old\"")));
        eventually("the node is not ready", || {
            assert!(finds_sample());
            finds("/-/ready", "a read from its disk").then_some(())
        });
    });
    let is_named = |status: String| status.contains("Node n0 is impaired: a read from its disk");
    eventually("the status names the node", || is_named(get(other.port, "/cluster/status")?.1).then_some(()));
    std::fs::remove_file(switch(0)).unwrap();
    eventually("the node is ready again", || sick.is_ready().then_some(()));
}
