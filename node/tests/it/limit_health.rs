//! The health of a workspace at its limits, and at those of the memory.

use crate::support::scrape::json_of;
use crate::support::{Caller, Node, Single, ctl, eventually, eventually_async, free_ports, now_ms, series};
use std::ops::Range;

#[tokio::test]
async fn a_workspace_is_degraded_while_a_limit_refuses_its_samples_and_no_other_is() {
    let node = Single::start(&[]);
    let caller = Caller::unpooled(&node.url);
    let health = |id: &str| json_of(node.port, &format!("/workspaces/{id}/api/v1/status/health"))["data"].take();
    for (limit, kind) in [("max_series", "series_limited"), ("ingestion_rate", "rate_limited")] {
        let id = caller.create_workspace().await;
        ctl(&node.url, &["limits", &id, "--set", &format!("{limit}=1")]).unwrap();
        let is_refused = async || {
            let new = (0..200).map(|n| series(&[("__name__", "m"), ("n", &format!("{n} {}", now_ms()))], &[(now_ms(), 1.0)]));
            let (status, _) = caller.write_once(0, &format!("/workspaces/{id}/api/v1/write"), new.collect()).await;
            status.is_client_error().then_some(())
        };
        eventually_async("the limit applies", is_refused).await;
        let found = eventually("the health names the limit", || Some(health(&id)).filter(|found| found["problems"][0]["kind"] == kind));
        assert_eq!([&found["verdict"], &health("default")["verdict"]], ["degraded", "healthy"]);
        let status =
            eventually("the cluster is healthy", || ctl(&node.url, &["status"]).ok().filter(|status| status["verdict"] == "healthy"));
        assert!(status["notes"].to_string().contains(&id), "{status}");
        ctl(&node.url, &["limits", &id, "--set", &format!("{limit}=100000")]).unwrap();
        eventually("a higher limit ends the problem", || (health(&id)["verdict"] == "healthy").then_some(()));
    }
}

/// Writes series of about 4 KiB each, and returns the status and the body of the response.
async fn write_large(caller: &Caller, workspace: &str, numbers: Range<u32>) -> (u16, String) {
    let large = |n: u32| {
        let value = format!("{n:02000}");
        series(&[("__name__", "m"), ("a", &value), ("b", &value)], &[(now_ms(), 1.0)])
    };
    let (status, body) = caller.write(0, &format!("/workspaces/{workspace}/api/v1/write"), numbers.map(large).collect()).await;
    (status.as_u16(), body)
}

#[tokio::test]
async fn with_less_memory_than_its_series_take_a_node_refuses_only_its_largest_workspace() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(2);
    let start = |memory: &str| {
        let mut node = Node::start(dir.path(), port, &["--bootstrap", "--node-name=only", "--log.level=warn", memory]);
        eventually("the node is ready", || node.is_ready().then_some(()));
        node
    };
    let mut node = start("--storage.memory=256MiB");
    let caller = Caller::unpooled(&node.url);
    let small = caller.create_workspace().await;
    assert_eq!(write_large(&caller, &small, 0..100).await.0, 204);
    for first in (0..9000).step_by(500) {
        assert_eq!(write_large(&caller, "default", first..first + 500).await.0, 204);
    }
    node.stop();

    let node = start("--storage.memory=64MiB");
    let (status, error) = write_large(&caller, "default", 9000..9010).await;
    assert!(status == 400 && error.contains("among the largest"), "{status} {error}");
    assert_eq!(write_large(&caller, "default", 0..100).await.0, 204);
    for workspace in [small.as_str(), "system"] {
        let (status, error) = write_large(&caller, workspace, 100..200).await;
        assert_eq!(status, 204, "{workspace}: {error}");
    }
    let refusal = || {
        let mut status = ctl(&node.url, &["status"]).ok()?;
        status["problems"].as_array_mut()?.iter_mut().find(|problem| problem["kind"] == "series_refused").map(serde_json::Value::take)
    };
    let problem = eventually("the status names the refusal", refusal);
    assert_eq!(problem["workspaces"], serde_json::json!(["default"]));
}
