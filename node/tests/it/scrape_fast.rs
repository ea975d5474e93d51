//! The fast jobs of tenants: their floor and their share of a node.

use crate::support::scrape::{scraper, write};
use crate::support::{Caller, Up, eventually_async, http, metric, now_ms, wait_level};
use reqwest::Method;
use serde_json::Value;

#[tokio::test]
async fn c16_a_workspace_beyond_its_share_is_slowed_and_named_and_its_neighbor_is_not() {
    let answer = async || ([("content-type", "text/plain; version=0.0.4")], "steady 1\n");
    let address = http::serve(axum::Router::new().fallback(answer)).await.replace("http://", "");
    let dir = tempfile::tempdir().unwrap();
    let sources = write(&dir, "sources.yml", "sources: [{name: lab, networks: [127.0.0.1/32]}]");
    let rate = format!("--scrape.max-fast-rate={}", 120_usize.div_ceil(base::compute::cores()));
    let up = Up::ready(1, &dir, &["--self-metrics.interval=0", &rate, "--scrape.sources-file", sources.to_str().unwrap()]);
    let caller = Caller::new(&up);
    wait_level(&caller);
    let job = |name: &str, interval: &str, targets: usize| {
        let targets: Vec<_> = (0..targets).map(|id| format!("{{targets: ['{address}'], labels: {{instance: '{id}'}}}}")).collect();
        format!("- {{job_name: {name}, scrape_interval: {interval}, static_configs: [{}]}}\n", targets.join(","))
    };
    let modest = caller.create_workspace().await;
    let of_modest = scraper("lab", &format!("scrape_configs:\n{}", job("raised", "10ms", 1)));
    caller.succeed(Method::POST, "/scrapers", of_modest.replace("workspace/default", &format!("workspace/{modest}"))).await;
    caller
        .succeed(
            Method::POST,
            "/scrapers",
            scraper("lab", &format!("scrape_configs:\n{}{}", job("greedy", "100ms", 50), job("calm", "1s", 1))),
        )
        .await;

    let is_slowed =
        async || metric(&caller, 0, r#"flotilla_scrape_slowed_targets{workspace="default"}"#).await.filter(|targets| *targets == 50.0);
    eventually_async("the greedy job is slowed", is_slowed).await;
    let problems = async |workspace: &str| -> Vec<String> {
        let mut targets = caller.data(&format!("/workspaces/{workspace}/api/v1/targets")).await;
        serde_json::from_value::<Vec<Value>>(targets["problems"].take()).unwrap().iter().map(Value::to_string).collect()
    };
    assert!(matches!(&problems("default").await[..], [only] if only.contains("/greedy") && only.contains("only every 500ms")));
    assert!(matches!(&problems(&modest).await[..], [only] if only.contains("/raised") && only.contains("raised to 100ms")));

    let since_ms = now_ms();
    for (workspace, name, interval_ms) in [("default", "greedy", 500), ("default", "calm", 1000), (&modest, "raised", 100)] {
        let path = format!("/workspaces/{workspace}/api/v1/query?query=up%7Bjob=%22{name}%22,instance=%220%22%7D[1m]");
        let shortest_ms = async || {
            let points: Vec<(f64, String)> = serde_json::from_value(caller.data(&path).await["result"][0]["values"].take()).ok()?;
            let times: Vec<i64> = points.iter().map(|(time, _)| (time * 1000.0).round() as i64).filter(|t| *t > since_ms).collect();
            times.windows(2).map(|pair| pair[1] - pair[0]).min().filter(|shortest_ms| times.len() > 2 && *shortest_ms <= interval_ms)
        };
        assert_eq!(eventually_async(name, shortest_ms).await, interval_ms);
    }
}
