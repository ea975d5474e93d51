//! The procedure that returns to Prometheus.

use super::{real_prometheus, status, value};
use crate::support::scrape::{Peer, json_of, write};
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
        let late = [series(&[("__name__", "late")], &[(end_ms - 175 * 60_000, 1.0)])];
        Caller::unpooled(&node.url).store(0, late.into()).await;
        eventually("the import has ended", || (!status(&node).contains("being imported")).then_some(()));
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
            assert_eq!(value(port + 2, "count_over_time(late[1d])").is_string(), first_minute != 50);
            write_minutes(&prometheus, end_ms, 0..1).await;
            prometheus.stop();
        }
    }
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn the_way_back_is_refused_while_only_the_log_of_prometheus_has_some_samples() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(3);
    write(&dir, "prometheus.yml", "");
    let mut prometheus = real_prometheus(&dir, port + 2, &["--web.enable-remote-write-receiver"]);
    let too_long = series(&[("__name__", "m"), ("a", &"x".repeat(40_000))], &[(now_ms(), 1.0)]);
    Caller::unpooled(&prometheus.url).store(0, vec![too_long]).await;
    prometheus.stop();
    let node = Node::prometheus(dir.path(), port, &[]);
    eventually("the import has ended", || status(&node).contains("damaged or refused").then_some(()));
    let export = |output: &str| run(flotilla().current_dir(&dir).args(["tool", "export", "--url", &node.url, "--start=1h", output]));
    assert!(export("--output=data").unwrap_err().contains("export into another directory"));
    export("--output=another").unwrap();
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn a_second_swap_continues_the_alerts_of_prometheus_and_not_its_own_and_waits_for_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(3);
    let peer = Peer::start();
    let rules = "[{alert: Ended, expr: 'answer and on() level == 1'}, {alert: Begun, expr: 'answer and on() level == 3'}]";
    write(&dir, "a.rules", &format!("groups: [{{name: g, interval: 1s, rules: {rules}}}]"));
    let alerting = format!("{{alertmanagers: [static_configs: [targets: ['127.0.0.1:{}']]]}}", peer.port);
    write(&dir, "prometheus.yml", &format!("rule_files: [a.rules]\nalerting: {alerting}\n{}", peer.jobs(&["j"])));
    let flags = ["--web.enable-remote-write-receiver"];
    let set_level = async |node: &Node, level: f64| {
        Caller::unpooled(&node.url).store(0, vec![series(&[("__name__", "level")], &[(now_ms(), level)])]).await;
    };
    let await_page = |name: &str| eventually(name, || peer.posted.lock().unwrap().contains(name).then_some(()));

    let mut node = Node::prometheus(dir.path(), port, &flags);
    set_level(&node, 1.0).await;
    await_page("Ended");
    node.stop();
    let mut prometheus = real_prometheus(&dir, port + 2, &flags);
    set_level(&prometheus, 2.0).await;
    eventually("Prometheus has scraped", || value(port + 2, "count_over_time(answer[1h])%3E3").is_string().then_some(()));
    prometheus.stop();

    peer.posted.lock().unwrap().clear();
    let node = Node::prometheus(dir.path(), port, &flags);
    set_level(&node, 3.0).await;
    eventually("the new alert pages without a wait", || {
        let rules = json_of(port, "/api/v1/rules").to_string();
        assert!(!rules.contains("behind"), "{rules}");
        peer.posted.lock().unwrap().contains("Begun").then_some(())
    });
    assert!(!peer.posted.lock().unwrap().contains("Ended"));
}
