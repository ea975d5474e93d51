//! Runs the scraping workload of `jepsen` on a simulated client.

use super::alerts::Nodes;
use crate::clock::SimClock;
use crate::network::{HTTP_PORT, host_of};
use api::ApiHandle;
use fetch::FetchError;
use futures::future::select_ok;
use jepsen::workloads::scrapes::scenario::{self, DEATH, Scenario};
use model::StoreId;
use parking_lot::Mutex;
use scrape_config::job::Protocol;
use scrape_config::result::Body;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const INTERVAL_MS: i64 = 2_000;
/// Never dialled, because the nodes' fetchers are intercepted.
const EXPORTER: &str = "exporter.invalid:80";
const POLL: Duration = Duration::from_millis(100);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// How far the workload has got.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    SettingUp,
    Running,
    /// The faults have ended.
    Healed,
    /// One node is to be down.
    Death,
    Checking,
    /// With the first violation, if any.
    Done(Option<String>),
}

/// The workload, shared by its client, the nodes and the simulation's control.
#[derive(Debug)]
pub(super) struct Scrapes {
    scenario: Scenario,
    stores: u64,
    pub(super) phase: Mutex<Phase>,
}

/// The configuration file of a run whose files are in `directory`.
pub(super) fn file(directory: &Path) -> PathBuf {
    directory.join("prometheus.yml")
}

impl Scrapes {
    pub(super) fn new(stores: u64, directory: &Path) -> Result<Arc<Self>, String> {
        std::fs::create_dir_all(directory).and_then(|()| scenario::prepare(&file(directory))).map_err(|error| error.to_string())?;
        let scenario = Scenario::new("default", file(directory), INTERVAL_MS, Arc::new(SimClock::default()));
        Ok(Arc::new(Self { scenario, stores, phase: Mutex::new(Phase::SettingUp) }))
    }

    /// Makes the workload answer the scrapes of `node`, which runs on the host of `store`.
    pub(super) fn intercept(self: Arc<Self>, node: &ApiHandle, store: StoreId) {
        node.scraper().fetcher().intercept(Arc::new(move |url| {
            let (scrapes, url) = (Arc::clone(&self), url.to_owned());
            Box::pin(async move {
                let limit = scrapes.scenario.timeout();
                let body = timeout(limit, scrapes.reach_network(store)).await.ok().and_then(|()| scrapes.scenario.answer(&url));
                body.map(|text| Body { bytes: text.into(), protocol: Protocol::Text0 }).ok_or(FetchError::Timeout { timeout: limit })
            })
        }));
    }

    /// Waits until `store` can connect to another node. A node that is cut off from all of them is cut off from the exporter too.
    async fn reach_network(&self, store: StoreId) {
        let connect = |other| Box::pin(turmoil::net::TcpStream::connect((host_of(other), HTTP_PORT)));
        let others = || (1..=self.stores).map(StoreId).filter(|other| *other != store).map(connect);
        while !timeout(CONNECT_TIMEOUT, select_ok(others())).await.is_ok_and(|connected| connected.is_ok()) {
            sleep(POLL).await;
        }
    }

    pub(super) async fn run(self: Arc<Self>) -> turmoil::Result {
        let violation = Box::pin(self.first_violation()).await;
        *self.phase.lock() = Phase::Done(violation);
        Ok(())
    }

    async fn first_violation(&self) -> Option<String> {
        let nodes = Nodes(self.stores);
        let began_ms = match self.scenario.set_up(&nodes, EXPORTER).await {
            Ok(began_ms) => began_ms,
            Err(error) => return Some(error),
        };
        *self.phase.lock() = Phase::Running;
        while *self.phase.lock() != Phase::Healed {
            sleep(POLL).await;
        }
        let kill = async || {
            *self.phase.lock() = Phase::Death;
            sleep(DEATH).await;
            *self.phase.lock() = Phase::Checking;
            true
        };
        self.scenario.finish(&nodes, began_ms, Vec::new(), kill).await.violations.into_iter().next()
    }
}
