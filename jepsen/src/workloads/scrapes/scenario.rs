//! The client side of the scraping workload. It runs over any [`Transport`], so that the simulator shares it.

use crate::check::SeriesPoints;
use crate::check::scrapes::{DOWN, NO_JOBS, Observed, STALE_STEP_MS, TARGETS, configuration, exposition};
use crate::check::workload::seconds;
use crate::workloads::alerts::scenario::{Transport, matrix};
use model::Clock;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a killed node stays down. It is several times the gap that its death may cause.
pub const DEATH: Duration = Duration::from_secs(14);
const RETRY: Duration = Duration::from_millis(500);
/// How long a healthy cluster may take to follow its configuration and to write its queues.
const SETTLE_MAX: Duration = Duration::from_secs(90);

/// What the workload found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Scrapes that were checked.
    pub scrapes: u64,
    /// The violated invariants.
    pub violations: Vec<String>,
}

/// One run of the workload in one workspace.
#[derive(Debug)]
pub struct Scenario {
    workspace: String,
    /// The `--scrape.config-file` of all nodes.
    file: PathBuf,
    interval_ms: i64,
    clock: Arc<dyn Clock>,
}

/// Writes a configuration without jobs, with which the nodes start.
///
/// # Errors
/// The file cannot be written.
pub fn prepare(file: &Path) -> io::Result<()> {
    replace(file, NO_JOBS)
}

fn replace(file: &Path, text: &str) -> io::Result<()> {
    let new = file.with_extension("new");
    std::fs::write(&new, text).and_then(|()| std::fs::rename(new, file))
}

impl Scenario {
    /// Plans a run. `clock` tells the true time.
    #[must_use]
    pub fn new(workspace: &str, file: PathBuf, interval_ms: i64, clock: Arc<dyn Clock>) -> Self {
        Self { workspace: workspace.to_owned(), file, interval_ms, clock }
    }

    /// The timeout of the scrapes.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.interval() * 3 / 4
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.interval_ms.unsigned_abs())
    }

    /// Returns the body with which the target at `path` answers now, or `None` if it fails.
    #[must_use]
    pub fn answer(&self, path: &str) -> Option<String> {
        exposition(path, self.clock.now_ms(), self.interval_ms)
    }

    /// Adds the job for an exporter at `address`, and waits until all its targets are scraped. Returns when that began.
    ///
    /// # Errors
    /// The cluster does not scrape them.
    pub async fn set_up(&self, transport: &impl Transport, address: &str) -> Result<i64, String> {
        let began_ms = self.clock.now_ms();
        self.configure(&configuration(address, self.interval_ms, self.interval_ms * 3 / 4))?;
        self.all_scraped(transport).await.map(|()| began_ms)
    }

    fn configure(&self, text: &str) -> Result<(), String> {
        replace(&self.file, text).map_err(|error| format!("the harness failed: {}: {error}", self.file.display()))
    }

    /// After the last fault: measures what the death of a node costs, checks all samples since `began_ms`, and removes the job.
    ///
    /// `kill` stops a node for [`DEATH`] and starts it again. It returns false if the cluster is too small for that.
    pub async fn finish(
        &self,
        transport: &impl Transport,
        began_ms: i64,
        excused: Vec<Range<i64>>,
        kill: impl AsyncFnOnce() -> bool,
    ) -> Outcome {
        let mut observed = Observed { interval_ms: self.interval_ms, excused, ..Observed::default() };
        let run = async {
            self.all_scraped(transport).await?;
            let calm_ms = self.clock.now_ms();
            sleep(self.interval()).await;
            observed.death = kill().await.then(|| calm_ms..self.clock.now_ms());
            self.all_scraped(transport).await?;
            // Nodes may still be writing their queues.
            let deadline = Instant::now() + SETTLE_MAX / 3;
            self.read(transport, began_ms, &mut observed).await?;
            while !observed.violations().is_empty() && Instant::now() < deadline {
                sleep(self.interval()).await;
                self.read(transport, began_ms, &mut observed).await?;
            }
            self.configure(NO_JOBS)?;
            self.wait_for(transport, "stale markers for the removed targets", &format!("up{{instance!='{DOWN}'}}"), 0).await
        };
        let violations = match run.await {
            Err(error) if observed.samples.is_empty() => vec![error],
            result => observed.violations().into_iter().chain(result.err()).collect(),
        };
        Outcome { scrapes: observed.scrapes(), violations }
    }

    async fn read(&self, transport: &impl Transport, began_ms: i64, observed: &mut Observed) -> Result<(), String> {
        let range_ms = self.clock.now_ms() - began_ms + self.interval_ms;
        observed.samples = self.query(transport, &format!("{{__name__=~'up|test_steady'}}[{range_ms}ms]")).await?;
        observed.stale.clear();
        for name in ["up", "test_steady", "test_flapping"] {
            // Range selectors skip stale markers, and instant selectors end at them.
            let stale = format!("(last_over_time({name}[4m]) unless {name})[{range_ms}ms:{STALE_STEP_MS}ms]");
            observed.stale.extend(self.query(transport, &stale).await?);
        }
        Ok(())
    }

    /// Waits until every target has a sample from now on.
    async fn all_scraped(&self, transport: &impl Transport) -> Result<(), String> {
        let fresh = format!("timestamp(up) >= {}", seconds(self.clock.now_ms()));
        self.wait_for(transport, "a new scrape of every target", &fresh, TARGETS + 1).await
    }

    async fn wait_for(&self, transport: &impl Transport, what: &str, query: &str, series: usize) -> Result<(), String> {
        let deadline = Instant::now() + SETTLE_MAX;
        loop {
            let found = self.query(transport, query).await?.len();
            if found == series {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(format!("waited {SETTLE_MAX:?} for {what}: {query} has {found} series instead of {series}"));
            }
            sleep(RETRY).await;
        }
    }

    /// Repeats an instant query on one node after the other until it succeeds.
    async fn query(&self, transport: &impl Transport, query: &str) -> Result<Vec<SeriesPoints>, String> {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let (deadline, mut node) = (Instant::now() + SETTLE_MAX, 0);
        loop {
            let path = format!("/workspaces/{}/api/v1/query?time={}&query={encoded}", self.workspace, seconds(self.clock.now_ms()));
            match transport.call(node, "GET", &path, None).await {
                Ok((200, body)) => return Ok(matrix(&body)),
                other if Instant::now() >= deadline => return Err(format!("{query}: {other:?}")),
                _ => sleep(RETRY).await,
            }
            node = (node + 1) % transport.nodes();
        }
    }
}
