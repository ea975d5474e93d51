//! An older image of a node's disk is no member of its groups: what it has forgotten must not count for a majority.

use crate::support::{
    Caller, Joined, Up, caller, copy, ctl, eventually, eventually_async, free_ports, id_of, metric, now_ms, replicas, series, wait_placed,
};
use cluster::peers::{Peers, header, request};
use proto::node::{PingReply, PingRequest};
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

/// Puts the folder `image` in place of a node's.
fn restore(dir: &Path, node: &str) {
    std::fs::remove_dir_all(dir.join(node)).unwrap();
    std::fs::rename(dir.join("image"), dir.join(node)).unwrap();
}

/// What a node answers to a store.
async fn ping(rpc: u16, store: u64) -> Option<PingReply> {
    let timeout = Duration::from_secs(5);
    let mut client = Peers::default().client(&format!("127.0.0.1:{rpc}")).unwrap();
    let message = PingRequest { header: Some(header("", store, timeout)), ..PingRequest::default() };
    client.ping(request(message, timeout)).await.ok().map(tonic::Response::into_inner)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn pitfall_09_a_disk_that_was_restored_or_is_damaged_is_filled_by_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &[]);
    let (first_rpc, one) = (up.port + 1, up.urls()[0].clone());
    let (port, third) = (free_ports(2), free_ports(2));
    let start = || Joined::start_on(port, "two", &dir, first_rpc);
    let mut two = start();
    let three = Joined::start_on(third, "three", &dir, first_rpc);
    let two_id = id_of(&one, "two");
    let all = [1, two_id, id_of(&one, "three")];
    wait_placed(&one, &all);
    let urls = [one.as_str(), three.url.as_str()];
    let (writer, t) = (caller(&urls), now_ms());
    let rows = |t: i64| (0..50).map(|i| series(&[("__name__", "kept"), ("i", &i.to_string())], &[(t, 1.0)])).collect::<Vec<_>>();
    writer.store(0, rows(t)).await;
    two.kill();
    copy(&dir.path().join("two"), &dir.path().join("image"));

    two = start();
    eventually("two has caught up", || (ctl(&two.url, &["status"]).ok()?["ready"] == true).then_some(()));
    let old = eventually_async("two answers", || ping(port + 1, 0)).await.synced;
    for step in 1..=20 {
        writer.store(0, rows(t + step * 100)).await;
    }
    // Of this workspace's replicas the image holds nothing, not even that they were there.
    let created = writer.client.post(format!("{one}/workspaces")).json(&json!({})).send().await.unwrap();
    let later = format!("/workspaces/{}/api/v1", created.json::<Value>().await.unwrap()["workspaceId"].as_str().unwrap());
    let is_taken =
        || async { (writer.write(0, &format!("{later}/remote_write"), rows(t)).await.0 == StatusCode::NO_CONTENT).then_some(()) };
    eventually_async("the later workspace takes writes", is_taken).await;
    let before = replicas(&one, two_id);
    // The others are a majority without it: were nothing of that on its disk, the image would lack nothing.
    let has_more = || async { ping(port + 1, 0).await.filter(|reply| reply.synced > old) };
    let synced = eventually_async("two has written some of it", has_more).await.synced;
    for rpc in [first_rpc, third + 1] {
        let has_heard = || async { ping(rpc, two_id).await.filter(|reply| reply.heard_synced >= synced) };
        eventually_async("others have heard how far its log is synced", has_heard).await;
    }
    two.kill();
    restore(dir.path(), "two");

    two = start();
    eventually("every replica of the old disk is replaced", || {
        two.keep_up(start);
        replicas(&one, two_id).is_disjoint(&before).then_some(())
    });
    let whole = async |two: &Joined| {
        wait_placed(&one, &all);
        eventually("two serves again", || (ctl(&two.url, &["status"]).ok()?["ready"] == true).then_some(()));
        let reader = caller(&[&one, &two.url, &three.url]);
        for node in 0..3 {
            assert_eq!(reader.result(node, "sum(count_over_time(kept[1m]))", t + 3000).await[0]["value"][1], (50 * 21).to_string());
            let (_, body) = reader.get(node, &format!("{later}/query"), &[("query", "count(last_over_time(kept[1h]))")]).await;
            assert_eq!(body["data"]["result"][0]["value"][1], "50", "{body}");
        }
    };
    whole(&two).await;

    // A database that does not open any more comes back from the others.
    for (database, current) in [("chunkdb", "rocks/CURRENT"), ("raftdb", "CURRENT")] {
        two.kill();
        std::fs::write(dir.path().join("two").join(database).join(current), b"garbage").unwrap();
        two = start();
        eventually("it is set aside", || {
            two.keep_up(start);
            dir.path().join("two").join(format!("{database}.damaged")).exists().then_some(())
        });
        whole(&two).await;
    }
    drop(up);
    two.kill();
    drop(three);
    std::fs::write(dir.path().join("two/chunkdb/rocks/CURRENT"), b"garbage").unwrap();
    let mut alone = start();
    assert!(!alone.wait().success(), "where nobody answers the disk is all there is");
}

/// Waits until the meta group and the shards of `default` and `system` have leaders that answer, and the node has applied their entries.
async fn catch_up(asked: &Caller) {
    let kept = &[("query", "kept")][..];
    let reads = [("/workspaces", &[][..]), ("/api/v1/query", kept), ("/workspaces/system/api/v1/query", kept)];
    for (path, query) in reads {
        eventually_async(path, || async { (asked.get(0, path, query).await.0 == StatusCode::OK).then_some(()) }).await;
    }
}

/// Returns the terms of all groups of a node, and the revision of its meta state. Needs no majority.
async fn terms_and_revision(node: &Joined) -> Vec<String> {
    let metrics = caller(&[&node.url]).metrics(0).await;
    let mut facts: Vec<String> = metrics.lines().filter(|line| line.starts_with("flotilla_raft_term{")).map(str::to_owned).collect();
    facts.sort();
    facts.push(ctl(&node.url, &["status"]).unwrap()["revision"].as_u64().unwrap().to_string());
    facts
}

/// Nobody is left who knows better when the image starts, so it is a disk that has lied about its syncs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c12_a_replica_that_applied_what_a_lying_disk_has_lost_is_replaced() {
    let (dir, port, t) = (tempfile::tempdir().unwrap(), free_ports(6), now_ms());
    let start = |at: u16, name: &str| Joined::start_with(port + 2 * at, name, &dir, port + 1, &["--self-metrics.interval=0"]);
    let write = async |node: &Joined, name: &str, t: i64| {
        let rows = vec![series(&[("__name__", name)], &[(t, 1.0)])];
        caller(&[&node.url]).store(0, rows).await;
    };
    let wait_ready = |node: &Joined| eventually("it is ready", || (ctl(&node.url, &["status"]).ok()?["ready"] == true).then_some(()));
    let mut behind = start(0, "behind");
    wait_ready(&behind);
    let (mut liar, mut witness) = (start(1, "liar"), start(2, "witness"));
    let witness_id = id_of(&behind.url, "witness");
    let all = [1, id_of(&behind.url, "liar"), witness_id];
    wait_placed(&behind.url, &all);
    write(&behind, "kept", t).await;
    let before = replicas(&behind.url, witness_id);
    behind.kill();

    // The disk must lose only writes. A lost vote gives a term two leaders, and a lost change of the meta state gives an ID two replicas.
    let asked = caller(&[&witness.url]);
    loop {
        catch_up(&asked).await;
        let known = terms_and_revision(&witness).await;
        let _first = std::fs::remove_dir_all(dir.path().join("image"));
        liar.frozen(|| copy(&dir.path().join("liar"), &dir.path().join("image")));
        // That the first is committed goes to the disk with the second.
        for step in 0..2 {
            write(&witness, &format!("lost_{}", now_ms()), t + step).await;
            catch_up(&asked).await;
        }
        liar.kill();
        if terms_and_revision(&witness).await == known {
            break;
        }
        liar = start(1, "liar");
        wait_ready(&liar);
    }
    witness.kill();
    restore(dir.path(), "liar");

    (behind, liar) = (start(0, "behind"), start(1, "liar"));
    wait_ready(&behind);
    for step in 0..20 {
        write(&behind, "later", t + step).await;
    }
    witness = start(2, "witness");
    let is_told = || async { metric(&asked, 0, "flotilla_invariant_violations_total{rule=\"C12\"}").await.filter(|told| *told >= 1.0) };
    eventually_async("the witness tells what it has found", is_told).await;
    eventually("its replica is replaced", || (!replicas(&behind.url, witness_id).is_superset(&before)).then_some(()));
    wait_placed(&behind.url, &all);
    wait_ready(&witness);
    let reader = caller(&[&behind.url, &liar.url, &witness.url]);
    let everything = "{__name__=~\".+\"}[1m]";
    let expected = reader.result(0, everything, t + 1000).await;
    assert!(expected.to_string().contains("later"), "{expected}");
    for node in 1..3 {
        assert_eq!(reader.result(node, everything, t + 1000).await, expected, "node {node}");
    }
}
