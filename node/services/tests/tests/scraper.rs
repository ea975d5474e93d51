//! The slots of targets, and the series that end when targets come and go.

#[path = "scraper/fast.rs"]
mod fast;
#[path = "scraper/rate.rs"]
mod rate;
#[path = "scraper/stalls.rs"]
mod stalls;

use fetch::FetchError;
use promql::Value;
use scrape_config::job::Protocol;
use scrape_config::result::Body;
use scraper::status::{Filter, gather};
use service_tests::{TestNode, WORKSPACE, eventually};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const INTERVAL_MS: i64 = 4_000;

/// Starts a node whose targets answer after a second. `/broken` fails, and any other path has the series `steady` and one of its own.
async fn start() -> TestNode {
    let node = TestNode::start(&[]).await;
    node.services.scraper.fetcher().intercept(Arc::new(|url| {
        let path = url.rsplit('/').next().unwrap_or_default().to_owned();
        Box::pin(async move {
            sleep(Duration::from_secs(1)).await;
            let body = Body { bytes: format!("steady 1\nof_{path} 1\n").into(), protocol: Protocol::Text0 };
            if path == "broken" { Err(FetchError::Status { status: 500 }) } else { Ok(body) }
        })
    }));
    node
}

/// Configures one job, with an instance and a path for each target.
fn configure(node: &TestNode, targets: &[(u32, &str)], more: &str) {
    let target =
        |(id, path): &(u32, &str)| format!("  - {{targets: ['127.0.0.1:1'], labels: {{instance: '{id}', __metrics_path__: /{path}}}}}\n");
    let targets: String = targets.iter().map(target).collect();
    node.set_file(&format!("scrape_configs:\n- job_name: test\n  scrape_interval: {INTERVAL_MS}ms\n{more}  static_configs:\n{targets}"));
}

const THREE: [(u32, &str); 3] = [(0, "first"), (1, "first"), (2, "first")];

#[tokio::test(start_paused = true)]
async fn a_removed_target_ends_and_one_with_a_new_url_or_a_broken_twin_goes_on() {
    let node = start().await;
    configure(&node, &THREE, "");
    node.until("of_first", 3).await;
    let since_ms = node.now_ms();
    configure(&node, &[(0, "second"), (1, "broken"), (1, "first"), (1, "third")], "");
    node.until("of_second{instance='0'} or of_third{instance='1'}", 2).await;
    node.until("{instance='2'}", 0).await;
    node.until("of_first", 1).await;

    configure(&node, &[(0, "second"), (1, "first")], "");
    node.until("of_third", 0).await;
    node.until(&format!("timestamp(up) * 1000 >= {}", node.now_ms()), 2).await;
    assert_eq!(node.query("min_over_time(up[10m]) == 0").await, []);
    assert!(node.times("steady{instance='0'}").await.windows(2).all(|pair| pair[1] - pair[0] == INTERVAL_MS));
    let Value::Matrix(stale) = node.evaluate("(last_over_time(steady[4m]) unless steady)[10m:500ms]").await else { panic!() };
    assert!(matches!(&stale[..], [only] if only.labels.get("instance") == Some("2") && only.points[0].0 >= since_ms), "{stale:?}");
}

#[tokio::test(start_paused = true)]
async fn a_job_over_its_target_limit_is_down_and_a_warning_and_an_unsupported_mechanism_stops_no_other() {
    let node = start().await;
    configure(&node, &THREE, "  target_limit: 2\n");
    node.until("up == 0", 3).await;
    assert_eq!(node.query("steady").await, []);
    let mut status = gather(&node.services.scraper, WORKSPACE, &Filter { active: true, ..Filter::default() }).await.unwrap();
    let last = status.pools[0].active[0].last.take().unwrap();
    assert_eq!(last.error.unwrap(), "target_limit exceeded (number of targets: 3, limit: 2)");
    let warning = eventually("a warning", async || scraper::warnings(&node.services.scraper).pop()).await;
    assert!(warning.starts_with("1 scrape job(s) or source(s)"), "{warning}");

    configure(&node, &THREE, "  nomad_sd_configs: [{server: '127.0.0.1:1'}]\n");
    node.until("up == 1", 3).await;
}

#[tokio::test(start_paused = true)]
async fn long_and_many_labels_are_scraped_and_a_series_beyond_the_bounds_is_reported() {
    let node = TestNode::start(&[]).await;
    let many = (0..1000).map(|n| format!("l{n}=\"v\"")).collect::<Vec<_>>().join(",");
    let (long, huge) = ("x".repeat(3000), "x".repeat(40_000));
    let bytes = bytes::Bytes::from(format!("kept{{a=\"{long}\"}} 1\nkept{{{long}=\"a\"}} 1\nkept{{{many}}} 1\nlost{{a=\"{huge}\"}} 1\n"));
    let body = move || Body { bytes: bytes.clone(), protocol: Protocol::Text0 };
    node.services.scraper.fetcher().intercept(Arc::new(move |_| Box::pin(std::future::ready(Ok(body())))));
    configure(&node, &THREE[..1], "");
    node.until("kept", 3).await;
    let write_error = async || {
        let mut status = gather(&node.services.scraper, WORKSPACE, &Filter { active: true, ..Filter::default() }).await.ok()?;
        status.pools[0].active[0].last.take()?.write_error
    };
    let error = eventually("the target has a write error", write_error).await;
    assert!(error.contains("(actual: 40000, limit: 32768) metric: \"lost"), "{error}");
}
