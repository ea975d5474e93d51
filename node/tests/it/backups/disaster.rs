//! A cluster is backed up under writes and faults, loses every disk, and is restored into clusters of other sizes.

use super::{BackupCluster, Contents, Operator, count, day_files, folder_flag};
use crate::support::{DAY_MS, eventually, eventually_async, has_labels, http, key_flag, now_ms, series};
use model::time::format_time;
use proto::prometheus::{Exemplar, Label, MetricMetadata, WriteRequest};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

const RULES: &str = "groups:\n- name: g\n  interval: 1s\n  rules:\n  - record: recorded\n    expr: vector(1)\n";
const ALERTMANAGER: &str = "alertmanager_config: |\n  route: {receiver: nobody}\n  receivers: [{name: nobody}]\n";

/// What the cluster held before its last backup.
struct Before {
    workspace: String,
    token: String,
    access_key: Value,
    silence: Value,
    samples: Contents,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn three_nodes_are_restored_from_a_folder_into_one() {
    let (store, keys) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    drill(&[folder_flag(&store), key_flag(&keys)], Some(store.path()), &[1]).await;
    assert!(!has_labels(store.path()));
}

/// `folder` is the store, if it is one.
pub(super) async fn drill(flags: &[String], folder: Option<&Path>, sizes: &[u16]) {
    let before = back_up_under_faults(flags, folder).await;
    for nodes in sizes {
        let mut site = BackupCluster::start(*nodes, flags);
        let operator = site.operator.clone();
        eventually("the restore starts", || operator.ctl("backup restore").ok());
        operator.await_job("the workspaces are back", |job| job["workspaces"].as_array().unwrap().len() == 3);
        site.up.kill(1..=1);
        let job = operator.await_job("the restore ends", |job| job["state"] != "running");
        assert_eq!((&job["state"], &job["pausedRules"]), (&json!("succeeded"), &json!([before.workspace])), "{job}");
        check(&operator, &before).await;
    }
}

async fn fill(operator: &Operator) -> (Before, i64) {
    let workspace =
        operator.post("/workspaces", json!({"alias": "team", "tags": {"a": "b"}, "clientToken": "t"})).await["workspaceId"].clone();
    let (workspace, t) = (workspace.as_str().unwrap().to_owned(), now_ms());
    let path = |rest: &str| format!("/workspaces/{workspace}/{rest}");
    let first_ms = operator.import_history(&workspace).await;
    operator.import_history("default").await;
    let mut traced = series(&[("__name__", "traced")], &[(t, 1.0)]);
    traced.exemplars.push(Exemplar { labels: vec![Label { name: "trace_id".into(), value: "abc".into() }], value: 0.5, timestamp: t });
    let metadata = MetricMetadata { r#type: 1, metric_family_name: "traced".into(), help: "Has traces.".into(), unit: String::new() };
    operator.write(&workspace, &WriteRequest { timeseries: vec![traced], metadata: vec![metadata] }).await;
    operator.succeed(Method::PUT, &path("config/v1/rules/ns"), RULES).await;
    operator.succeed(Method::POST, &path("mimir/api/v1/alerts"), ALERTMANAGER).await;
    operator.succeed(Method::PUT, &path("pages/overview"), r#"{"panels": [{"expr": ["quixotic_metric"]}]}"#).await;
    let matchers = json!([{"name": "a", "value": "b", "isRegex": false}]);
    let silence =
        json!({"matchers": matchers, "startsAt": format_time(t), "endsAt": format_time(t + DAY_MS), "createdBy": "me", "comment": "c"});
    let silence = operator.post(&path("alertmanager/api/v2/silences"), silence).await["silenceID"].clone();
    operator.succeed(Method::PUT, &format!("/cluster{}", path("ceilings")), r#"{"max_series": 2000}"#).await;
    operator.succeed(Method::PUT, "/cluster/ceilings", r#"{"max_series": 1000}"#).await;
    operator.post("/access/create-user", json!({"name": "reader"})).await;
    let policy = json!({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "aps:QueryMetrics", "Resource": "*"}});
    let holder = json!({"kind": "user", "name": "reader"});
    operator.post("/access/put-inline-policy", json!({"holder": holder, "name": "own", "document": policy.to_string()})).await;
    let token = operator.post("/access/create-token", json!({"user": "reader"})).await["data"]["token"].as_str().unwrap().to_owned();
    let access_key = operator.post("/access/create-access-key", json!({"user": "reader"})).await["data"].clone();
    (Before { workspace, token, access_key, silence, samples: Contents::new() }, first_ms)
}

async fn back_up_under_faults(flags: &[String], folder: Option<&Path>) -> Before {
    // The rate makes the first backup last long enough for nodes to die in it.
    let mut site = BackupCluster::start(3, &[flags, &["--backup.rate=8KiB".to_owned()]].concat());
    let operator = site.operator.clone();
    let (mut before, first_ms) = fill(&operator).await;
    let (writer, workspace, stop) = (operator.clone(), before.workspace.clone(), Arc::new(AtomicBool::new(false)));
    let stopped = Arc::clone(&stop);
    let writes = AbortOnDropHandle::new(tokio::spawn(async move {
        while !stopped.load(Ordering::Relaxed) {
            let timeseries = (0..5).map(|i| series(&[("__name__", "live"), ("i", &i.to_string())], &[(now_ms(), 0.1)])).collect();
            writer.write(&workspace, &WriteRequest { timeseries, metadata: Vec::new() }).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }));
    eventually("the backup starts", || operator.ctl("backup create").ok());
    site.up.kill(1..=2);
    let first = operator.await_job("the backup ends", |job| job["state"] != "running");
    assert_eq!(first["state"], "succeeded", "{first}");

    let closed = |folder: &Path| [0, 1, 2].map(|day| day_files(folder, &before.workspace, first_ms + day * DAY_MS));
    let uploaded = folder.map(closed);
    site.up.kill(3..=3);
    move_leaders(&operator, &before.workspace);
    before.samples = operator.contents(&before.workspace).await;
    let second = operator.job("create");
    assert_eq!(folder.map(closed), uploaded, "a closed day is uploaded once");
    assert!(second["bytes"].as_u64().unwrap() * 3 < second["totalBytes"].as_u64().unwrap(), "{second}");
    stop.store(true, Ordering::Relaxed);
    writes.await.unwrap();
    before
}

/// Hands every shard of the workspace to another node.
fn move_leaders(operator: &Operator, workspace: &str) {
    let leaders = || {
        let shards = operator.ctl("shards").ok()?;
        let own = shards.as_array()?.iter().filter(|shard| shard["workspace"] == workspace);
        own.map(|shard| Some((shard["id"].as_u64()?, shard["leader"].as_u64()?))).collect::<Option<Vec<_>>>()
    };
    let wanted: Vec<(u64, u64)> =
        eventually("all shards have leaders", leaders).iter().map(|(shard, store)| (*shard, store % 3 + 1)).collect();
    for (shard, store) in &wanted {
        eventually("the leader is chosen", || operator.ctl(&format!("leader {shard} --to {store}")).ok());
    }
    eventually("the leaders have moved", || leaders().filter(|now| *now == wanted));
}

async fn check(operator: &Operator, before: &Before) {
    let path = |rest: &str| format!("/workspaces/{}{rest}", before.workspace);
    let restored = operator.contents(&before.workspace).await;
    assert!(count(&before.samples) > 3600 && before.samples.contains_key("live 0"));
    for (series, samples) in &before.samples {
        assert!(samples.iter().all(|(t, bits)| restored[series].get(t) == Some(bits)), "{series}");
    }
    assert_eq!(count(&operator.contents("default").await), 3600);
    let described = operator.get(&path("")).await;
    assert_eq!((&described["workspace"]["alias"], &described["workspace"]["tags"]), (&json!("team"), &json!({"a": "b"})));
    assert_eq!(operator.get(&path("/api/v1/metadata")).await["data"]["traced"][0]["help"], "Has traces.");
    let exemplars = operator.get(&path("/api/v1/query_exemplars?query=traced")).await;
    assert_eq!(exemplars["data"][0]["exemplars"][0]["labels"]["trace_id"], "abc", "{exemplars}");
    assert_eq!(operator.get(&path("/alertmanager/api/v2/silences")).await[0]["id"], before.silence);
    assert_eq!(operator.get(&path("/pages/overview")).await["data"]["panels"][0]["expr"][0], "quixotic_metric");
    assert!(operator.get(&path("/alertmanager/definition")).await["alertManagerDefinition"]["data"].is_string());
    assert_eq!(operator.get("/cluster/ceilings").await["data"]["ceilings"]["max_series"], 1000);
    assert_eq!(operator.get(&path("/limits")).await["data"]["max_series"], 2000);
    let record = &operator.get("/api/v1/audit?action=aps:CreateWorkspace").await["data"][0];
    assert_eq!([&record["node"], &record["command"]], ["0", "POST /workspaces"]);
    let query = || http::client().get(format!("{}{}", operator.url(), path("/api/v1/query?query=1")));
    let (id, secret) = (before.access_key["accessKeyId"].as_str().unwrap(), before.access_key["secretAccessKey"].as_str());
    for request in [query().bearer_auth(&before.token), query().basic_auth(id, secret)] {
        assert_eq!(request.send().await.unwrap().status(), StatusCode::OK);
    }
    let last_evaluation = || async { operator.get(&path("/api/v1/rules")).await["data"]["groups"][0]["lastEvaluation"].clone() };
    assert_eq!(last_evaluation().await, "0001-01-01T00:00:00Z");
    eventually("the rules are resumed", || operator.ctl(&format!("backup resume-rules {}", before.workspace)).ok());
    eventually_async("the rules run", || async { (last_evaluation().await != "0001-01-01T00:00:00Z").then_some(()) }).await;
    assert!(operator.ctl("backup restore").unwrap_err().contains("the cluster is not empty"));
}
