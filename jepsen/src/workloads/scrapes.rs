//! The scraping workload (I31): the nodes scrape an exporter of the harness.

pub mod scenario;

use crate::check::Breach;
use crate::cluster::Cluster;
use crate::cluster::switch::address;
use crate::workloads::load::Shared;
use model::clock::SystemClock;
use scenario::{Outcome, Scenario};
use std::io;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The workspace, which the nodes create.
const WORKSPACE: &str = "jepsen-scrapes";
const INTERVAL_MS: i64 = 4_000;
const REQUEST_BYTES_MAX: u64 = 1 << 16;

/// Why the workload did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The exporter cannot listen.
    #[error("the harness failed: exporter: {0}")]
    Exporter(io::Error),
    /// The healthy cluster does not scrape.
    #[error("{0}")]
    NotScraped(String),
}

/// The configuration file of a run whose files are in `out`.
#[must_use]
pub fn file(out: &Path) -> PathBuf {
    out.join("prometheus.yml")
}

/// The flags of the nodes of such a run.
#[must_use]
pub fn flags(out: &Path) -> [String; 2] {
    [format!("--scrape.config-file={}", file(out).display()), format!("--scrape.workspace={WORKSPACE}")]
}

/// The running workload. Dropping it stops the exporter.
#[derive(Debug)]
pub struct Scrapes {
    scenario: Arc<Scenario>,
    began_ms: i64,
    _exporter: JoinSet<()>,
}

impl Scrapes {
    /// Starts the exporter, and waits until the cluster scrapes it.
    ///
    /// # Errors
    /// See [`StartError`].
    #[allow(clippy::disallowed_methods, reason = "the harness has real sockets")]
    pub async fn start(cluster: &Cluster, shared: &Shared) -> Result<Self, StartError> {
        let nodes = cluster.specs().len();
        let host = if cluster.is_switched() { address(nodes, nodes) } else { Ipv4Addr::LOCALHOST };
        let listener = TcpListener::bind((host, 0)).await.map_err(StartError::Exporter)?;
        let address = listener.local_addr().map_err(StartError::Exporter)?.to_string();
        let scenario = Arc::new(Scenario::new(WORKSPACE, file(&cluster.setup().out), INTERVAL_MS, Arc::new(SystemClock::default())));
        let mut exporter = JoinSet::new();
        exporter.spawn(accept(listener, Arc::clone(&scenario)));
        let began_ms = scenario.set_up(&shared.client, &address).await.map_err(StartError::NotScraped)?;
        Ok(Self { scenario, began_ms, _exporter: exporter })
    }

    /// Checks the results once the cluster has recovered. For `kill`, see [`Scenario::finish`].
    ///
    /// `cuts_us` are the times since the start of the run in which the link between a node and the harness was faulty.
    pub async fn check(self, shared: &Shared, cuts_us: impl Iterator<Item = Range<u64>>, kill: impl AsyncFnOnce() -> bool) -> Outcome {
        let time_ms = |us: u64| shared.workload.t0_ms + (us / 1000).cast_signed();
        let excused = cuts_us.map(|cut| time_ms(cut.start) - INTERVAL_MS..time_ms(cut.end) + INTERVAL_MS).collect();
        let outcome = self.scenario.finish(&shared.client, self.began_ms, excused, kill).await;
        for (place, violation) in (0..).zip(&outcome.violations) {
            shared.findings.note(Breach::Scraping, place, 0, || violation.clone());
        }
        outcome
    }
}

async fn accept(listener: TcpListener, scenario: Arc<Scenario>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(serve(stream, Arc::clone(&scenario)));
    }
}

/// Serves one request.
async fn serve(mut stream: TcpStream, scenario: Arc<Scenario>) -> io::Result<()> {
    let (mut request, mut head) = (BufReader::new((&mut stream).take(REQUEST_BYTES_MAX)), String::new());
    while !head.ends_with("\r\n\r\n") {
        if request.read_line(&mut head).await? == 0 {
            return Ok(());
        }
    }
    let body = scenario.answer(head.split(' ').nth(1).unwrap_or_default());
    let (status, body) = body.map_or(("500 Internal Server Error", String::new()), |body| ("200 OK", body));
    let headers = format!("Content-Type: text/plain; version=0.0.4\r\nContent-Length: {}\r\nConnection: close", body.len());
    stream.write_all(format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}").as_bytes()).await
}
