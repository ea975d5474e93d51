//! Encryption of what is stored, as an operator sees it.

use crate::alertmanager::Node;
use crate::cluster::{Caller, eventually_async, now_ms, series};
use crate::local::Up;
use base64::prelude::*;
use model::ShardId;
use reqwest::{Method, StatusCode};
use rustix::process::{Signal, kill_process};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Metric, label name and label value; no other text of the product has these words.
const NEEDLES: [&str; 3] = ["quixotic_metric", "zebra_label", "narwhal-value"];

fn files(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder) else { return vec![folder.to_owned()] };
    entries.flat_map(|entry| files(&entry.unwrap().path())).collect()
}

fn leaks(folder: &Path, needles: &[Vec<u8>]) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for path in files(folder) {
        // A running database removes files meanwhile.
        let Ok(bytes) = fs::read(&path) else { continue };
        for needle in needles.iter().filter(|needle| bytes.windows(needle.len()).any(|window| window == needle.as_slice())) {
            found.push((path.clone(), String::from_utf8_lossy(needle).into_owned()));
        }
    }
    found
}

#[tokio::test]
async fn c11_nothing_of_a_series_is_found_on_disk_and_all_of_it_after_every_node_was_killed() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    fs::write(&key, "5a".repeat(32)).unwrap();
    let flag = format!("--storage.encryption-key-file={}", key.display());
    // It has too many digits to be stored as a decimal, so its bits would show.
    let value = 1_234.567_890_123_456_7_f64;
    let t = now_ms() / 1000 * 1000;
    let mut needles: Vec<Vec<u8>> = NEEDLES.iter().map(|text| text.as_bytes().to_vec()).collect();
    needles.extend([value.to_le_bytes().to_vec(), value.to_be_bytes().to_vec()]);
    let many: Vec<_> = (0..40)
        .map(|i| series(&[("__name__", NEEDLES[0]), ("zebra_label", NEEDLES[2]), ("i", &i.to_string())], &[(t - 5000, value)]))
        .collect();

    let mut up = Up::start_with(3, &dir, &[&flag]);
    up.wait_ready();
    let caller = Caller::new(&up);
    assert_eq!(caller.write(0, "/api/v1/write", many).await.0, StatusCode::NO_CONTENT);
    assert_eq!(caller.result(1, "sum(count_over_time(quixotic_metric[1m]))", t).await[0]["value"][1], "40");
    assert_eq!(leaks(&up.data, &needles), [], "while the nodes run");
    up.kill(1..=3);
    let caller = Caller::new(&up);
    for node in 0..3 {
        let found = caller.result(node, "quixotic_metric{zebra_label=\"narwhal-value\",i=\"7\"}", t).await;
        assert_eq!(found[0]["value"][1], "1234.5678901234567");
    }
    // A graceful stop writes checkpoints, parts and index segments.
    kill_process(up.pid(), Signal::TERM).unwrap();
    up.wait_exit();
    let data = up.data.clone();
    assert_eq!(leaks(&data, &needles), [], "after checkpoints");
    drop(up);

    let mut up = Up::start_with(3, &dir, &[&flag]);
    up.wait_ready();
    let caller = Caller::new(&up);
    assert_eq!(caller.result(2, "sum(count_over_time(quixotic_metric[1m]))", t).await[0]["value"][1], "40");
    assert_eq!(leaks(&data, &needles), []);
    kill_process(up.pid(), Signal::TERM).unwrap();
    up.wait_exit();
    drop(up);

    fs::write(&key, "a5".repeat(32)).unwrap();
    let before: Vec<_> = files(&data).into_iter().map(|path| (fs::read(&path).unwrap(), path)).collect();
    for (flags, text) in [(vec![flag.as_str()], "is encrypted with key"), (vec![], "name its key file")] {
        let output = Command::new(env!("CARGO_BIN_EXE_flotilla"))
            .args(["serve", "--web.listen-address=127.0.0.1:0", "--data"])
            .arg(data.join("node-1"))
            .args(flags)
            .output()
            .unwrap();
        assert!(!output.status.success());
        let said = [output.stdout, output.stderr].concat();
        assert!(String::from_utf8_lossy(&said).contains(text), "{}", String::from_utf8_lossy(&said));
    }
    let after: Vec<_> = files(&data).into_iter().map(|path| (fs::read(&path).unwrap(), path)).collect();
    assert!(before == after, "a start that is refused touches nothing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c11_alerts_and_the_secrets_of_receivers_are_encrypted_in_checkpoints() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    fs::write(&key, "5a".repeat(32)).unwrap();
    let flag = format!("--storage.encryption-key-file={}", key.display());
    let config = "route: {receiver: a}\nreceivers: [{name: a}, {name: b, webhook_configs: [{url: 'http://127.0.0.1:1/ocelot-secret'}]}]";
    let mut up = Up::start_with(1, &dir, &[&flag]);
    up.wait_ready();
    let node = Node::of(&up, 0);
    let level = async || node.send(Method::GET, "/cluster/status", String::new()).await.1["data"]["level"] == meta::LEVEL;
    eventually_async("the level has risen", async || level().await.then_some(())).await;
    node.load(config).await;
    node.fire(json!({"alertname": NEEDLES[2]})).await;
    kill_process(up.pid(), Signal::TERM).unwrap();
    up.wait_exit();
    let stored = BASE64_STANDARD.encode(alerting::alertmanager::definition::wrap(config, &[]));
    assert_eq!(leaks(&up.data, &[stored[..60].into(), "ocelot".into(), NEEDLES[2].into()]), []);
    let data = up.data.join("node-1");
    drop(up);

    let db = crate::keys::open(&data, &key).db;
    let groups = db.shards().into_iter().filter(|stored| stored.shard != ShardId::META && stored.workspace.as_str().is_empty());
    let saved: Vec<bool> = groups.map(|stored| db.open_shard(stored.shard, stored.replica).unwrap().point().is_some()).collect();
    drop(db);
    assert!(!saved.is_empty() && !saved.contains(&false), "{saved:?}");

    let mut up = Up::start_with(1, &dir, &[&flag]);
    up.wait_ready();
    let node = Node::of(&up, 0);
    for (path, text) in [("/alertmanager/api/v2/alerts", NEEDLES[2]), ("/alertmanager/api/v2/receivers", "\"b\"")] {
        eventually_async(path, async || node.send(Method::GET, path, String::new()).await.1.to_string().contains(text).then_some(())).await;
    }
}
