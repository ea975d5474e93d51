//! Recording and alerting rules on real nodes, and what these tests share.

mod api;
mod backfill;
mod clients;

use crate::support::{Caller, Up, ctl_command, eventually_async, run};
use serde_json::Value;
use std::ops::Deref;
use tempfile::TempDir;

/// A running cluster and a client of its workspace `default`.
struct Cluster {
    _up: Up,
    caller: Caller,
    dir: TempDir,
}

impl Deref for Cluster {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        &self.caller
    }
}

impl Cluster {
    /// Starts a cluster with `rules` as the namespace `main`.
    fn start(nodes: u16, rules: &str, flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("main.yml");
        std::fs::write(&file, rules).unwrap();
        let own = ["--self-metrics.interval=0", "--rules.evaluation-interval=500ms", "--rules", file.to_str().unwrap()];
        let up = Up::ready(nodes, &dir, &[flags, &own].concat());
        Self { caller: Caller::new(&up), _up: up, dir }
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
        run(ctl_command(self.url(), &["rules"]).args(arguments).current_dir(&self.dir))
    }
}
