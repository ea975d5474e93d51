//! Nodes whose settings differ.

use crate::support::{NO_USAGE_TRACKING, TIMEOUT, status, wait_metric};
use serde_json::{Value, json};
use sim::scenario::{self, Node};

/// Waits until a node reports differences in exactly these settings, and returns its status.
async fn wait_differences(node: Node<'_>, settings: &[&str]) -> Value {
    let is_reported = async || {
        let status = status(node).await;
        let found = status["settingDifferences"].as_array().into_iter().flatten().filter_map(|one| one["setting"].as_str());
        found.eq(settings.iter().copied()).then_some(status)
    };
    node.cluster.eventually(&format!("{} reports {settings:?}", node.name()), TIMEOUT, is_reported).await
}

#[test]
fn every_node_names_the_node_and_the_setting_that_differ_until_they_agree() {
    scenario::run(async |cluster| {
        let dir = tempfile::tempdir().unwrap();
        let config_flag = |name: &str, text: &str| {
            std::fs::write(dir.path().join(name), text).unwrap();
            format!("--scrape.config-file={}", dir.path().join(name).display())
        };
        let common = config_flag("a.yml", "global: {}");
        let [one] = cluster.start(&[NO_USAGE_TRACKING, "--storage.retention=1d", &common]).await;
        let two = cluster.add(one, &[]).await;
        let other_file = config_flag("b.yml", "global: {scrape_timeout: 5s}");
        let odd = cluster.add(one, &[&other_file, "--storage.retention=24h", "--query.lookback-delta=1m", "--query.timeout=1m"]).await;

        for node in [one, two, odd] {
            let groups = json!([[one.name(), two.name()], [odd.name()]]);
            let expected = json!({"setting": "scrape.config_file", "agreement": "must", "groups": groups, "changedNodes": 1});
            let is_complete = async || (status(node).await["settingDifferences"][1] == expected).then_some(());
            cluster.eventually("all three nodes are compared", TIMEOUT, is_complete).await;
            let status = wait_differences(node, &["query.lookback_delta", "scrape.config_file"]).await;
            assert!(status["verdict"] == "degraded" && status["problems"].to_string().contains("--scrape.config-file must be"), "{status}");
            assert!(status["notes"].to_string().contains("--query.lookback-delta should be"), "{status}");
        }
        let series =
            format!(r#"flotilla_cluster_setting_differs{{agreement="must",node_name="{}",setting="scrape.config_file"}}"#, odd.name());
        wait_metric(one, &series, |value| value > 0.0).await;

        config_flag("b.yml", "global: {}");
        wait_differences(one, &["query.lookback_delta"]).await;
        cluster.eventually("the cluster is healthy", TIMEOUT, async || (status(one).await["verdict"] == "healthy").then_some(())).await;
        assert_eq!(one.metric(&series).await, None);
        odd.kill();
        wait_differences(one, &[]).await;
    });
}
