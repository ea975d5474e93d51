//! Restores that cannot bring back everything, or that meet a cluster or a store which is already in use.

use super::{BackupCluster, Operator, count, day_files, folder_flag, read_all};
use crate::support::keepers::{AWS_KEY, Keeper};
use crate::support::keys::VAULT_KEY;
use crate::support::{AS_ROOT, DAY_MS, ROOT, eventually, eventually_async, flotilla, http, key_flag, now_ms, series};
use exchange::chunk::Encoder;
use exchange::frame::write_series;
use proto::prometheus::WriteRequest;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::fs;

/// Routes that read samples, and so fail at a gap that nobody has agreed to.
const SAMPLE_ROUTES: [&str; 4] = [
    "api/v1/query?query=live",
    "api/v1/query_range?query=last_over_time(live[100y])&start=4000000000&end=4000000001&step=1",
    "api/v1/read",
    "federate?match[]=live",
];
/// Routes that only warn. The first six can read several workspaces.
const INDEX_ROUTES: [&str; 10] = [
    "api/v1/query?query=live&partial_response=true",
    "api/v1/series?match[]=live",
    "api/v1/labels",
    "api/v1/label/id/values",
    "api/v1/query_exemplars?query=live",
    "api/v1/metadata",
    "api/v1/status/tsdb",
    "api/v1/cardinality/label_names",
    "api/v1/cardinality/label_values?label_names[]=id",
    "api/v1/cardinality/active_series?selector=live",
];

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

impl Operator {
    /// Runs a restore that must be refused or fail. Returns what `ctl` prints.
    fn failing_restore(&self, args: &str) -> String {
        let is_passing = |error: &str| ["no leader", "upgraded", "bootstrapping", "clock"].iter().any(|text| error.contains(text));
        let run = || self.ctl(&format!("backup restore{args} --wait")).unwrap_err();
        eventually("the restore fails", || Some(run()).filter(|error| error.contains(": failed") || !is_passing(error)))
    }

    fn last_job(&self) -> Value {
        self.await_job("the last job", |_| true)
    }

    async fn write_one(&self, name: &str, timestamp_ms: i64) {
        let timeseries = vec![series(&[("__name__", name)], &[(timestamp_ms, 1.0)])];
        self.write("default", &WriteRequest { timeseries, metadata: Vec::new() }).await;
    }

    async fn import_one(&self, workspace: &str, timestamp_ms: i64) {
        let (mut chunks, mut body) = (Encoder::default(), Vec::new());
        chunks.push_float(timestamp_ms, 1.0);
        write_series(&mut body, 0, [("__name__", "old")], &chunks.finish());
        self.succeed(Method::POST, &format!("/workspaces/{workspace}/api/v1/import/chunks"), body).await;
    }

    /// Returns the status, the header `X-Missing-Data` and the body of a read, once the shards answer.
    async fn read(&self, workspace: &str, route: &str) -> (StatusCode, String, String) {
        let url = format!("{}/workspaces/{workspace}/{route}", self.url());
        eventually_async(route, || async {
            let client = http::client();
            let request = if route.ends_with("/read") { client.post(&url).body(read_all()) } else { client.get(&url) };
            let response = request.basic_auth(ROOT.0, Some(ROOT.1)).send().await.ok()?;
            let header = response.headers().get("x-missing-data").map_or("", |value| value.to_str().unwrap()).to_owned();
            assert_eq!(response.headers().contains_key("x-partial-response"), !header.is_empty(), "{route}");
            let (status, body) = (response.status(), String::from_utf8_lossy(&response.bytes().await.ok()?).into_owned());
            (status != StatusCode::SERVICE_UNAVAILABLE || body.contains("missing")).then_some((status, header, body))
        })
        .await
    }

    /// Checks that all read routes name `cause`, of the workspace alone and together with `default`.
    async fn assert_reported(&self, workspace: &str, cause: &str, sample_status: StatusCode) {
        let both = format!("default%7C{workspace}");
        for (workspaces, index_routes) in [(workspace, &INDEX_ROUTES[..]), (both.as_str(), &INDEX_ROUTES[..6])] {
            for route in index_routes {
                let (status, header, body) = self.read(workspaces, route).await;
                assert!(status == StatusCode::OK && header.contains(cause), "{route}: {status} {header} {body}");
                assert_eq!(serde_json::from_str::<Value>(&body).unwrap()["warnings"][0], header, "{route}");
            }
            for route in SAMPLE_ROUTES {
                let (status, header, body) = self.read(workspaces, route).await;
                let report = if status == StatusCode::OK && route.ends_with("/read") { &header } else { &body };
                assert!(status == sample_status && report.contains(cause), "{route}: {status} {header} {body}");
            }
        }
    }

    async fn has_gaps(&self, workspace: &str) -> bool {
        !self.read(workspace, "api/v1/labels").await.1.is_empty()
    }
}

#[tokio::test]
async fn the_gap_of_a_stopped_restore_is_reported_through_backups_until_it_is_accepted_or_expires() {
    let store = tempfile::tempdir().unwrap();
    let site = BackupCluster::start(1, &[folder_flag(&store), "--query.lookback-delta=1h".into()]);
    let operator = &site.operator;
    let (first_ms, live_ms) = (operator.import_history("default").await, now_ms());
    operator.write_one("live", live_ms).await;
    operator.job("create");
    day_files(store.path(), "default", live_ms).iter().for_each(|path| fs::remove_file(path).unwrap());
    assert!(operator.failing_restore(" --workspace default --as copy").contains("is missing"));
    let copy = text(&operator.last_job()["workspaces"][0]).to_owned();
    operator.assert_reported(&copy, "is being restored", StatusCode::SERVICE_UNAVAILABLE).await;
    assert!(operator.ctl(&format!("backup accept-gaps {copy}")).unwrap_err().contains("cancel it first"));

    let (created, verified, listed) =
        (operator.job(&format!("create --workspace {copy}")), operator.job("verify"), operator.ctl("backup list"));
    for report in [&created, &verified, &listed.unwrap()[1]] {
        assert_eq!((text(&report["gaps"][0]["workspace"]), text(&report["gaps"][0]["cause"])), (copy.as_str(), "unfinished_restore"));
    }
    operator.ctl("backup cancel").unwrap();
    operator.assert_reported(&copy, "its restore was cancelled", StatusCode::OK).await;
    let mut export = flotilla();
    export.args(["tool", "export", "--format=json-lines", "--output=-", "--url", operator.url(), "--workspace", &copy]);
    let export = export.args([AS_ROOT, "--start", &(first_ms / 1000).to_string()]).output().unwrap();
    assert!(!export.status.success() && String::from_utf8_lossy(&export.stderr).contains("its restore was cancelled"), "{export:?}");

    let error = operator.failing_restore(&format!(" --workspace {copy} --as again"));
    assert!(error.contains("the backup has gaps") && error.contains("accept-gaps"), "{error}");
    let again = text(&operator.last_job()["workspaces"][0]).to_owned();
    operator.assert_reported(&again, "made during an unfinished restore", StatusCode::SERVICE_UNAVAILABLE).await;
    assert_eq!(operator.read(&again, &format!("api/v1/query?query=live&time={}", first_ms / 1000 - 1)).await.1, "", "before the gap");
    assert_eq!(operator.ctl(&format!("backup accept-gaps {again}")).unwrap()["gaps"].as_array().unwrap().len(), 1);
    for route in SAMPLE_ROUTES.iter().chain(&INDEX_ROUTES) {
        let (status, header, body) = operator.read(&again, route).await;
        assert!(status == StatusCode::OK && header.is_empty() && !body.contains("missing"), "{route}: {status} {body}");
    }

    operator.failing_restore(&format!(" --workspace {copy} --as early --skip-expired --end {}", first_ms / 1000 + 3600));
    let early = text(&operator.last_job()["workspaces"][0]).to_owned();
    assert!(operator.has_gaps(&early).await);
    for workspace in [&copy, &early] {
        operator.succeed(Method::PATCH, &format!("/workspaces/{workspace}/configuration"), r#"{"retentionPeriodInDays":1}"#).await;
        operator.ctl(&format!("undo --workspace {workspace} 1 --purge")).unwrap();
    }
    eventually_async("retention ends the gap", || async { (!operator.has_gaps(&early).await).then_some(()) }).await;
    assert!(operator.has_gaps(&copy).await, "this gap reaches into the retention period");
}

#[tokio::test]
async fn a_workspace_without_its_key_is_left_out_and_restored_later() {
    let (store, keys, kms, vault) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), Keeper::kms(), Keeper::vault());
    let flags = [&[folder_flag(&store), key_flag(&keys)][..], &kms.kms_flags(), &vault.vault_flags()].concat();
    let old = BackupCluster::start(1, &flags);
    let tenant = text(&old.operator.post("/workspaces", json!({"kmsKeyArn": AWS_KEY})).await["workspaceId"]).to_owned();
    for workspace in ["default", &tenant] {
        old.operator.import_history(workspace).await;
    }
    old.operator.ctl(&format!("rewrap-key default --kms-key-arn {VAULT_KEY}")).unwrap();
    let backup = text(&old.operator.job("create")["id"]).to_owned();
    kms.allow_unwraps(0);
    old.operator.ctl("backup create --wait").unwrap_err();
    let incomplete = text(&old.operator.last_job()["id"]).to_owned();
    drop(old);
    let key_of_default = |operator: &Operator| operator.ctl("workspace default").unwrap()["kmsKeyArn"].clone();

    let site = BackupCluster::start(1, &flags);
    let error = site.operator.failing_restore(&format!(" {backup}"));
    assert!(error.contains(&format!("workspace {tenant} is left out: ")) && error.contains("AccessDeniedException"), "{error}");
    assert_eq!((count(&site.operator.contents("default").await), key_of_default(&site.operator)), (3600, json!(VAULT_KEY)));
    assert!(site.operator.ctl("backup resume --wait").unwrap_err().contains(&tenant));
    kms.allow_unwraps(usize::MAX);
    assert_eq!(site.operator.job("resume")["leftOut"], json!([]));
    assert_eq!(count(&site.operator.contents(&tenant).await), 3600);
    drop(site);

    vault.allow_unwraps(0);
    let site = BackupCluster::start(1, &flags);
    let (error, later) = (site.operator.failing_restore(""), format!("restore {backup} --workspace {tenant}"));
    assert!([incomplete.as_str(), "workspace default is left out: ", &later].iter().all(|part| error.contains(part)), "{error}");
    site.operator.job(&later);
    assert_eq!(count(&site.operator.contents(&tenant).await), 3600);
    assert!(site.operator.has_gaps("default").await && !site.operator.has_gaps(&tenant).await);
    site.operator.write_one("live", now_ms()).await;
    vault.allow_unwraps(usize::MAX);
    site.operator.job(&format!("restore {backup} --workspace default"));
    assert_eq!((count(&site.operator.contents("default").await), key_of_default(&site.operator)), (3601, json!(VAULT_KEY)));
    assert!(!site.operator.has_gaps("default").await);
}

#[tokio::test]
async fn a_new_cluster_is_restored_around_its_senders_and_its_own_backups() {
    let store = tempfile::tempdir().unwrap();
    let old = BackupCluster::start(1, &[folder_flag(&store)]);
    old.operator.import_history("default").await;
    let buffered_ms = now_ms();
    old.operator.write_one("live", buffered_ms - 1).await;
    for namespace in ["flotilla", "own"] {
        let rules = format!("groups:\n- name: {namespace}\n  interval: 1s\n  rules:\n  - alert: A\n    expr: vector(1) < 0\n");
        old.operator.succeed(Method::PUT, &format!("/workspaces/system/config/v1/rules/{namespace}"), rules).await;
    }
    let shards = |operator: &Operator| operator.ctl("workspace default").ok()?["shards"].as_u64();
    let more = shards(&old.operator).unwrap() + 1;
    old.operator.succeed(Method::POST, &format!("/cluster/workspaces/default/scale?shards={more}"), "").await;
    eventually("default has more shards", || shards(&old.operator).filter(|shards| *shards == more));
    let backup = old.operator.job("create");
    drop(old);

    let new = BackupCluster::start(1, &[folder_flag(&store)]);
    let operator = &new.operator;
    operator.write_one("live", buffered_ms).await;
    operator.write_one("live", now_ms()).await;
    let own = operator.job("create");
    let error = BackupCluster::start(1, &[folder_flag(&store)]).operator.failing_restore("");
    assert!(["ambiguous", text(&backup["id"]), text(&own["id"])].iter().all(|part| error.contains(part)), "{error}");

    let job = operator.job("restore");
    assert_eq!((&job["backup"], &job["pausedRules"]), (&backup["id"], &json!(["system"])));
    let contents = operator.contents("default").await;
    assert_eq!((count(&contents), contents["live"].len()), (3603, 3));
    eventually("default has its shards again", || shards(operator).filter(|shards| *shards == more));
    let is_evaluated = |group: &Value| group["lastEvaluation"] != "0001-01-01T00:00:00Z";
    let evaluated = eventually_async("the built-in alerts run", || async {
        let rules = operator.get("/workspaces/system/api/v1/rules").await;
        let names = rules["data"]["groups"].as_array()?.iter().filter(|group| is_evaluated(group)).map(|group| group["name"].clone());
        Some(names.collect::<Vec<_>>()).filter(|names| !names.is_empty())
    });
    assert_eq!(evaluated.await, ["flotilla"]);
}

#[tokio::test]
async fn a_restore_of_only_expired_samples_fails_and_names_the_option() {
    let store = tempfile::tempdir().unwrap();
    let short = ["--storage.retention=5s", "--limits.late-window=5s", "--limits.out-of-order-window=5s"].map(str::to_owned);
    let site = BackupCluster::start(1, &[&short[..], &[folder_flag(&store)]].concat());
    let operator = &site.operator;
    // On a busy machine, a sample can expire on its way.
    let written_ms = eventually_async("a sample is stored", || async {
        let timestamp_ms = now_ms();
        operator.import_one("default", timestamp_ms).await;
        operator.contents("default").await.contains_key("old").then_some(timestamp_ms)
    });
    let written_ms = written_ms.await;
    // The rule refuses this sample in a restore, and deletes it only with its whole day.
    let ruled = text(&operator.post("/workspaces", json!({})).await["workspaceId"]).to_owned();
    operator.succeed(Method::PATCH, &format!("/workspaces/{ruled}/configuration"), r#"{"retentionPeriodInDays":30}"#).await;
    operator.import_one(&ruled, now_ms() - DAY_MS - 600_000).await;
    operator.succeed(Method::PUT, &format!("/workspaces/{ruled}/retention-rules"), r#"{"rules":[{"selector":"old","days":1}]}"#).await;
    operator.job("create");
    eventually("the sample expires", || (now_ms() > written_ms + 6000).then_some(()));

    for (workspace, cause) in [("default", "past retention"), (ruled.as_str(), "past its retention rules")] {
        let args = format!("--workspace {workspace} --as copy");
        let error = operator.failing_restore(&format!(" {args}"));
        assert!(error.contains(cause), "{error}");
        let advised = error.split("--retention ").nth(1).unwrap().split(' ').next().unwrap();
        let job = operator.job(&format!("restore {args} --retention {advised}"));
        let samples = count(&operator.contents(text(&job["workspaces"][0])).await);
        assert!(job["expiredSamples"] == 0 && samples > 0, "{job}");
        // An import judges by confirmed time, so it may still store a sample that expired seconds ago.
        let job = operator.job(&format!("restore {args} --skip-expired"));
        let stored = count(&operator.contents(text(&job["workspaces"][0])).await);
        assert_eq!(job["expiredSamples"], samples - stored, "{job}");
    }
    assert!(operator.failing_restore(" --retention 90").contains("expected whole days"));
}

#[tokio::test]
async fn an_import_reports_samples_that_yield_to_restored_ones() {
    let (store, first_ms) = (tempfile::tempdir().unwrap(), (now_ms() / DAY_MS - 2) * DAY_MS);
    let import = async |site: &BackupCluster, first: i64, step: usize| -> Value {
        let (mut chunks, mut body) = (Encoder::default(), Vec::new());
        (first..40).step_by(step).for_each(|scrape| chunks.push_float(first_ms + scrape * 15_000, 1.0));
        write_series(&mut body, 0, [("__name__", "old")], &chunks.finish());
        let answer = site.operator.succeed(Method::POST, "/api/v1/import/chunks?ha_replica_name=a", body).await;
        answer.data()
    };
    let old = BackupCluster::start(1, &[folder_flag(&store)]);
    assert_eq!(import(&old, 0, 2).await["stored"], 20);
    old.operator.job("create");
    drop(old);

    let new = BackupCluster::start(1, &[folder_flag(&store)]);
    new.operator.job("restore");
    let odd = import(&new, 1, 2).await;
    assert_eq!([&odd["stored"], &odd["deduplicated"], &odd["conflicting"]], [0, 1, 19], "{odd}");
    assert!(text(&odd["examples"]["conflicting"]).contains("HA replica is not known"), "{odd}");
    let all = import(&new, 0, 1).await;
    assert_eq!([&all["stored"], &all["present"], &all["conflicting"]], [20, 20, 0], "{all}");
}
