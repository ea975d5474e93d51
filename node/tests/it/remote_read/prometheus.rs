//! A real Prometheus reads from Flotilla and federates it. Another one, with the same samples, gives the expected answers.

use super::*;
use crate::support::peers::Prometheus;
use crate::support::{Single, eventually_async, http, now_ms};
use axum::Router;
use axum::routing::post;
use bytes::Bytes;
use serde_json::Value;

const EVERYTHING: &str = "{__name__=~\".+\"}";

impl Prometheus {
    /// Returns the sorted series of an instant query, or `None` if the server is not ready.
    async fn query(&self, client: &Client, query: &str, time_ms: i64) -> Option<Vec<String>> {
        let params = [("query", query), ("time", &(time_ms / 1000).to_string())];
        let response = client.get(format!("{}/api/v1/query", self.url)).query(&params).send().await.ok()?;
        let body: Value = response.json().await.ok()?;
        assert!(body["status"] == "success" && body["warnings"].is_null(), "{query}: {body}");
        let mut series: Vec<String> = body["data"]["result"].as_array().unwrap().iter().map(Value::to_string).collect();
        series.sort();
        Some(series)
    }
}

/// Starts a proxy that makes read requests ask for samples, since Prometheus always prefers chunks. Returns its URL.
async fn samples_proxy(url: String) -> String {
    let forward = move |body: Bytes| async move {
        let request = ReadRequest::decode(&snap::raw::Decoder::new().decompress_vec(&body).unwrap()[..]).unwrap();
        let response = begin_read(&http::client(), &url, &request.queries, SAMPLES).await;
        (response.status(), response.headers().clone(), response.bytes().await.unwrap())
    };
    http::serve(Router::new().route("/api/v1/read", post(forward))).await
}

fn scrape_config(url: &str, protocol: &str) -> String {
    let target = url.trim_start_matches("http://");
    format!(
        "scrape_configs:
- job_name: federate
  scrape_interval: 2s
  scrape_protocols: [{protocol}]
  honor_labels: true
  metrics_path: /federate
  params: {{'match[]': ['{EVERYTHING}']}}
  static_configs: [{{targets: ['{target}']}}]
  metric_relabel_configs: [{{action: labeldrop, regex: job}}]
"
    )
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn prometheus_gets_the_same_results_by_remote_read_and_federation_as_from_its_own_storage() {
    let node = Single::start(&[]);
    let client = http::client();
    let t = now_ms() / 1000 * 1000 - 1000;
    let written = varied(&(-131..=0).map(|n| t + n * 1000).collect::<Vec<_>>());
    let oracle = Prometheus::start("");
    let reading = |url: &str| Prometheus::start(&format!("remote_read: [{{url: '{url}/api/v1/read', read_recent: true}}]"));
    let readers = [reading(&node.url), reading(&samples_proxy(node.url.clone()).await)];
    write(&client, &node.url, &written).await;
    write(&client, &oracle.url, &written).await;
    let scraping = |protocol| [&node.url, &oracle.url].map(|url| Prometheus::start(&scrape_config(url, protocol)));
    let scrapers = ["PrometheusProto", "PrometheusText1.0.0"].map(scraping);

    let of_both = ["{__name__=~\".+\",__name__!=\"h_gauge\"}[3m]", EVERYTHING, "rate(m[1m] offset 7s)", "rate(h_counter[2m])"];
    let of_both = of_both.into_iter().flat_map(|query| readers.iter().map(move |reader| (query, reader)));
    // Prometheus 3.5 panics on a range of float histograms in a response of samples. Those are compared with its own response below.
    for (query, reader) in of_both.chain([("h_gauge[3m]", &readers[0])]) {
        let wanted = oracle.query(&client, query, t).await.unwrap();
        assert!(!wanted.is_empty(), "{query}");
        assert_eq!(eventually_async("Prometheus is ready", || reader.query(&client, query, t)).await, wanted, "{query}");
    }
    // This leaves out `special`, because Prometheus sends -0 as 0 in a response of samples.
    let all = [query("[^s].*", t - 100_000, t - 3000)];
    let mut theirs = read(&client, &oracle.url, &all, SAMPLES).await.remove(0);
    theirs.sort();
    assert_same(&read(&client, &node.url, &all, SAMPLES).await[0], &theirs);

    // Prometheus does not keep the order of the series of one name.
    let sorted = |(status, content_type, text): (StatusCode, String, String)| {
        let types: Vec<String> = text.lines().filter(|line| line.starts_with('#')).map(str::to_owned).collect();
        (status, content_type, types, text.lines().map(str::to_owned).collect::<std::collections::BTreeSet<_>>())
    };
    for escaping in ["", "allow-utf-8", "underscores", "dots", "values"] {
        let accept = format!("application/openmetrics-text;escaping={escaping};q=0.6,text/plain;version=0.0.4;q=0.3");
        let ours = federate(&client, &node.url, &[EVERYTHING, "z"], &accept).await;
        assert_eq!(sorted(ours), sorted(federate(&client, &oracle.url, &[EVERYTHING, "z"], &accept).await), "{accept}");
    }
    // Exponential histograms appear only in protobuf.
    for ([ours, theirs], count) in scrapers.iter().zip([written.len() - 1, written.len() - 3]) {
        let scraped = async |scraper: &Prometheus| {
            let ask = || async { scraper.query(&client, "{__name__=~\".+\",job=\"\"}", t).await.filter(|series| series.len() >= count) };
            eventually_async("Prometheus has scraped", ask).await
        };
        assert_eq!(scraped(ours).await, scraped(theirs).await);
    }
    let config: Value = client.get(format!("{}/api/v1/status/config", node.url)).send().await.unwrap().json().await.unwrap();
    let configured = Prometheus::start(config["data"]["yaml"].as_str().unwrap());
    eventually_async("Prometheus starts with status/config", || configured.query(&client, "up", t)).await;
}
