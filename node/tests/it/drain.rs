//! Draining one of three nodes keeps both remaining copies.

use crate::support::{Joined, Up, caller, ctl, eventually, get, id_of, now_ms, series, wait_placed};
use reqwest::StatusCode;

/// Drains and removes `name`, and checks that two copies are left and reported as too few.
fn take_out(url: &str, name: &str, staying: &[u64]) {
    eventually("the drain is accepted", || ctl(url, &["drain", name]).ok());
    wait_placed(url, staying);
    eventually("the node is removed", || {
        let _repeated = ctl(url, &["remove", name]);
        (ctl(url, &["nodes"]).ok()?.as_array()?.len() == 2).then_some(())
    });
    let status = ctl(url, &["status"]).unwrap();
    assert_eq!((status["replicationTarget"].as_u64(), status["groupsAtTarget"].as_u64()), (Some(3), Some(0)), "{status}");
    assert!(ctl(url, &["wait", "redundant", "--timeout=1s"]).is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c12_draining_one_of_three_nodes_alive_or_dead_keeps_two_copies_and_a_new_node_restores_three() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start(1, &dir);
    up.wait_ready();
    let (first_rpc, one, began) = (up.port + 1, up.urls()[0].clone(), now_ms());
    let [two, mut three] = ["two", "three"].map(|name| Joined::start(name, &dir, first_rpc));
    let (staying, both) = ([1, id_of(&one, "two")], caller(&[&one, &two.url]));
    let writes_and_reads = async |count: i64| {
        let (status, text) = both.write(0, "/api/v1/write", vec![series(&[("__name__", "kept")], &[(began + count, 1.0)])]).await;
        assert_eq!(status, StatusCode::NO_CONTENT, "{text}");
        assert_eq!(both.result(1, "count_over_time(kept[1m])", began + 1000).await[0]["value"][1], count.to_string());
    };
    wait_placed(&one, &[1, staying[1], id_of(&one, "three")]);
    writes_and_reads(1).await;

    take_out(&one, "three", &staying);
    let is_removed = |(status, text): &(u16, String)| *status == 503 && text.contains("was removed from the cluster");
    eventually("the removed node is not ready", || get(three.url.rsplit(':').next()?.parse().ok()?, "/-/ready").filter(is_removed));
    three.kill();
    writes_and_reads(2).await;

    let mut four = Joined::start("four", &dir, first_rpc);
    wait_placed(&one, &[1, staying[1], id_of(&one, "four")]);
    four.kill();
    take_out(&one, "four", &staying);
    writes_and_reads(3).await;
}
