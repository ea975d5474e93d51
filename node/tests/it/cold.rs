//! Days move to the cold store and back, and every sample stays readable.

mod credentials;
mod import;
mod mistakes;
mod retention;
mod site;

use crate::support::peers::Seaweed;
use crate::support::{
    Caller, DAY_MS, caller, ctl, eventually, eventually_async, flotilla, has_labels, id_of, key_flag, scale, series, wait_placed,
};
use reqwest::{Method, StatusCode};
use serde_json::json;
use site::{ColdCluster, NEEDLE, SERIES, await_tokens, objects};
use tempfile::tempdir;

#[tokio::test]
async fn three_nodes_cool_days_and_carry_out_deletes_imports_and_retention() {
    let store = tempdir().unwrap();
    let mut site = ColdCluster::start(3, &store, &[]);
    site.import(SERIES, 3..9).await;
    site.import(SERIES, 1..2).await;
    let status = site.await_cold(6).await;
    assert_eq!(
        (&status["localDays"], &status["coldSamples"], &status["objects"]),
        (&json!(1), &json!(1728), &json!(objects(&store).len()))
    );
    site.check().await;

    let before = objects(&store);
    site.delete(3).await;
    site.check().await;
    assert_eq!(objects(&store), before, "a delete hides samples at once, and waits a day to replace objects");
    site.post(&site.path("api/v1/admin/tsdb/clean_tombstones")).await;
    let status = site.status().await;
    assert_eq!((&status["coldSamples"], &status["objectsWithDeletes"]), (&json!(1656), &json!(0)));
    site.await_cold(6).await;
    assert_eq!(objects(&store).intersection(&before).count(), 6, "the other shard keeps its objects");
    site.check().await;

    site.import(30..54, 4..5).await;
    assert_eq!(site.status().await["coldDays"], 5, "the day stays local for further imports");
    site.check().await;

    site.configure(json!({"retentionPeriodInDays": 6})).await;
    site.ctl(&format!("undo {} --purge", site.ctl("undo").unwrap()["removals"][0]["id"])).unwrap();
    let kept_from_ms = site.today_ms - 6 * DAY_MS;
    site.expected.values_mut().for_each(|samples| samples.retain(|t, _| *t >= kept_from_ms));
    let status = site.await_cold(4).await;
    assert_eq!(status["objects"], objects(&store).len());
    site.check().await;
    site.check_store().await;
}

#[tokio::test]
#[ignore = "needs SeaweedFS"]
async fn days_cool_in_an_s3_server_are_replaced_and_return() {
    let (server, unused) = (Seaweed::start(), tempdir().unwrap());
    let endpoint = format!("--cold.endpoint={}", server.url);
    let flags = ["--cold.url=s3://backups/some/prefix", &endpoint, "--cold.access-key=backup-key", "--cold.secret-key=backup-secret"];
    let mut site = ColdCluster::start(3, &unused, &flags);
    site.import(SERIES, 3..6).await;
    assert_eq!(site.await_cold(3).await["coldSamples"], 864);
    site.check().await;

    site.delete(3).await;
    site.post(&site.path("api/v1/admin/tsdb/clean_tombstones")).await;
    assert_eq!(site.await_cold(3).await["coldSamples"], 828);
    site.check().await;
    site.check_store().await;

    site.configure(json!({"coldAfterDays": 0})).await;
    site.await_cold(0).await;
    site.check_store().await;
    drop(server);
    site.check().await;
}

#[tokio::test]
async fn a_long_history_cools_and_leaves_the_store_with_its_workspace() {
    let store = tempdir().unwrap();
    let mut site = ColdCluster::start(1, &store, &["--cluster.initial-shards=1"]);
    site.import(0..2, 3..4).await;
    site.await_cold(1).await;
    let (of_default, expected) = (objects(&store), std::mem::take(&mut site.expected));
    site.workspace = site.ctl("workspace create --id team").map(|_| "team".to_owned()).unwrap();
    site.import(0..2, 3..149).await;
    site.await_cold(146).await;
    site.check().await;

    site.node(0).succeed(Method::DELETE, "/workspaces/team", "").await;
    site.ctl("undo --workspace team 1 --purge").unwrap();
    (site.workspace, site.expected) = ("default".to_owned(), expected);
    site.await_status(json!({"retiredShards": 0})).await;
    assert_eq!(objects(&store), of_default);
    site.check().await;
    site.check_store().await;
}

#[tokio::test]
async fn a_retention_rule_and_a_late_write_reach_cold_days() {
    let store = tempdir().unwrap();
    let mut site = ColdCluster::start(1, &store, &["--cluster.initial-shards=1"]);
    site.import(SERIES, 3..7).await;
    site.await_cold(4).await;
    site.ctl(&format!("retention default --keep 4d {{id='{NEEDLE}-1'}}")).unwrap();
    let is_applied = || async {
        let rules = site.node(0).succeed(Method::GET, &site.path("retention-rules"), "").await.json();
        rules["data"]["rules"][0]["deletedBefore"].as_str().map(str::to_owned)
    };
    let kept_from = eventually_async("the rule is carried out", is_applied).await;
    site.expected.get_mut(&format!("{NEEDLE}-1")).unwrap().retain(|t, _| model::time::format_time(*t) >= kept_from);
    assert_ne!(site.status().await["objectsWithDeletes"], 0);
    site.post("/api/v1/admin/tsdb/clean_tombstones").await;
    assert_eq!(site.await_cold(4).await["coldSamples"], site.expected.values().flatten().count());
    site.check().await;

    site.ctl("windows default --late 4d").unwrap();
    let (t, writer): (i64, Caller) = (site.today_ms - 3 * DAY_MS + 1000, caller(&[&site.nodes[0].url]));
    let (status, text) = writer.write(0, "/api/v1/write", vec![series(&[("__name__", "m"), ("id", "late")], &[(t, 1.0)])]).await;
    assert_eq!(status, StatusCode::NO_CONTENT, "{text}");
    site.expected.insert("late".to_owned(), [(t, 1.0)].into());
    assert_eq!(site.status().await["coldDays"], 3);
    site.check().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn new_replicas_and_new_shards_read_cold_days_and_change_no_object() {
    let store = tempdir().unwrap();
    let mut site = ColdCluster::start(3, &store, &["--cluster.scale-lead=2s"]);
    site.import(SERIES, 3..6).await;
    site.await_cold(3).await;
    let (before, url) = (objects(&store), site.nodes[0].url.clone());
    site.join();
    eventually("the drain starts", || site.ctl("drain node-2").ok());
    wait_placed(&url, &["node-0", "node-1", "node-3"].map(|name| id_of(&url, name)));
    scale(&url, 3);
    site.check().await;
    await_tokens(&store);
    assert_eq!(objects(&store), before);

    site.configure(json!({"coldAfterDays": 0})).await;
    site.await_cold(0).await;
    assert!(objects(&store).is_empty());
    site.check().await;
}

#[tokio::test]
async fn c11_objects_are_encrypted_keep_their_key_and_can_be_rewritten_with_a_new_one() {
    let (store, keys) = (tempdir().unwrap(), tempdir().unwrap());
    let mut site = ColdCluster::start(1, &store, &[&key_flag(&keys)]);
    site.import(SERIES, 3..5).await;
    site.await_cold(2).await;
    let before = objects(&store);
    site.ctl("rotate-key default").unwrap();
    site.ctl("rewrap-key default").unwrap();
    site.import(SERIES, 5..6).await;
    assert_eq!(site.await_cold(3).await["objectsWithOldKey"], before.len());
    site.restart(0, &[]);
    site.check().await;

    site.post("/cluster/workspaces/default/cold/rewrite").await;
    site.await_status(json!({"objectsWithOldKey": 0, "garbageObjects": 0})).await;
    assert!(objects(&store).is_disjoint(&before));
    site.check().await;
    site.check_store().await;
    assert!(!has_labels(store.path()));
}

#[tokio::test]
async fn c12_a_recovered_cluster_reads_its_cold_days_and_removes_nothing_until_it_is_told_to() {
    let store = tempdir().unwrap();
    let mut site = ColdCluster::start(3, &store, &[]);
    site.import(SERIES, 3..6).await;
    site.await_cold(3).await;
    site.check().await;
    site.nodes.iter_mut().for_each(|node| drop(node.kill()));
    site.nodes.truncate(1);
    let mut recover = flotilla();
    assert!(recover.args(["ctl", "recover", "--accept-loss", "--data"]).arg(site.data(0)).output().unwrap().status.success());
    site.restart(0, &[]);
    site.await_warning("no cold object is removed").await;
    site.check().await;

    let before = objects(&store);
    site.configure(json!({"coldAfterDays": 0})).await;
    site.await_status(json!({"coldDays": 0, "garbageObjects": before.len()})).await;
    site.check_store().await;
    assert_eq!(objects(&store), before);
    assert!(site.post("/cluster/cold/resume").await["wasPaused"].is_string());
    site.await_cold(0).await;
    assert!(objects(&store).is_empty());
    site.check().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_tier_is_turned_off_once_all_nodes_agree_and_the_store_is_then_not_needed() {
    let store = tempdir().unwrap();
    let mut site = ColdCluster::start(3, &store, &[]);
    site.import(SERIES, 3..6).await;
    site.await_cold(3).await;
    let before = objects(&store);
    site.restart(0, &["--cold.after=off"]);
    site.restart(1, &["--cold.after=off"]);
    let differs = || async { site.status().await["problems"].to_string().contains("the nodes differ").then_some(()) };
    eventually_async("the status shows the difference", differs).await;
    await_tokens(&store);
    site.await_cold(3).await;
    assert_eq!(objects(&store), before);

    site.restart(2, &["--cold.after=off"]);
    site.await_cold(0).await;
    assert!(objects(&store).is_empty());
    (0..3).for_each(|node| site.restart(node, &["--cold.url="]));
    site.check().await;
    eventually("the cluster is healthy", || ctl(&site.nodes[0].url, &["status"]).ok().filter(|status| status["warnings"] == json!([])));
}
