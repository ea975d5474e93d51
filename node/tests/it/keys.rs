//! Data keys of workspaces in a cluster of real processes: wrapped by others, changed, and gone for good.

use crate::cluster::{Caller, eventually_async, now_ms, series};
use crate::keepers::{ACCESS_KEY, AWS_KEY, Keeper, SECRET_KEY, VAULT_TOKEN};
use crate::local::{Up, eventually, is_alive};
use crate::members::ctl;
use cluster::identity::Identity;
use cluster::view::MetaView;
use meta::MetaState;
use model::seal::{DataKey, KEY_BYTES, OpenError, SealClass, SealContext};
use model::{LogPoint, ReplicaId, ShardId, StoreId, WorkspaceId};
use raft::{LogEngine, RocksEngine, RocksOptions};
use reqwest::StatusCode;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use storage::keys::NodeKeys;
use storage::keys::fetch::take_all;
use storage::meta_machine::MetaMachine;
use tsdb::db::{Db, DbOptions, ShardIdentity};
use tsdb::error::StoreError;
use tsdb::store::faults::FaultPlan;

/// A key of the cluster's own account: Vault's, where there is one.
pub(crate) const VAULT_KEY: &str = "arn:aws:kms:us-east-1:000000000000:key/metrics";

/// Writes a key file and gives the flag that names it.
pub(crate) fn key_file(dir: &tempfile::TempDir) -> String {
    let path = dir.path().join("key");
    fs::write(&path, "5a".repeat(32)).unwrap();
    format!("--storage.encryption-key-file={}", path.display())
}

pub(crate) fn start(nodes: u16, dir: &tempfile::TempDir, flags: &[String]) -> (Up, Caller) {
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let mut up = Up::start_with(nodes, dir, &flags);
    up.wait_ready();
    let caller = Caller::new(&up);
    (up, caller)
}

/// Ends all nodes as an operator does: with checkpoints.
fn stop(mut up: Up) {
    kill_process(up.pid(), Signal::TERM).unwrap();
    up.wait_exit();
}

pub(crate) async fn create(caller: &Caller, arn: Option<&str>) -> (StatusCode, Value) {
    let body = arn.map_or_else(|| json!({}), |arn| json!({"kmsKeyArn": arn}));
    let answer = caller.client.post(format!("{}/workspaces", caller.urls[0])).json(&body).send().await.unwrap();
    (answer.status(), answer.json().await.unwrap())
}

/// Writes one sample of `m{i=…}` into a workspace, as soon as it takes any.
pub(crate) async fn write(caller: &Caller, workspace: &str, i: u32, t: i64) {
    let path = format!("/workspaces/{workspace}/api/v1/remote_write");
    for _ in 0..600 {
        let (status, _) = caller.write(0, &path, vec![series(&[("__name__", "m"), ("i", &i.to_string())], &[(t, 1.0)])]).await;
        if status == StatusCode::NO_CONTENT {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    panic!("{workspace} takes no samples");
}

/// Number of series of `m` in a workspace, or why it does not answer.
async fn count(caller: &Caller, node: usize, workspace: &str, t: i64) -> Result<String, StatusCode> {
    let time = (t / 1000).to_string();
    let path = format!("/workspaces/{workspace}/api/v1/query");
    let (status, body) = caller.get(node, &path, &[("query", "count(last_over_time(m[10m]))"), ("time", &time)]).await;
    if status == StatusCode::OK { Ok(body["data"]["result"][0]["value"][1].as_str().unwrap_or("0").to_owned()) } else { Err(status) }
}

pub(crate) async fn eventually_counts(caller: &Caller, workspace: &str, t: i64, wanted: &str) {
    for node in 0..caller.urls.len() {
        let mut last = Err(StatusCode::OK);
        for _ in 0..600 {
            last = count(caller, node, workspace, t).await;
            if last.as_deref() == Ok(wanted) {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        assert_eq!(last.as_deref(), Ok(wanted), "node {node}");
    }
}

/// Waits until all nodes say that they miss the keys of so many workspaces.
async fn eventually_misses(caller: &Caller, keys: &str) {
    let wanted = format!("flotilla_workspaces_without_key {keys}");
    for url in &caller.urls {
        let mut found = None;
        for _ in 0..600 {
            let text = caller.client.get(format!("{url}/metrics")).send().await.unwrap().text().await.unwrap();
            found = text.lines().find(|line| line.starts_with("flotilla_workspaces_without_key ")).map(str::to_owned);
            if found.as_ref() == Some(&wanted) {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        assert_eq!(found.as_ref(), Some(&wanted), "{url}");
    }
}

#[tokio::test]
async fn c11_a_workspace_whose_kms_does_not_answer_harms_no_other_and_comes_back_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let kms = Keeper::kms();
    let credentials = [format!("--kms.access-key={ACCESS_KEY}"), format!("--kms.secret-key={SECRET_KEY}")];
    // No probes: the test counts unwraps.
    let flags =
        [&[key_file(&dir), format!("--kms.endpoint={}", kms.url), "--storage.key-probe-interval=0".to_owned()], &credentials[..]].concat();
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
    eventually_misses(&caller, "1").await;
    kms.set_up(true);
    eventually_counts(&caller, id, t, "2").await;
    eventually_misses(&caller, "0").await;

    // One that never had its key applies what is written, and stores it once the key comes. Its creation unwraps once.
    kms.allow_unwraps(1);
    let (_, made) = create(&caller, Some(AWS_KEY)).await;
    let young = made["workspaceId"].as_str().unwrap();
    write(&caller, young, 1, t).await;
    eventually_counts(&caller, young, t, "1").await;
    eventually_misses(&caller, "1").await;
    kms.allow_unwraps(usize::MAX);
    eventually_misses(&caller, "0").await;
    stop(up);
    let (_up, caller) = start(3, &dir, &flags);
    eventually_counts(&caller, young, t, "1").await;
    eventually_counts(&caller, id, t, "2").await;
}

#[tokio::test]
async fn c11_keys_are_rotated_and_wrapped_anew_and_every_sample_is_read_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let vault = Keeper::vault();
    let token = dir.path().join("token");
    fs::write(&token, format!("{VAULT_TOKEN}\n")).unwrap();
    let flags = [key_file(&dir), format!("--vault.address={}", vault.url), format!("--vault.token-file={}", token.display())];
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

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// What whoever has a node's directory and the key file can open.
pub(crate) struct Opened {
    pub(crate) db: Db,
    keys: NodeKeys,
    store: StoreId,
    meta: Arc<MetaState>,
}

pub(crate) fn open(node: &Path, key_file: &Path) -> Opened {
    let store = StoreId(Identity::open(node).unwrap().membership.unwrap().store_id);
    let keys = NodeKeys::open(node, Some(key_file), store).unwrap();
    let options = DbOptions { path: node.join("chunkdb"), memory_bytes: 16 << 20, seal: keys.seal.clone(), faults: FaultPlan::default() };
    let (db, view) = (Db::open(options).unwrap(), MetaView::default());
    MetaMachine::open(db.open_shard(ShardId::META, ReplicaId(store.0)).unwrap(), view.clone()).unwrap();
    Opened { db, keys, store, meta: view.get() }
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

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Files that hold any 16 bytes in a row of what is looked for: compression may have cut it to pieces.
fn traces(folder: &Path, wanted: &[u8]) -> Vec<PathBuf> {
    let pieces: HashSet<&[u8]> = wanted.windows(16).collect();
    files(folder).into_iter().filter(|path| fs::read(path).unwrap().windows(16).any(|window| pieces.contains(window))).collect()
}

/// Ends all nodes without a word.
fn cut_power(up: Up) {
    let pids = up.node_pids();
    drop(up);
    eventually("the nodes are gone", || pids.iter().all(|pid| !is_alive(*pid)).then_some(()));
}

#[tokio::test]
async fn c11_copies_of_a_deleted_workspace_cannot_be_opened_with_all_disks_and_the_key_file() {
    let dir = tempfile::tempdir().unwrap();
    let (flags, key) = ([key_file(&dir)], dir.path().join("key"));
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
    for node in nodes {
        assert_ne!(traces(&stored.join(node).join("chunkdb"), wrapped.as_bytes()), [] as [PathBuf; 0], "{node}: the search finds it");
    }

    let (up, caller) = start(3, &dir, &flags);
    let deleted = caller.client.delete(format!("{}/workspaces/{id}", caller.urls[1])).send().await.unwrap();
    assert_eq!(deleted.status(), StatusCode::ACCEPTED);
    eventually("all nodes have told that nothing is left", || {
        let status = ctl(&caller.urls[0], &["status"]).unwrap();
        (status["workspaces"] == 2 && status["nodesWithOldKeys"] == json!([])).then_some(())
    });
    cut_power(up);
    for (node, entry) in nodes.iter().zip(&entries) {
        let node = data.join(node);
        assert_eq!(traces(&node, wrapped.as_bytes()), [] as [PathBuf; 0], "the wrapped key");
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
    let shown = Command::new(env!("CARGO_BIN_EXE_flotilla")).args(["ctl", "recover", key_file, "--data"]).arg(node).output().unwrap();
    let (out, err) = (String::from_utf8_lossy(&shown.stdout), String::from_utf8_lossy(&shown.stderr));
    assert!(shown.status.success(), "{out}{err}");
    out.into_owned()
}

#[tokio::test]
async fn c12_an_encrypted_disk_can_be_recovered() {
    let dir = tempfile::tempdir().unwrap();
    let flag = key_file(&dir);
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
    let flag = key_file(&dir);
    let (up, caller) = start(1, &dir, std::slice::from_ref(&flag));
    // So much that an idle node writes a checkpoint of the shard. One of the meta group, which has the key, is not due for minutes.
    let t = now_ms();
    let samples: Vec<(i64, f64)> = (t..t + 1000).map(|t| (t, 1.0)).collect();
    for request in 0..6 {
        let rows = (0..100).map(|i| series(&[("__name__", "m"), ("i", &format!("{request}-{i}"))], &samples)).collect();
        assert_eq!(caller.write(0, "/api/v1/write", rows).await.0, StatusCode::NO_CONTENT);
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
