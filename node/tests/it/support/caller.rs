//! A client of the nodes of one cluster.

use super::{Addresses, PATIENCE, ROOT, Reply, eventually_async, http, remote_write, send, send_once, value_of};
use base64::prelude::{BASE64_STANDARD, Engine};
use proto::prometheus::{Label, Sample, TimeSeries, WriteRequest};
use reqwest::header::{HeaderMap, HeaderName};
use reqwest::{Client, ClientBuilder, Method, RequestBuilder, StatusCode};
use serde_json::Value;

/// Methods without the argument `node` ask the first node.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) client: Client,
    pub(crate) urls: Vec<String>,
}

/// Returns a client of the nodes at `urls`.
pub(crate) fn caller(urls: &[&str]) -> Caller {
    Caller::build(http::builder(), urls.iter().map(|url| (*url).to_owned()).collect())
}

impl Caller {
    pub(crate) fn new(nodes: &Addresses) -> Self {
        Self::build(http::builder(), nodes.urls())
    }

    /// Returns a client that opens a connection for each request, so it stays usable when its node restarts.
    pub(crate) fn unpooled(url: &str) -> Self {
        Self::build(http::builder().pool_max_idle_per_host(0), vec![url.to_owned()])
    }

    /// Returns such a client with the credentials of the root user.
    pub(crate) fn root(url: &str) -> Self {
        let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("{}:{}", ROOT.0, ROOT.1)));
        Self::build(sending("authorization", &basic).pool_max_idle_per_host(0), vec![url.to_owned()])
    }

    /// Returns a client that sends a header with every request.
    pub(super) fn with_header(nodes: &Addresses, name: &'static str, value: &str) -> Self {
        Self::build(sending(name, value), nodes.urls())
    }

    fn build(builder: ClientBuilder, urls: Vec<String>) -> Self {
        Self { client: builder.timeout(PATIENCE).build().unwrap(), urls }
    }

    pub(crate) fn url(&self) -> &str {
        &self.urls[0]
    }

    pub(crate) fn request(&self, node: usize, method: Method, path: &str) -> RequestBuilder {
        self.client.request(method, format!("{}{path}", self.urls[node]))
    }

    /// Sends a request with [`send`].
    pub(crate) async fn send(&self, method: Method, path: &str, body: impl AsRef<[u8]>) -> Reply {
        send(self.request(0, method, path).body(body.as_ref().to_vec())).await
    }

    pub(crate) async fn send_once(&self, method: Method, path: &str, body: impl AsRef<[u8]>) -> Reply {
        send_once(self.request(0, method, path).body(body.as_ref().to_vec())).await
    }

    /// Sends a request with [`send`], and fails the test unless it succeeds.
    pub(crate) async fn succeed(&self, method: Method, path: &str, body: impl AsRef<[u8]>) -> Reply {
        self.send(method, path, body).await.success()
    }

    /// Returns the field `data` of a `GET` that must succeed.
    pub(crate) async fn data(&self, path: &str) -> Value {
        self.send(Method::GET, path, "").await.expect(200).data()
    }

    /// Creates a workspace, and returns its ID.
    pub(crate) async fn create_workspace(&self) -> String {
        self.succeed(Method::POST, "/workspaces", "{}").await.json()["workspaceId"].as_str().unwrap().to_owned()
    }

    /// Sends a remote write request, again while the node answers 503. A broken connection fails the test.
    pub(crate) async fn write(&self, node: usize, path: &str, timeseries: Vec<TimeSeries>) -> (StatusCode, String) {
        let is_final = |(status, _): &(StatusCode, String)| *status != StatusCode::SERVICE_UNAVAILABLE;
        eventually_async(path, || async { Some(self.write_once(node, path, timeseries.clone()).await).filter(is_final) }).await
    }

    pub(crate) async fn write_once(&self, node: usize, path: &str, timeseries: Vec<TimeSeries>) -> (StatusCode, String) {
        send_once(remote_write(self.request(node, Method::POST, path), &write_request(timeseries))).await.with_text()
    }

    /// Writes to `/api/v1/write`, and fails the test unless all samples are accepted.
    pub(crate) async fn store(&self, node: usize, timeseries: Vec<TimeSeries>) {
        let (status, text) = self.write(node, "/api/v1/write", timeseries).await;
        assert_eq!(status, StatusCode::NO_CONTENT, "{text}");
    }

    /// Sends a `GET` once. The body is null if it is not JSON.
    pub(crate) async fn get(&self, node: usize, path: &str, query: &[(&str, &str)]) -> (StatusCode, Value) {
        let reply = send_once(self.request(node, Method::GET, path).query(query)).await;
        (reply.status, serde_json::from_slice(&reply.body).unwrap_or_default())
    }

    /// Returns the result of an instant query, which must succeed at once.
    pub(crate) async fn result(&self, node: usize, query: &str, time_ms: i64) -> Value {
        let (status, body) = self.get(node, "/api/v1/query", &[("query", query), ("time", &seconds(time_ms))]).await;
        assert_eq!(status, StatusCode::OK, "{body}");
        body["data"]["result"].clone()
    }

    /// Returns the text of `/metrics`.
    pub(crate) async fn metrics(&self, node: usize) -> String {
        send_once(self.request(node, Method::GET, "/metrics")).await.text()
    }
}

fn sending(name: &'static str, value: &str) -> ClientBuilder {
    http::builder().default_headers(HeaderMap::from_iter([(HeaderName::from_static(name), value.parse().unwrap())]))
}

/// Returns the value of one series of `/metrics`, or `None` if it is missing or the node does not answer.
pub(crate) async fn metric(caller: &Caller, node: usize, series: &str) -> Option<f64> {
    let text = caller.request(node, Method::GET, "/metrics").send().await.ok()?.text().await.ok()?;
    value_of(&text, series)
}

pub(crate) fn series(labels: &[(&str, &str)], samples: &[(i64, f64)]) -> TimeSeries {
    let label = |(name, value): &(&str, &str)| Label { name: (*name).to_owned(), value: (*value).to_owned() };
    let sample = |(timestamp, value): &(i64, f64)| Sample { value: *value, timestamp: *timestamp };
    TimeSeries { labels: labels.iter().map(label).collect(), samples: samples.iter().map(sample).collect(), exemplars: vec![] }
}

pub(crate) fn write_request(timeseries: Vec<TimeSeries>) -> WriteRequest {
    WriteRequest { timeseries, metadata: Vec::new() }
}

/// Formats a time as the query API takes it.
pub(crate) fn seconds(time_ms: i64) -> String {
    format!("{}.{:03}", time_ms / 1000, time_ms % 1000)
}
