//! The start timestamps of OTLP deltas in the cold store and in backups.

use super::ColdNode;
use crate::otlp_deltas::{assert_steady, export, steady};
use crate::support::{HOUR_MS, backup_job, now_ms};
use reqwest::Method;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rates_of_deltas_survive_compaction_cooling_and_a_restore() {
    let backups = tempfile::tempdir().unwrap();
    let site = ColdNode::start(&["--limits.late-window=7d", &format!("--backup.url=file://{}", backups.path().display())]).await;
    let (node, end_ms) = (site.node(), site.first_ms + HOUR_MS);
    assert_eq!(export(&node, "default", &steady(end_ms)).await, json!({}));
    assert_steady(&node, "default", end_ms).await;

    // Samples of a later day close the open chunks, which would otherwise answer from memory.
    assert_eq!(export(&node, "default", &steady(now_ms())).await, json!({}));
    // No day within the late window is cooled.
    node.succeed(Method::PATCH, "/workspaces/default/configuration", r#"{"lateWindowInSeconds":3600}"#).await;
    site.cool("default").await;
    assert_steady(&node, "default", end_ms).await;
    assert_ne!(site.take_reads(), (0, 0), "the samples came from the cold store");

    // With the default windows, a backlog reaches back to the cold days, and thaws none.
    let windows = r#"{"lateWindowInSeconds":10800,"outOfOrderTimeWindowInSeconds":3600}"#;
    node.succeed(Method::PATCH, "/workspaces/default/configuration", windows).await;
    assert_eq!(export(&node, "default", &steady(now_ms() - 5 * HOUR_MS)).await, json!({}));
    let refusal = export(&node, "default", &steady(end_ms + HOUR_MS)).await;
    assert!(refusal["partialSuccess"]["errorMessage"].as_str().unwrap().contains("too old sample"), "{refusal}");

    backup_job(node.url(), "create");
    let restored = backup_job(node.url(), "restore --workspace default --as copy");
    assert_steady(&node, restored["workspaces"][0].as_str().unwrap(), end_ms).await;
}
