//! Recording and alerting rules on real nodes, and what these tests share.

mod api;
mod backfill;
mod clients;
mod evaluation;

use crate::cluster::{Caller, eventually_async};
use crate::local::Up;
use reqwest::{Method, StatusCode};
use serde_json::Value;
use std::process::Command;
use tempfile::TempDir;

/// A running cluster and a client of its workspace `default`.
struct Cluster {
    _up: Up,
    caller: Caller,
    dir: TempDir,
}

impl Cluster {
    /// Starts a cluster with `rules` as the namespace `main`.
    fn start(nodes: u16, rules: &str, flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("main.yml");
        std::fs::write(&file, rules).unwrap();
        let own = ["--self-metrics.interval=0", "--rules.evaluation-interval=500ms", "--rules", file.to_str().unwrap()];
        let mut up = Up::start_with(nodes, &dir, &[flags, &own].concat());
        up.wait_ready();
        Self { caller: Caller::new(&up), _up: up, dir }
    }

    /// Sends a request, again for as long as the node is unavailable.
    async fn send(&self, method: Method, path: &str, body: &str) -> (StatusCode, String) {
        let request = || self.caller.client.request(method.clone(), format!("{}{path}", self.caller.urls[0])).body(body.to_owned());
        eventually_async(path, || async {
            let response = request().send().await.ok().filter(|response| response.status() != StatusCode::SERVICE_UNAVAILABLE)?;
            Some((response.status(), response.text().await.ok()?))
        })
        .await
    }

    async fn put(&self, namespace: &str, rules: &str) {
        let (status, body) = self.send(Method::PUT, &format!("/config/v1/rules/{namespace}"), rules).await;
        assert_eq!(status, StatusCode::ACCEPTED, "{body}");
    }

    /// Returns the `data` of a successful response.
    async fn data(&self, path: &str) -> Value {
        let (status, body) = self.send(Method::GET, path, "").await;
        assert_eq!(status, StatusCode::OK, "{path}: {body}");
        serde_json::from_str::<Value>(&body).unwrap()["data"].take()
    }

    async fn query(&self, query: &str) -> Vec<Value> {
        let result = self.data(&format!("/api/v1/query?query={}", base::client::escape(query))).await["result"].take();
        serde_json::from_value(result).unwrap()
    }

    /// Waits until a query returns so many series.
    async fn until(&self, query: &str, series: usize) -> Vec<Value> {
        eventually_async(query, || async { Some(self.query(query).await).filter(|result| result.len() == series) }).await
    }

    /// Waits until the rule with this name, as `/api/v1/rules` shows it, has a value in a field.
    async fn rule(&self, name: &str, field: &str, value: &str) -> Value {
        let path = format!("/api/v1/rules?rule_name[]={name}");
        eventually_async(&format!("{name} has {field} {value}"), || async {
            Some(self.data(&path).await["groups"][0]["rules"][0].take()).filter(|rule| rule[field] == value)
        })
        .await
    }

    /// Returns the times, in milliseconds, of the samples that the one series of a selector has.
    async fn times(&self, selector: &str) -> Vec<i64> {
        let result = self.query(&format!("{selector}[10m]")).await;
        assert_eq!(result.len(), 1, "{selector}: {result:?}");
        result[0]["values"].as_array().unwrap().iter().map(|point| (point[0].as_f64().unwrap() * 1000.0).round() as i64).collect()
    }

    /// Runs `flotilla ctl rules` in the test's directory, and returns its output or its error.
    fn ctl(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_flotilla"));
        let output =
            command.current_dir(self.dir.path()).args(["ctl", "--url", &self.caller.urls[0], "rules"]).args(arguments).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }
}
