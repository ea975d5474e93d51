//! The client side of the alerting workload. It runs over any [`Transport`], so that the simulator shares it.

use crate::check::SeriesPoints;
use crate::check::alerts::{Notification, Observed, ROUND_SLOTS, Silence, alertmanager_definition, rule_file};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use model::time::format_time;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

const RETRY: Duration = Duration::from_millis(250);
/// How long the cluster may take to catch up and deliver once the faults have ended.
const SETTLE_MAX: Duration = Duration::from_secs(90);
/// The time of queries and the end of silences, after the start of the run. Queries look back over an hour.
const HORIZON_MS: i64 = 3_000_000;
/// The series that [`Observed`] holds, as an encoded selector: `{__name__=~"test:.+|ALERTS",alertname!="Lasting"}`.
const SELECTOR: &str = "%7B__name__%3D~%22test:.%2B%7CALERTS%22,alertname!%3D%22Lasting%22%7D";

/// Sends HTTP requests to the nodes of a cluster.
pub trait Transport {
    /// The number of nodes.
    fn nodes(&self) -> usize;

    /// Sends a request with an optional JSON body, and returns the status and the JSON of the response.
    fn call(
        &self,
        node: usize,
        method: &'static str,
        path: &str,
        body: Option<&Value>,
    ) -> impl Future<Output = Result<(u16, Value), String>>;
}

/// What the workload found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Slots that were checked.
    pub slots: usize,
    /// Notifications that were received.
    pub notifications: usize,
    /// Those among them that repeat an earlier one.
    pub repeats: usize,
    /// Silences that were acknowledged before their alert fired.
    pub silences: usize,
    /// The violated invariants.
    pub violations: Vec<String>,
}

/// One run of the workload in one workspace.
#[derive(Debug)]
pub struct Scenario {
    prefix: String,
    began_ms: i64,
    interval_s: i64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    observed: Observed,
    /// The IDs of the acknowledged silences.
    silence_ids: Vec<String>,
    violations: Vec<String>,
    /// The node that got the last request.
    node: usize,
}

impl Scenario {
    /// Plans a run that begins at `began_ms`. Outages must be shorter than the 60 intervals that a new leader catches up.
    #[must_use]
    pub fn new(workspace: &str, began_ms: i64, interval_s: i64) -> Self {
        let state = State { observed: Observed { interval_ms: interval_s * 1000, ..Observed::default() }, ..State::default() };
        Self { prefix: format!("/workspaces/{workspace}"), began_ms, interval_s, state: Mutex::new(state) }
    }

    /// Records a request that the webhook received.
    pub fn receive(&self, id: &str, body: &[u8]) {
        let mut state = self.state.lock();
        match Notification::parse(id, body) {
            Some(notification) => state.observed.notifications.push(notification),
            None => state.violations.push(format!("a notification is malformed: {}", String::from_utf8_lossy(body))),
        }
    }

    /// Stores the Alertmanager definition and the rules, and waits for the first evaluation.
    ///
    /// # Errors
    /// The last response, if the cluster did not accept them in time.
    pub async fn set_up(&self, transport: &impl Transport, webhook_url: &str) -> Result<(), String> {
        let data = |text: String| BASE64_STANDARD.encode(text);
        let definition = json!({"data": data(alertmanager_definition(webhook_url)), "clientToken": "alerts-definition"});
        self.until_done(transport, "POST", "/alertmanager/definition", Some(&definition)).await?;
        let rules = json!({"name": "rounds", "data": data(rule_file(self.interval_s)), "clientToken": "alerts-rules"});
        self.until_done(transport, "POST", "/rulegroupsnamespaces", Some(&rules)).await?;
        self.slot_after(transport, 0).await.map(drop)
    }

    /// Waits for one interval, and then tries to silence an even round that has not begun.
    pub async fn silence_next(&self, transport: &impl Transport) {
        tokio::time::sleep(Duration::from_secs(self.interval_s.unsigned_abs())).await;
        let Some(round) = self.newest_slot(transport).await.map(|slot| slot / ROUND_SLOTS + 1).filter(|round| round % 2 == 0) else {
            return;
        };
        if *self.state.lock().observed.silences.entry(round).or_insert(Silence::Possible) == Silence::InTime {
            return;
        }
        let matcher = |name: &str, value: &str| json!({"name": name, "value": value, "isRegex": false});
        let silence = json!({
            "matchers": [matcher("alertname", "Lasting"), matcher("round", &round.to_string())],
            "startsAt": format_time(self.began_ms),
            "endsAt": format_time(self.began_ms + HORIZON_MS),
            "createdBy": "alerts workload",
            "comment": "mutes one round",
        });
        let Ok((200, created)) = self.call(transport, "POST", "/alertmanager/api/v2/silences", Some(&silence)).await else { return };
        let id = created["silenceID"].as_str().unwrap_or_default().to_owned();
        self.state.lock().silence_ids.push(id.clone());
        if self.newest_slot(transport).await.is_some_and(|slot| slot < round * ROUND_SLOTS) {
            self.state.lock().observed.silences.insert(round, Silence::InTime);
        }
        if let Ok((404, _)) = self.call(transport, "GET", &format!("/alertmanager/api/v2/silence/{id}"), None).await {
            self.state.lock().violations.push(format!("the acknowledged silence {id} is not visible on another node"));
        }
    }

    /// After the last fault: waits until evaluation has passed `healed_ms` and all notifications have arrived, checks, and deletes the rules.
    pub async fn finish(&self, transport: &impl Transport, healed_ms: i64, faults: u64) -> Outcome {
        let settled = self.settle(transport, healed_ms).await;
        let mut outcome = self.outcome(faults);
        let deleted = self.until_done(transport, "DELETE", "/rulegroupsnamespaces/rounds?clientToken=alerts-end", None).await;
        outcome.violations.extend(settled.err().into_iter().chain(deleted.err()));
        outcome
    }

    fn outcome(&self, faults: u64) -> Outcome {
        let mut state = self.state.lock();
        state.observed.faults = faults;
        let State { observed, violations, .. } = &*state;
        let ids: BTreeSet<&str> = observed.notifications.iter().map(|notification| notification.id.as_str()).collect();
        Outcome {
            slots: observed.slot_count(),
            notifications: observed.notifications.len(),
            repeats: observed.notifications.len() - ids.len(),
            silences: observed.silences.values().filter(|silence| **silence == Silence::InTime).count(),
            violations: violations.iter().cloned().chain(observed.violations()).collect(),
        }
    }

    async fn settle(&self, transport: &impl Transport, healed_ms: i64) -> Result<(), String> {
        // The newest slot may still be in progress.
        let last_slot = self.slot_after(transport, healed_ms / (self.interval_s * 1000) + 1).await? - 1;
        let series = matrix(&self.until_done(transport, "GET", &self.query(&format!("{SELECTOR}%5B1h%5D")), None).await?);
        let silences = self.until_done(transport, "GET", "/alertmanager/api/v2/silences", None).await?;
        {
            let mut state = self.state.lock();
            (state.observed.series, state.observed.last_slot) = (series, last_slot);
            let is_listed = |id: &String| silences.as_array().is_some_and(|all| all.iter().any(|silence| silence["id"] == **id));
            if let Some(lost) = state.silence_ids.iter().find(|id| !is_listed(id)) {
                return Err(format!("the acknowledged silence {lost} is lost"));
            }
        }
        let deadline = Instant::now() + SETTLE_MAX;
        loop {
            let Some(outstanding) = self.state.lock().observed.outstanding() else { return Ok(()) };
            if Instant::now() >= deadline {
                return Err(format!("{outstanding} did not arrive within {SETTLE_MAX:?}"));
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Waits until a slot later than `slot` has begun, and returns it.
    async fn slot_after(&self, transport: &impl Transport, slot: i64) -> Result<i64, String> {
        let deadline = Instant::now() + SETTLE_MAX;
        loop {
            match self.newest_slot(transport).await {
                Some(newest) if newest > slot => return Ok(newest),
                newest if Instant::now() >= deadline => return Err(format!("evaluation is at slot {newest:?} and does not pass {slot}")),
                _ => tokio::time::sleep(RETRY).await,
            }
        }
    }

    /// The newest slot whose first rule has been written. Alerts of later slots do not exist yet.
    async fn newest_slot(&self, transport: &impl Transport) -> Option<i64> {
        let (_, body) = self.call(transport, "GET", &self.query("max_over_time(test:slot%5B1h%5D)"), None).await.ok()?;
        body["data"]["result"][0]["value"][1].as_str()?.parse().ok()
    }

    fn query(&self, encoded: &str) -> String {
        format!("/api/v1/query?time={}&query={encoded}", (self.began_ms + HORIZON_MS) / 1000)
    }

    /// Repeats a request on one node after the other until it succeeds.
    async fn until_done(
        &self,
        transport: &impl Transport,
        method: &'static str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, String> {
        let deadline = Instant::now() + SETTLE_MAX;
        loop {
            match self.call(transport, method, path, body).await {
                Ok((200..=299, response)) => return Ok(response),
                other if Instant::now() >= deadline => return Err(format!("{method} {path}: {other:?}")),
                _ => tokio::time::sleep(RETRY).await,
            }
        }
    }

    /// Sends a request to the next node.
    async fn call(
        &self,
        transport: &impl Transport,
        method: &'static str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(u16, Value), String> {
        let node = {
            let mut state = self.state.lock();
            state.node = (state.node + 1) % transport.nodes();
            state.node
        };
        transport.call(node, method, &format!("{}{path}", self.prefix), body).await
    }
}

pub(crate) fn matrix(body: &Value) -> Vec<SeriesPoints> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let series = |row: &Value| SeriesPoints {
        labels: row["metric"].as_object().into_iter().flatten().map(|(name, value)| (name.clone(), text(value))).collect(),
        points: (row["values"].as_array().into_iter().flatten())
            .map(|point| ((point[0].as_f64().unwrap_or_default() * 1000.0).round() as i64, text(&point[1])))
            .collect(),
    };
    body["data"]["result"].as_array().into_iter().flatten().map(series).collect()
}
