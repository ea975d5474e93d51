//! Targets that grow up to the default limit of a body, beside a small target of the same workspace.

use super::watchdog::{Watchdog, small_node};
use crate::support::scrape::Peer;
use crate::support::{Caller, Single, caller, eventually_async, http};
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tempfile::NamedTempFile;

const INTERVAL_SECONDS: f64 = 5.0;

/// A node that scrapes the job `small`, and the targets of the job `large`, which all have the same body.
struct Site {
    watchdog: Watchdog,
    caller: Caller,
    body: Arc<Mutex<Bytes>>,
    requests: Arc<AtomicUsize>,
    large_targets: usize,
    _node: Single,
    _config: NamedTempFile,
}

impl Site {
    /// Returns when all targets are up. `settings` are those of the job `large`.
    async fn start(large_targets: usize, settings: &str) -> Self {
        let body = Arc::new(Mutex::new(exposition(1, 0)));
        let served = Arc::clone(&body);
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&requests);
        let answer = move || {
            counted.fetch_add(1, Ordering::Relaxed);
            std::future::ready(([("content-type", "text/plain; version=0.0.4")], served.lock().clone()))
        };
        let url = http::serve(axum::Router::new().fallback(answer)).await;
        let address = url.trim_start_matches("http://");
        let groups: Vec<String> =
            (0..large_targets).map(|n| format!("{{targets: ['{address}'], labels: {{__metrics_path__: /{n}, target: '{n}'}}}}")).collect();
        let large = format!("{{job_name: large, scrape_interval: 10s, static_configs: [{}], {settings}}}", groups.join(", "));
        let port = Peer::start().port;
        let small = format!("{{job_name: small, scrape_interval: {INTERVAL_SECONDS}s, static_configs: [targets: ['127.0.0.1:{port}']]}}");
        let config = NamedTempFile::new().unwrap();
        std::fs::write(&config, format!("scrape_configs: [{large}, {small}]\n")).unwrap();
        let node = small_node(&[&format!("--scrape.config-file={}", config.path().display())]);
        let site = Self {
            watchdog: Watchdog::start(node.pid()),
            caller: caller(&[&node.url]),
            body,
            requests,
            large_targets,
            _node: node,
            _config: config,
        };
        site.wait_for(&format!("sum(up) == {}", large_targets + 1)).await;
        site
    }

    async fn result(&self, query: &str) -> Value {
        self.caller.get(0, "/api/v1/query", &[("query", query)]).await.1["data"]["result"][0].clone()
    }

    async fn wait_for(&self, query: &str) {
        eventually_async(query, || async { self.result(query).await.is_object().then_some(()) }).await;
    }

    /// Replaces the body, and waits until the large targets have been asked for it four times.
    async fn grow_to(&self, body: Bytes) {
        *self.body.lock() = body;
        self.requests.store(0, Ordering::Relaxed);
        eventually_async("four rounds", || async { (self.requests.load(Ordering::Relaxed) >= 4 * self.large_targets).then_some(()) }).await;
    }

    /// Returns the errors of the large targets that are down.
    async fn errors(&self) -> Vec<String> {
        let targets = self.caller.data("/api/v1/targets?state=active&scrapePool=large").await;
        let down = targets["activeTargets"].as_array().unwrap().iter().filter(|target| target["health"] != "up");
        down.map(|target| target["lastError"].as_str().unwrap().to_owned()).collect()
    }

    /// Checks the memory, and that the small target has `up` 1 in every slot until now.
    async fn assert_unharmed(&self, what: &str) {
        self.watchdog.assert_within_limit(what);
        self.wait_for(&format!(r#"timestamp(up{{job="small"}}) > {}"#, crate::support::now_ms() / 1000)).await;
        let samples = self.result(r#"up{job="small"}[10m]"#).await["values"].as_array().unwrap().clone();
        assert!(samples.iter().all(|sample| sample[1] == "1"), "{samples:?}");
        let steps: Vec<f64> =
            samples.windows(2).map(|pair| (pair[1][0].as_f64().unwrap() - pair[0][0].as_f64().unwrap()).round()).collect();
        assert!(steps.iter().all(|step| *step == INTERVAL_SECONDS), "a slot is missing: {steps:?}");
    }
}

/// Returns a body whose lines have 36 bytes and `padding` more.
fn exposition(series: usize, padding: usize) -> Bytes {
    let digits = 7 + padding;
    (0..series).map(|number| format!("requests_total{{request=\"{number:0digits$}\"}} 1\n")).collect::<String>().into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_a_target_that_outgrows_the_node_is_down_until_it_shrinks() {
    let site = Site::start(1, "").await;
    site.grow_to(exposition(900_000, 14)).await;
    site.assert_unharmed("900,000 series").await;
    let errors = site.errors().await;
    assert!(errors.len() == 1 && errors[0].contains("more series than fit") && errors[0].contains("--storage.memory"), "{errors:?}");
    site.wait_for(r#"up{job="large"} == 0"#).await;
    *site.body.lock() = exposition(1, 0);
    site.wait_for(r#"up{job="large"} == 1"#).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_a_target_of_43_mib_that_fits_stays_up() {
    let site = Site::start(1, "").await;
    site.grow_to(exposition(300_000, 114)).await;
    site.assert_unharmed("300,000 series").await;
    site.wait_for(r#"min_over_time(up{job="large"}[10m]) == 1 and on () count(requests_total) > 10000"#).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_a_target_of_43_mib_whose_series_are_dropped_stays_up() {
    let site = Site::start(1, "metric_relabel_configs: [{source_labels: [request], regex: '.*000', action: keep}]").await;
    site.grow_to(exposition(900_000, 14)).await;
    site.assert_unharmed("900,000 dropped series").await;
    site.wait_for(r#"min_over_time(up{job="large"}[10m]) == 1 and on () count(requests_total) == 900"#).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_of_many_large_targets_those_that_fit_stay_up() {
    let site = Site::start(12, "").await;
    site.grow_to(exposition(150_000, 14)).await;
    site.assert_unharmed("12 targets of 150,000 series").await;
    let errors = site.errors().await;
    assert!((1..10).contains(&errors.len()) && errors.iter().all(|error| error.contains("--storage.memory")), "{errors:?}");
}
