//! No mistake of an operator destroys the only copy of a day.

use super::site::{ColdCluster, SERIES, await_tokens, objects, url_flag};
use crate::support::{DAY_MS, ShiftedClock, caller, copy, eventually, eventually_async, files, flotilla, now_ms, run, series};
use reqwest::{Method, StatusCode};
use serde_json::json;
use std::fs;
use tempfile::{TempDir, tempdir};

/// A single node with three cold days.
async fn cooled(store: &TempDir, flags: &[&str]) -> ColdCluster {
    let mut site = ColdCluster::start(1, store, flags);
    site.import(SERIES, 3..6).await;
    site.await_cold(3).await;
    site.flush().await;
    site
}

#[tokio::test]
async fn forgetting_all_backups_leaves_the_cold_days() {
    let (store, backups) = (tempdir().unwrap(), tempdir().unwrap());
    let mut site = ColdCluster::start(1, &store, &[&format!("--backup.url=file://{}", backups.path().display())]);
    site.configure(json!({"coldAfterDays": 0})).await;
    site.import(SERIES, 3..6).await;
    let backup = eventually("a backup is made", || site.ctl("backup create --wait").ok());
    site.configure(json!({"coldAfterDays": 2})).await;
    site.await_cold(3).await;
    assert!(!objects(&backups).is_empty());
    site.ctl(&format!("backup forget {} --wait", backup["id"].as_str().unwrap())).unwrap();
    assert!(objects(&backups).is_empty());
    site.restart(0, &[]);
    site.check().await;
    site.check_store().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_wrong_an_emptied_or_no_store_fails_reads_and_takes_no_day() {
    let (store, other) = (tempdir().unwrap(), tempdir().unwrap());
    let mut site = cooled(&store, &[]).await;
    let folder = site.status().await["storeId"].as_str().unwrap().to_owned();
    site.restart(0, &["--cold.url="]);
    site.await_warning("set --cold.url again").await;
    assert!(site.refusal().await.contains("--cold.url"));

    site.restart(0, &[&url_flag(other.path())]);
    site.await_warning("names another or an emptied store").await;
    site.refusal().await;
    site.import(SERIES, 6..7).await;
    site.delete(1).await;
    let (status, answer) = site.node(0).send_once(Method::POST, "/api/v1/admin/tsdb/clean_tombstones", "").await.with_json();
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{answer}");
    let (writer, t) = (caller(&[&site.nodes[0].url]), now_ms());
    writer.store(0, vec![series(&[("__name__", "live")], &[(t, 1.0)])]).await;
    assert_eq!(writer.result(0, "live", t).await[0]["value"][1], "1");
    assert!(site.await_status(json!({"coldDays": 3, "waitingDays": 1})).await["lastError"].is_string());
    assert!(files(other.path()).is_empty());

    site.restart(0, &[]);
    site.await_cold(4).await;
    fs::rename(store.path().join(&folder), other.path().join(&folder)).unwrap();
    assert!(site.refusal().await.contains("names another or an emptied store"));
    site.await_warning("names another or an emptied store").await;
    site.import(SERIES, 7..8).await;
    eventually_async("cooling fails", || async { site.status().await["lastError"].is_string().then_some(()) }).await;
    assert!(objects(&store).is_empty());

    // The store has moved.
    site.restart(0, &[&url_flag(other.path())]);
    site.await_cold(5).await;
    site.check().await;
    site.check_store().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_folder_that_is_not_shared_takes_no_day_until_it_is_corrected() {
    let (store, own) = (tempdir().unwrap(), [(); 3].map(|()| tempdir().unwrap()));
    let (mut site, flags) = (ColdCluster::plan(3, &store, &[]), own.each_ref().map(|folder| url_flag(folder.path())));
    site.launch(&[&[&flags[0]], &[&flags[1]], &[&flags[2]]]);
    site.import(SERIES, 3..6).await;
    site.await_warning("a folder that is not shared").await;
    eventually_async("cooling fails", || async { site.status().await["lastError"].is_string().then_some(()) }).await;
    site.await_status(json!({"coldDays": 0, "waitingDays": 3})).await;
    assert!(own.iter().all(|folder| objects(folder).is_empty()));
    site.check().await;

    (0..3).for_each(|node| site.restart(node, &[]));
    site.await_cold(3).await;
    site.check().await;
    site.check_store().await;
}

#[tokio::test]
async fn two_clusters_on_one_prefix_leave_each_other_alone() {
    let store = tempdir().unwrap();
    let mut first = cooled(&store, &[]).await;
    let of_first = objects(&store);
    let second = cooled(&store, &[]).await;
    second.configure(json!({"coldAfterDays": 0})).await;
    second.await_cold(0).await;
    assert_eq!(objects(&store), of_first);
    first.restart(0, &[]);
    first.check().await;
    first.check_store().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_clone_from_a_disk_image_pauses_removal_in_both_clusters_unless_it_is_read_only() {
    let store = tempdir().unwrap();
    let mut original = cooled(&store, &[]).await;
    let (before, mut reader, mut clone) = (objects(&store), original.image(&store), original.image(&store));
    reader.launch(&[&["--cold.read-only"]]);
    reader.check().await;
    reader.configure(json!({"coldAfterDays": 0})).await;
    reader.await_status(json!({"coldDays": 0, "garbageObjects": before.len()})).await;
    await_tokens(&store);
    assert_eq!((objects(&store), original.status().await["removalPaused"].is_null()), (before.clone(), true));
    drop(reader);

    // A copy leaves the store alone, until an operator takes it for the original.
    clone.launch(&[&[]]);
    assert_eq!(clone.ctl("confirm-original").unwrap()["isChanged"], true);
    clone.configure(json!({"coldAfterDays": 0})).await;
    clone.await_status(json!({"coldDays": 0, "garbageObjects": before.len(), "removalPaused": "conflict"})).await;
    original.await_warning("another cluster uses the same folder").await;
    // For as long as the clone runs, the pause returns.
    original.post("/cluster/cold/resume").await;
    original.await_status(json!({"removalPaused": "conflict"})).await;
    clone.check().await;
    assert_eq!(objects(&store), before);

    drop(clone);
    original.post("/cluster/cold/resume").await;
    await_tokens(&store);
    original.restart(0, &[]);
    original.check().await;
    original.check_store().await;
    assert!(original.status().await["removalPaused"].is_null());
}

#[tokio::test]
async fn a_recovered_copy_neither_removes_nor_writes_objects_until_it_is_confirmed() {
    let store = tempdir().unwrap();
    let mut original = cooled(&store, &["--cluster.initial-shards=1"]).await;
    let (before, mut clone) = (objects(&store), original.image(&store));
    original.nodes[0].kill();
    run(flotilla().args(["ctl", "recover", "--accept-loss", "--data"]).arg(clone.data(0))).unwrap();
    clone.launch(&[&[]]);
    clone.await_warning("confirm-original").await;
    for change in ["cold resume", "cold rewrite default"] {
        assert!(clone.ctl(change).unwrap_err().contains("may be a copy"), "{change}");
    }
    assert_eq!(objects(&store), before);
}

#[tokio::test]
async fn c5_a_clock_a_year_ahead_moves_and_removes_nothing_and_days_return_after_a_wrong_confirmation() {
    let store = tempdir().unwrap();
    let mut site = ColdCluster::plan(1, &store, &["--cold.after=5d", "--cold.delete-after=7d"]);
    let clock = ShiftedClock::new(site.dir.path());
    let restart_at = |site: &mut ColdCluster, days: i64| {
        site.nodes.iter_mut().for_each(|node| drop(node.kill()));
        clock.set(days * DAY_MS);
        site.launch(&[&[]]);
    };
    site.env = clock.env.to_vec();
    restart_at(&mut site, 0);
    site.import(SERIES, 7..9).await;
    site.import(SERIES, 2..4).await;
    site.await_cold(2).await;
    site.delete(1).await;
    site.post("/api/v1/admin/tsdb/clean_tombstones").await;
    let (status, before) = (site.await_status(json!({"garbageObjects": 2})).await, objects(&store));

    restart_at(&mut site, 365);
    site.await_warning("jumped forward").await;
    site.check_store().await;
    site.check().await;
    site.await_status(json!({"coldDays": 2, "localDays": status["localDays"], "waitingDays": 0, "garbageObjects": 2})).await;
    assert_eq!(objects(&store), before);

    restart_at(&mut site, 30);
    eventually("the jump is confirmed", || site.ctl("confirm-time").ok());
    site.await_status(json!({"coldDays": 4, "waitingDays": 0})).await;
    restart_at(&mut site, 0);
    site.await_status(json!({"coldDays": 2, "thawingDays": 0})).await;
    site.check().await;
    site.check_store().await;
}

#[tokio::test]
async fn damage_is_reported_until_it_is_repaired_and_an_orphan_is_kept() {
    let store = tempdir().unwrap();
    let mut site = cooled(&store, &["--cluster.initial-shards=1"]).await;
    let directory = objects(&store).pop_first().unwrap();
    let (segment, orphan) = (directory.with_extension("0"), directory.with_file_name("unknown.0"));
    let intact = fs::read(&segment).unwrap();
    let mut flipped = intact.clone();
    flipped[intact.len() / 2] ^= 1;
    fs::write(&segment, flipped).unwrap();
    fs::write(&orphan, "kept").unwrap();
    let report = site.verify().await;
    let day = &model::time::format_time(site.today_ms - 5 * DAY_MS)[..10];
    assert_eq!((&report["damaged"][0]["day"], &report["damaged"][1], &report["orphanCount"]), (&json!(day), &json!(null), &json!(1)));
    site.await_warning("missing or damaged").await;
    site.restart(0, &[]);
    // The new leader never reports a clean state, and finds the damage without a query.
    let status = site.status().await;
    assert!(["problems", "damaged", "unansweredShards"].iter().any(|list| status[list] != json!([])), "{status}");
    site.await_warning("missing or damaged").await;
    assert!(site.refusal().await.contains(day));

    // The other days return, and the damaged one keeps its object.
    site.configure(json!({"coldAfterDays": 0})).await;
    site.await_status(json!({"coldDays": 1, "garbageObjects": 0})).await;
    site.await_warning("missing or damaged").await;
    fs::write(&segment, intact).unwrap();
    assert_eq!(site.verify().await["damaged"], json!([]));
    site.await_cold(0).await;
    site.check().await;
    assert_eq!(files(orphan.parent().unwrap()), [orphan]);
}

#[tokio::test]
async fn a_lost_day_can_be_deleted_and_imported_again() {
    let store = tempdir().unwrap();
    let mut site = ColdCluster::start(3, &store, &["--cluster.initial-shards=1"]);
    site.import(SERIES, 3..6).await;
    site.await_cold(3).await;
    site.flush().await;
    fs::remove_file(objects(&store).pop_first().unwrap()).unwrap();
    assert_eq!(site.verify().await["damaged"].as_array().unwrap().len(), 1);
    let (start_s, end_s) = ((site.today_ms - 5 * DAY_MS) / 1000, (site.today_ms - 4 * DAY_MS) / 1000 - 1);
    site.post(&site.path(&format!("api/v1/admin/tsdb/delete_series?match[]=m&start={start_s}&end={end_s}.999"))).await;
    site.post(&site.path("api/v1/admin/tsdb/clean_tombstones")).await;
    assert_eq!(site.verify().await["damaged"], json!([]));
    assert!(site.contents(1).await.values().all(|samples| samples.keys().all(|t| *t > end_s * 1000)));
    site.import(SERIES, 5..6).await;
    site.check().await;
}

#[tokio::test]
async fn a_node_with_an_old_copy_of_the_store_is_reported() {
    let (store, old) = (tempdir().unwrap(), tempdir().unwrap());
    let mut site = ColdCluster::start(3, &store, &["--cluster.initial-shards=1"]);
    site.import(SERIES, 3..6).await;
    site.await_cold(3).await;
    // A running node may rename a file during the copy.
    let [first, second, third] = &site.nodes[..] else { panic!("there are three nodes") };
    first.frozen(|| second.frozen(|| third.frozen(|| copy(&store.path().join("."), old.path()))));
    // Another node must lead the meta group. The leader would report a second cluster.
    site.nodes[2].kill();
    site.configure(json!({"coldAfterDays": 2})).await;
    site.restart(2, &[&url_flag(old.path())]);
    site.await_warning("an old copy").await;
}

#[tokio::test]
async fn a_query_on_any_replica_reports_a_missing_object() {
    let store = tempdir().unwrap();
    let mut site = ColdCluster::start(3, &store, &["--cluster.initial-shards=1"]);
    site.import(SERIES, 3..6).await;
    site.await_cold(3).await;
    site.flush().await;
    for (node, directory) in objects(&store).into_iter().enumerate() {
        fs::remove_file(directory).unwrap();
        let end_ms = site.today_ms + (node as i64 - 4) * DAY_MS - 1000;
        let (status, answer) =
            site.node(node).send_once(Method::GET, &format!("/api/v1/query?query=m[12h]&time={}", end_ms / 1000), "").await.with_json();
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{answer}");
    }
    eventually_async("all are known", || async { (site.status().await["damaged"].as_array()?.len() == 3).then_some(()) }).await;
}
