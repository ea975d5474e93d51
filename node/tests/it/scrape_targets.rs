//! The targets API and `ctl targets`.

use crate::support::peers::Prometheus;
use crate::support::{AUTH, Caller, Up, Who, World, caller, caller_as, ctl, ctl_command, eventually_async, http, suspend};
use reqwest::{Method, StatusCode};
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

const TARGETS: &str = "/api/v1/targets";
const METADATA: &str = "/api/v1/targets/metadata";
const STEPS: &str = "/api/v1/targets/relabel_steps";
const POOLS: &str = "/api/v1/scrape_pools";

/// One target that is up, one that is down, and one that is dropped.
const TEAMS: &str = r"
- job_name: teams
  static_configs:
  - {targets: ['ADDRESS'], labels: {team: a}}
  - {targets: ['ADDRESS'], labels: {team: b, __metrics_path__: /missing}}
  - {targets: ['ADDRESS'], labels: {team: c}}
  relabel_configs:
  - {source_labels: [team], target_label: owner, replacement: team-$1}
  - {source_labels: [team], regex: c, action: drop}
  - {regex: unused, action: labeldrop}
- job_name: empty
";

const SECRETS: &str = r#"
- job_name: secrets
  params: {token: [hunter2], module: [plain]}
  static_configs:
  - {targets: ['ADDRESS'], labels: {team: a, __param_target: 'https://me:hunter2@db/', __meta_note: "\e[2J"}}
  relabel_configs:
  - {source_labels: [__param_token], regex: hunter2, action: keep}
  - {source_labels: [__param_token], target_label: __tmp}
  - {target_label: __param_api_key, replacement: hunter2}
- job_name: unsupported
  nomad_sd_configs: [{server: 'ADDRESS'}]
"#;

struct Scraping {
    up: Up,
    config: String,

    _dir: TempDir,
}

async fn start(nodes: u16, jobs: &str, flags: &[&str]) -> Scraping {
    let metrics = || async { ([("content-type", "text/plain; version=0.0.4")], "# HELP m Some help.\n# TYPE m gauge\nm 1\n") };
    let url = http::serve(axum::Router::new().route("/metrics", axum::routing::get(metrics))).await;
    let jobs = jobs.replace("ADDRESS", url.trim_start_matches("http://"));
    let (dir, config) = (tempfile::tempdir().unwrap(), format!("global: {{scrape_interval: 2s}}\nscrape_configs:{jobs}"));
    let file = dir.path().join("prometheus.yml");
    std::fs::write(&file, &config).unwrap();
    let up = Up::ready(nodes, &dir, &[&["--scrape.config-file", file.to_str().unwrap()], flags].concat());
    Scraping { up, config, _dir: dir }
}

/// Returns the answer of `targets` once `count` targets have been scraped.
async fn scraped(caller: &Caller, count: usize) -> Value {
    eventually_async("the targets are scraped", || async {
        let body: Value = caller.client.get(format!("{}{TARGETS}", caller.urls[0])).send().await.ok()?.json().await.ok()?;
        let known = body["data"]["activeTargets"].as_array()?.iter().filter(|target| target["health"] != "unknown").count();
        (known == count).then_some(body)
    })
    .await
}

/// Asserts that `ours` has all that `theirs` has. Fields that differ between any two servers need only have the same type.
fn assert_covers(ours: &Value, theirs: &Value) {
    match (ours, theirs) {
        (Value::Object(ours), Value::Object(theirs)) => {
            for (name, expected) in theirs {
                let found = ours.get(name).unwrap_or_else(|| panic!("{name} is missing in {ours:?}"));
                if ["lastScrape", "lastScrapeDuration", "lastError", "globalUrl"].contains(&name.as_str()) {
                    assert_eq!((found.is_string(), found == ""), (expected.is_string(), expected == ""), "{name}");
                } else {
                    assert_covers(found, expected);
                }
            }
        }
        (Value::Array(ours), Value::Array(theirs)) => {
            let sorted = |items: &[Value]| {
                let mut items = items.to_vec();
                items.sort_by_key(|item| item["labels"].to_string());
                items
            };
            assert_eq!(ours.len(), theirs.len(), "{ours:?} {theirs:?}");
            sorted(ours).iter().zip(&sorted(theirs)).for_each(|(ours, theirs)| assert_covers(ours, theirs));
        }
        _ => assert_eq!(ours, theirs),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn the_answers_have_the_fields_and_errors_of_prometheus() {
    let scraping = start(1, TEAMS, &[]).await;
    let (ours, prometheus) = (Caller::new(&scraping.up), Prometheus::start(&scraping.config));
    let theirs = caller(&[&prometheus.url]);
    tokio::join!(scraped(&ours, 2), scraped(&theirs, 2));
    for (path, query) in [
        (TARGETS, ("state", "any")),
        (TARGETS, ("state", "Active")),
        (TARGETS, ("state", "dropped")),
        (TARGETS, ("state", "other")),
        (TARGETS, ("scrapePool", "teams")),
        (TARGETS, ("scrapePool", "missing")),
        (POOLS, ("", "")),
        (METADATA, ("metric", "")),
        (METADATA, ("metric", "m")),
        (METADATA, ("match_target", "{team=\"b\"}")),
        (METADATA, ("limit", "0")),
        (METADATA, ("limit", "many")),
    ] {
        let (found, expected) = (ours.get(0, path, &[query]).await, theirs.get(0, path, &[query]).await);
        assert_eq!(found.0, expected.0, "{path} {query:?}");
        assert_covers(&found.1, &expected.1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_counts_and_steps_explain_each_target() {
    let scraping = start(1, TEAMS, &[]).await;
    let (caller, url) = (Caller::new(&scraping.up), &scraping.up.urls()[0]);
    let all = scraped(&caller, 2).await;
    let (_, first) = caller.get(0, TARGETS, &[("limitPerPool", "1")]).await;
    let counts = json!({"name": "teams", "up": 1, "down": 1, "unknown": 0, "dropped": 1, "matchingActive": 2});
    assert_covers(&first["data"], &json!({"activeTargets": [{"health": "down"}], "pools": [{"name": "empty"}, counts]}));

    let labels = all["data"]["droppedTargets"][0]["discoveredLabels"].to_string();
    let (_, steps) = caller.get(0, STEPS, &[("scrapePool", "teams"), ("labels", &labels)]).await;
    let kept = json!({"keep": true, "output": {"owner": "team-c"}, "rule": {"action": "replace", "regex": "(.*)"}});
    assert_covers(&steps["data"]["steps"], &json!([kept, {"keep": false}, {"keep": false}]));
    for (pool, labels, error) in [("", "{}", "no scrapePool"), ("teams", "[", "error parsing labels"), ("x", "{}", "pool \"x\" not found")]
    {
        let (status, body) = caller.get(0, STEPS, &[("scrapePool", pool), ("labels", labels)]).await;
        assert!(status == StatusCode::BAD_REQUEST && body["error"].as_str().unwrap().contains(error), "{body}");
    }

    assert_covers(&ctl(url, &["targets", "--health=down"]).unwrap()["activeTargets"], &json!([{"labels": {"team": "b"}}]));
    assert_covers(&ctl(url, &["targets", "owner=team-a"]).unwrap()["activeTargets"], &json!([{"health": "up"}]));
    assert_eq!(ctl(url, &["targets", "--dropped", "--explain"]).unwrap()[0]["steps"], steps["data"]["steps"]);
    assert!(ctl(url, &["targets", "--pool=x"]).unwrap_err().contains("not found"));

    let empty = json!({"status": "success", "data": {"activeTargets": [], "droppedTargets": [], "droppedTargetCounts": {}}});
    assert_eq!(caller.get(0, "/workspaces/system/api/v1/targets", &[("state", "active"), ("health", "x")]).await.1, empty);
    let request = caller.client.get(format!("{url}{TARGETS}?health=up")).header("X-Scope-OrgID", "default|system");
    let federated: Value = request.send().await.unwrap().json().await.unwrap();
    assert_covers(&federated["data"]["activeTargets"], &json!([{"workspace": "default"}]));
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_and_control_characters_are_not_shown() {
    let scraping = start(1, SECRETS, &[]).await;
    let all = scraped(&Caller::new(&scraping.up), 1).await;
    assert!(!all.to_string().contains("hunter2") && all.to_string().contains("module=plain"), "{all}");
    assert!(all["data"]["problems"].to_string().contains("nomad") && all["warnings"].to_string().contains("nomad"), "{all}");
    let output = ctl_command(&scraping.up.urls()[0], &["targets", "--explain"]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("+ __tmp=\"xxxxx\"") && text.contains("Step 3") && !text.contains("hunter2") && !text.contains('\x1b'), "{text}");
    assert!(String::from_utf8(output.stderr).unwrap().contains("nomad"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_label_scoped_user_sees_only_its_targets() {
    let scraping = start(1, &format!("{TEAMS}{SECRETS}"), &AUTH).await;
    let world = World::new(&scraping.up);
    let condition = json!({"StringEquals": {"aps:LabelMatchers": "{team=\"a\"}"}});
    let statements = json!([
        {"Effect": "Allow", "Action": "aps:GetStatus", "Resource": "*"},
        {"Effect": "Allow", "Action": "aps:QueryMetrics", "Resource": "*", "Condition": condition},
    ]);
    let user = world.user_with("a", statements).await;
    let own = scraped(&caller_as(&scraping.up, &user), 2).await;
    let target = json!({"labels": {"team": "a"}});
    assert_covers(&own["data"], &json!({"activeTargets": [target, target], "droppedTargets": []}));
    assert!(["nomad", "__address__", "module", "unsupported"].iter().all(|hidden| !own.to_string().contains(hidden)), "{own}");
    assert!(world.ask(&user, Method::GET, POOLS).await.2.contains(r#"["secrets","teams"]"#));
    for (who, sees_jobs) in [(&user, false), (&Who::Root, true)] {
        let (status, _, config) = world.ask(who, Method::GET, "/api/v1/status/config").await;
        assert_eq!((status, config.contains("job_name")), (StatusCode::OK, sees_jobs), "{config}");
    }
    let steps = format!("{STEPS}?scrapePool=teams&labels=%7B%7D");
    assert_eq!(world.ask(&user, Method::GET, &steps).await.0, StatusCode::FORBIDDEN);
    assert_eq!(world.ask(&Who::Root, Method::GET, &steps).await.0, StatusCode::OK);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_targets_of_a_silent_node_are_unknown_or_have_a_new_owner() {
    let groups: String = (0..30).map(|n| format!("  - {{targets: ['ADDRESS'], labels: {{n: '{n}'}}}}\n")).collect();
    let scraping = start(3, &format!("\n- job_name: many\n  static_configs:\n{groups}"), &[]).await;
    let caller = Caller::new(&scraping.up);
    let silent = "node-3";
    eventually_async("the node owns targets", || async { scraped(&caller, 30).await.to_string().contains(silent).then_some(()) }).await;
    let pid = scraping.up.node_pid(3);
    suspend(pid);
    // The other threads run on until the main thread has taken the signal.
    let is_stopped = || std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).unwrap().contains(") T ");
    eventually_async("the node is stopped", || async { is_stopped().then_some(()) }).await;
    let body = eventually_async("the leader answers", || async {
        Some(caller.get(0, TARGETS, &[]).await).filter(|answer| answer.0 == StatusCode::OK).map(|answer| answer.1)
    })
    .await;
    kill_process(pid, Signal::CONT).unwrap();
    let targets = body["data"]["activeTargets"].as_array().unwrap();
    assert_eq!(targets.len(), 30);
    for target in targets.iter().filter(|target| target["node"] == silent) {
        assert!(target["health"] == "unknown" && body["warnings"][0].as_str().unwrap().contains(silent), "{body}");
    }
}
