//! The metrics by which a Prometheus is monitored, beside those of a real one.

use super::status;
use crate::support::scrape::{Peer, write};
use crate::support::{Node, Server, eventually, free_ports, get, http, now_ms, peers, sum_of};
use axum::{Router, routing};
use std::process::Command;

/// Their sums are equal in both servers.
const EQUAL: &str = "ready engine_queries_concurrent_max notifications_alertmanagers_discovered notifications_queue_capacity \
    rule_group_interval_seconds target_scrape_pool_targets \
    tsdb_retention_limit_bytes tsdb_retention_limit_seconds";
const POSITIVE: &str = "rule_group_last_duration_seconds rule_group_last_evaluation_samples \
    rule_group_last_evaluation_timestamp_seconds sd_discovered_targets \
    target_sync_failed_total target_scrape_pool_exceeded_target_limit_total \
    target_scrape_pool_exceeded_label_limits_total target_scrapes_exceeded_body_size_limit_total \
    target_scrapes_exceeded_sample_limit_total tsdb_head_samples_appended_total tsdb_head_max_time_seconds \
    tsdb_lowest_timestamp_seconds tsdb_wal_storage_size_bytes tsdb_head_series target_scrapes_sample_duplicate_timestamp_total";
const ZERO: &str = "notifications_queue_length tsdb_compactions_failed_total tsdb_checkpoint_creations_failed_total \
    tsdb_size_retentions_total target_scrapes_exceeded_native_histogram_bucket_limit_total \
    target_scrapes_sample_out_of_bounds_total";

fn sum(port: u16, name: &str) -> Option<f64> {
    let (_, text) = get(port, "/metrics")?;
    let name = format!("prometheus_{name}");
    text.contains(&format!("# TYPE {name} ")).then(|| sum_of(&text, &name, &[]))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn the_metrics_of_prometheus_have_its_values() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(3);
    let peer = Peer::start().port;
    let target = format!("static_configs: [targets: ['127.0.0.1:{peer}']]");
    let time_ms = now_ms();
    let repeating =
        http::serve(Router::new().route("/metrics", routing::get(move || async move { format!("m {} {time_ms}\n", now_ms()) }))).await;
    let repeating = repeating.trim_start_matches("http://");
    let configuration = format!(
        "
global: {{scrape_interval: 2s, evaluation_interval: 2s}}
rule_files: [rules.yml]
alerting: {{alertmanagers: [static_configs: [targets: ['{repeating}']]]}}
scrape_configs:
- {{job_name: good, {target}}}
- {{job_name: repeating, static_configs: [targets: ['{repeating}']]}}
- {{job_name: labels, label_limit: 1, {target}}}
- {{job_name: body, body_size_limit: 2B, {target}}}
- {{job_name: invalid, relabel_configs: [{{target_label: __scrape_interval__, replacement: never}}], {target}}}
- {{job_name: samples, sample_limit: 1, static_configs: [targets: ['127.0.0.1:{port}']]}}
- {{job_name: targets, target_limit: 1, static_configs: [targets: ['127.0.0.1:{peer}', '127.0.0.1:{port}']]}}
- {{job_name: discovery, http_sd_configs: [{{url: 'http://127.0.0.1:{peer}', refresh_interval: 1s}}]}}
"
    );
    write(&dir, "prometheus.yml", &configuration);
    write(&dir, "rules.yml", "groups: [{name: g, rules: [{record: copy, expr: up}, {alert: A, expr: vector(1)}]}]");
    let lock = std::fs::File::create(dir.path().join("lock")).unwrap();
    lock.lock().unwrap();
    write(&dir, "thanos.shipper.json", "{}");
    let flags = [
        "--config.file=prometheus.yml",
        "--storage.tsdb.retention.size=1GB",
        "--storage.tsdb.retention.time=9d",
        "--query.max-concurrency=7",
    ];
    let node = Node::prometheus(dir.path(), port, &[&flags[..], &["--storage.tsdb.path=.", "--alertmanager.label-metrics"]].concat());
    let mut command = Command::new(peers::program("prometheus"));
    command.current_dir(&dir).args(flags).args(["--storage.tsdb.path=data", &format!("--web.listen-address=127.0.0.1:{}", port + 2)]);
    let _prometheus = Server::spawn(&mut command);
    let both = |name| Some([sum(port, name)?, sum(port + 2, name)?]);
    for name in POSITIVE.split_whitespace() {
        eventually(name, || both(name).filter(|sums| sums.iter().all(|sum| *sum > 0.0)));
    }
    for name in EQUAL.split_whitespace() {
        eventually(name, || both(name).filter(|[own, theirs]| own == theirs && *own > 0.0));
    }
    eventually("each failed refresh counts", || both("sd_refresh_failures_total").filter(|sums| sums.iter().all(|sum| *sum > 2.0)));
    for port in [port, port + 2] {
        let label = format!("alertmanager=\"http://{repeating}/api/v2/alerts\"");
        let errors = || sum_of(&get(port, "/metrics").unwrap().1, "prometheus_notifications_errors_total", &[&label]);
        eventually("the errors name their Alertmanager", || (errors() > 0.0).then_some(()));
    }
    for name in ZERO.split_whitespace() {
        assert_eq!(both(name), Some([0.0; 2]), "{name}");
    }
    assert!(status(&node).contains("a Thanos sidecar uploads") && status(&node).contains("is still running"));
    let failed_syncs = sum(port, "target_sync_failed_total");
    write(&dir, "prometheus.yml", &format!("{configuration}- {{job_name: added, {target}}}\n"));
    eventually("another pool makes the invalid target count again", || {
        (sum(port, "target_sync_failed_total") > failed_syncs).then_some(())
    });
}
