//! The settings that decide which samples a workspace accepts: its windows and its HA failover timeout.

use crate::support::{Caller, HOUR_MS, Shared, Up, ctl, now_ms, series};
use reqwest::StatusCode;
use serde_json::json;
use std::time::Duration;

/// Writes one sample each of enough new series to reach every shard.
async fn write_aged(caller: &Caller, node: usize, workspace: &str, age_ms: i64) -> (StatusCode, String) {
    let now = now_ms();
    let batch = (0..20).map(|i| series(&[("__name__", "old"), ("i", &format!("{now}-{i}"))], &[(now - age_ms, 1.0)])).collect();
    caller.write(node, &format!("/workspaces/{workspace}/api/v1/remote_write"), batch).await
}

#[tokio::test]
async fn c6_the_windows_of_a_new_workspace_hold_from_its_first_answer() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--limits.out-of-order-window=1d"]);
    let caller = Caller::new(&up);
    assert_eq!(write_aged(&caller, 0, "default", 20 * HOUR_MS).await, (StatusCode::NO_CONTENT, String::new()));
    for _ in 0..3 {
        let workspace = caller.create_workspace().await;
        assert_eq!(write_aged(&caller, 0, &workspace, 20 * HOUR_MS).await, (StatusCode::NO_CONTENT, String::new()));
        assert_eq!(write_aged(&caller, 0, &workspace, 25 * HOUR_MS).await.0, StatusCode::BAD_REQUEST);
    }
}

#[tokio::test]
async fn c6_a_changed_window_holds_on_every_node_once_the_change_is_acknowledged() {
    let shared = Shared::cluster().await;
    let caller = &shared.caller;
    let workspace = shared.id.clone();
    let url = |node: usize| format!("{}/workspaces/{workspace}/configuration", caller.urls[node]);
    for (node, field, hours) in [(0, "lateWindowInSeconds", 6), (1, "outOfOrderTimeWindowInSeconds", 12), (2, "lateWindowInSeconds", 48)] {
        let answer = caller.client.patch(url(node)).json(&json!({field: hours * 3600})).send().await.unwrap();
        assert_eq!(answer.status(), StatusCode::ACCEPTED);
        let other = (node + 1) % 3;
        assert_eq!(write_aged(caller, other, &workspace, (hours - 1) * HOUR_MS).await, (StatusCode::NO_CONTENT, String::new()));
        assert_eq!(write_aged(caller, other, &workspace, (hours + 1) * HOUR_MS).await.0, StatusCode::BAD_REQUEST);
        assert!(write_aged(caller, other, &workspace, (hours + 1) * HOUR_MS).await.1.contains("too old sample"));
    }
    let windows = |flags: &[&str]| ctl(&caller.urls[1], &[&["windows", workspace.as_str()], flags].concat());
    assert_eq!(windows(&[]), Ok(json!({"late_window": "2d", "out_of_order_window": "12h"})));
    assert_eq!(windows(&["--late=90m", "--out-of-order=0"]), Ok(json!({"late_window": "1h30m", "out_of_order_window": "0s"})));
    assert_eq!(write_aged(caller, 2, &workspace, HOUR_MS).await.0, StatusCode::NO_CONTENT);
    assert_eq!(write_aged(caller, 2, &workspace, 2 * HOUR_MS).await.0, StatusCode::BAD_REQUEST);
    for (flag, expected) in [("--late=59s", "lateWindowInSeconds: 60 to"), ("--late=10y", "retention"), ("--late=61s5ms", "whole number")] {
        let error = windows(&[flag]).unwrap_err();
        assert!(error.contains(expected), "{flag}: {error}");
    }
    let beyond_new_retention = json!({"retentionPeriodInDays": 1, "lateWindowInSeconds": 86_401});
    assert_eq!(caller.client.patch(url(0)).json(&beyond_new_retention).send().await.unwrap().status(), StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn c10_the_failover_timeout_is_set_beside_the_ingest_rules() {
    let dir = tempfile::tempdir().unwrap();
    let shared = Shared::node().await;
    let caller = &shared.caller;
    let file = dir.path().join("rules.yml");
    let set = |timeout: &str| {
        std::fs::write(&file, format!("ha_failover_timeout: {timeout}\n")).unwrap();
        ctl(&caller.urls[0], &["ingest-rules", &shared.id, "--set", file.to_str().unwrap()])
    };
    let write = async |replica: &str| {
        let sample = series(&[("__name__", "up"), ("__replica__", replica), ("cluster", "eu")], &[(now_ms(), 1.0)]);
        caller.write(0, "/api/v1/write", vec![sample]).await.0
    };
    for (wrong, expected) in [("0s", "between 1s and 1h"), ("2h", "between 1s and 1h"), ("soon", "ha_failover_timeout: ")] {
        let error = set(wrong).unwrap_err();
        assert!(error.contains(expected), "{wrong}: {error}");
    }
    assert_eq!(set("3600s").unwrap()["ha_failover_timeout"], "1h");
    assert_eq!(write("a").await, StatusCode::NO_CONTENT);
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert_eq!(write("b").await, StatusCode::ACCEPTED);
    set("1s").unwrap();
    assert_eq!(write("b").await, StatusCode::NO_CONTENT, "a has been silent for longer than the new timeout");
}
