//! A retention that is lowered by mistake and raised again.

use super::site::{ColdCluster, SERIES, objects};
use crate::support::{DAY_MS, ShiftedClock, eventually, eventually_async, scale};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tempfile::tempdir;

async fn await_expected(site: &ColdCluster) {
    eventually_async("queries return the expected samples", || async { (site.contents(0).await == site.expected).then_some(()) }).await;
}

#[tokio::test]
async fn cold_days_return_and_the_last_backup_from_before_is_kept() {
    let (store, backups) = (tempdir().unwrap(), tempdir().unwrap());
    let url = format!("--backup.url=file://{}", backups.path().display());
    let flags = ["--cold.delete-after=7d", "--query.cache-min-time=0s", &url, "--backup.interval=1s", "--backup.keep=1"];
    let mut site = ColdCluster::start(1, &store, &[&flags[..], &["--backup.keep-deleted=0s"]].concat());
    site.import(SERIES, 3..9).await;
    site.await_cold(6).await;
    let (all, before) = (site.expected.clone(), objects(&store));
    let list = |site: &ColdCluster| site.ctl("backup list").ok().and_then(|list| list.as_array().cloned()).unwrap_or_default();
    eventually("the days are backed up", || list(&site).iter().any(|backup| backup["samples"] == 1728).then_some(()));
    let (start, end) = ((site.today_ms - 9 * DAY_MS) / 1000, (site.today_ms - DAY_MS) / 1000);
    let range = format!("/api/v1/query_range?query=count(m)&start={start}&end={end}&step=3600");
    let steps = async |site: &ColdCluster| site.node(0).succeed(Method::GET, &range, "").await.json()["data"]["result"][0]["values"].take();
    let all_steps = steps(&site).await;

    site.configure(json!({"retentionPeriodInDays": 4})).await;
    let kept_from_ms = site.today_ms - 4 * DAY_MS;
    site.expected.values_mut().for_each(|samples| samples.retain(|t, _| *t >= kept_from_ms));
    await_expected(&site).await;
    site.await_status(json!({"coldDays": 2, "expiredDays": 4})).await;
    assert_ne!(steps(&site).await, all_steps);
    site.check_store().await;
    let mut later = BTreeSet::new();
    let held: Vec<Value> = eventually("later backups replace each other", || {
        let backups = list(&site);
        later.extend(backups.iter().filter(|backup| backup["samples"] == 576).map(|backup| backup["id"].to_string()));
        (later.len() >= 3).then_some(backups)
    });
    assert_eq!(held[0]["samples"], 1728, "{held:?}");
    assert!(held[0]["keptBecause"].as_str().unwrap().contains("retention of workspace default was lowered"));
    assert!(site.ctl("status").unwrap()["notes"][0].as_str().unwrap().contains("retention of workspace default was lowered"));

    site.restart(0, &[]);
    assert_ne!(steps(&site).await, all_steps);
    site.expected = all;
    site.configure(json!({"retentionPeriodInDays": 730})).await;
    await_expected(&site).await;
    assert_eq!((steps(&site).await, objects(&store)), (all_steps, before));
    eventually("backups have all days again", || (list(&site).last()?["samples"] == 1728).then_some(()));
}

#[tokio::test]
#[ignore = "slow"]
async fn c8_cold_days_of_an_earlier_generation_return() {
    let store = tempdir().unwrap();
    let mut site = ColdCluster::plan(1, &store, &["--cold.delete-after=7d", "--cluster.scale-lead=2s", "--storage.undo-window=0s"]);
    let clock = ShiftedClock::new(site.dir.path());
    site.env = clock.env.to_vec();
    clock.set(0);
    site.launch(&[&[]]);
    site.import(SERIES, 3..6).await;
    site.await_cold(3).await;
    // This workspace has no cold days, so it shows when expired generations have been removed.
    site.ctl("workspace create --id witness").unwrap();
    site.post("/cluster/workspaces/witness/scale?shards=1").await;
    scale(&site.nodes[0].url, 1);
    site.nodes[0].kill();
    clock.set(5 * DAY_MS);
    site.launch(&[&[]]);
    eventually("the jump is confirmed", || site.ctl("confirm-time").ok());

    site.configure(json!({"retentionPeriodInDays": 1})).await;
    site.await_status(json!({"coldDays": 0, "expiredDays": 3})).await;
    site.node(0).succeed(Method::PATCH, "/workspaces/witness/configuration", r#"{"retentionPeriodInDays":1}"#).await;
    let is_cut = |one: &Value| one["id"] == "witness" && one["generations"][0]["generation"] == 2;
    eventually("a generation is removed", || site.ctl("workspaces").ok()?.as_array()?.iter().any(is_cut).then_some(()));
    site.configure(json!({"retentionPeriodInDays": 730})).await;
    await_expected(&site).await;
}

#[tokio::test]
async fn expired_days_outlast_turning_the_tier_off() {
    let store = tempdir().unwrap();
    let mut site = ColdCluster::start(1, &store, &["--cold.delete-after=7d"]);
    site.import(SERIES, 3..7).await;
    site.await_cold(4).await;
    site.configure(json!({"retentionPeriodInDays": 4})).await;
    site.await_status(json!({"coldDays": 2, "expiredDays": 2})).await;
    site.ctl("cold after default off").unwrap();
    site.await_status(json!({"coldDays": 0, "expiredDays": 2})).await;
    site.configure(json!({"retentionPeriodInDays": 730})).await;
    site.await_status(json!({"coldDays": 0, "expiredDays": 0})).await;
    await_expected(&site).await;
}
