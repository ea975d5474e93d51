//! A node on hosts unlike the one that runs the tests: with many cores, with a system call filter, and without free inodes.

use crate::support::{
    Caller, FLOTILLA, Node, Server, Single, Up, caller, ctl, eventually, free_ports, get, metric_at, now_ms, run, series,
};
use reqwest::StatusCode;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles a library of `tests/hosts` into `dir`, for `LD_PRELOAD`.
fn library(name: &str, dir: &Path) -> PathBuf {
    let source = format!("{}/tests/hosts/{name}.c", env!("CARGO_MANIFEST_DIR"));
    let library = dir.join(format!("{name}.so"));
    run(Command::new("cc").args(["-shared", "-fPIC", &source, "-o"]).arg(&library)).unwrap();
    library
}

async fn assert_serves(url: &str) {
    let caller = caller(&[url]);
    caller.store(0, vec![series(&[("__name__", "m")], &[(now_ms() - 1000, 7.0)])]).await;
    let answer = caller.get(0, "/api/v1/query", &[("query", "sum(m)")]).await.1;
    assert_eq!(answer["data"]["result"][0]["value"][1], "7", "{answer}");
}

#[tokio::test]
async fn c16_a_small_container_on_a_host_with_192_cores_has_few_threads_and_no_huge_pages() {
    let dir = tempfile::tempdir().unwrap();
    let setup = format!("ulimit -m {} && export LD_PRELOAD={}", 2 << 20, library("many_cores", dir.path()).display());
    let node = Single::start_with(&setup, "127.0.0.1", &[]);
    assert_serves(&node.url).await;
    let threads = node.proc_numbers("status", "Threads:")[0];
    assert!(threads < 100, "{threads} threads");
    assert_eq!(node.proc_numbers("status", "THP_enabled:"), [0]);
}

#[test]
fn c16_the_nodes_of_a_local_cluster_share_the_memory_unless_a_budget_needs_more() {
    let machine_bytes = base::config::Machine::read().memory_bytes;
    let large = format!("--storage.memory={}", machine_bytes / 3);
    for (flags, node_bytes) in [(&[][..], machine_bytes / 3), (&["--query.memory=64MiB"], machine_bytes / 3), (&[&large], machine_bytes)] {
        let dir = tempfile::tempdir().unwrap();
        let up = Up::ready(3, &dir, flags);
        for port in [up.port, up.port + 2, up.port + 4] {
            assert_eq!(metric_at(port, "flotilla_memory_limit_bytes"), Some(node_bytes), "{flags:?}");
        }
    }
}

#[tokio::test]
async fn a_node_runs_under_a_filter_that_kills_for_changing_resources_and_keeps_its_priorities_under_another() {
    let dir = tempfile::tempdir().unwrap();
    let filter = library("deny_resources", dir.path());
    for is_allowed in [false, true] {
        let variable = if is_allowed { "ALLOW_SCHED_SETATTR=1" } else { "" };
        let node = Single::start_with(&format!("export LD_PRELOAD={} {variable}", filter.display()), "127.0.0.1", &[]);
        assert_eq!(node.proc_numbers("status", "Seccomp:"), [2]);
        assert_serves(&node.url).await;
        eventually("the warning is logged", || (is_allowed || node.log().contains("forbids sched_setattr")).then_some(()));
        assert_eq!(node.log().contains("forbids sched_setattr"), !is_allowed);
    }
}

#[tokio::test]
#[ignore = "needs user namespaces"]
async fn c12_a_volume_without_inodes_is_a_full_disk_until_some_are_free() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(2);
    let mut command = Command::new("unshare");
    let script = r#"mount -t tmpfs -o size=1g,nr_inodes=3000 none "$0" && exec "$@""#;
    command.args(["--map-root-user", "--mount", "sh", "-c", script]).arg(dir.path()).arg(FLOTILLA);
    let flags = ["--bootstrap", "--storage.min-free=64MiB", "--log.level=warn"];
    let mut node = Node::start_with(&mut command, "127.0.0.1", &dir.path().join("data"), port, &flags);
    eventually("the node is ready", || node.is_ready().then_some(()));
    assert_serves(&node.url).await;

    let other = PathBuf::from(format!("/proc/{}/root{}/other", node.pid().as_raw_nonzero(), dir.path().display()));
    fs::create_dir(&other).unwrap();
    assert!((0..).take_while(|number| fs::write(other.join(number.to_string()), "").is_ok()).count() > 2000);
    eventually("the status says so", || get(port, "/cluster/status").filter(|(_, status)| status.contains("disk_full")));
    let caller: Caller = caller(&[&node.url]);
    let (status, text) = caller.write_once(0, "/api/v1/write", vec![series(&[("__name__", "refused")], &[(now_ms(), 1.0)])]).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{text}");
    assert_eq!(caller.get(0, "/api/v1/query", &[("query", "m")]).await.1["data"]["result"][0]["value"][1], "7");
    eventually("the log names the cause", || node.log().contains("too few free inodes").then_some(()));

    fs::remove_dir_all(&other).unwrap();
    eventually("the node is healthy", || ctl(&node.url, &["status"]).ok().filter(|status| status["verdict"] == "healthy"));
    assert_serves(&node.url).await;
}

#[tokio::test]
#[ignore = "needs user namespaces"]
async fn a_trial_takes_no_lack_of_inodes_for_a_lack_of_space() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(3);
    fs::write(dir.path().join("prometheus.yml"), "").unwrap();
    let mut command = Command::new("unshare");
    let script = r#"mkdir data small && mount -t tmpfs -o size=1g,nr_inodes=400 none small && exec "$@""#;
    command.current_dir(&dir).args(["--map-root-user", "--mount", "sh", "-c", script, "sh", FLOTILLA, "prometheus", "--data=small/trial"]);
    command.arg(format!("--trial={port}")).arg(format!("--rpc.listen-address=127.0.0.1:{}", port + 1));
    let _node = Node::serving(Server::spawn(command.arg(format!("--web.listen-address=127.0.0.1:{}", port + 2))), port);

    let status = eventually("the status has the limit", || {
        get(port, "/cluster/status").filter(|(_, status)| status.contains("The size limit of the trial"))
    })
    .1;
    assert!(status.contains("The size limit of the trial is 256.00 MiB"), "{status}");
}
