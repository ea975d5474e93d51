//! Backups, verification and removal under faults of the store, of a key and of a shard.

use super::{BackupCluster, Operator, day_files, folder_flag};
use crate::support::bucket::Bucket;
use crate::support::keepers::{AWS_KEY, Keeper};
use crate::support::{Caller, DAY_MS, eventually, eventually_async, files, key_flag, suspend};
use reqwest::Method;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;

fn id(of: &Value) -> String {
    of["id"].as_str().unwrap().to_owned()
}

/// One text field of each item of a list.
fn each(list: &Value, field: &str) -> BTreeSet<String> {
    list.as_array().unwrap().iter().map(|one| one[field].as_str().unwrap().to_owned()).collect()
}

impl Operator {
    fn backups(&self) -> Vec<Value> {
        eventually("the backups are listed", || self.ctl("backup list").ok()?.as_array().cloned())
    }

    pub(super) fn listed(&self, backup: &str) -> Value {
        self.backups().into_iter().find(|one| one["id"] == backup).unwrap()
    }

    pub(super) fn failure(&self, args: &str) -> String {
        self.ctl(&format!("backup {args} --wait")).unwrap_err()
    }

    pub(super) fn warnings(&self) -> String {
        eventually("the status is shown", || self.ctl("status").ok())["warnings"].to_string()
    }

    /// Waits for lines of `/metrics`, given without `flotilla_backup_`.
    async fn await_metrics(&self, lines: &[&str]) {
        eventually_async(&lines.join(", "), || async {
            let metrics = self.metrics(0).await;
            lines.iter().all(|line| metrics.contains(&format!("\nflotilla_backup_{line}\n"))).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_removed_or_reused_because_a_listing_lacks_an_object() {
    let bucket = Bucket::start().await;
    let site = BackupCluster::start(1, &bucket.flags(&[]));
    let operator = &site.operator;
    operator.import_history("default").await;
    let kept = id(&operator.job("create"));
    let objects = bucket.names("");
    for unlisted in [format!("manifests/{kept}"), kept.clone()] {
        let other = id(&operator.job("create"));
        bucket.lock().unlisted = Some(unlisted.clone());
        assert_eq!(operator.backups().len(), if unlisted == kept { 1 } else { 2 });
        operator.job(&format!("forget {other}"));
        assert_eq!(bucket.names(""), objects, "{unlisted}");
        bucket.lock().unlisted = None;
    }

    // A manifest that the store cannot read stops only the removal of days.
    let other = id(&operator.job("create"));
    bucket.lock().refused = Some((Method::GET, format!("manifests/{kept}")));
    assert!(operator.listed(&kept)["error"].as_str().unwrap().contains("AccessDenied"));
    assert!(operator.failure(&format!("forget {other}")).contains("no day is removed"));
    assert_eq!(bucket.names(""), objects);
    operator.await_metrics(&["job_failures_total{kind=\"forget\"} 1", "last_job_failed{kind=\"forget\"} 1", "last_good_lost 0"]).await;
    assert!(operator.warnings().contains("cannot read manifests/"));
    bucket.lock().refused = None;

    // A damaged day is not reused, whether its marker is unlisted or could not be written.
    for is_full in [false, true] {
        let segment = bucket.names("/days/default/").into_iter().rfind(|name| name.ends_with(".0")).unwrap();
        bucket.lock().objects.get_mut(&segment).unwrap()[50] ^= 1;
        bucket.lock().is_full = is_full;
        assert!(operator.failure("verify").contains("is damaged"));
        assert_eq!(bucket.names(".damaged").is_empty(), is_full);
        bucket.lock().is_full = false;
        bucket.lock().unlisted = Some(".damaged".into());
        let damaged = id(&operator.backups()[0]);
        operator.job("create");
        operator.job("verify");
        bucket.lock().unlisted = None;
        operator.job(&format!("forget {damaged}"));
    }

    // One object that cannot be deleted does not keep the others.
    bucket.lock().refused = Some((Method::DELETE, "/identities-".into()));
    assert!(operator.failure(&format!("forget {}", id(&operator.backups()[0]))).contains("cannot delete"));
    assert_eq!(bucket.names("").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_passes_an_empty_manifest_and_frees_a_full_store() {
    let bucket = Bucket::start().await;
    let site = BackupCluster::start(1, &bucket.flags(&["--backup.interval=1s", "--backup.keep=2"]));
    let operator = &site.operator;
    let first = eventually("a backup is made", || bucket.names("/manifests/").into_iter().next());
    let empty = format!("{}/20200101T000000Z-00000000", first.rsplit_once('/').unwrap().0);
    bucket.lock().objects.insert(empty.clone(), Vec::new());
    let manifests = || bucket.names("/manifests/");
    eventually("the first backup expires", || Some(manifests()).filter(|names| names.len() == 3 && !names.contains(&first)));
    operator.await_metrics(&["damaged 1", "job_failures_total{kind=\"forget\"} 0"]).await;

    bucket.lock().is_full = true;
    let left = eventually("a backup makes room", || Some(manifests()).filter(|names| names.len() == 2));
    let failures = || operator.ctl("backup status").unwrap().as_array().unwrap().iter().filter(|job| job["state"] == "failed").count();
    eventually("more backups have failed", || (failures() >= 3).then_some(()));
    assert_eq!(manifests(), left, "the last good backup stays");
    eventually("the empty one is forgotten", || operator.ctl("backup forget 20200101T000000Z-00000000 --wait").ok());
    bucket.lock().is_full = false;
    eventually("backups resume", || Some(manifests()).filter(|names| names.len() == 2 && !names.contains(&empty)));
}

#[tokio::test]
async fn damage_and_the_loss_of_the_last_backup_are_shown_and_foreign_files_stay() {
    let store = tempfile::tempdir().unwrap();
    let site = BackupCluster::start(1, &[folder_flag(&store)]);
    let operator = &site.operator;
    let first_ms = operator.import_history("default").await;
    let older = id(&operator.job("create"));
    assert_eq!(operator.listed(&older)["onlyCopyOf"], json!(["default", "system"]));
    assert_eq!(operator.listed(&older)["workspaces"][0]["samples"], 3600);
    let own = store.path().join(operator.listed(&older)["cluster"].as_str().unwrap());
    let mut foreign = ["../Icon\r", "manifests/notes", "backups/notes", "days/default/a\nb", "days/notes.txt"].map(|name| own.join(name));
    foreign.iter().for_each(|path| fs::write(path, "x").unwrap());
    foreign[0] = store.path().join("Icon\r");
    foreign.sort();
    let newer = id(&operator.job("create"));
    assert_eq!(operator.job("verify")["backup"], newer.as_str());
    assert_eq!((&operator.listed(&newer)["onlyCopyOf"], operator.warnings().as_str()), (&json!([]), "[]"));

    let segment = day_files(store.path(), "default", first_ms + DAY_MS).remove(0);
    let intact = fs::read(&segment).unwrap();
    fs::write(&segment, "").unwrap();
    operator.failure("verify");
    assert!(operator.backups().iter().all(|one| one["damage"].as_str().unwrap().contains("truncated")), "both have the day");
    assert!(operator.listed(&newer)["verification"]["error"].is_string());
    operator.await_metrics(&["damaged 2", "last_good_lost 1", "age_seconds inf", "job_failures_total{kind=\"verify\"} 1"]).await;
    assert!(operator.warnings().contains("2 backup(s) are damaged"));

    fs::write(&segment, intact).unwrap();
    operator.job("verify");
    operator.await_metrics(&["damaged 1", "last_good_lost 0"]).await;
    fs::write(own.join("manifests").join(&older), "").unwrap();
    operator.job(&format!("forget {newer}"));
    assert!(segment.exists(), "the listings of a backup with a damaged manifest keep their days");
    operator.job(&format!("forget {older}"));
    operator.await_metrics(&["damaged 0", "last_good_lost 1", "size_bytes 0"]).await;
    assert!(operator.warnings().contains("no complete and undamaged backup"));
    assert_eq!(files(store.path()), foreign);
    operator.job("create");
    assert_eq!(operator.warnings(), "[]");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disabled_key_leaves_out_one_workspace_and_its_last_backup_stays() {
    let (store, keys, kms) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), Keeper::kms());
    let mut flags = vec![folder_flag(&store), key_flag(&keys), "--backup.interval=2s".into(), "--backup.keep=1".into()];
    flags.push("--backup.keep-deleted=3d".into());
    flags.extend(kms.kms_flags());
    let site = BackupCluster::start(1, &flags);
    let operator = &site.operator;
    let tenant = operator.post("/workspaces", json!({"kmsKeyArn": AWS_KEY})).await["workspaceId"].as_str().unwrap().to_owned();
    let has_tenant = |backup: &Value| each(&backup["workspaces"], "id").contains(&tenant);
    eventually("the tenant is backed up", || operator.backups().iter().any(has_tenant).then_some(()));

    kms.allow_unwraps(0);
    let mut incomplete = BTreeSet::new();
    let backups = eventually("incomplete backups replace each other", || {
        let backups = operator.backups();
        incomplete.extend(backups.iter().filter(|one| one["leftOut"][0]["workspace"] == tenant.as_str()).map(id));
        Some(backups).filter(|backups| incomplete.len() >= 2 && backups.len() == 2)
    });
    assert!(has_tenant(&backups[0]) && backups[0]["keptBecause"].as_str().unwrap().contains(&tenant), "{backups:?}");
    assert_eq!((&backups[0]["onlyCopyOf"], each(&backups[1]["workspaces"], "id").len()), (&json!([tenant]), 2));
    assert!(backups[1]["leftOut"][0]["reason"].as_str().unwrap().contains("AccessDeniedException"));
    operator.await_metrics(&["left_out_workspaces 1"]).await;
    assert!(operator.warnings().contains("is incomplete for 1 workspace(s)"));

    // The tenant's last backup outlasts its deletion too.
    operator.succeed(Method::DELETE, &format!("/workspaces/{tenant}"), "").await;
    operator.await_metrics(&["left_out_workspaces 0"]).await;
    operator.await_job("an expiry has run", |job| job["kind"] == "forget" && job["state"] == "succeeded");
    assert!(operator.listed(&id(&backups[0]))["keptBecause"].as_str().unwrap().contains("deleted data"));
}

#[tokio::test]
#[ignore = "slow"]
async fn groups_without_a_majority_leave_out_only_what_they_hold() {
    let store = tempfile::tempdir().unwrap();
    let flags = [&folder_flag(&store), "--cluster.initial-shards=1", "--backup.timeout=3s"];
    let site = BackupCluster::start(5, &flags.map(str::to_owned));
    for _ in 0..3 {
        site.operator.create_workspace().await;
    }
    let alertmanager = "alertmanager_config: |\n  route: {receiver: nobody}\n  receivers: [{name: nobody}]\n";
    site.operator.succeed(Method::POST, "/workspaces/system/mimir/api/v1/alerts", alertmanager).await;
    site.operator.job("create");

    // Two nodes that are a majority of the control group and of a shard, but not of the meta group or of the shard of `system`.
    let shards = site.operator.ctl("shards").unwrap();
    let lost_with = |pair: [u16; 2]| {
        let is_lost = |shard: &&Value| {
            let replicas = shard["replicas"].as_array().unwrap();
            2 * replicas.iter().filter(|replica| pair.iter().any(|store| replica["store"] == *store)).count() >= replicas.len()
        };
        (pair, each(&shards.as_array().unwrap().iter().filter(is_lost).cloned().collect(), "workspace"))
    };
    let fits =
        |lost: &BTreeSet<String>| lost.len() > 1 && lost.contains("(control)") && !lost.contains("system") && !lost.contains("(meta)");
    let found = (1..=5).flat_map(|a| (1..a).map(move |b| [a, b])).map(lost_with).find(|(_, lost)| fits(lost));
    let (stopped, mut lost) = found.unwrap_or_else(|| panic!("no two nodes fit: {shards}"));
    lost.remove("(control)");
    let nodes = site.operator.ctl("nodes").unwrap();
    let name_of = |store: u16| nodes.as_array().unwrap().iter().find(|node| node["id"] == store).unwrap()["name"].as_str().unwrap();
    let stopped = stopped.map(|store| name_of(store).trim_start_matches("node-").parse::<u16>().unwrap());
    let operator = Operator(Caller::root(&site.up.urls()[usize::from((1..=5).find(|number| !stopped.contains(number)).unwrap()) - 1]));
    stopped.iter().for_each(|number| suspend(site.up.node_pid(*number)));
    let failure = eventually("a backup ends", || Some(operator.failure("create")).filter(|error| error.contains(": failed")));
    stopped.iter().for_each(|number| kill_process(site.up.node_pid(*number), Signal::CONT).unwrap());

    assert!(failure.contains("has no majority") && failure.contains("workspace system has no silences"), "{failure}");
    let backup = operator.backups().pop().unwrap();
    assert_eq!((each(&backup["workspaces"], "id").len(), each(&backup["leftOut"], "workspace")), (5 - lost.len(), lost));
    assert_eq!(backup["withoutSilences"][0]["workspace"], "system");
}

#[tokio::test]
async fn a_needed_backup_is_not_forgotten_and_a_missing_one_is_not_skipped() {
    let store = tempfile::tempdir().unwrap();
    let site = BackupCluster::start(1, &[folder_flag(&store)]);
    let operator = &site.operator;
    let first_ms = operator.import_history("default").await;
    let backup = id(&operator.job("create"));
    let own = store.path().join(operator.listed(&backup)["cluster"].as_str().unwrap());
    let restore = "restore --workspace default --as copy";
    assert!(operator.failure(&format!("{restore} --start 1000 --end 2000")).contains("no samples between --start and --end"));

    fs::remove_file(day_files(store.path(), "default", first_ms + DAY_MS).remove(0)).unwrap();
    assert!(operator.failure(restore).contains("is missing"));
    assert!(operator.failure(&format!("forget {backup}")).contains("a failed restore needs"));
    operator.ctl("backup cancel").unwrap();

    // Its ID has the same second as that of the intact backup.
    let damaged = format!("{}-00000000", backup.split('-').next().unwrap());
    fs::write(own.join("manifests").join(&damaged), "").unwrap();
    assert!(operator.failure(restore).contains(&damaged));

    fs::remove_dir_all(&own).unwrap();
    fs::create_dir(&own).unwrap();
    assert!(operator.failure("verify").contains(&format!("there is no backup {backup}")));
    assert!(operator.warnings().contains("no complete and undamaged backup"));
}
