//! Deleted workspaces leave nothing behind. `bench/years.py` measures the same over two years.

use crate::support::{Caller, Up, eventually_async, now_ms, series};
use reqwest::StatusCode;
use serde_json::Value;

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_workspace_leaves_the_metrics_and_the_meta_state() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(1, &dir, &["--self-metrics.interval=0"]);
    up.wait_ready();
    let caller = Caller::new(&up);
    let (client, url) = (&caller.client, &caller.urls[0]);
    let metrics = || async { client.get(format!("{url}/metrics")).send().await.unwrap().text().await.unwrap() };
    let meta_bytes = || async { caller.get(0, "/cluster/shards/0/digest", &[]).await.1["data"]["bytes"].as_u64().unwrap() };
    let created = client.post(format!("{url}/workspaces")).body("{}").send().await.unwrap().text().await.unwrap();
    let id = serde_json::from_str::<Value>(&created).unwrap()["workspaceId"].as_str().expect(&created).to_owned();
    for workspace in ["default", &id] {
        let path = format!("/workspaces/{workspace}/api/v1/write");
        assert_eq!(caller.write(0, &path, vec![series(&[("__name__", "m")], &[(now_ms(), 1.0)])]).await.0, StatusCode::NO_CONTENT);
    }
    assert!(metrics().await.contains(&id));
    let bytes_before = meta_bytes().await;

    assert!(client.delete(format!("{url}/workspaces/{id}")).send().await.unwrap().status().is_success());
    let text = eventually_async("the series are removed", || async { Some(metrics().await).filter(|text| !text.contains(&id)) }).await;
    assert!(text.contains("samples_total{workspace=\"default\"} 1\n"), "{text}");
    assert!(meta_bytes().await < bytes_before);
    let mut types: Vec<&str> = text.lines().filter(|line| line.starts_with("# TYPE")).collect();
    types.sort_unstable();
    assert!(types.windows(2).all(|pair| pair[0] != pair[1]), "a metric occurs twice: {text}");
}
