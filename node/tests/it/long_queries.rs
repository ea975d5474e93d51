//! Long queries, selectors and relabel patterns, and the order of results, through real nodes.

use crate::support::{Caller, Shared, Up, now_ms, send_once, series, wait_level};
use reqwest::StatusCode;
use serde_json::{Value, json};

/// Writes `m` for the pods a to e, with the values 2, 5, 1, 4 and 3.
async fn fill(caller: &Caller) {
    let pods = [("a", 2.0), ("b", 5.0), ("c", 1.0), ("d", 4.0), ("e", 3.0)];
    let all = pods.map(|(pod, value)| series(&[("__name__", "m"), ("pod", pod)], &[(now_ms() - 10_000, value)]));
    caller.store(0, all.to_vec()).await;
}

async fn start(dir: &tempfile::TempDir, flags: &[&str]) -> (Up, Caller) {
    let up = Up::ready(1, dir, flags);
    let caller = Caller::new(&up);
    fill(&caller).await;
    (up, caller)
}

async fn post(caller: &Caller, node: usize, path: &str, form: (&str, &str)) -> (StatusCode, Value) {
    send_once(caller.client.post(format!("{}/api/v1/{path}", caller.urls[node])).form(&[form])).await.with_json()
}

async fn put_drop_rule(caller: &Caller, regex: &str) -> (StatusCode, Value) {
    let rules = json!([{"source_labels": ["pod"], "regex": regex, "action": "drop"}]);
    send_once(caller.client.put(format!("{}/workspaces/default/ingest-rules", caller.urls[0])).json(&rules)).await.with_json()
}

fn pods((status, body): (StatusCode, Value)) -> String {
    assert_eq!(status, StatusCode::OK, "{}", body["error"]);
    body["data"]["result"].as_array().unwrap().iter().map(|sample| sample["metric"]["pod"].as_str().unwrap()).collect()
}

/// A pattern that matches the pods b and d and `count` others.
fn alternation(count: usize) -> String {
    format!("(b|{}|d)", (0..count).map(|i| format!("checkout-service-7d9f8b6c5-{i:05}-eu-west-internal")).collect::<Vec<_>>().join("|"))
}

#[tokio::test]
async fn long_queries_are_answered_by_every_node_and_results_keep_their_order() {
    let shared = Shared::cluster().await;
    let caller = &shared.caller;
    fill(caller).await;
    let selector = format!(r#"m{{pod=~"{}"}}"#, alternation(5_000));
    let chain = (0..2_000).map(|i| format!(r#"m{{pod="c",job!="{i}"}}"#)).collect::<Vec<_>>().join(" or ");
    for node in 0..3 {
        assert_eq!(pods(post(caller, node, "query", ("query", &selector)).await), "bd");
        assert_eq!(pods(post(caller, node, "query", ("query", &chain)).await), "c");
        let (_, found) = post(caller, node, "series", ("match[]", &selector)).await;
        assert_eq!(found["data"], json!([{"__name__": "m", "pod": "b"}, {"__name__": "m", "pod": "d"}]));
        let ordered = r#"label_replace(sort_desc(m), "a", "b", "", "")"#;
        assert_eq!(pods(post(caller, node, "query", ("query", ordered)).await), "bdeac");
    }
    // The longest request target that the HTTP library accepts has 65,534 bytes.
    let in_url = |bytes: usize| {
        let target = format!("/api/v1/query?query=m{}", "+".repeat(bytes - "/api/v1/query?query=m".len()));
        caller.client.get(format!("{}{target}", caller.urls[0])).header("x-padding", "x".repeat(8 << 10))
    };
    assert_eq!(pods(send_once(in_url(65_500)).await.with_json()), "abcde");
    let (status, refused) = post(caller, 0, "query", ("query", &"{".repeat((512 << 10) + 1))).await;
    let cause = r#"invalid parameter "query": query of 524289 bytes is longer than 524288"#;
    assert_eq!((status, &refused["error"]), (StatusCode::BAD_REQUEST, &json!(cause)));
}

#[tokio::test]
async fn settings_limit_queries_selectors_and_relabel_patterns() {
    let dir = tempfile::tempdir().unwrap();
    let (_up, caller) = start(&dir, &["--query.max-length=100", "--query.max-regex-length=5"]).await;
    assert_eq!(pods(post(&caller, 0, "query", ("query", r#"m{pod=~"a|b|c"}"#)).await), "abc");
    let (long_pattern, long_name) = (r#"m{pod=~"a|b|cd"}"#, "m".repeat(101));
    for ((status, body), cause) in [
        (post(&caller, 0, "query", ("query", long_pattern)).await, "pattern of 6 bytes is longer than 5"),
        (post(&caller, 0, "labels", ("match[]", long_pattern)).await, "pattern of 6 bytes is longer than 5"),
        (put_drop_rule(&caller, "a|b|cd").await, "pattern of 6 bytes is longer than 5"),
        (post(&caller, 0, "format_query", ("query", &long_name)).await, "query of 101 bytes is longer than 100"),
        (post(&caller, 0, "series", ("match[]", &long_name)).await, "query is longer than 100 bytes"),
    ] {
        assert!(status == StatusCode::BAD_REQUEST && body["error"].as_str().unwrap().ends_with(cause), "{status} {body}");
    }
}

#[tokio::test]
async fn long_patterns_are_replicated_in_relabel_rules_and_deletes() {
    let dir = tempfile::tempdir().unwrap();
    let (_up, caller) = start(&dir, &["--web.enable-admin-api=true"]).await;
    wait_level(&caller);
    let (status, body) = put_drop_rule(&caller, &alternation(5_000)).await;
    assert_eq!(status, StatusCode::OK, "{}", body["error"]);
    let more = ["b", "f"].map(|pod| series(&[("__name__", "n"), ("pod", pod)], &[(now_ms() - 10_000, 1.0)]));
    caller.store(0, more.to_vec()).await;
    assert_eq!(pods(post(&caller, 0, "query", ("query", "n")).await), "f");
    let selector = format!(r#"m{{pod=~"{}"}}"#, alternation(1_000));
    assert_eq!(post(&caller, 0, "admin/tsdb/delete_series", ("match[]", &selector)).await.0, StatusCode::NO_CONTENT);
    assert_eq!(pods(post(&caller, 0, "query", ("query", "m")).await), "ace");
}
