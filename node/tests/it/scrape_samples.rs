//! Real exporters and generated targets are scraped beside a real Prometheus, and the series are compared.

use crate::support::peers::run_script;
use crate::support::scrape::{flag, write};
use crate::support::{Up, free_ports};

/// Prometheus listens on `port`, and the exporters of `scrape_samples.py` on the three ports after it.
fn config(port: u16) -> String {
    let [node, blackbox, fixed] = [1, 2, 3].map(|offset| format!("static_configs: [{{targets: ['127.0.0.1:{}']}}]", port + offset));
    let (text, native) = ("scrape_protocols: [PrometheusText0.0.4]", "scrape_native_histograms: true, scrape_protocols: [PrometheusProto]");
    let relabel = "[{source_labels: [__name__], regex: '.*_created', action: drop}, {source_labels: [path], target_label: route}]";
    // While it converts histograms, Prometheus 3.5 loses `_created` series. Later versions keep them.
    let without_created = "params: {'name[]': [latency_seconds_bucket, latency_seconds_sum, latency_seconds_count, level, requests_total]}";
    format!(
        "global: {{scrape_interval: 1s, scrape_protocols: [OpenMetricsText1.0.0, PrometheusText0.0.4]}}
scrape_configs:
- {{job_name: node, {node}}}
- {{job_name: node_protobuf, {native}, {node}}}
- {{job_name: blackbox, metrics_path: /probe, params: {{module: [http], target: ['127.0.0.1:{}/metrics']}}, {blackbox}}}
- {{job_name: python, {fixed}}}
- {{job_name: python_text, {text}, honor_labels: true, metric_relabel_configs: {relabel}, {fixed}}}
- {{job_name: python_converted, convert_classic_histograms_to_nhcb: true, {without_created}, {fixed}}}
- {{job_name: python_limited, sample_limit: 2, {fixed}}}
- {{job_name: protobuf, metrics_path: /protobuf, {native}, {fixed}}}
- {{job_name: protobuf_both, metrics_path: /protobuf, always_scrape_classic_histograms: true, {native}, {fixed}}}
- {{job_name: protobuf_coarse, metrics_path: /protobuf, native_histogram_bucket_limit: 3, {native}, {fixed}}}
",
        port + 3
    )
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn real_exporters_give_the_series_that_prometheus_stores() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(4));
    let file = dir.path().join("prometheus.yml");
    std::fs::write(&file, config(port)).unwrap();
    let up = Up::ready(1, &dir, &["--self-metrics.interval=0", &format!("--scrape.config-file={}", file.display())]);
    run_script("scrape_samples.py", &up, &[("PORT", &port.to_string()), ("CONFIG", file.to_str().unwrap())]);
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn mutated_responses_and_certificates_give_the_results_of_prometheus() {
    let dir = tempfile::tempdir().unwrap();
    let file = write(&dir, "prometheus.yml", "{}");
    let up = Up::ready(1, &dir, &["--self-metrics.interval=0", &flag(&file)]);
    run_script("scrape_mutations.py", &up, &[("PORT", &free_ports(1).to_string()), ("CONFIG", file.to_str().unwrap())]);
}
