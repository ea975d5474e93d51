//! A cluster that changes under load: nodes join, one becomes three, a node leaves, a node dies and is replaced, one is left.

use crate::support::{Caller, Joined, Up, caller, ctl, eventually, eventually_async, id_of, now_ms, placed, series, wait_placed};
use reqwest::StatusCode;
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

/// From one sample to the next: so little that they, which begin an hour ago, do not come from the future before a slow test ends.
const STEP_MS: i64 = 100;

/// Writes a sample a step as long as it is told to, through any of the nodes that are named; `last` is the newest acknowledged one.
async fn keep_writing(caller: Caller, first: i64, last: Arc<AtomicI64>, stop: Arc<AtomicBool>) -> usize {
    let mut refused = 0;
    for n in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let t = first + n * STEP_MS;
        let rows: Vec<_> = (0..8).map(|i| series(&[("__name__", "kept"), ("i", &i.to_string())], &[(t, n as f64)])).collect();
        loop {
            let (status, _) = caller.write(0, "/api/v1/write", rows.clone()).await;
            if status == StatusCode::NO_CONTENT {
                break;
            }
            assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "a sender never retries another error");
            refused += 1;
        }
        last.store(n, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    refused
}

/// Everything acknowledged is there, once, on each node.
async fn check(caller: &Caller, first: i64, last: i64) {
    let (all_ms, end_ms) = ((last + 1) * STEP_MS, first + last * STEP_MS);
    for node in 0..caller.urls.len() {
        let query = format!("sum(count_over_time(kept[{all_ms}ms])) - 8 * {}", last + 1);
        let found = caller.result(node, &query, end_ms).await;
        assert_eq!(found[0]["value"][1], "0", "node {node}: {found}");
        let sum = caller.result(node, &format!("sum(sum_over_time(kept[{all_ms}ms]))"), end_ms).await;
        assert_eq!(sum[0]["value"][1], (4 * last * (last + 1)).to_string(), "node {node}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c12_one_node_becomes_three_whose_nodes_are_replaced_and_then_one_again_under_load() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(1, &dir, &["--cluster.replace-after=4s"]);
    up.wait_ready();
    let (first_rpc, one) = (up.port + 1, up.urls()[0].clone());
    let first = now_ms() / 1000 * 1000 - 3_600_000;
    let (last, stop) = (Arc::<AtomicI64>::default(), Arc::<AtomicBool>::default());
    let load = tokio::spawn(keep_writing(caller(&[&one]), first, Arc::clone(&last), Arc::clone(&stop)));
    let so_far = || last.load(Ordering::Relaxed);

    let mut two = Joined::start("two", &dir, first_rpc);
    assert_eq!(id_of(&one, "two"), 1024);
    // The meta group, the shards of `default` and `system`, and the control group of the built-in alerts.
    let four_groups = eventually("the built-in alerts are installed", || placed(&one).filter(|groups| groups.len() > 3));
    assert_eq!(four_groups, [[1], [1], [1], [1]], "never two replicas");
    let mut three = Joined::start("three", &dir, first_rpc);
    wait_placed(&one, &[1, 1024, id_of(&one, "three")]);
    let three_id = id_of(&one, "three");
    check(&caller(&[&one, &two.url, &three.url]), first, so_far()).await;

    let four = Joined::start("four", &dir, first_rpc);
    let four_id = id_of(&one, "four");
    let refused = ctl(&one, &["remove", "two"]).unwrap_err();
    assert!(refused.contains("drain it first"), "{refused}");
    ctl(&three.url, &["drain", "two"]).unwrap();
    wait_placed(&one, &[1, three_id, four_id]);
    eventually("two has destroyed what it held", || (ctl(&two.url, &["status"]).ok()?["groupsHere"] == 0).then_some(()));
    ctl(&one, &["remove", "two"]).unwrap();
    eventually("two is forgotten", || (ctl(&one, &["nodes"]).ok()?.as_array()?.len() == 3).then_some(()));
    two.kill();
    check(&caller(&[&one, &three.url, &four.url]), first, so_far()).await;

    let five = Joined::start("five", &dir, first_rpc);
    let five_id = id_of(&one, "five");
    three.kill();
    let dead = eventually("three is replaced", || placed(&one).filter(|placed| placed.iter().all(|s| !s.contains(&three_id))));
    assert!(dead.iter().all(|stores| *stores == [1, four_id, five_id]), "{dead:?}");
    check(&caller(&[&one, &four.url, &five.url]), first, so_far()).await;

    let refusal = || ctl(&one, &["move", "1", "--from", "four", "--to", "three"]).err().filter(|error| error.contains("unreachable since"));
    eventually("a move to the dead node is refused", refusal);

    // Three is gone for good: until the cluster is told, it keeps a place for it.
    ctl(&one, &["remove", "three"]).unwrap();
    ctl(&one, &["drain", "four"]).unwrap();
    ctl(&one, &["drain", "five"]).unwrap();
    wait_placed(&one, &[1]);
    for (name, mut node) in [("four", four), ("five", five)] {
        ctl(&one, &["remove", name]).unwrap();
        node.kill();
    }
    stop.store(true, Ordering::Relaxed);
    load.await.unwrap();
    check(&caller(&[&one]), first, so_far()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_that_hangs_is_cancelled_and_can_be_asked_for_again() {
    let dir = tempfile::tempdir().unwrap();
    // Without their own metrics all shards have as much to do: nothing moves by itself.
    let mut up = Up::start_with(4, &dir, &["--self-metrics.interval=0"]);
    up.wait_ready();
    let urls = up.urls();
    let stores: Vec<u64> = urls.iter().map(|url| ctl(url, &["status"]).unwrap()["node"].as_u64().unwrap()).collect();
    // All four founded the meta group, which then keeps three.
    let before = eventually("all is placed", || placed(&urls[0]).filter(|now| now[0].len() == 3));
    let shard = 1;
    let to = stores.iter().position(|store| !before[shard].contains(store)).unwrap();
    let others: Vec<&str> = urls.iter().enumerate().filter(|(at, _)| *at != to).map(|(_, url)| url.as_str()).collect();
    let (asked, t) = (caller(&others), now_ms());
    let rows = |n: i64| vec![series(&[("__name__", "kept")], &[(t + n, 1.0)])];
    assert_eq!(asked.write(0, "/api/v1/write", rows(0)).await.0, StatusCode::NO_CONTENT);

    let (name, from, target) = (shard.to_string(), before[shard][0].to_string(), stores[to].to_string());
    let begin = || drop(ctl(others[0], &["move", &name, "--from", &from, "--to", &target]));
    let begun = || {
        begin();
        ctl(others[1], &["operators"]).ok()?.as_array()?.first().cloned()
    };
    let pid = up.node_pid(u16::try_from(to + 1).unwrap());
    kill_process(pid, Signal::STOP).unwrap();
    let under_way = eventually("the move begins", begun);
    assert_eq!(under_way["kind"], "replicas");
    assert_eq!(under_way["to"][0], stores[to]);
    let steps = "flotilla_cluster_change_steps_total{step=\"add_learner\",outcome=\"taken\"}";
    let is_added = || async {
        for url in &asked.urls {
            let metrics = asked.client.get(format!("{url}/metrics")).send().await.ok()?.text().await.ok()?;
            if metrics.contains(steps) {
                return Some(());
            }
        }
        None
    };
    eventually_async("the new replica is waited for", is_added).await;
    ctl(others[1], &["operator", "cancel", &name]).unwrap();
    eventually("all is as it was", || placed(others[0]).filter(|now| *now == before));
    assert_eq!(ctl(others[0], &["operators"]).unwrap().as_array().unwrap().len(), 0);
    assert_eq!(asked.write(0, "/api/v1/write", rows(1)).await.0, StatusCode::NO_CONTENT);

    kill_process(pid, Signal::CONT).unwrap();
    eventually("the replica has moved", || {
        begin();
        placed(others[0]).filter(|now| now[shard].contains(&stores[to]))
    });
    for node in 0..3 {
        assert_eq!(asked.result(node, "count_over_time(kept[1m])", t + 1000).await[0]["value"][1], "2");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_receives_its_snapshot_is_not_leaderless() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(4, &dir, &["--self-metrics.interval=0", "--cluster.transfer-rate=1MiB"]);
    up.wait_ready();
    let (urls, asked, t) = (up.urls(), Caller::new(&up), now_ms() - 600_000);
    let before = eventually("all is placed", || placed(&urls[0]).filter(|now| now[0].len() == 3));
    for n in 0..20_u64 {
        let value = |step: u64| f64::from_bits((n << 32 | step).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29).wrapping_pow(3) >> 2);
        let samples: Vec<(i64, f64)> = (0..50_000_u64).map(|step| (t + step.cast_signed(), value(step))).collect();
        let rows = vec![series(&[("__name__", "random"), ("n", &n.to_string())], &samples)];
        assert_eq!(asked.write(0, "/api/v1/write", rows).await.0, StatusCode::NO_CONTENT);
    }
    let client = &asked.client;
    let metric = async |url: &str, name: &str| -> Option<f64> {
        let metrics = client.get(format!("{url}/metrics")).send().await.ok()?.text().await.ok()?;
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    };
    let store = |url: &str| ctl(url, &["status"]).unwrap()["node"].as_u64().unwrap();
    let (holders, others): (Vec<&str>, Vec<&str>) = urls.iter().map(String::as_str).partition(|url| before[1].contains(&store(url)));
    // The idle shard writes a checkpoint and purges its log, so the new replica needs a snapshot.
    for url in holders {
        let is_purged = || async {
            (metric(url, "flotilla_checkpoint_seconds_count").await? > 0.0 && metric(url, "flotilla_raft_log_kept_bytes").await? < 1e6)
                .then_some(())
        };
        eventually_async("the log is purged", is_purged).await;
    }
    let target = others[0];
    ctl(target, &["move", "1", "--from", &before[1][2].to_string(), "--to", &store(target).to_string()]).unwrap();

    let received =
        || async { metric(target, "flotilla_raft_snapshot_bytes_total{direction=\"received\"}").await.filter(|bytes| *bytes > 0.0) };
    eventually_async("a part of the snapshot has arrived", received).await;
    assert_eq!(metric(target, "flotilla_raft_leaderless_replicas").await, Some(0.0));
    let status = ctl(target, &["status"]).unwrap();
    assert_eq!((&status["groupsWithoutLeaderHere"], &status["problems"]), (&serde_json::json!([]), &serde_json::json!([])), "{status}");
    assert_eq!(ctl(target, &["operators"]).unwrap().as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_nodes_join_through_any_node_and_once_they_are_dead_a_new_workspace_takes_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(3, &dir, &["--cluster.replace-after=8s"]);
    up.wait_ready();
    let (url, asked) = (up.urls()[0].clone(), Caller::new(&up));
    // Each knows another node, so one at least does not know the leader of the meta group.
    let mut doomed = [("four", 1), ("five", 3)].map(|(name, rpc)| Joined::start(name, &dir, up.port + rpc));
    eventually("the meta group has all five", || placed(&url).filter(|placed| placed[0].len() == 5));
    for (name, node) in ["four", "five"].into_iter().zip(&mut doomed) {
        let id = id_of(&url, name);
        node.kill();
        eventually("it is silent and has no shard", || {
            let is_silent = ctl(&url, &["nodes"]).ok()?.as_array()?.iter().any(|node| node["id"] == id && node["state"] == "silent");
            placed(&url).filter(|placed| is_silent && placed[1..].iter().all(|stores| !stores.contains(&id)))
        });
    }
    // The meta group hears of the silence a moment later than this node.
    eventually_async("a new workspace takes a write", || async {
        let made = asked.client.post(format!("{url}/workspaces")).json(&serde_json::json!({})).send().await.ok()?;
        let path = format!("/workspaces/{}", made.json::<Value>().await.ok()?["workspaceId"].as_str()?);
        let rows = vec![series(&[("__name__", "kept")], &[(now_ms(), 1.0)])];
        let (status, _) = asked.write_once(0, &format!("{path}/api/v1/write"), rows).await;
        asked.client.delete(format!("{url}{path}")).send().await.ok()?;
        (status == StatusCode::NO_CONTENT).then_some(())
    })
    .await;
}
