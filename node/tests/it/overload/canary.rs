//! A well-behaved user, who writes, queries and has an incident every few seconds.

use crate::support::{Caller, PATIENCE, eventually_async, http, now_ms, remote_write, seconds, send, series, write_request};
use axum::routing::post;
use parking_lot::Mutex;
use reqwest::{Method, StatusCode};
use serde_json::Value;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The flag that lets nodes reach the webhook.
pub(super) const EGRESS: &str = "--egress.allow=127.0.0.0/8";
const WRITE_INTERVAL: Duration = Duration::from_millis(500);
const WRITES_PER_INCIDENT: usize = 10;
/// Each incident has a new series, as a new pod would.
const RULES: &str = "groups: [{name: canary, interval: INTERVAL, rules: [{alert: Incident, expr: 'canary_incident > 0'},
    {alert: Gone, expr: 'absent_over_time(canary[30s])'}]}]";

pub(super) struct Canary {
    caller: Caller,
    workspace: String,
    /// When each alert was first notified, by its name and its label `number`.
    pages: Arc<Mutex<BTreeMap<String, Instant>>>,
    /// When the first sample of each incident was sent.
    incidents: RefCell<Vec<Instant>>,
    acknowledged_ms: RefCell<Vec<i64>>,
    slowest_write_ms: Cell<i64>,
    /// Whether the workspace causes the pressure, so that its queries may be refused.
    is_culprit: bool,
}

impl Canary {
    /// Starts a canary in `default`, where tests apply their pressure, and one in a new workspace.
    pub(super) async fn pair(caller: &Caller) -> [Self; 2] {
        Self::pair_with(caller, "1s").await
    }

    /// The same, with another interval of their rules.
    pub(super) async fn pair_with(caller: &Caller, interval: &str) -> [Self; 2] {
        let other = caller.create_workspace().await;
        [Box::pin(Self::start(caller, "default", interval)).await, Box::pin(Self::start(caller, &other, interval)).await]
    }

    async fn start(caller: &Caller, workspace: &str, interval: &str) -> Self {
        let pages = Arc::<Mutex<BTreeMap<String, Instant>>>::default();
        let received = Arc::clone(&pages);
        let webhook = async move |body: String| {
            let labels = serde_json::from_str::<Value>(&body).unwrap()["commonLabels"].take();
            let name = ["alertname", "number"].map(|name| labels[name].as_str().unwrap_or("")).concat();
            received.lock().entry(name).or_insert_with(Instant::now);
        };
        let url = http::serve(axum::Router::new().route("/", post(webhook))).await;
        let config = format!(
            "route: {{receiver: none, routes: [{{receiver: hook, matchers: ['alertname=~\"Incident|Gone\"'], group_by: ['...'], group_wait: 0s}}]}}
receivers: [{{name: none}}, {{name: hook, webhook_configs: [{{url: '{url}/'}}]}}]"
        );
        let canary = Self {
            caller: caller.clone(),
            workspace: workspace.to_owned(),
            pages,
            incidents: RefCell::default(),
            acknowledged_ms: RefCell::default(),
            slowest_write_ms: Cell::default(),
            is_culprit: workspace == "default",
        };
        caller.succeed(Method::POST, &canary.path("/mimir/api/v1/alerts"), alerting::alertmanager::definition::wrap(&config, &[])).await;
        canary.step().await;
        caller.succeed(Method::PUT, &canary.path("/config/v1/rules/canary"), RULES.replace("INTERVAL", interval)).await;
        eventually_async("the first page", || async { canary.pages.lock().contains_key("Incident0").then_some(()) }).await;
        canary
    }

    fn path(&self, rest: &str) -> String {
        format!("/workspaces/{}{rest}", self.workspace)
    }

    /// Writes one sample, again after a 503, and reads it. The first node is never restarted.
    async fn step(&self) {
        let time_ms = now_ms();
        let mut all = vec![series(&[("__name__", "canary"), ("job", "canary")], &[(time_ms, 1.0)])];
        if self.acknowledged_ms.borrow().len().is_multiple_of(WRITES_PER_INCIDENT) {
            let number = self.incidents.borrow().len().to_string();
            all.push(series(&[("__name__", "canary_incident"), ("job", "canary"), ("number", &number)], &[(time_ms, 1.0)]));
            self.incidents.borrow_mut().push(Instant::now());
        }
        send(remote_write(self.caller.request(0, Method::POST, &self.path("/api/v1/write")), &write_request(all))).await.expect(204);
        self.acknowledged_ms.borrow_mut().push(time_ms);
        self.slowest_write_ms.set(self.slowest_write_ms.get().max(now_ms() - time_ms));
    }

    async fn query(&self) {
        let request = self.caller.request(0, Method::GET, &self.path("/api/v1/query?query=canary")).timeout(PATIENCE * 2);
        let reply = crate::support::send_once(request).await;
        let is_refused = [StatusCode::TOO_MANY_REQUESTS, StatusCode::SERVICE_UNAVAILABLE].contains(&reply.status);
        assert!(self.is_culprit && is_refused || reply.data()["result"][0].is_object(), "{}: {}", self.workspace, reply.text());
    }

    /// Runs the canaries beside `pressure`. Fails the test if a sample or a page is lost, a page is false, or one takes `delay_max`.
    pub(super) async fn beside(canaries: &[Self], delay_max: Duration, pressure: impl Future<Output = ()>) {
        let is_over = &Cell::new(false);
        let writes = canaries.iter().map(|canary| async move {
            while !is_over.get() {
                tokio::join!(canary.step(), sleep(WRITE_INTERVAL));
            }
        });
        let queries = canaries.iter().map(|canary| async move {
            while !is_over.get() {
                tokio::join!(canary.query(), sleep(WRITE_INTERVAL));
            }
        });
        let pressure = async {
            Box::pin(pressure).await;
            is_over.set(true);
        };
        tokio::join!(pressure, futures::future::join_all(writes), futures::future::join_all(queries));
        for canary in canaries {
            let _ = writeln!(std::io::stderr(), "{}: the slowest write took {} ms", canary.workspace, canary.slowest_write_ms.get());
            assert!(!canary.pages.lock().contains_key("Gone"), "{}: a false page", canary.workspace);
        }
        for canary in canaries {
            canary.check(delay_max).await;
        }
    }

    async fn check(&self, delay_max: Duration) {
        let incidents = self.incidents.borrow().clone();
        let delay_of = |number: usize| Some(*self.pages.lock().get(&format!("Incident{number}"))? - incidents[number]);
        let all_delays = || async { (1..incidents.len()).map(delay_of).collect::<Option<Vec<_>>>() };
        let delay = eventually_async("every incident is paged", all_delays).await.into_iter().max().unwrap_or_default();
        let _ = writeln!(std::io::stderr(), "{}: the slowest of {} pages took {delay:?}", self.workspace, incidents.len());
        assert!(delay < delay_max, "{}: a page took {delay:?}", self.workspace);
        let stored = self.caller.data(&self.path("/api/v1/query?query=canary[2h]")).await;
        let stored = stored["result"][0]["values"].as_array().unwrap().iter().map(|point| format!("{:.3}", point[0].as_f64().unwrap()));
        assert_eq!(Vec::from_iter(stored), Vec::from_iter(self.acknowledged_ms.borrow().iter().copied().map(seconds)));
    }
}
