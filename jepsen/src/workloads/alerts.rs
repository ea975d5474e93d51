//! The alerting workload (I16, I17): rules are evaluated and notifications are sent to a webhook of the harness while silences are added.

pub mod scenario;

use crate::check::Breach;
use crate::client::Client;
use crate::client::admin::NotCreated;
use crate::cluster::Cluster;
use crate::cluster::switch::address;
use crate::workloads::load::Shared;
use scenario::{Outcome, Scenario, Transport};
use serde_json::Value;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The evaluation interval. A new leader catches up two minutes of it, which is longer than any fault.
const INTERVAL_S: i64 = 2;
const REQUEST_BYTES_MAX: u64 = 1 << 20;

impl Transport for Client {
    fn nodes(&self) -> usize {
        Self::nodes(self)
    }

    async fn call(&self, node: usize, method: &'static str, path: &str, body: Option<&Value>) -> Result<(u16, Value), String> {
        Self::call(self, node, method.parse().map_err(|_| format!("{method} is not a method"))?, path, body).await
    }
}

/// Why the workload did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The webhook cannot listen.
    #[error("the harness failed: webhook: {0}")]
    Webhook(io::Error),
    /// The workspace was not created.
    #[error(transparent)]
    Workspace(#[from] NotCreated),
    /// The cluster did not accept the rules or the Alertmanager definition.
    #[error("{0}")]
    Definitions(String),
}

/// The running workload. Dropping it stops the webhook.
#[derive(Debug)]
pub struct Alerts {
    scenario: Arc<Scenario>,
    silencer: JoinSet<()>,
    _webhook: JoinSet<()>,
}

impl Alerts {
    /// Creates a workspace with rules and a receiver, and adds silences until `stop` is true.
    ///
    /// # Errors
    /// The healthy cluster did not accept the definitions.
    #[allow(clippy::disallowed_methods, reason = "the harness has real sockets")]
    pub async fn start(cluster: &Cluster, shared: &Arc<Shared>, stop: &watch::Receiver<bool>) -> Result<Self, StartError> {
        let nodes = cluster.specs().len();
        let host = if cluster.is_switched() { address(nodes, nodes) } else { Ipv4Addr::LOCALHOST };
        let listener = TcpListener::bind((host, 0)).await.map_err(StartError::Webhook)?;
        let url = format!("http://{}/", listener.local_addr().map_err(StartError::Webhook)?);
        let workspace = shared.client.create_workspace(0, &format!("jepsen-alerts-{}", shared.workload.run())).await?;
        let scenario = Arc::new(Scenario::new(&workspace, shared.now_ms(), INTERVAL_S));
        let (mut webhook, mut silencer) = (JoinSet::new(), JoinSet::new());
        webhook.spawn(accept(listener, Arc::clone(&scenario)));
        scenario.set_up(&shared.client, &url).await.map_err(StartError::Definitions)?;
        let (running, shared, stop) = (Arc::clone(&scenario), Arc::clone(shared), stop.clone());
        silencer.spawn(async move {
            while !*stop.borrow() {
                running.silence_next(&shared.client).await;
            }
        });
        Ok(Self { scenario, silencer, _webhook: webhook })
    }

    /// Checks the results once the cluster has recovered from `faults` faults, and deletes the rules.
    pub async fn check(self, shared: &Shared, faults: u64) -> Outcome {
        self.silencer.join_all().await;
        let outcome = self.scenario.finish(&shared.client, shared.now_ms(), faults).await;
        for (place, violation) in (0..).zip(&outcome.violations) {
            shared.findings.note(Breach::Alerting, place, 0, || violation.clone());
        }
        outcome
    }
}

async fn accept(listener: TcpListener, scenario: Arc<Scenario>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(receive(stream, Arc::clone(&scenario)));
    }
}

/// Serves one request.
async fn receive(mut stream: TcpStream, scenario: Arc<Scenario>) -> io::Result<()> {
    let mut request = BufReader::new((&mut stream).take(REQUEST_BYTES_MAX));
    let (mut id, mut length, mut line) = (String::new(), 0, String::new());
    while line != "\r\n" {
        line.clear();
        if request.read_line(&mut line).await? == 0 {
            return Ok(());
        }
        match line.split_once(':') {
            Some((name, value)) if name.eq_ignore_ascii_case("x-notification-id") => value.trim().clone_into(&mut id),
            Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                length = value.trim().parse().map_err(io::Error::other)?
            }
            _ => {}
        }
    }
    let mut body = vec![0; REQUEST_BYTES_MAX.min(length) as usize];
    request.read_exact(&mut body).await?;
    scenario.receive(&id, &body);
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").await
}
