//! Scrape configurations, sources files and lists of target groups. Each input is tried as all of them.

use crate::{Target, accepted, texts};
use scrape_config::config::{Author, Config, redact};
use scrape_config::discovery::{Discovery, parse_groups};
use scrape_config::job::Job;
use scrape_config::source::Sources;
use scrape_config::target::{relabel_steps, targets};
use std::hint::black_box;
use std::path::Path;

pub(super) const TARGET: Target = Target { name: "scrape_config", check, seeds, words, heap_bytes_max: 512 << 20 };

fn check(input: &[u8]) -> Option<()> {
    let sources = || accepted(Sources::parse(input, Path::new("/etc"))).map(drop);
    check_config(input).or_else(sources).or_else(|| check_groups(input, true)).or_else(|| check_groups(input, false))
}

fn check_config(input: &[u8]) -> Option<()> {
    let of_tenant = accepted(Config::parse(input, Author::Tenant));
    let Some(mut config) = accepted(Config::parse(input, Author::Operator { directory: Path::new("/etc") })) else {
        assert!(of_tenant.is_none(), "only a tenant may write this");
        return None;
    };
    config.expand_environment(|name| Some(name.repeat(2)));
    config.jobs.iter().for_each(check_job);
    for job in of_tenant.iter().flat_map(|config| &config.jobs) {
        job.check_for_tenant().unwrap();
        check_job(job);
    }
    black_box(redact(input));
    Some(())
}

fn check_job(job: &Job) {
    let mut received: Job = serde_json::from_slice(&serde_json::to_vec(job).unwrap()).unwrap();
    // JSON may change the last bit of a number.
    received.samples.bucket_factor_min = job.samples.bucket_factor_min;
    assert_eq!(&received, job);
    let groups = job.discovery.iter().flat_map(|discovery| if let Discovery::Static(groups) = discovery { &groups[..] } else { &[] });
    for target in targets(job, groups).active.iter().take(3) {
        assert!(target.interval_ms >= job.interval_ms_min && (1..=target.interval_ms).contains(&target.timeout_ms), "{target:?}");
        assert!(target.labels.iter().all(|(name, value)| !name.starts_with("__") && !value.is_empty()), "{target:?}");
        black_box(relabel_steps(job, &target.discovered));
    }
}

fn check_groups(input: &[u8], is_json: bool) -> Option<()> {
    let groups = accepted(parse_groups(input, is_json).inspect_err(|error| drop(black_box(error.without_body()))))?;
    black_box(targets(&Job::default(), &groups));
    Some(())
}

fn seeds() -> Vec<Vec<u8>> {
    texts(&[
        "global: {scrape_interval: 15s, body_size_limit: 1.5MiB, external_labels: {a: '${B}$$c'}}\nscrape_configs:\n- &job\n  job_name: a\n  \
         params: {m: [x, y]}\n  static_configs: [{targets: ['a:1', '[::1]:2'], labels: {b: c}}]\n  relabel_configs:\n  \
         - {source_labels: [__address__], regex: '(.*):.*', target_label: __param_t, replacement: $1}\n  - {action: labelmap, regex: __(.+)__}\n\
         - {<<: *job, job_name: b, basic_auth: {username: u, password: p}}\n",
        "rule_files: [../r/*.yml]\nalerting: {alertmanagers: [{static_configs: [{targets: [a]}]}]}\nscrape_configs:\n- job_name: a\n  \
         oauth2: {client_id: a, token_url: 'http://a.test/', proxy_url: 'http://u:p@b.test'}\n  tls_config: {ca_file: ca, min_version: TLS13}\n  \
         file_sd_configs: [{files: ['*.json']}]\n  http_sd_configs: [{url: 'http://a.test/', http_headers: {a: {secrets: [b]}}}]\n  \
         dns_sd_configs: [{names: [a], type: A, port: 1}]\n  consul_sd_configs: [{token: a}]\n",
        "scrape_configs:\n- job_name: a\n  metric_name_validation_scheme: legacy\n  kubernetes_sd_configs:\n  - role: pod\n    \
         namespaces: {names: [a]}\n    selectors: [{role: node, label: 'a in (b,c),!d', field: a=b}]\n",
        "sources:\n- name: a\n  networks: [10.0.0.0/8, '::1']\n  ports: [80, 9000-9999]\n  kubernetes:\n    scrape_token_file: t\n    \
         token_recipients: [{networks: [10.0.0.1]}]\n    monitors: [{workspace: w, selector: a=b}]\n",
        r#"[{"targets": ["a:1"], "labels": {"__scrape_interval__": "30s", "b": null}}]"#,
        "- targets: [a]\n  labels: {__metrics_path__: 'b c'}\n",
    ])
}

fn words() -> String {
    "scrape_timeout: scrape_protocols: PrometheusProto sample_limit: metric_relabel_configs: action: hashmod modulus: keep drop labeldrop \
    lowercase keepequal separator: $1$1 ${1} authorization: credentials_file: bearer_token_file: password_ref: api_server: kubeconfig_file: \
    refresh_interval: proxy_from_environment: native_histogram_min_bucket_factor: __scheme__ __scrape_timeout__ __scrape_native_histograms__ \
    /var/run/secrets/kubernetes.io/serviceaccount/token &a *a <<: ~ .nan 292y 8EB otlp: remote_write:"
        .to_owned()
}
