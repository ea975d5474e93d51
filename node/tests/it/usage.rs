//! The record of which metrics are read, uploaded dashboards, and the keep list.

use crate::support::{Caller, Shared, Up, compress, ctl, eventually_async, now_ms, send, series, suspend};
use prost::Message;
use proto::remote_read;
use reqwest::{Method, StatusCode};
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tempfile::TempDir;

const STATS: &str = "/api/v1/status/metric_names_stats";

fn start(nodes: u16, dir: &TempDir, flags: &[&str]) -> (Up, Caller) {
    let up = Up::ready(nodes, dir, &[&["--self-metrics.interval=0", "--query.cache-min-time=0s"], flags].concat());
    let caller = Caller::new(&up);
    (up, caller)
}

async fn write(caller: &Caller, workspace: &str, names: &[&str]) {
    let rows = names.iter().map(|name| series(&[("__name__", name), ("job", "j")], &[(now_ms(), 1.0)])).collect();
    assert_eq!(caller.write(0, &format!("/workspaces/{workspace}/api/v1/write"), rows).await.0, StatusCode::NO_CONTENT);
}

/// Returns the statistics of a workspace, once it is observed.
async fn stats(caller: &Caller, workspace: &str, params: &[(&str, &str)]) -> Value {
    eventually_async("the workspace is observed", || async {
        let (status, body) = caller.get(0, &format!("/workspaces/{workspace}{STATS}"), params).await;
        Some(body).filter(|body| status == StatusCode::OK && body["statsCollectedSince"] != 0)
    })
    .await
}

async fn counts(caller: &Caller, workspace: &str, params: &[(&str, &str)]) -> Value {
    let stats = stats(caller, workspace, params).await;
    let count = |record: &Value| (record["metricName"].as_str().unwrap().to_owned(), record["queryRequestsCount"].clone());
    json!(stats["records"].as_array().unwrap().iter().map(count).collect::<BTreeMap<_, _>>())
}

async fn read(caller: &Caller, node: usize, path: &str, params: &[(&str, &str)]) {
    let (status, body) = caller.get(node, path, params).await;
    assert_eq!(status, StatusCode::OK, "{path}: {body}");
}

fn control_groups(caller: &Caller) -> Vec<Value> {
    let shards = ctl(&caller.urls[0], &["shards"]).unwrap_or_default();
    shards.as_array().into_iter().flatten().filter(|shard| shard["workspace"] == "(control)").cloned().collect()
}

#[tokio::test]
async fn every_read_path_counts_also_if_its_answer_is_cached_or_empty() {
    let dir = tempfile::tempdir().unwrap();
    let (_up, caller) = start(1, &dir, &["--enable-feature=promql-experimental-functions"]);
    let other = caller.create_workspace().await;
    write(&caller, "default", &["both", "cached", "exemplars", "federate", "never", "p_1", "remote", "series", "target_info", "values"])
        .await;
    write(&caller, &other, &["both", "cached", "never"]).await;
    assert_eq!(counts(&caller, &other, &[]).await, json!({"both": 0, "cached": 0, "never": 0}));
    assert_eq!(control_groups(&caller), [] as [Value; 0], "a workspace that nobody queries is observed without one");

    let end_s = now_ms() / 60_000 * 60;
    let (start, end) = ((end_s - 600).to_string(), end_s.to_string());
    for _ in 0..3 {
        read(&caller, 0, "/api/v1/query_range", &[("query", "sum(cached) + cached"), ("start", &start), ("end", &end), ("step", "60")])
            .await;
    }
    read(&caller, 0, "/api/v1/query", &[("query", "info(later) or {__name__=~'p_.*'} or count({job='j'})")]).await;
    read(&caller, 0, "/api/v1/query_exemplars", &[("query", "exemplars")]).await;
    read(&caller, 0, "/federate", &[("match[]", "federate")]).await;
    read(&caller, 0, "/api/v1/series", &[("match[]", "series")]).await;
    read(&caller, 0, "/api/v1/label/job/values", &[("match[]", "values")]).await;
    read(&caller, 0, "/api/v1/label/__name__/values", &[]).await;
    read(&caller, 0, "/api/v1/label/__name__/values", &[("match[]", "{__name__=~'.*nev.*'}")]).await;
    let both = format!("/workspaces/default|{other}/api/v1/query");
    read(&caller, 0, &both, &[("query", &format!("both or never{{__workspace__='{other}'}}"))]).await;
    read(&caller, 0, &both, &[("query", &format!("never{{__tenant_id__='{other}'}}"))]).await;
    let matchers = vec![remote_read::LabelMatcher { name: "__name__".to_owned(), value: "remote".to_owned(), ..Default::default() }];
    let query = remote_read::Query { end_timestamp_ms: now_ms(), matchers, ..Default::default() };
    let request = remote_read::ReadRequest { queries: vec![query], ..Default::default() };
    let body = compress(&request.encode_to_vec());
    assert_eq!(caller.client.post(format!("{}/api/v1/read", caller.urls[0])).body(body).send().await.unwrap().status(), StatusCode::OK);
    write(&caller, "default", &["later"]).await;

    let expected = json!({
        "both": 1, "cached": 3, "exemplars": 1, "federate": 1, "later": 1, "never": 0, "p_1": 1, "remote": 1, "series": 1, "target_info": 1,
        "values": 1,
    });
    assert_eq!(counts(&caller, "default", &[]).await, expected);
    assert_eq!(counts(&caller, &other, &[]).await, json!({"both": 1, "cached": 0, "never": 2}));
    assert_eq!(counts(&caller, "default", &[("le", "0")]).await, json!({"never": 0}));
    assert_eq!(counts(&caller, "default", &[("match_pattern", "ch|ev")]).await, json!({"cached": 3, "never": 0}));
    assert_eq!(counts(&caller, "default", &[("limit", "2")]).await, json!({"both": 1, "never": 0}));
    for bad in [("le", "x"), ("limit", "-1"), ("match_pattern", "(")] {
        assert_eq!(caller.get(0, STATS, &[bad]).await.0, StatusCode::BAD_REQUEST, "{bad:?}");
    }

    // A rule counts once, however often it is evaluated, and also for the workspace that it names as its source.
    let group = |more: &str| format!("groups: [{{name: g, interval: 1s, {more} rules: [{{record: out, expr: cached}}]}}]");
    for (namespace, file) in [("own", group("")), ("foreign", group(&format!("source_tenants: [{other}],")))] {
        assert_eq!(caller.send(Method::PUT, &format!("/config/v1/rules/{namespace}"), &file).await.status, 202);
    }
    let evaluated =
        || async { Some(counts(&caller, "default", &[("match_pattern", "^(out|cached)$")]).await).filter(|counts| counts["out"] == 0) };
    assert_eq!(eventually_async("the rule was evaluated", evaluated).await["cached"], 4);
    assert_eq!(counts(&caller, &other, &[]).await["cached"], 1);
}

#[tokio::test]
#[ignore = "slow"]
async fn c17_facts_outlast_a_change_of_the_leader_a_lost_quorum_and_a_stop() {
    let dir = tempfile::tempdir().unwrap();
    let (mut up, caller) = start(3, &dir, &["--cluster.initial-shards=1"]);
    write(&caller, "default", &["first", "second", "third"]).await;
    let since = stats(&caller, "default", &[]).await["statsCollectedSince"].clone();
    read(&caller, 1, "/api/v1/query", &[("query", "first")]).await;
    let leader =
        eventually_async("the node sends its fact unasked", || async { control_groups(&caller).first()?["leader"].as_u64() }).await;
    assert_eq!(counts(&caller, "default", &[]).await["first"], 1);

    let leader = u16::try_from(leader).unwrap();
    let (survivor, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let paused = [leader, third].map(|node| up.node_pid(node));
    paused.iter().for_each(|pid| suspend(*pid));
    caller.get(usize::from(survivor - 1), "/api/v1/query", &[("query", "second"), ("timeout", "1s")]).await;
    // Long enough for one request to the control group to fail.
    tokio::time::sleep(std::time::Duration::from_secs(21)).await;
    kill_process(paused[1], Signal::CONT).unwrap();
    up.kill(leader..=leader);
    assert_eq!(counts(&caller, "default", &[]).await, json!({"first": 1, "second": 1, "third": 0}));

    read(&caller, 2, "/api/v1/query", &[("query", "third")]).await;
    up.stop();
    let (_up, caller) = start(3, &dir, &[]);
    let after = stats(&caller, "default", &[("match_pattern", "third")]).await;
    let is_sent = after["records"][0]["queryRequestsCount"] == 1;
    assert!(is_sent || after["statsCollectedSince"].as_i64() > since.as_i64(), "an unsent fact restarts the observation: {after}");
}

#[tokio::test]
async fn nothing_is_observed_while_a_node_is_unreachable() {
    let dir = tempfile::tempdir().unwrap();
    let (up, caller) = start(3, &dir, &[]);
    let since = stats(&caller, "default", &[]).await["statsCollectedSince"].clone();
    suspend(up.node_pid(3));
    let answer = caller.send(Method::GET, STATS, "").await.json();
    kill_process(up.node_pid(3), Signal::CONT).unwrap();
    assert_eq!(answer["statsCollectedSince"], 0, "{answer}");
    assert_eq!(stats(&caller, "default", &[]).await["statsCollectedSince"], since);
}

#[tokio::test]
async fn a_report_without_a_majority_is_unavailable() {
    let dir = tempfile::tempdir().unwrap();
    let (up, caller) = start(3, &dir, &[]);
    stats(&caller, "default", &[]).await;
    let paused = [2, 3].map(|node| up.node_pid(node));
    paused.iter().for_each(|pid| suspend(*pid));
    let answer =
        caller.client.get(format!("{}/workspaces/default/cost", caller.urls[0])).timeout(std::time::Duration::from_secs(29)).send().await;
    paused.iter().for_each(|pid| kill_process(*pid, Signal::CONT).unwrap());
    let answer = answer.unwrap();
    assert_eq!(answer.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert!(answer.text().await.unwrap().contains("unavailable"));
}

#[tokio::test]
async fn the_observation_outlasts_a_restart_and_begins_again_after_a_loss() {
    let dir = tempfile::tempdir().unwrap();
    let restart = |mut up: Up, flags: &[&str]| {
        up.stop();
        start(1, &dir, flags)
    };
    let since = async |caller: &Caller| {
        let since_s = stats(caller, "default", &[]).await["statsCollectedSince"].as_i64().unwrap();
        eventually_async("a second has passed", || async { (now_ms() / 1000 > since_s).then_some(since_s) }).await
    };
    let (up, caller) = start(1, &dir, &[]);
    write(&caller, "default", &["a", "b"]).await;
    read(&caller, 0, "/api/v1/query", &[("query", "a")]).await;
    let first = since(&caller).await;
    read(&caller, 0, "/api/v1/query", &[("query", "b")]).await;
    let (up, caller) = restart(up, &[]);
    assert_eq!((counts(&caller, "default", &[]).await, since(&caller).await), (json!({"a": 1, "b": 1}), first));

    let (up, caller) = restart(up, &["--query.usage-tracking=false"]);
    let off = caller.send(Method::GET, STATS, "").await.json();
    assert_eq!((&off["statsCollectedSince"], &off["records"]), (&json!(0), &json!([])));
    let (mut up, caller) = restart(up, &[]);
    let second = since(&caller).await;
    assert!(second > first);

    let file = up.data.join("node-1/USAGE_UNSENT");
    let is_listed = || std::fs::read_to_string(&file).is_ok_and(|text| text.contains("default"));
    let names = std::sync::atomic::AtomicU32::new(0);
    eventually_async("the node is paused with an unsent fact", || async {
        kill_process(up.node_pid(1), Signal::CONT).unwrap();
        read(&caller, 0, "/api/v1/query", &[("query", &format!("c{}", names.fetch_add(1, std::sync::atomic::Ordering::Relaxed)))]).await;
        suspend(up.node_pid(1));
        is_listed().then_some(())
    })
    .await;
    up.kill_and(1, || ());
    up.wait_back(1..=1);
    let caller = Caller::new(&up);
    let third = since(&caller).await;
    assert!(third > second);
    eventually_async("the list is emptied", || async { (!is_listed()).then_some(()) }).await;

    let flood: Vec<_> = (0..300).map(|number| ("match[]", format!("m{number}_{}", "x".repeat(4000)))).collect();
    let response = caller.client.post(format!("{}/api/v1/series", caller.urls[0])).form(&flood).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    assert!(since(&caller).await > third);
}

#[tokio::test]
async fn dashboards_and_the_keep_list_are_stored_and_validated() {
    let shared = Shared::node().await;
    let caller = &shared.caller;
    let (list, one, keep) = (&shared.path("cost/dashboards"), &shared.path("cost/dashboards/a%20b"), &shared.path("cost/keep"));
    assert_eq!(caller.send(Method::GET, list, "").await.json()["data"], json!([]));
    let dashboard = json!({"dashboard": {"panels": [{"targets": [{"expr": "rate(x[$__rate_interval])"}, {"expr": "y +"}]}]}});
    let stored = caller.send(Method::PUT, one, &dashboard.to_string()).await.data();
    assert_eq!(json!([stored["selectors"], stored["unparsed"][0]["name"], stored["unparsed"][0]["expression"]]), json!([2, "a b", "y +"]));
    for body in ["", "{", "{}", "[1]"] {
        assert_eq!(caller.send(Method::PUT, one, body).await.status, 400, "{body}");
    }
    let listed = caller.send(Method::GET, list, "").await.data();
    assert_eq!(json!([listed[0]["name"], listed[0]["selectors"], listed[0]["modifiedMs"].is_i64()]), json!(["a b", 2, true]));
    for status in [200, 404] {
        assert_eq!(caller.send(Method::DELETE, one, "").await.status, status);
    }

    let default = caller.send(Method::GET, keep, "").await;
    let tag = default.etag();
    assert_eq!(default.data(), json!({"patterns": ["up", "ALERTS.*", "target_info"]}));
    let changed = send(caller.request(0, Method::PUT, keep).header("if-match", &tag).body(r#"{"patterns": ["a.*"]}"#)).await.expect(200);
    send(caller.request(0, Method::PUT, keep).header("if-match", &tag).body(r#"{"patterns": []}"#)).await.expect(412);
    for body in [r#"{"patterns": ["("]}"#, r#"{"patterns": [""]}"#, r#"{"pattern": []}"#, "{}"] {
        assert_eq!(caller.send(Method::PUT, keep, body).await.status, 400, "{body}");
    }
    let kept = caller.send(Method::GET, keep, "").await.expect(200);
    assert_eq!((kept.etag(), kept.json()), (changed.etag(), json!({"status": "success", "data": {"patterns": ["a.*"]}})));
    assert_eq!(caller.send(Method::GET, "/workspaces/absent/cost/keep", "").await.status, 404);
}
