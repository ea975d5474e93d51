//! The cold tier as an operator uses it, and restores onto disks without room for the history.

use super::{BackupCluster, Operator, count, folder_flag};
use crate::support::{AS_ROOT, DAY_MS, NEEDLES, ctl_command, eventually, files, http};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

const CONFIGURATION: &str = "/workspaces/default/configuration";

fn cold_flags(store: &Path, more: &[&str]) -> Vec<String> {
    let url = format!("--cold.url=file://{}", store.display());
    [url.as_str(), "--cold.settle=1s"].iter().chain(more).map(|flag| (*flag).to_owned()).collect()
}

impl Operator {
    /// Returns the status of the cold tier, also if it has problems.
    fn cold_status(&self) -> Option<Value> {
        serde_json::from_slice(&ctl_command(self.url(), &[AS_ROOT, "--json", "cold", "status"]).output().unwrap().stdout).ok()
    }

    /// Waits until the workspace `default` has so many cold days, and returns its status.
    fn await_cold_days(&self, days: u64) -> Value {
        eventually("the days have moved", || {
            let own = self.cold_status()?["workspaces"].as_array()?.iter().find(|one| one["id"] == "default")?.clone();
            (own["coldDays"] == days && own["unansweredShards"] == json!([])).then_some(own)
        })
    }

    fn problems(&self) -> String {
        self.ctl("status").unwrap()["problems"].to_string()
    }

    async fn refusal(&self, settings: Value) -> String {
        self.send_once(Method::PATCH, CONFIGURATION, settings.to_string()).await.expect(400).text()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_turns_the_tier_on_finds_damage_and_turns_it_off() {
    let store = tempfile::tempdir().unwrap();
    let site = BackupCluster::start(1, &cold_flags(store.path(), &["--cold.after=off"]));
    let operator = &site.operator;
    operator.import_history("default").await;
    let before = operator.contents("default").await;
    assert_eq!(operator.ctl("cold after default"), Ok(json!({"coldAfterDays": null})));
    assert!(!operator.problems().contains("cold"));

    assert!(operator.refusal(json!({"coldAfterDays": -1})).await.contains("0 to 36500"));
    assert!(operator.refusal(json!({"coldAfterDays": 1, "lateWindowInSeconds": 86_401})).await.contains("shorter than the late window"));
    assert!(operator.ctl("cold after default 36h").unwrap_err().contains("whole number of days"));
    assert_eq!(operator.ctl("cold after default 1d"), Ok(json!({"coldAfterDays": 1})));
    assert!(operator.refusal(json!({"lateWindowInSeconds": 86_401})).await.contains("coldAfterDays"));
    let status = operator.await_cold_days(3);
    assert_eq!(operator.get("/workspaces/default/cost").await["data"]["tiers"]["coldBytes"], status["coldBytes"]);
    eventually("the status asks for backups", || operator.problems().contains("no backups are scheduled").then_some(()));
    let rules = json!({"rules": [{"selector": NEEDLES[0], "days": 2}]});
    let tried = operator.post("/workspaces/default/retention-rules/dry-run", rules).await;
    assert!(tried["data"]["rules"][0]["note"].as_str().unwrap().contains("rewrites one object per shard"), "{tried}");

    assert_eq!(operator.ctl("cold verify").unwrap()["verifiedObjects"], 3);
    assert_eq!(operator.ctl("cold resume"), Ok(json!({"wasPaused": null})));
    assert_eq!(operator.ctl("cold rewrite default").unwrap()["objects"], 0);
    for command in ["cold verify --workspace typo", "cold rewrite typo"] {
        assert!(operator.ctl(command).unwrap_err().contains("there is no workspace typo"));
    }
    check_access(operator).await;

    let segment = files(store.path()).into_iter().find(|path| path.extension().is_some_and(|extension| extension == "0")).unwrap();
    let whole = fs::read(&segment).unwrap();
    fs::write(&segment, whole.iter().map(|byte| !byte).collect::<Vec<_>>()).unwrap();
    assert!(operator.ctl("cold verify").unwrap_err().contains("DAMAGED"));
    eventually("the status shows the damage", || operator.problems().contains("cold_days_unreadable").then_some(()));
    fs::write(&segment, whole).unwrap();
    operator.ctl("cold verify --workspace default").unwrap();

    operator.ctl("cold after default off").unwrap();
    operator.await_cold_days(0);
    eventually("the problems end", || (!operator.problems().contains("cold")).then_some(()));
    assert_eq!(operator.contents("default").await, before);
}

/// A reader of the cluster's state sees the status and can do nothing else. Everything else is in the audit log.
async fn check_access(operator: &Operator) {
    let policy = json!({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "flotilla:ReadCluster", "Resource": "*"}]});
    operator.post("/access/create-user", json!({"name": "reader"})).await;
    let holder = json!({"kind": "user", "name": "reader"});
    operator.post("/access/put-inline-policy", json!({"holder": holder, "name": "own", "document": policy.to_string()})).await;
    let key = operator.post("/access/create-access-key", json!({"user": "reader"})).await["data"].take();
    let changes = ["/cluster/cold/verify", "/cluster/cold/resume", "/cluster/workspaces/default/cold/rewrite"];
    for (method, path) in changes.map(|path| (Method::POST, path)).into_iter().chain([(Method::GET, "/cluster/cold")]) {
        let expected = if method == Method::GET { StatusCode::OK } else { StatusCode::FORBIDDEN };
        let request = http::client().request(method, format!("{}{path}", operator.url()));
        let request = request.basic_auth(key["accessKeyId"].as_str().unwrap(), key["secretAccessKey"].as_str());
        assert_eq!(request.send().await.unwrap().status(), expected, "{path}");
    }
    let records = operator.get("/api/v1/audit?limit=1000").await.to_string();
    for expected in
        ["POST /cluster/cold/verify", "POST /cluster/cold/resume", "POST /cluster/workspaces/{id}/cold/rewrite", "coldAfterDays"]
    {
        assert!(records.contains(expected), "{expected}: {records}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_onto_small_disks_waits_for_restored_days_to_cool() {
    let [backups, unused, parent] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (before, first_ms) = {
        let site = BackupCluster::start(1, &cold_flags(unused.path(), &[&folder_flag(&backups), "--cold.read-only"]));
        let first_ms = site.operator.import_history("default").await;
        site.operator.ctl("cold after default 1d").unwrap();
        site.operator.job("create");
        (site.operator.contents("default").await, first_ms)
    };

    // With this reserve, the node takes writes but has no room for any day.
    let disk = rustix::fs::statvfs(parent.path()).unwrap();
    let reserve = format!("--storage.min-free={}", disk.f_bavail * disk.f_frsize / 5 * 2);
    let (store, away) = (parent.path().join("cold"), parent.path().join("away"));
    fs::create_dir(&store).unwrap();
    let mut site = BackupCluster::start(1, &cold_flags(&store, &[&folder_flag(&backups), &reserve]));
    let operator = site.operator.clone();
    eventually("the store is in use", || operator.ctl("cold status").ok()?["storeId"].as_str().map(drop));
    eventually("the disk is known", || (operator.ctl("nodes").ok()?[0]["freeBytes"].is_u64()).then_some(()));
    fs::rename(&store, &away).unwrap();
    fs::write(&store, "not a folder").unwrap();

    eventually("the restore starts", || operator.ctl("backup restore").ok());
    let waits = |job: &Value| job["error"].as_str().is_some_and(|error| error.contains("waiting for restored days to move"));
    assert_eq!(operator.await_job("the restore waits", waits)["state"], "running");
    let restored = operator.await_cold_days(0);
    assert_eq!((&restored["localDays"], &restored["afterSeconds"]), (&json!(1), &json!(DAY_MS / 1000)), "{restored}");

    fs::remove_file(&store).unwrap();
    fs::rename(&away, &store).unwrap();
    site.up.kill(1..=1);
    let job = operator.await_job("the restore ends", |job| job["state"] != "running");
    assert_eq!(job["state"], "succeeded", "{job}");
    assert!(operator.cold_status().unwrap()["workspaces"][0]["coldDays"].as_u64() >= Some(2));
    operator.await_cold_days(3);
    assert_eq!(operator.contents("default").await, before);

    // An import thaws the day, and its client retries meanwhile.
    let line = json!({"metric": {"__name__": "late"}, "values": [1], "timestamps": [first_ms]});
    operator.succeed(Method::POST, "/api/v1/import", format!("{line}\n")).await;
    assert_eq!(count(&operator.contents("default").await), count(&before) + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_store_the_tier_cannot_be_turned_on() {
    let site = BackupCluster::start(1, &[]);
    site.operator.get(CONFIGURATION).await;
    assert!(site.operator.refusal(json!({"coldAfterDays": 7})).await.contains("--cold.url"));
    assert_eq!(site.operator.ctl("cold status").unwrap()["isConfigured"], false);
    assert!(site.operator.ctl("cold verify --retry-for=0s").unwrap_err().contains("--cold.url"));
}
