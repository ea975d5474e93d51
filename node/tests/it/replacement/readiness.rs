//! No answer of a starting node follows an earlier `prometheus.yml`.

use crate::support::scrape::{json_of, write};
use crate::support::{Caller, Node, PATIENCE, ctl, eventually, flotilla, free_ports, get, now_ms, series};
use std::time::Instant;
use tempfile::TempDir;

/// Returns the first successful answer to `path`, without waiting for readiness. It does not pause, because the moment is short.
fn first_answer(port: u16, path: &str) -> String {
    let began = Instant::now();
    let answer =
        std::iter::repeat_with(|| get(port, path)).take_while(|_| began.elapsed() < PATIENCE).flatten().find(|reply| reply.0 == 200);
    answer.unwrap().1
}

fn configure(dir: &TempDir, version: u32) {
    write(dir, "a.rules", &format!("groups: [{{name: version{version}, rules: [{{record: r, expr: vector(1)}}]}}]"));
    write(dir, "prometheus.yml", &format!("{{global: {{external_labels: {{site: version{version}}}}}, rule_files: [a.rules]}}"));
}

#[tokio::test]
async fn the_first_answers_after_a_start_follow_the_file_of_that_start() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(2);
    let addresses = [format!("--web.listen-address=127.0.0.1:{port}"), format!("--rpc.listen-address=127.0.0.1:{}", port + 1)];
    for (version, path) in (1..).zip(["/-/ready", "/federate?match[]=m", "/api/v1/rules", "/-/ready"]) {
        configure(&dir, version);
        let server = crate::support::Server::spawn(flotilla().current_dir(&dir).args(["prometheus", "--auth=off"]).args(&addresses));
        let mut answer = first_answer(port, path);
        if path == "/-/ready" {
            answer = json_of(port, "/config/v1/rule-settings").to_string();
        }
        assert!(answer.contains(&format!("version{version}")), "{path}: {answer}");
        let mut node = Node::serving(server, port);
        Caller::unpooled(&node.url).store(0, vec![series(&[("__name__", "m")], &[(now_ms() - 1000, 1.0)])]).await;
        eventually("the log has the readiness", || node.log().contains("the node is ready").then_some(()));
        assert!([env!("CARGO_PKG_VERSION"), &format!("127.0.0.1:{port}")].iter().all(|text| node.log().contains(text)), "{}", node.log());
        node.stop();
    }
}

#[test]
fn a_node_whose_file_the_cluster_does_not_apply_becomes_ready() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let port = free_ports(4);
    configure(&dirs[0], 1);
    configure(&dirs[1], 2);
    let first = Node::prometheus(dirs[0].path(), port, &[]);
    let second = Node::prometheus(dirs[1].path(), port + 2, &["--node-name=second", &format!("--initial-nodes=127.0.0.1:{}", port + 1)]);
    assert_eq!(get(second.port, "/federate?match[]=m").unwrap().0, 200);
    assert_eq!(ctl(&first.url, &["nodes"]).unwrap().as_array().unwrap().len(), 2);
}
