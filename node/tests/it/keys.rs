//! Data keys of workspaces in a cluster of real processes: wrapped by others, changed, and gone for good.

use crate::support::keepers::{AWS_KEY, Keeper, VAULT_TOKEN};
use crate::support::keys::{Opened, VAULT_KEY, count, create, eventually_counts, open, start, write};
use crate::support::{
    Caller, Up, contains, copy, ctl, eventually, eventually_async, files, flotilla, is_alive, key_flag, metric, now_ms, run, series,
};
use model::seal::{DataKey, KEY_BYTES, OpenError, SealClass, SealContext};
use model::{LogPoint, ReplicaId, ShardId, WorkspaceId};
use raft::{LogEngine, RocksEngine, RocksOptions};
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use storage::keys::fetch::take_all;
use tsdb::db::ShardIdentity;
use tsdb::error::StoreError;

/// Ends all nodes as an operator does: with checkpoints.
fn stop(mut up: Up) {
    up.stop();
}

/// Waits until all nodes say that they miss the keys of so many workspaces.
async fn eventually_misses(caller: &Caller, keys: u32) {
    for node in 0..caller.urls.len() {
        let misses = || async { metric(caller, node, "flotilla_workspaces_without_key").await.filter(|found| *found == f64::from(keys)) };
        eventually_async(&format!("node {node} misses {keys} keys"), misses).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn c11_a_workspace_whose_kms_does_not_answer_harms_no_other_and_comes_back_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let kms = Keeper::kms();

    // No probes: the test counts unwraps.
    let flags = [&[key_flag(&dir), "--storage.key-probe-interval=0".to_owned()][..], &kms.kms_flags()].concat();
    let (up, caller) = start(3, &dir, &flags);
    let t = now_ms() / 1000 * 1000;
    let (status, refused) = create(&caller, Some("arn:aws:kms:eu-west-1:123456789012:key/another")).await;
    assert_eq!((status, &refused["fieldList"][0]["name"]), (StatusCode::BAD_REQUEST, &json!("kmsKeyArn")), "{refused}");
    assert_eq!(create(&caller, Some("metrics")).await.0, StatusCode::BAD_REQUEST);
    let (status, made) = create(&caller, Some(AWS_KEY)).await;
    assert_eq!((status, &made["kmsKeyArn"]), (StatusCode::ACCEPTED, &json!(AWS_KEY)), "{made}");
    let id = made["workspaceId"].as_str().unwrap();
    let (_, described) = caller.get(2, &format!("/workspaces/{id}"), &[]).await;
    assert_eq!(described["workspace"]["kmsKeyArn"], AWS_KEY);
    write(&caller, id, 1, t).await;

    // Keys that are here stay in use; new ones cannot be had.
    kms.set_up(false);
    write(&caller, id, 2, t).await;
    assert_eq!(create(&caller, Some(AWS_KEY)).await.0, StatusCode::SERVICE_UNAVAILABLE);
    write(&caller, WorkspaceId::DEFAULT, 1, t).await;
    stop(up);

    let (up, caller) = start(3, &dir, &flags);
    for node in 0..3 {
        assert_eq!(count(&caller, node, WorkspaceId::DEFAULT, t).await.as_deref(), Ok("1"));
        assert_eq!(count(&caller, node, id, t).await, Err(StatusCode::SERVICE_UNAVAILABLE));
    }
    write(&caller, WorkspaceId::DEFAULT, 2, t).await;
    eventually_misses(&caller, 1).await;
    kms.set_up(true);
    eventually_counts(&caller, id, t, "2").await;
    eventually_misses(&caller, 0).await;

    // One that never had its key applies what is written, and stores it once the key comes. Its creation unwraps once.
    kms.allow_unwraps(1);
    let (_, made) = create(&caller, Some(AWS_KEY)).await;
    let young = made["workspaceId"].as_str().unwrap();
    write(&caller, young, 1, t).await;
    eventually_counts(&caller, young, t, "1").await;
    eventually_misses(&caller, 1).await;
    kms.allow_unwraps(usize::MAX);
    eventually_misses(&caller, 0).await;
    stop(up);
    let (_up, caller) = start(3, &dir, &flags);
    eventually_counts(&caller, young, t, "1").await;
    eventually_counts(&caller, id, t, "2").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn c11_keys_are_rotated_and_wrapped_anew_and_every_sample_is_read_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let vault = Keeper::vault();
    let token = dir.path().join("token");
    fs::write(&token, format!("{VAULT_TOKEN}\n")).unwrap();
    let flags = [key_flag(&dir), format!("--vault.address={}", vault.url), format!("--vault.token-file={}", token.display())];
    let (up, caller) = start(3, &dir, &flags);
    let t = now_ms() / 1000 * 1000;
    let (status, made) = create(&caller, Some(VAULT_KEY)).await;
    assert_eq!(status, StatusCode::ACCEPTED, "{made}");
    let id = made["workspaceId"].as_str().unwrap().to_owned();
    write(&caller, &id, 0, t).await;
    for workspace in [id.as_str(), WorkspaceId::DEFAULT] {
        // One right after the other, and each by a node that has yet to hear of the one before.
        for (url, keys) in caller.urls.iter().zip(2..4) {
            assert_eq!(ctl(url, &["rotate-key", workspace]).unwrap()["keys"], keys);
        }
        for i in 2..4 {
            write(&caller, workspace, i, t).await;
        }
    }
    stop(up);
    // Every checkpoint is of the newest key now, and what lies behind it is of older ones.
    let (up, caller) = start(3, &dir, &flags);
    eventually_counts(&caller, &id, t, "3").await;
    eventually_counts(&caller, WorkspaceId::DEFAULT, t, "2").await;
    assert_eq!(ctl(&caller.urls[0], &["rewrap-key", &id]).unwrap()["kmsKeyArn"], Value::Null);
    assert_eq!(ctl(&caller.urls[0], &["rewrap-key", WorkspaceId::DEFAULT, "--kms-key-arn", VAULT_KEY]).unwrap()["kmsKeyArn"], VAULT_KEY);
    assert!(ctl(&caller.urls[0], &["rewrap-key", &id, "--kms-key-arn", "x"]).unwrap_err().contains("names no key"));
    assert!(ctl(&caller.urls[0], &["rotate-key", "none"]).unwrap_err().contains("there is no workspace none"));
    stop(up);
    let rotating = [&flags[..], &["--storage.key-rotation=3s".to_owned()]].concat();
    let (_up, caller) = start(3, &dir, &rotating);
    // The one that left Vault needs it no more.
    vault.set_up(false);
    eventually_counts(&caller, &id, t, "3").await;
    eventually("the age of a key has it replaced", || {
        let workspaces = ctl(&caller.urls[0], &["workspaces"]).unwrap();
        let keys = |id: &str| workspaces.as_array().unwrap().iter().find(|w| w["id"] == id).unwrap()["keys"].as_u64();
        (keys(&id) > Some(3) && keys(WorkspaceId::SYSTEM) > Some(1)).then_some(())
    });
    write(&caller, &id, 9, t).await;
    eventually_counts(&caller, &id, t, "4").await;
}

/// The entry of the meta group's log that holds `text`, as it lies on the disk.
fn sealed_entry(node: &Path, opened: &Opened, text: &str) -> Vec<u8> {
    let engine = RocksEngine::open(&node.join("raftdb"), RocksOptions::default()).unwrap();
    let replica = ReplicaId(opened.store.0);
    let mut entries = (0..10_000).filter_map(|index| Some((index, engine.entries(replica, index, index + 1, 0).unwrap().pop()?.1)));
    let holds = |(index, value): &(u64, bytes::Bytes)| {
        let context = SealContext { column_family: "log", shard: ShardId::META, key: &index.to_be_bytes(), class: SealClass::Store };
        let plain = opened.keys.seal.open(context, value).unwrap();
        plain.windows(text.len()).any(|window| window == text.as_bytes())
    };
    entries.find(holds).expect("the log has the entry").1.to_vec()
}

/// Files that hold any 16 bytes in a row of what is looked for: compression may have cut it to pieces.
fn traces(folder: &Path, wanted: &[u8]) -> Vec<PathBuf> {
    // Any 16 bytes in a row contain one of these pieces, so the slow search reads only the few files that have one.
    let is_candidate = |bytes: &[u8]| wanted.chunks_exact(8).any(|piece| contains(bytes, piece));
    let has_trace = |bytes: &[u8]| is_candidate(bytes) && wanted.windows(16).any(|piece| contains(bytes, piece));
    files(folder).into_iter().filter(|path| has_trace(&fs::read(path).unwrap())).collect()
}

/// Ends all nodes without a word.
fn cut_power(up: Up) {
    let pids = up.node_pids();
    drop(up);
    eventually("the nodes are gone", || pids.iter().all(|pid| !is_alive(*pid)).then_some(()));
}

#[tokio::test]
#[ignore = "slow"]
async fn c11_copies_of_a_deleted_workspace_cannot_be_opened_with_all_disks_and_the_key_file() {
    let dir = tempfile::tempdir().unwrap();
    let (flags, key) = ([key_flag(&dir)], dir.path().join("key"));
    let (up, caller) = start(3, &dir, &flags);
    let t = now_ms() / 1000 * 1000;
    let id = create(&caller, None).await.1["workspaceId"].as_str().unwrap().to_owned();
    write(&caller, &id, 1, t).await;
    eventually_counts(&caller, &id, t, "1").await;
    let data = up.data.clone();
    cut_power(up);
    let logged = dir.path().join("logged");
    copy(&data, &logged);
    let (up, caller) = start(3, &dir, &flags);
    eventually_counts(&caller, &id, t, "1").await;
    stop(up);
    let stored = dir.path().join("stored");
    copy(&data, &stored);

    // Whoever has copies from before has the key as well.
    let nodes = ["node-1", "node-2", "node-3"];
    let before = open(&stored.join(nodes[0]), &key);
    let wrapped = before.meta.workspaces[&id].wrapped_key.clone().unwrap();
    let shard = before.db.shards().into_iter().find(|known| known.workspace.as_str() == id).unwrap();
    let opens = || before.db.open_shard(shard.shard, shard.replica).map(|store| store.point().is_some());
    let entries = nodes.map(|node| {
        let node = logged.join(node);
        let entry = sealed_entry(&node, &open(&node, &key), &wrapped);
        assert_ne!(traces(&node.join("raftdb"), &entry[40..]), [] as [PathBuf; 0], "the search finds it");
        entry
    });
    // The checkpoints have the wrapped key, encrypted with the cluster key.
    let first_page = |opened: &Opened| {
        let page = opened.db.open_shard(ShardId::META, ReplicaId(opened.store.0)).unwrap().view().checkpoint_page(0).unwrap();
        page[100..200].to_vec()
    };
    let pages = nodes.map(|node| {
        let page = if node == nodes[0] { first_page(&before) } else { first_page(&open(&stored.join(node), &key)) };
        assert_ne!(traces(&stored.join(node).join("chunkdb"), &page), [] as [PathBuf; 0], "{node}: the search finds it");
        page
    });

    let (up, caller) = start(3, &dir, &flags);
    let deleted = caller.client.delete(format!("{}/workspaces/{id}", caller.urls[1])).send().await.unwrap();
    assert_eq!(deleted.status(), StatusCode::ACCEPTED);
    assert_eq!(ctl(&caller.urls[0], &["undo", "--workspace", &id]).unwrap()["removals"][0]["kind"], "workspace");
    assert_eq!(ctl(&caller.urls[0], &["undo", "--workspace", &id, "1", "--purge"]).unwrap()["state"], "final");
    eventually("all nodes have told that nothing is left", || {
        let status = ctl(&caller.urls[0], &["status"]).unwrap();
        (status["workspaces"] == 2 && status["nodesWithOldKeys"] == json!([])).then_some(())
    });
    cut_power(up);
    for ((node, entry), page) in nodes.iter().zip(&entries).zip(&pages) {
        let node = data.join(node);
        assert_eq!(traces(&node, wrapped.as_bytes()), [] as [PathBuf; 0], "the wrapped key");
        assert_eq!(traces(&node, page), [] as [PathBuf; 0], "the checkpoint that had it");
        assert_eq!(traces(&node, &entry[40..]), [] as [PathBuf; 0], "the entry of the log that brought it");
        let after = open(&node, &key);
        take_all(&before.keys, &after.meta).await.unwrap();
        assert!(!after.meta.workspaces.contains_key(&id));
        assert!(matches!(opens(), Err(StoreError::Sealed { source: OpenError::NoKey(_), .. })), "none of their keys opens the copy");
    }
    take_all(&before.keys, &before.meta).await.unwrap();
    assert!(opens().unwrap(), "the copy is whole: it was the key that was missing");
}

/// What `flotilla ctl recover` tells of a node that is stopped.
fn recover(node: &Path, key_file: &str) -> String {
    run(flotilla().args(["ctl", "recover", key_file, "--data"]).arg(node)).unwrap()
}

#[tokio::test]
async fn c12_an_encrypted_disk_can_be_recovered() {
    let dir = tempfile::tempdir().unwrap();
    let flag = key_flag(&dir);
    let (up, caller) = start(1, &dir, std::slice::from_ref(&flag));
    write(&caller, WorkspaceId::DEFAULT, 1, now_ms()).await;
    let node = up.data.join("node-1");
    stop(up);
    let shown = recover(&node, &flag);
    assert!(shown.contains("shard 1: term"), "{shown}");
}

#[tokio::test]
async fn c12_an_encrypted_disk_can_be_recovered_although_keys_stand_in_the_log_alone_or_are_gone() {
    let dir = tempfile::tempdir().unwrap();
    let flag = key_flag(&dir);
    let (up, caller) = start(1, &dir, std::slice::from_ref(&flag));
    // So much that an idle node writes a checkpoint of the shard. One of the meta group, which has the key, is not due for minutes.
    let t = now_ms();
    let samples: Vec<(i64, f64)> = (t..t + 1000).map(|t| (t, 1.0)).collect();
    for request in 0..6 {
        let rows = (0..100).map(|i| series(&[("__name__", "m"), ("i", &format!("{request}-{i}"))], &samples)).collect();
        caller.store(0, rows).await;
    }
    let metrics = format!("{}/metrics", caller.urls[0]);
    eventually_async("the shard has a checkpoint", || async {
        let text = caller.client.get(&metrics).send().await.unwrap().text().await.unwrap();
        text.contains("flotilla_checkpoint_seconds_count").then_some(())
    })
    .await;
    let node = up.data.join("node-1");
    cut_power(up);

    // What is left of a workspace that was deleted just before.
    let (opened, replica) = (open(&node, &dir.path().join("key")), ReplicaId(1 << 20));
    let identity = ShardIdentity { shard: ShardId(99), replica, workspace: WorkspaceId::new("gone") };
    opened.keys.seal.add_workspace(identity.workspace.clone(), [DataKey::new([7; KEY_BYTES])]);
    let store = opened.db.create_shard(identity).unwrap();
    store.begin_checkpoint().unwrap().commit(LogPoint { term: 1, leader: replica, index: 1 }, b"").unwrap();
    drop((store, opened));

    let shown = recover(&node, &flag);
    assert!(shown.contains("shard 1: term") && shown.contains("shard 99: nothing"), "{shown}");
}
