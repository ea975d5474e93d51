//! Expired data leaves the disk.

use crate::support::{Caller, DAY_MS, Up, eventually_async, now_ms};
use reqwest::Method;
use serde_json::json;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const SERIES_PER_DAY: i64 = 200;

/// Disk space of the files under a folder whose path passes `is_counted`, including what is preallocated.
fn allocated(folder: &Path, is_counted: &dyn Fn(&str) -> bool) -> u64 {
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(file) if file.is_dir() => allocated(&entry.path(), is_counted),
        Ok(file) if is_counted(&entry.path().to_string_lossy()) => file.blocks() * 512,
        _ => 0,
    };
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(size).sum()
}

/// One sample for each series of a day. Their labels take 1 KiB and compress to half of that.
fn day_of_series(timestamp_ms: i64) -> String {
    let line = |n: i64| {
        let hash = |word: i64| model::hash::fp128(&model::Labels::from_pairs([("n", &*format!("{timestamp_ms}/{n}/{word}"))]), 0);
        let id = (0..32).map(|word| format!("{:x}", hash(word))).collect::<Vec<_>>().concat();
        json!({"metric": {"__name__": "m", "id": id}, "values": [1], "timestamps": [timestamp_ms]}).to_string() + "\n"
    };
    (0..SERIES_PER_DAY).map(line).collect()
}

#[tokio::test]
async fn c12_a_lower_retention_frees_the_samples_indexes_and_series_on_full_disks() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::ready(3, &dir, &[]);
    let (caller, t) = (Caller::new(&up), now_ms());
    for day in (10..30).chain([0]) {
        caller.send(Method::POST, "/api/v1/import", day_of_series(t - day * DAY_MS)).await.expect(204);
    }
    let all = allocated(dir.path(), &|_| true);
    assert!(all < 3 * (64 << 20), "{all} bytes: no large files are preallocated");
    assert_eq!(up.stop().code(), Some(0));
    let stored = || allocated(dir.path(), &|path| path.contains("chunkdb") && Path::new(path).extension().is_some_and(|e| e == "sst"));
    let before = stored();

    // Followers have used up their reserve too, and refuse all other entries.
    let up = Up::ready(3, &dir, &["--storage.min-free=4096TiB"]);
    let caller = Caller::new(&up);
    let lower = || async {
        let request = caller.client.patch(format!("{}/workspaces/default/configuration", caller.urls[0]));
        request.json(&json!({"retentionPeriodInDays": 2})).send().await.unwrap().error_for_status().ok()
    };
    eventually_async("the retention is lowered", lower).await;
    // The series records of one node alone are more than this.
    let limit = (20 * SERIES_PER_DAY * 512).cast_unsigned();
    assert!(before > 6 * limit, "{before} bytes");
    eventually_async("the expired days leave all disks", || async { (stored() < limit).then_some(()) }).await;
    assert!(caller.data("/workspaces/default/undo").await["removals"][0]["cause"].to_string().contains("--storage.min-free"));
    assert!(caller.data("/cluster/status").await["notes"].to_string().contains("became final early"));
    for node in 0..3 {
        let count = caller.result(node, "count(last_over_time(m[40d]))", t).await;
        assert_eq!(count[0]["value"][1], SERIES_PER_DAY.to_string());
    }
}
