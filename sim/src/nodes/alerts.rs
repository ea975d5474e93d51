//! Runs the alerting workload of `jepsen` on a simulated client.

use super::http::{self, Request};
use crate::interposed::EPOCH;
use crate::network::{HTTP_PORT, host_of};
use alerting::receivers::Content;
use api::ApiHandle;
use jepsen::workloads::alerts::scenario::{Scenario, Transport};
use model::StoreId;
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL_S: i64 = 1;
const TIMEOUT: Duration = Duration::from_secs(3);
/// Never dialled, because the nodes' notifiers are intercepted.
const WEBHOOK_URL: &str = "http://webhook.invalid/";

/// How far the workload has got.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    SettingUp,
    Running,
    /// The faults have ended.
    Healed {
        at: Duration,
        faults: u64,
    },
    /// With the first violation, if any.
    Done(Option<String>),
}

/// The workload, shared by its client, the nodes and the simulation's control.
#[derive(Debug)]
pub(super) struct Alerts {
    scenario: Scenario,
    nodes: Nodes,
    pub(super) phase: Mutex<Phase>,
}

impl Alerts {
    pub(super) fn new(stores: u64) -> Arc<Self> {
        let scenario = Scenario::new("default", millis(EPOCH), INTERVAL_S);
        Arc::new(Self { scenario, nodes: Nodes(stores), phase: Mutex::new(Phase::SettingUp) })
    }

    /// Makes the workload receive the notifications of `node`.
    pub(super) fn intercept(self: Arc<Self>, node: &ApiHandle) {
        node.rules().notifier().intercept(move |_, message| {
            if let Content::Http(http) = &message.content {
                http.requests.iter().for_each(|request| self.scenario.receive(&message.id, request.body.expose().as_bytes()));
            }
            Box::pin(async { Ok(Default::default()) })
        });
    }

    pub(super) async fn run(self: Arc<Self>) -> turmoil::Result {
        let violation = self.first_violation().await;
        *self.phase.lock() = Phase::Done(violation);
        Ok(())
    }

    async fn first_violation(&self) -> Option<String> {
        if let Err(error) = self.scenario.set_up(&self.nodes, WEBHOOK_URL).await {
            return Some(error);
        }
        *self.phase.lock() = Phase::Running;
        loop {
            self.scenario.silence_next(&self.nodes).await;
            let phase = self.phase.lock().clone();
            if let Phase::Healed { at, faults } = phase {
                let outcome = self.scenario.finish(&self.nodes, millis(EPOCH + at), faults).await;
                let is_covered = outcome.notifications > 0;
                return outcome.violations.into_iter().next().or_else(|| (!is_covered).then(|| "no notification was sent".to_owned()));
            }
        }
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// The HTTP ports of so many simulated nodes.
#[derive(Debug)]
pub(super) struct Nodes(pub(super) u64);

impl Transport for Nodes {
    fn nodes(&self) -> usize {
        self.0 as usize
    }

    async fn call(&self, node: usize, method: &'static str, path: &str, body: Option<&Value>) -> Result<(u16, Value), String> {
        let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
        let request = Request { method, path: path.to_owned(), headers: vec![("content-type", "application/json")], body };
        let sent = tokio::time::timeout(TIMEOUT, http::send(&host_of(StoreId(node as u64 + 1)), HTTP_PORT, &request)).await;
        let (status, body) = sent.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        Ok((status, serde_json::from_slice(&body).unwrap_or_default()))
    }
}
