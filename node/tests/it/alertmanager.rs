//! Alertmanager as its clients and receivers see it.

mod api;
mod clients;
mod mail;
mod memory;
mod own_rules;
mod payloads;
mod reference;
mod transport;

use crate::support::{Caller, Up, ctl_text, eventually_async, http, now_ms};
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use model::time::format_time;
use parking_lot::Mutex;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::ops::Deref;
use std::sync::Arc;

/// Routes an alert to the path of the sink that its label `to` names, by default `ok`.
fn config(sink: &Sink) -> String {
    let receiver = |name| format!("- {{name: {name}, webhook_configs: [{{url: '{}/{name}?key=hunter2'}}]}}\n", sink.url);
    let route = "route:\n  receiver: ok\n  group_by: [alertname]\n  group_wait: 0s\n  group_interval: 1s\n  routes:\n  \
                 - {matchers: [to=flaky], receiver: flaky, group_interval: 1h}\n  - {matchers: [to=hang], receiver: hang}\n  \
                 - {matchers: [to=stall], receiver: stall}\n";
    let inhibit = "inhibit_rules: [{source_matchers: [alertname=Source], target_matchers: [alertname=Target]}]\n";
    format!("{route}{inhibit}receivers:\n{}", ["ok", "flaky", "hang", "stall"].map(receiver).concat())
}

/// A request that reached the sink.
#[derive(Clone, Debug)]
struct Received {
    id: String,
    body: Value,
}

type Requests = Arc<Mutex<Vec<Received>>>;

/// A webhook receiver. `flaky` fails the first attempt of a notification, and `hang` answers none.
struct Sink {
    url: String,
    requests: Requests,
}

impl Sink {
    async fn start() -> Self {
        async fn receive(State(requests): State<Requests>, Path(path): Path<String>, headers: HeaderMap, body: String) -> StatusCode {
            let id = headers["x-notification-id"].to_str().unwrap().to_owned();
            let is_first = !requests.lock().iter().any(|request| request.id == id);
            requests.lock().push(Received { id, body: serde_json::from_str(&body).unwrap() });
            match (path.as_str(), is_first) {
                ("hang", _) => std::future::pending().await,
                ("flaky", true) => StatusCode::SERVICE_UNAVAILABLE,
                _ => StatusCode::OK,
            }
        }
        let requests = Requests::default();
        let router = axum::Router::new().route("/{path}", axum::routing::post(receive)).with_state(Arc::clone(&requests));
        Self { url: http::serve(router.layer(axum::extract::DefaultBodyLimit::disable())).await, requests }
    }

    fn of(&self, alertname: &str) -> Vec<Received> {
        self.requests.lock().iter().filter(|request| request.body["groupLabels"]["alertname"] == alertname).cloned().collect()
    }

    fn statuses(&self, alertname: &str) -> Vec<String> {
        self.of(alertname).iter().map(|request| request.body["status"].as_str().unwrap().to_owned()).collect()
    }

    async fn wait(&self, alertname: &str, count: usize) -> Vec<Received> {
        eventually_async(alertname, || async { Some(self.of(alertname)).filter(|requests| requests.len() >= count) }).await
    }
}

/// One node, as a client that repeats a request while the cluster is unavailable.
struct Node(Caller);

impl Deref for Node {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        &self.0
    }
}

impl Node {
    fn of(up: &Up, index: usize) -> Self {
        Self(Caller::unpooled(&up.urls()[index]))
    }

    async fn post(&self, path: &str, body: Value) -> (StatusCode, Value) {
        self.send(Method::POST, &format!("/alertmanager/api/v2/{path}"), body.to_string()).await.with_json()
    }

    async fn get(&self, path: &str) -> Value {
        let (status, body) = self.send(Method::GET, &format!("/workspaces/default/alertmanager/api/v2/{path}"), "").await.with_json();
        assert_eq!(status, StatusCode::OK, "{path}: {body}");
        body
    }

    async fn load(&self, config: &str) {
        let (status, body) =
            self.send(Method::POST, "/mimir/api/v1/alerts", alerting::alertmanager::definition::wrap(config, &[])).await.with_json();
        assert_eq!(status, StatusCode::CREATED, "{body}");
    }

    async fn alert(&self, labels: Value, ends_in_ms: i64) {
        let (status, body) = self.post("alerts", json!([{"labels": labels, "startsAt": time(-60_000), "endsAt": time(ends_in_ms)}])).await;
        assert_eq!(status, StatusCode::OK, "{body}");
    }

    async fn fire(&self, labels: Value) {
        self.alert(labels, 3_600_000).await;
    }

    async fn resolve(&self, labels: Value) {
        self.alert(labels, -1000).await;
    }

    async fn silence(&self, alertname: &str) -> String {
        let (status, body) = self.post("silences", silence(alertname)).await;
        assert_eq!(status, StatusCode::OK, "{body}");
        body["silenceID"].as_str().unwrap().to_owned()
    }

    /// Waits until the history has an event of this kind for an alert.
    async fn recorded(&self, alertname: &str, kind: &str) -> Value {
        let path = format!("history?filter=alertname={alertname}&kind={kind}");
        eventually_async(&path, || async { self.get(&path).await["events"].get(0).cloned() }).await
    }

    fn ctl(&self, args: &[&str]) -> Result<String, String> {
        ctl_text(self.url(), args)
    }
}

fn time(from_now_ms: i64) -> String {
    format_time(now_ms() + from_now_ms)
}

fn silence(alertname: &str) -> Value {
    let matchers = json!([{"name": "alertname", "value": alertname, "isRegex": false}]);
    json!({"matchers": matchers, "startsAt": time(0), "endsAt": time(3_600_000), "createdBy": "test", "comment": "maintenance"})
}

fn names(alerts: &Value) -> Vec<&str> {
    let mut names: Vec<&str> = alerts.as_array().unwrap().iter().map(|alert| alert["labels"]["alertname"].as_str().unwrap()).collect();
    names.sort_unstable();
    names
}
