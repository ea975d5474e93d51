//! Backups across a rotation of the key file.

use super::{BackupCluster, Operator, count, folder_flag};
use crate::support::{ctl_text, eventually, key_flag};
use reqwest::Method;
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;

const OLD: &str = "5a";
const NEW: &str = "6b";
const OF_OTHER_CLUSTER: &str = "7c";

/// Replaces the key file, whose keys repeat these digits.
fn write_keys(dir: &TempDir, keys: &[&str]) {
    fs::write(dir.path().join("key"), keys.iter().map(|digits| digits.repeat(32) + "\r\n").collect::<String>()).unwrap();
}

/// Waits until the keys have these states, and returns the status.
fn wait_keys(operator: &Operator, states: &[&str]) -> Value {
    eventually(&format!("the keys are {states:?}"), || {
        let status = operator.ctl("status").ok()?;
        let mut found: Vec<&str> = status["encryptionKeys"].as_array()?.iter().filter_map(|key| key["state"].as_str()).collect();
        found.sort_unstable();
        (found == states).then_some(status)
    })
}

fn assert_signs_in(operator: &Operator, access_key: &Value) {
    let user = format!("--user={}:{}", access_key["accessKeyId"].as_str().unwrap(), access_key["secretAccessKey"].as_str().unwrap());
    eventually("the access key works", || ctl_text(operator.url(), &[&user, "query", "1"]).ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn c11_a_backup_names_its_key_and_a_restore_moves_it_to_the_current_one() {
    let store = tempfile::tempdir().unwrap();
    let keys = tempfile::tempdir().unwrap();
    let mut site = BackupCluster::start(1, &[folder_flag(&store), key_flag(&keys)]);
    let operator = site.operator.clone();
    let old_id = wait_keys(&operator, &["current"])["encryptionKeys"][0]["id"].as_str().unwrap().to_owned();
    operator.succeed(Method::PUT, "/cluster/workspaces/team", "{}").await;
    operator.import_history("team").await;
    let samples = operator.contents("team").await;
    assert_eq!(count(&samples), 3600);
    operator.post("/access/create-user", json!({"name": "reader"})).await;
    let attachment = json!({"holder": {"kind": "user", "name": "reader"}, "policy": "AmazonPrometheusQueryAccess"});
    operator.post("/access/attach-policy", attachment).await;
    let access_key = operator.post("/access/create-access-key", json!({"user": "reader"})).await["data"].take();
    let before = operator.job("create")["id"].as_str().unwrap().to_owned();

    write_keys(&keys, &[OLD, NEW]);
    site.up.kill(1..=1);
    let status = wait_keys(&operator, &["backups_only", "current"]);
    assert!(status["notes"].to_string().contains("but keep a copy for 1 backup"), "{status}");
    let new_id = status["encryptionKeys"][0]["id"].clone();
    write_keys(&keys, &[NEW]);
    site.up.kill(1..=1);
    assert_signs_in(&operator, &access_key);
    assert_eq!(operator.contents("team").await, samples);
    let after = operator.job("create")["id"].as_str().unwrap().to_owned();
    let listed = operator.ctl("backup list").unwrap();
    assert_eq!([&listed[0]["keyIds"], &listed[1]["keyIds"]], [&json!([old_id]), &json!([new_id])]);
    operator.job(&format!("verify {after}"));
    let refusal = operator.ctl(&format!("backup verify {before} --wait")).unwrap_err();
    assert!(refusal.contains(&format!("it needs the key {old_id}")), "{refusal}");

    let other_keys = tempfile::tempdir().unwrap();
    let flags = [folder_flag(&store), key_flag(&other_keys)];
    write_keys(&other_keys, &[OLD, OF_OTHER_CLUSTER]);
    let mut other = BackupCluster::start(1, &flags);
    let status = wait_keys(&other.operator, &["current", "foreign"]);
    assert!(!status["notes"].to_string().contains("destroyed"), "{status}");
    other.operator.job(&format!("restore {before}"));
    wait_keys(&other.operator, &["current", "foreign"]);
    write_keys(&other_keys, &[OF_OTHER_CLUSTER]);
    other.up.kill(1..=1);
    assert_signs_in(&other.operator, &access_key);
    assert_eq!(other.operator.contents("team").await, samples);

    operator.job(&format!("forget {before}"));
    wait_keys(&operator, &["current", "unused"]);
}
