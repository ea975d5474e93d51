//! Cost plans: their rules on the server, and `flotilla ctl cost` from the report to the undo.

use crate::support::peers::run_script;
use crate::support::{Caller, DAY_MS, FLOTILLA, HOUR_MS, ShiftedClock, Up, ctl, ctl_text, eventually, free_ports, now_ms, series};
use reqwest::StatusCode;
use serde_json::{Value, json};
use tempfile::TempDir;

const SHORT_OBSERVATION: [&str; 2] = ["--query.usage-observation=1s", "--self-metrics.interval=0"];

fn start(nodes: u16, dir: &TempDir, flags: &[&str]) -> Up {
    Up::ready(nodes, dir, &[&SHORT_OBSERVATION[..], flags].concat())
}

/// Returns the data and the entity tag of a list of rules.
async fn get(caller: &Caller, node: usize, list: &str) -> (Value, String) {
    let response = caller.client.get(format!("{}/workspaces/default/{list}", caller.urls[node])).send().await.unwrap();
    let tag = response.headers()["etag"].to_str().unwrap().to_owned();
    (response.json::<Value>().await.unwrap()["data"].take(), tag)
}

async fn put(caller: &Caller, list: &str, body: &Value, tag: Option<&str>) -> (StatusCode, Value) {
    let request = caller.client.put(format!("{}/workspaces/default/{list}", caller.urls[0])).json(body);
    let response = tag.into_iter().fold(request, |request, tag| request.header("if-match", tag)).send().await.unwrap();
    (response.status(), response.json().await.unwrap())
}

async fn warnings(caller: &Caller, node: usize, query: &str) -> String {
    let (status, body) = caller.get(node, "/api/v1/query", &[("query", query)]).await;
    assert_eq!(status, StatusCode::OK, "{body}");
    body["warnings"].as_array().into_iter().flatten().map(|warning| warning.as_str().unwrap()).collect()
}

#[tokio::test]
async fn lists_change_by_compare_and_set_and_only_generated_rules_cause_warnings() {
    let dir = tempfile::tempdir().unwrap();
    let up = start(3, &dir, &[]);
    let caller = Caller::new(&up);
    caller.store(0, vec![series(&[("__name__", "m")], &[(now_ms(), 1.0)])]).await;
    let own = json!({"source_labels": ["__name__"], "regex": "own", "action": "drop"});
    let marked = json!({"source_labels": ["__name__"], "regex": "gone|a\\.b", "action": "drop", "replacement": "flotilla:cost-plan"});
    let (own_days, short) = (json!({"selector": "own", "days": 3}), json!({"selector": "{__name__=~\"short\"}", "days": 3}));
    let mut marked_days = short.clone();
    marked_days["costPlan"] = json!({"short": {"bytes": 9, "since_ms": 1}});
    for (list, rules, other) in [
        ("ingest-rules", json!([own, marked]), json!([own])),
        ("retention-rules", json!({"rules": [own_days, marked_days]}), json!({"rules": [own_days]})),
    ] {
        let (_, stale) = get(&caller, 1, list).await;
        assert_eq!(put(&caller, list, &rules, Some(&stale)).await.0, StatusCode::OK);
        let read = get(&caller, 2, list).await;
        assert_eq!(put(&caller, list, &other, Some(&stale)).await.0, StatusCode::PRECONDITION_FAILED);
        assert_eq!(put(&caller, list, &read.0, Some(&read.1)).await.0, StatusCode::OK);
        // So does a client that sends back only the fields that it knows.
        let known = if list == "ingest-rules" { rules } else { json!({"rules": [own_days, short]}) };
        assert_eq!(put(&caller, list, &known, None).await.1["warnings"], Value::Null);
        assert_eq!(get(&caller, 0, list).await, read);
    }
    let not_before = get(&caller, 0, "retention-rules").await.0["rules"][1]["notBefore"].take();
    assert!(model::time::parse_time(not_before.as_str().unwrap()).unwrap() > now_ms() + DAY_MS - 600_000, "{not_before}");

    for node in 0..3 {
        for (query, expected) in [
            ("sum(rate(gone[5m])) + m", "metric \"gone\" of workspace default has no new samples since"),
            ("{__name__=~\"m|a\\\\.b\"}", "metric \"a.b\""),
            ("{__name__=~\"go.+\"}", "metric \"gone\""),
            ("short[5d]", "be kept for only 3d"),
            ("short offset 5d", "be kept for only 3d"),
        ] {
            let found = warnings(&caller, node, query).await;
            assert!(found.contains(expected), "{query}: {found}");
        }
        for query in ["own", "own[5d]", "short[3d]", "m[5d]", "{__name__=~\"go.+\", __name__!=\"gone\"}", "{job=\"j\"}"] {
            assert_eq!(warnings(&caller, node, query).await, "", "{query}");
        }
    }

    let (mut widened, mut widened_days) = (marked, marked_days);
    (widened["regex"], widened_days["selector"]) = (json!(".+"), json!("{__name__=~\"short|m\"}"));
    assert_eq!(put(&caller, "ingest-rules", &json!([widened]), None).await.0, StatusCode::BAD_REQUEST);
    assert_eq!(put(&caller, "retention-rules", &json!({"rules": [widened_days]}), None).await.0, StatusCode::BAD_REQUEST);
    let (_, replaced) = put(&caller, "ingest-rules", &json!([own]), None).await;
    assert!(replaced["warnings"][0].as_str().unwrap().contains("undone for 2 metric"), "{replaced}");
    assert_eq!(warnings(&caller, 1, "gone").await, "");
}

fn printed(url: &str, args: &[&str]) -> String {
    ctl_text(url, args).unwrap()
}

#[tokio::test]
async fn a_plan_is_checked_again_applied_once_and_undone() {
    let dir = tempfile::tempdir().unwrap();
    let up = start(1, &dir, &[]);
    let (url, caller, odd) = (&up.urls()[0], Caller::new(&up), "größe \"a.b|c\"");
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let write = async |pod: &str| {
        let all = ["idle", odd, "panel", "kept"].map(|name| series(&[("__name__", name), ("pod", pod)], &[(now_ms(), 1.0)]));
        caller.store(0, all.into()).await;
    };
    write("a").await;
    let own = json!([{"regex": "noise", "action": "labeldrop"}]);
    put(&caller, "ingest-rules", &json!({"write_relabel_configs": own, "ha_failover_timeout": "2m"}), None).await;
    ctl(url, &["retention", "default", "--keep", "9d", "{job=\"debug\"}"]).unwrap();
    let before = (get(&caller, 0, "ingest-rules").await.1, get(&caller, 0, "retention-rules").await.1);
    let dashboard = |name: &str, expr: &str| file(name, &json!({"panels": [{"targets": [{"expr": expr}]}]}).to_string());
    ctl(url, &["cost", "dashboards", &dashboard("main.json", "panel"), &dashboard("wide.json", "{job=\"j\"}")]).unwrap();
    assert_eq!(ctl(url, &["cost", "dashboards"]).unwrap()[1]["name"], "wide");
    assert!(printed(url, &["cost", "keep", "--add", "kep."]).ends_with("kep.\n"));
    let text = eventually("a recommendation", || Some(printed(url, &["cost", "plan"])).filter(|text| text.contains("idle")));
    let table = printed(url, &["cost", "--state", "unused"]);
    assert!(table.contains(odd) && !table.contains("panel"), "{table}");
    let filtered = caller.get(0, "/workspaces/default/cost", &[("match", "panel")]).await.1;
    assert!(filtered["data"]["recommendations"].to_string().contains("idle"), "a filter hides no recommendation: {filtered}");

    let apply = |plan: &str| ctl(url, &["cost", "apply", plan, "--acknowledge"]);
    let plan = file("plan.yml", &text);
    assert!(ctl(url, &["cost", "apply", &plan]).unwrap_err().contains("--acknowledge"));
    assert!(ctl(url, &["cost", "apply", &plan, "-w", "system"]).unwrap_err().contains("the plan is for workspace \"default\""));
    ctl(url, &["cost", "dashboards", &dashboard("late.json", "idle")]).unwrap();
    assert!(apply(&plan).unwrap_err().contains("\"idle\": it is read by: dashboard late"));
    ctl(url, &["cost", "dashboards", "--delete", "late"]).unwrap();
    assert_eq!(put(&caller, "pages/late", &json!({"panels": [{"expr": ["idle"]}]}), None).await.0, StatusCode::OK);
    assert!(apply(&plan).unwrap_err().contains("\"idle\": it is read by: page late"));
    assert_eq!(put(&caller, "pages/late", &json!({"panels": [{"expr": ["panel"]}]}), None).await.0, StatusCode::OK);
    assert_eq!(ctl(url, &["cost", "apply", &plan, "--acknowledge", "--dry-run"]).unwrap()["predictedSeries"], 2);
    assert_eq!((get(&caller, 0, "ingest-rules").await.1, get(&caller, 0, "retention-rules").await.1), before);

    let mut edited = ctl(url, &["cost", "plan"]).unwrap();
    (edited["drop"], edited["retention"]) = (json!([{"metrics": [odd]}]), json!([{"metrics": ["idle"], "days": 2}]));
    edited["record"] = json!([{"record": "all:panel{}", "expr": "sum(panel)"}]);
    let error = apply(&file("broken.json", &edited.to_string())).unwrap_err();
    assert!(error.contains("only partly done") && error.contains("Already changed: the retention rules"), "{error}");
    edited["record"][0]["record"] = json!("all:panel:sum");
    let edited = file("edited.json", &edited.to_string());
    let applied = apply(&edited).unwrap();
    assert_eq!([&applied["drop"], &applied["retention"], &applied["record"]], [&json!([odd]), &json!([]), &json!(["all:panel:sum"])]);
    assert!(printed(url, &["cost", "apply", &edited]).starts_with("nothing to change"));
    let ingest = get(&caller, 0, "ingest-rules").await.0;
    assert_eq!([&ingest["write_relabel_configs"][0], &ingest["ha_failover_timeout"]], [&own[0], &json!("2m")]);
    let status = ctl(url, &["cost", "status"]).unwrap();
    assert_eq!([&status["drop"][0]["predictedSeries"], &status["drop"][0]["achievedSeries"], &status["retention"][0]["days"]], [1, 0, 2]);
    assert!(printed(url, &["cost", "status"]).contains("pending until"));
    assert_eq!([&status["drop"][0]["affectedReaders"], &status["retention"][0]["affectedReaders"]], [&json!([]), &json!([])]);
    warnings(&caller, 0, "idle[5d]").await;
    assert_eq!(ctl(url, &["cost", "status"]).unwrap()["retention"][0]["affectedReaders"], json!(["query"]));

    let stored = async |pod: &str| caller.result(0, &format!("count({{pod=\"{pod}\"}})"), now_ms() + 1000).await[0]["value"][1].take();
    write("b").await;
    assert_eq!(stored("b").await, "3");
    assert!(ctl(url, &["cost", "undo", odd, "typo"]).unwrap_err().contains("\"typo\""));
    assert_eq!(ctl(url, &["cost", "undo", odd]).unwrap()["drop"], json!([odd]));
    write("c").await;
    assert_eq!(stored("c").await, "4");
    assert_eq!(ctl(url, &["cost", "undo", "--all"]).unwrap()["retention"], json!(["idle"]));
    assert_eq!((get(&caller, 0, "ingest-rules").await.1, get(&caller, 0, "retention-rules").await.1), before);
    assert_eq!(printed(url, &["cost", "status"]), "no plan is applied\n");
}

#[tokio::test]
async fn a_plan_deletes_only_what_no_reader_has_asked_for_during_its_delay() {
    let dir = tempfile::tempdir().unwrap();
    let clock = ShiftedClock::new(dir.path());
    let mut up = Up::start_with_env(1, &dir, &[&SHORT_OBSERVATION[..], &["--limits.late-window=10d"]].concat(), &clock.env);
    up.wait_ready();
    let (url, caller, old_ms) = (&up.urls()[0], Caller::new(&up), now_ms() - 9 * DAY_MS);
    let names = ["idle", "kept", "panel", "queried", "recorded"];
    caller.store(0, names.map(|name| series(&[("__name__", name), ("job", "j")], &[(old_ms, 1.0)])).into()).await;
    let planned: Value = names.iter().map(|name| (*name, json!({}))).collect();
    let rule = json!({"selector": format!("{{__name__=~\"{}\"}}", names.join("|")), "days": 3, "costPlan": planned});
    assert_eq!(put(&caller, "retention-rules", &json!({"rules": [rule]}), None).await.0, StatusCode::OK);

    ctl(url, &["cost", "keep", "--add", "kept"]).unwrap();
    let group = json!({"groups": [{"name": "r", "rules": [{"record": "r", "expr": "sum(rate(recorded[30d])) + idle"}]}]});
    for (path, body) in [("cost/dashboards/d", json!({"panels": [{"targets": [{"expr": "panel"}]}]})), ("config/v1/rules/cost-plan", group)]
    {
        assert!(put(&caller, path, &body, None).await.0.is_success());
    }
    // The new time is provisional, so nothing is deleted before it is confirmed.
    up.kill_and(1, || clock.set(DAY_MS + 2 * HOUR_MS));
    up.wait_back(1..=1);
    let caller = Caller::new(&up);
    caller.result(0, "queried", old_ms).await;
    assert_eq!(eventually("a status", || ctl(url, &["cost", "status"]).ok())["isDeletionPaused"], true);
    eventually("the time is confirmed", || ctl(url, &["confirm-time"]).ok().filter(|confirmed| confirmed["jumpMs"] != 0));
    eventually("the rule is carried out", || ctl(url, &["retention", "default"]).ok()?["rules"][0]["deletedBefore"].as_str().map(drop));

    let left = caller.result(0, "{job=\"j\"}", old_ms).await;
    let mut left: Vec<_> = (0..names.len()).filter_map(|at| left[at]["metric"]["__name__"].as_str()).collect();
    left.sort_unstable();
    assert_eq!(left, names[1..]);
    let status = printed(url, &["cost", "status"]);
    assert!(["keep kept", "dashboard d", "query", "rule cost-plan/r/r"].iter().all(|reader| status.contains(reader)), "{status}");
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE, FLOTILLA_CLIENTS"]
fn the_plan_for_a_node_exporter_saves_the_predicted_series_and_changes_no_panel_or_rule() {
    let (dirs, port) = ([(); 2].map(|()| tempfile::tempdir().unwrap()), free_ports(1));
    let config = dirs[0].path().join("prometheus.yml");
    let job = format!("{{job_name: node, static_configs: [{{targets: ['127.0.0.1:{port}'], labels: {{cluster: c}}}}]}}");
    std::fs::write(&config, format!("global: {{scrape_interval: 2s}}\nscrape_configs: [{job}]")).unwrap();
    let flag = format!("--scrape.config-file={}", config.display());
    let [planned, control] = dirs.each_ref().map(|dir| start(1, dir, &[&flag, "--web.enable-admin-api"]));
    let (port, control_url) = (port.to_string(), control.urls().remove(0));
    run_script("cost_plan.py", &planned, &[("PORT", &port), ("CONTROL", &control_url), ("FLOTILLA", FLOTILLA)]);
}

#[test]
fn a_node_that_does_not_answer_fails_the_command_early() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let started = std::time::Instant::now();
    assert!(ctl(&format!("http://{}", silent.local_addr().unwrap()), &["cost"]).is_err());
    assert!(started.elapsed() < std::time::Duration::from_secs(30));
}
