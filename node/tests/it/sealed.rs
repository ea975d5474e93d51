//! Encryption of what is stored, as an operator sees it.

use crate::support::{Caller, HOUR_MS, Up, contains, eventually_async, files, flotilla, key_flag, now_ms, series, wait_level};
use base64::prelude::*;
use model::ShardId;
use reqwest::Method;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};

/// Metric, label name and label value; no other text of the product has these words.
const NEEDLES: [&str; 3] = ["quixotic_metric", "zebra_label", "narwhal-value"];

fn leaks(folder: &Path, needles: &[Vec<u8>]) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for path in files(folder) {
        // A running database removes files meanwhile.
        let Ok(bytes) = fs::read(&path) else { continue };
        for needle in needles.iter().filter(|needle| contains(&bytes, needle)) {
            found.push((path.clone(), String::from_utf8_lossy(needle).into_owned()));
        }
    }
    found
}

#[tokio::test]
async fn c11_nothing_of_a_series_is_found_on_disk_and_all_of_it_after_every_node_was_killed() {
    let dir = tempfile::tempdir().unwrap();
    let (flag, key) = (key_flag(&dir), dir.path().join("key"));
    // It has too many digits to be stored as a decimal, so its bits would show.
    let value = 1_234.567_890_123_456_7_f64;
    let t = now_ms() / 1000 * 1000;
    let mut needles: Vec<Vec<u8>> = NEEDLES.iter().map(|text| text.as_bytes().to_vec()).collect();
    needles.extend([value.to_le_bytes().to_vec(), value.to_be_bytes().to_vec()]);
    let many: Vec<_> = (0..40)
        .map(|i| series(&[("__name__", NEEDLES[0]), ("zebra_label", NEEDLES[2]), ("i", &i.to_string())], &[(t - 5000, value)]))
        .collect();

    let mut up = Up::ready(3, &dir, &[&flag]);
    let caller = Caller::new(&up);
    caller.store(0, many).await;
    assert_eq!(caller.result(1, "sum(count_over_time(quixotic_metric[1m]))", t).await[0]["value"][1], "40");
    assert_eq!(leaks(&up.data, &needles), [], "while the nodes run");
    up.kill(1..=3);
    let caller = Caller::new(&up);
    for node in 0..3 {
        let found = caller.result(node, "quixotic_metric{zebra_label=\"narwhal-value\",i=\"7\"}", t).await;
        assert_eq!(found[0]["value"][1], "1234.5678901234567");
    }
    // A graceful stop writes checkpoints, parts and index segments.
    up.stop();
    let data = up.data.clone();
    assert_eq!(leaks(&data, &needles), [], "after checkpoints");
    drop(up);

    let mut up = Up::ready(3, &dir, &[&flag]);
    let caller = Caller::new(&up);
    assert_eq!(caller.result(2, "sum(count_over_time(quixotic_metric[1m]))", t).await[0]["value"][1], "40");
    assert_eq!(leaks(&data, &needles), []);
    up.stop();
    drop(up);

    fs::write(&key, "a5".repeat(32)).unwrap();
    let before: Vec<_> = files(&data).into_iter().map(|path| (fs::read(&path).unwrap(), path)).collect();
    for (flags, text) in [(vec![flag.as_str()], "is encrypted with key"), (vec![], "name its key file")] {
        let output =
            flotilla().args(["serve", "--web.listen-address=127.0.0.1:0", "--data"]).arg(data.join("node-1")).args(flags).output().unwrap();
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
    let (flag, key) = (key_flag(&dir), dir.path().join("key"));
    let config = "route: {receiver: a}\nreceivers: [{name: a}, {name: b, webhook_configs: [{url: 'http://127.0.0.1:1/ocelot-secret'}]}]";
    let mut up = Up::ready(1, &dir, &[&flag]);
    let node = Caller::new(&up);
    wait_level(&node);
    let definition = alerting::alertmanager::definition::wrap(config, &[]);
    node.send(Method::POST, "/mimir/api/v1/alerts", &definition).await.expect(201);
    let alerts = json!([{"labels": {"alertname": NEEDLES[2]}, "endsAt": model::time::format_time(now_ms() + HOUR_MS)}]);
    node.send(Method::POST, "/alertmanager/api/v2/alerts", alerts.to_string()).await.expect(200);
    up.stop();
    let stored = BASE64_STANDARD.encode(definition);
    assert_eq!(leaks(&up.data, &[stored[..60].into(), "ocelot".into(), NEEDLES[2].into()]), []);
    let data = up.data.join("node-1");
    drop(up);

    let db = crate::support::keys::open(&data, &key).db;
    let groups = db.shards().into_iter().filter(|stored| stored.shard != ShardId::META && stored.workspace.as_str().is_empty());
    let saved: Vec<bool> = groups.map(|stored| db.open_shard(stored.shard, stored.replica).unwrap().point().is_some()).collect();
    drop(db);
    assert!(!saved.is_empty() && !saved.contains(&false), "{saved:?}");

    let up = Up::ready(1, &dir, &[&flag]);
    let node = Caller::new(&up);
    for (path, text) in [("/alertmanager/api/v2/alerts", NEEDLES[2]), ("/alertmanager/api/v2/receivers", "\"b\"")] {
        eventually_async(path, async || node.send(Method::GET, path, "").await.json().to_string().contains(text).then_some(())).await;
    }
}
