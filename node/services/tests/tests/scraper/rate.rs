//! An ingestion rate that is far below what a workspace scrapes.

use super::*;
use db_client::Metadata;
use meta::MetaCommand;
use std::sync::atomic::{AtomicBool, Ordering};

const RATE: f64 = 100.0;
const LARGE_SERIES: usize = 1000;

#[tokio::test(start_paused = true)]
async fn small_jobs_and_every_up_stay_current_and_the_large_job_is_named_and_loses_nothing() {
    let node = TestNode::start(&[]).await;
    let is_down = Arc::new(AtomicBool::new(false));
    let (flag, large) = (Arc::clone(&is_down), (0..LARGE_SERIES).map(|n| format!("large{{n=\"{n}\"}} 1\n")).collect::<String>());
    node.services.scraper.fetcher().intercept(Arc::new(move |url| {
        let text = if url.ends_with("large") { large.clone() } else { "small 1\n".to_owned() };
        let fails = url.ends_with("large") && flag.load(Ordering::Relaxed);
        let result =
            if fails { Err(FetchError::Status { status: 500 }) } else { Ok(Body { bytes: text.into(), protocol: Protocol::Text0 }) };
        Box::pin(std::future::ready(result))
    }));
    let set_quotas = async |quotas| {
        let command = MetaCommand::SetQuotas { id: WORKSPACE.to_owned(), quotas: serde_json::from_value(quotas).unwrap() };
        node.services.db.propose(command).await.unwrap();
    };
    set_quotas(serde_json::json!({"ingestion_rate": RATE, "ingestion_burst_size": 2000})).await;
    let targets: Vec<String> = (0..5).map(|n| format!("{{targets: ['127.0.0.1:1'], labels: {{instance: '{n}'}}}}")).collect();
    let job =
        |name| format!("- {{job_name: {name}, metrics_path: /{name}, scrape_interval: 5s, static_configs: [{}]}}\n", targets.join(","));
    node.set_file(&format!("scrape_configs:\n{}{}", job("small"), job("large")));
    let began_ms = node.now_ms();
    sleep(Duration::from_secs(30)).await;

    for _ in 0..20 {
        sleep(Duration::from_secs(3)).await;
        assert_eq!(node.query("time() - timestamp(up) < 8").await.len(), 10);
        assert_eq!(node.query("time() - timestamp(small) < 8").await.len(), 5);
    }
    let stored = node.query("sum(count_over_time(large[10m])) + sum(count_over_time(small[10m]))").await[0].1;
    let allowed = RATE * (node.now_ms() - began_ms) as f64 / 1000.0;
    assert!((0.7 * allowed..allowed + 4000.0).contains(&stored), "{stored} of {allowed}");
    let status = gather(&node.services.scraper, WORKSPACE, &Filter::default()).await.unwrap();
    assert_eq!(status.problems.iter().map(|problem| problem.subject.as_str()).collect::<Vec<_>>(), ["large"]);

    is_down.store(true, Ordering::Relaxed);
    sleep(Duration::from_secs(8)).await;
    assert_eq!(node.query("up == 0").await.len(), 5);
    set_quotas(serde_json::json!({})).await;
    let complete = format!(
        "sum by (instance) (count_over_time(large[10m])) == {LARGE_SERIES} * sum by (instance) (sum_over_time(up{{job='large'}}[10m]))"
    );
    node.until(&complete, 5).await;
}
