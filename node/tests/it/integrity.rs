//! Damage on one node's disk: found, quarantined, never answered from, and repaired from the other nodes.

use crate::support::{Caller, Up, agreed_digest, contains, eventually, eventually_async, id_of, metric, now_ms, replicas, series};
use proto::prometheus::TimeSeries;
use reqwest::StatusCode;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const SAMPLES: i64 = 400;
const SERIES: i64 = 20;

fn data(t: i64) -> Vec<TimeSeries> {
    let samples: Vec<(i64, f64)> = (0..SAMPLES).map(|i| (t - (SAMPLES - i) * 10_000, (i % 17) as f64)).collect();
    (0..SERIES).map(|i| series(&[("__name__", "kept"), ("i", &i.to_string())], &samples)).collect()
}

/// Writes samples, and lets every replica write its checkpoint.
async fn store(caller: &Caller, t: i64) {
    caller.store(0, data(t)).await;
    let url = format!("{}/api/v1/admin/tsdb/clean_tombstones", caller.urls[0]);
    assert_eq!(caller.client.post(url).send().await.unwrap().status(), StatusCode::NO_CONTENT);
}

/// Flips bytes in the data of every file that holds samples or their index; gives the files.
fn damage_samples(folder: &Path, t: i64) -> Vec<PathBuf> {
    let mut damaged = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "sst") {
            continue;
        }
        let mut bytes = fs::read(&path).unwrap();
        // The first key of a file is written whole: a day, then the node's own number of the shard.
        let days = [t, t - SAMPLES * 10_000].map(|ms| u16::try_from(ms / 86_400_000).unwrap().to_be_bytes());
        let begins = days.iter().any(|day| bytes.windows(4).take(16).any(|at| at == [day[0], day[1], 0, 0]));
        if begins {
            // Inside the first block of data: what describes the file as a whole would keep the database from opening.
            bytes[40] ^= 0x55;
            fs::write(&path, bytes).unwrap();
            damaged.push(path);
        }
    }
    damaged
}

const SCRUB_OFTEN: &str = "--storage.scrub-period=1s";
const SHORT_WINDOW: &str = "--storage.undo-window=1s";

#[tokio::test]
async fn damaged_files_of_one_node_are_found_and_replaced_while_every_node_goes_on_answering() {
    let mut site = Site::with_a_delete(&[SCRUB_OFTEN, SHORT_WINDOW]).await;
    let damaged = site.damage();
    site.assert_repaired(&damaged).await;
}

#[tokio::test]
async fn damage_that_a_query_meets_is_repaired_long_before_the_scrubber_would_come_by() {
    let mut site = Site::with_a_delete(&["--storage.scrub-period=14d", SHORT_WINDOW]).await;
    let damaged = site.damage();
    site.assert_repaired(&damaged).await;
}

#[tokio::test]
async fn c14_a_repair_carries_what_a_pending_delete_hides_and_ends_no_window() {
    let mut site = Site::with_a_delete(&[SCRUB_OFTEN]).await;
    let damaged = site.damage();
    site.assert_repaired(&damaged).await;
    let caller = Caller::new(&site.up);
    assert_eq!(caller.data("/workspaces/default/undo").await["removals"][0]["state"], "pending");
    assert_eq!(caller.result(1, "count_over_time(gone[2h])", site.t).await, serde_json::json!([]));
    caller.succeed(reqwest::Method::POST, "/workspaces/default/undo/deletes/1", "").await;
    assert_eq!(caller.result(1, "count_over_time(gone[2h])", site.t).await[0]["value"][1], SAMPLES.to_string());
    for shard in caller.data("/cluster/shards").await.as_array().unwrap().iter().filter(|shard| shard["workspace"] == "default") {
        agreed_digest(&caller, &shard["id"]).await;
    }
}

#[tokio::test]
async fn the_scrubber_goes_on_where_it_was_before_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let start = |period: &str| {
        Up::ready(1, &dir, &["--web.enable-admin-api=true", "--self-metrics.interval=0s", "--cluster.initial-shards=3", period])
    };
    let mut up = start("--storage.scrub-period=0");
    store(&Caller::new(&up), now_ms() / 1000 * 1000).await;
    assert_eq!(up.stop().code(), Some(0));
    // Each process reads one part, and then pauses for longer than it lives.
    let place = || serde_json::from_slice::<serde_json::Value>(&fs::read(up.data.join("node-1/scrub.json")).ok()?).ok();
    let mut shards = std::collections::BTreeSet::new();
    for _ in 0..12 {
        let (before, mut up) = (place(), start("--storage.scrub-period=14d"));
        shards.insert(eventually("a further part is read", || place().filter(|now| Some(now) != before.as_ref()))["shard"].as_u64());
        assert_eq!(up.stop().code(), Some(0));
        if shards.len() == 3 {
            return;
        }
    }
    panic!("only {shards:?} were read");
}

/// Three nodes with samples on their disks, up to the time `t`.
struct Site {
    up: Up,
    _dir: tempfile::TempDir,
    t: i64,
}

impl Site {
    async fn with_a_delete(flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let up = Up::ready(3, &dir, &[&["--web.enable-admin-api=true", "--self-metrics.interval=0s"], flags].concat());
        let caller = Caller::new(&up);
        let t = now_ms() / 1000 * 1000;
        let samples: Vec<(i64, f64)> = (0..SAMPLES).map(|i| (t - (SAMPLES - i) * 10_000, 1.0)).collect();
        let gone = vec![series(&[("__name__", "gone")], &samples)];
        caller.store(0, gone).await;
        store(&caller, t).await;
        // No sample of it comes back, but the repair has to ask when its newest was.
        let url = format!("{}/api/v1/admin/tsdb/delete_series", caller.urls[0]);
        let deleted = caller.client.post(url).form(&[("match[]", "gone")]).send().await.unwrap();
        assert_eq!(deleted.status(), StatusCode::NO_CONTENT);
        Self { up, _dir: dir, t }
    }

    /// Damages the files of the second node, and returns them.
    fn damage(&mut self) -> Vec<PathBuf> {
        let Self { up, t, .. } = self;
        // A database that runs removes files meanwhile.
        let damaged = up.kill_and(2, || damage_samples(&up.data.join("node-2/chunkdb/rocks"), *t));
        assert!(!damaged.is_empty(), "samples are on the disk");
        up.wait_back(2..=2);
        damaged
    }

    async fn assert_repaired(&self, damaged: &[PathBuf]) {
        let t = self.t;
        let caller = Caller::new(&self.up);
        let (mut found, mut repaired, mut quarantined) = (None, None, None);
        for _ in 0..1200 {
            let total = caller.result(1, "sum(count_over_time(kept[2h]))", t).await;
            assert_eq!(total[0]["value"][1], (SAMPLES * SERIES).to_string(), "never a wrong answer");
            found = metric(&caller, 1, "flotilla_scrubbed_damaged_parts_total").await;
            repaired = metric(&caller, 1, "flotilla_day_repairs_total{outcome=\"repaired\"}").await;
            quarantined = metric(&caller, 1, "flotilla_quarantined_days").await;
            if found >= Some(1.0) && repaired >= Some(1.0) && quarantined == Some(0.0) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert!(found >= Some(1.0) && repaired >= Some(1.0) && quarantined == Some(0.0), "{found:?} {repaired:?} {quarantined:?}");
        assert!(damaged.iter().any(|file| !file.exists()), "what cannot be read is gone: {damaged:?}");
        assert_eq!(metric(&caller, 1, "flotilla_chunkdb_background_errors").await, Some(0.0));
        for node in 0..3 {
            let last = caller.result(node, "sum by (i) (sum_over_time(kept[2h]))", t).await;
            let expected = (0..SAMPLES).map(|i| i % 17).sum::<i64>().to_string();
            assert_eq!(last.as_array().unwrap().len(), usize::try_from(SERIES).unwrap());
            assert!(last.as_array().unwrap().iter().all(|one| one["value"][1] == expected), "node {node}: {last}");
        }
    }
}

/// Flips a byte in the pages of every checkpoint; gives the files.
fn damage_checkpoints(folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut damaged = Vec::new();
    for path in files.filter(|path| path.extension().is_some_and(|extension| extension == "sst")) {
        let mut bytes = fs::read(&path).unwrap();
        // The first key of a file is written whole behind its length, with eight bytes of RocksDB's own: those of pages alone have twelve.
        // One that was being written may have nothing yet.
        if bytes.starts_with(&[0, 12 + 8]) {
            bytes[60] ^= 0x55;
            fs::write(&path, bytes).unwrap();
            damaged.push(path);
        }
    }
    damaged
}

#[tokio::test]
async fn replicas_whose_checkpoint_is_damaged_are_replaced_and_every_node_goes_on_answering() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::ready(3, &dir, &["--web.enable-admin-api=true", "--self-metrics.interval=0s"]);
    let caller = Caller::new(&up);
    let t = now_ms() / 1000 * 1000;
    store(&caller, t).await;
    let store = id_of(&caller.urls[0], "node-2");
    let before = replicas(&caller.urls[0], store);
    let damaged = up.kill_and(2, || damage_checkpoints(&up.data.join("node-2/chunkdb/rocks")));
    assert!(!damaged.is_empty(), "checkpoints are on the disk");
    up.wait_back(2..=2);
    let caller = Caller::new(&up);
    let (mut lost, mut after) = (None, before.clone());
    for _ in 0..1200 {
        let total = caller.result(0, "sum(count_over_time(kept[2h]))", t).await;
        assert_eq!(total[0]["value"][1], (SAMPLES * SERIES).to_string(), "never a wrong answer");
        lost = metric(&caller, 1, "flotilla_raft_lost_replicas").await;
        after = replicas(&caller.urls[0], store);
        if lost.is_none_or(|lost| lost == 0.0)
            && after != before
            && after.len() == before.len()
            && damaged.iter().all(|file| !file.exists())
        {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(after.is_disjoint(&before) || after != before, "{before:?} {after:?}");
    assert!(lost.is_none_or(|lost| lost == 0.0), "{lost:?}");
    assert!(damaged.iter().all(|file| !file.exists()), "what cannot be read is gone: {damaged:?}");
    for node in 0..3 {
        let total = caller.result(node, "sum(count_over_time(kept[2h]))", t).await;
        assert_eq!(total[0]["value"][1], (SAMPLES * SERIES).to_string(), "node {node}");
    }
    assert_eq!(metric(&caller, 1, "flotilla_chunkdb_background_errors").await, Some(0.0));
}

/// Flips a byte in the first block of every file of a family.
fn damage_family(folder: &Path, family: &str) -> usize {
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut damaged = 0;
    for path in files.filter(|path| path.extension().is_some_and(|extension| extension == "sst")) {
        let mut bytes = fs::read(&path).unwrap();
        // What a file says of itself ends with its family.
        let name = format!("name{family}");
        if contains(&bytes, name) {
            bytes[20] ^= 0x55;
            fs::write(&path, bytes).unwrap();
            damaged += 1;
        }
    }
    damaged
}

#[tokio::test]
#[ignore = "slow"]
async fn database_with_a_file_that_cannot_be_dropped_is_set_aside_by_a_restart_and_filled_by_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--storage.scrub-period=1s", "--self-metrics.interval=0s"];
    let mut up = Up::ready(3, &dir, &flags);
    let t = now_ms() / 1000 * 1000;
    Caller::new(&up).store(0, data(t)).await;
    // A graceful stop makes files of everything.
    up.stop();
    let chunks = up.data.join("node-2/chunkdb");
    drop(up);
    assert!(damage_family(&chunks.join("rocks"), "series") > 0, "records of series are on the disk");
    let mut up = Up::ready(3, &dir, &flags);
    let is_right = async |caller: &Caller| {
        for node in 0..3 {
            let total = caller.result(node, "sum(count_over_time(kept[2h]))", t).await;
            assert_eq!(total[0]["value"][1], (SAMPLES * SERIES).to_string(), "node {node}");
        }
    };
    let aside = chunks.with_extension("damaged");
    // A start at which no other node answers at once leaves it to the next one.
    for _ in 0..5 {
        let caller = Caller::new(&up);
        let is_told = || async { metric(&caller, 1, "flotilla_chunkdb_awaits_restart").await.filter(|awaits| *awaits == 1.0) };
        eventually_async("the next start is told", is_told).await;
        let is_reported = || async { caller.get(0, "/cluster/status", &[]).await.1.to_string().contains("data_damaged").then_some(()) };
        eventually_async("the status reports the damage", is_reported).await;
        is_right(&caller).await;
        up.kill(2..=2);
        if aside.exists() {
            break;
        }
    }
    assert!(aside.join("SET_ASIDE").exists() && !chunks.join("SET_ASIDE").exists());
    let caller = Caller::new(&up);
    let mut lost = None;
    for _ in 0..1200 {
        lost = metric(&caller, 1, "flotilla_raft_lost_replicas").await;
        if lost.is_none_or(|lost| lost == 0.0) && metric(&caller, 1, "flotilla_chunkdb_awaits_restart").await == Some(0.0) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(lost.is_none_or(|lost| lost == 0.0), "{lost:?}");
    is_right(&caller).await;
}

#[tokio::test]
async fn c1_every_node_tells_the_same_digest_of_a_shard_at_the_same_entry() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &["--self-metrics.interval=0s"]);
    let caller = Caller::new(&up);
    caller.store(0, data(now_ms())).await;
    let (_, shards) = caller.get(0, "/cluster/shards", &[]).await;
    let mut digests = Vec::new();
    for shard in shards["data"].as_array().unwrap() {
        digests.push(agreed_digest(&caller, &shard["id"]).await.to_string());
    }
    digests.sort_unstable();
    digests.dedup();
    assert!(digests.len() > 3, "shards hold different samples: {digests:?}");
    assert_eq!(caller.get(0, "/cluster/shards/999/digest", &[]).await.0, StatusCode::NOT_FOUND);
}
