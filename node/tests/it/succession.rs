//! A cluster outlives the nodes and disks that it began with: those that are gone count for nothing, and nobody needs them to find the others.

use crate::support::{Caller, Joined, Up, ctl, eventually, free_ports, id_of, now_ms, series, wait_placed};
use reqwest::StatusCode;
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use std::fs;

/// Writes one more sample through the first node, and reads all `count` of them.
async fn takes_and_keeps(up: &Up, count: i64) {
    let (caller, t) = (Caller::new(up), now_ms());
    let (status, text) = caller.write(0, "/api/v1/write", vec![series(&[("__name__", "kept")], &[(t, 1.0)])]).await;
    assert_eq!(status, StatusCode::NO_CONTENT, "{text}");
    assert_eq!(caller.result(0, "count_over_time(kept[1h])", t).await[0]["value"][1], count.to_string());
}

fn store_at(url: &str) -> Option<u64> {
    ctl(url, &["status"]).ok()?["node"].as_u64()
}

#[tokio::test]
async fn c5_one_of_three_founders_goes_on_alone_when_the_others_were_removed() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start(3, &dir);
    up.wait_ready();
    let url = up.urls()[0].clone();
    takes_and_keeps(&up, 1).await;
    for name in ["node-2", "node-3"] {
        ctl(&url, &["drain", name]).unwrap();
    }
    wait_placed(&url, &[id_of(&url, "node-1")]);
    for number in 2..=3 {
        ctl(&url, &["remove", &format!("node-{number}")]).unwrap();
        // Its supervisor would start it again if it ended.
        kill_process(up.node_pid(number), Signal::STOP).unwrap();
    }
    // It forgets what it has heard of their clocks.
    up.kill(1..=1);
    takes_and_keeps(&up, 2).await;
}

#[tokio::test]
async fn c5_writes_go_on_when_every_node_has_lost_its_disk_in_turn() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(3, &dir, &["--cluster.replace-after=2s", "--self-metrics.interval=0"]);
    up.wait_ready();
    let urls = up.urls();
    let mut stores: Vec<u64> = urls.iter().map(|url| store_at(url).unwrap()).collect();
    takes_and_keeps(&up, 1).await;
    for number in 1..=3 {
        let at = usize::from(number - 1);
        up.kill_and(number, || fs::remove_dir_all(up.data.join(format!("node-{number}"))).unwrap());
        stores[at] = eventually("it has joined anew", || store_at(&urls[at]).filter(|store| *store != stores[at]));
        wait_placed(&urls[at], &stores);
        takes_and_keeps(&up, 1 + i64::from(number)).await;
    }
    eventually("the lost disks are forgotten", || {
        let listed: Vec<u64> = ctl(&urls[0], &["nodes"]).ok()?.as_array()?.iter().filter_map(|node| node["id"].as_u64()).collect();
        (listed == stores).then_some(())
    });
}

#[tokio::test]
async fn a_node_outside_the_meta_group_finds_its_cluster_without_the_node_that_it_joined_through() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start(3, &dir);
    up.wait_ready();
    let port = free_ports(2);
    let mut four = Joined::start_on(port, "four", &dir, up.port + 1);
    eventually("it has noted where the others are", || {
        let identity: Value = serde_json::from_slice(&fs::read(dir.path().join("four/identity.json")).ok()?).ok()?;
        (identity["membership"]["peers"].as_array()?.len() == 3).then_some(())
    });
    four.kill();
    kill_process(up.node_pid(1), Signal::STOP).unwrap();
    four = Joined::start_on(port, "four", &dir, up.port + 1);
    eventually("it is ready", || (ctl(&four.url, &["status"]).ok()?["ready"] == true).then_some(()));
}
