//! The procedure that returns to Prometheus.

use super::real_prometheus;
use crate::support::scrape::{json_of, write};
use crate::support::{Caller, HOUR_MS, Node, eventually, flotilla, free_ports, metric_at, now_ms, run, series};
use std::ops::Range;

/// Writes a sample for each minute, counted back from `end_ms`.
async fn write_minutes(node: &Node, end_ms: i64, minutes: Range<i64>) {
    let samples: Vec<_> = minutes.rev().map(|minute| (end_ms - minute * 60_000, minute as f64)).collect();
    Caller::unpooled(&node.url).store(0, vec![series(&[("__name__", "kept")], &samples)]).await;
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn prometheus_has_every_sample_after_the_way_back_and_after_its_next_restart() {
    for first_minute in [50, 330] {
        let dir = tempfile::tempdir().unwrap();
        let port = free_ports(3);
        write(&dir, "prometheus.yml", "");
        let flags = ["--web.enable-remote-write-receiver"];
        let end_ms = now_ms() - 1000;
        let kept =
            |port| json_of(port, "/api/v1/query?query=kept[1d]")["data"]["result"][0]["values"].as_array().map_or(0, Vec::len) as i64;
        let mut prometheus = real_prometheus(&dir, port + 2, &flags);
        write_minutes(&prometheus, end_ms, 20..first_minute).await;
        if first_minute * 60_000 > 5 * HOUR_MS {
            eventually("Prometheus has a block", || metric_at(port + 2, "prometheus_tsdb_blocks_loaded").filter(|blocks| *blocks > 0));
        }
        prometheus.stop();

        let mut node = Node::prometheus(dir.path(), port, &flags);
        eventually("the samples are imported", || (kept(port) == first_minute - 20).then_some(()));
        write_minutes(&node, end_ms, 1..20).await;
        let export =
            |flags: &[&str]| run(flotilla().current_dir(&dir).args(["tool", "export", "--url", &node.url, "--output=data"]).args(flags));
        let start = format!("--start={}", end_ms / 1000 - 1170);
        let start = [start.as_str()];
        // The first directory gets only the new samples, so its log must survive.
        export(if first_minute == 50 { &start } else { &[] }).unwrap();
        node.stop();

        for newest in [1, 0] {
            let mut prometheus = real_prometheus(&dir, port + 2, &flags);
            assert_eq!(kept(port + 2), first_minute - newest);
            write_minutes(&prometheus, end_ms, 0..1).await;
            prometheus.stop();
        }
    }
}
