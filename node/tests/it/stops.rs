//! `ctl wait safe-to-stop` on several nodes at once.

use crate::support::{Up, ctl_text, eventually, suspend};

/// Runs `ctl wait safe-to-stop` on each of two nodes at the same time.
fn wait_on_both(urls: &[String], flags: &[&str]) -> [Result<String, String>; 2] {
    let args = [&["wait", "safe-to-stop"], flags].concat();
    std::thread::scope(|scope| [&urls[0], &urls[1]].map(|url| scope.spawn(|| ctl_text(url, &args))).map(|wait| wait.join().unwrap()))
}

#[test]
fn of_two_nodes_only_one_is_safe_to_stop_unless_the_whole_cluster_stops() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &["--cluster.initial-shards=1", "--self-metrics.interval=0"]);
    let urls = up.urls();
    ctl_text(&urls[0], &["wait", "redundant"]).unwrap();
    let outcomes = eventually("a node is safe to stop", || {
        Some(wait_on_both(&urls, &["--timeout=1ms"])).filter(|outcomes| outcomes.iter().any(Result::is_ok))
    });
    assert!(outcomes.iter().any(Result::is_err), "{outcomes:?}");

    suspend(up.node_pid(3));
    let alone = ctl_text(&urls[0], &["wait", "safe-to-stop", "--or-all-stopping", "--timeout=1ms"]);
    assert!(alone.is_err(), "{alone:?}");
    // An announcement outlives the command, so each of the two finds that of the other.
    for outcome in wait_on_both(&urls, &["--or-all-stopping", "--timeout=2m"]) {
        outcome.unwrap();
    }
}
