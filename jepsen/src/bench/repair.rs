//! Measures how long the cluster takes to replace the replicas of a dead node, and how much that slows writes.

use super::disk_probe::DiskProbe;
use super::idle::{mib, until_led};
use super::neighbours::{Beat, percentile};
use crate::check::Findings;
use crate::check::workload::Workload;
use crate::client::Client;
use crate::cluster::Setup;
use crate::run::{self, RunError};
use model::clock::{Clock, SystemClock};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The 99th percentile of writes may grow by this factor.
const GROWTH_MAX: f64 = 1.5;
/// With fewer writes during the repair, the 99th percentile is just the slowest of them.
const WRITES_MIN: usize = 200;
/// Replicas of stored data on each node, so that a repair has several rounds.
const REPLICAS_PER_NODE: usize = 24;
const STORED_SERIES: u32 = 100;
/// Samples of each series in one request. Values are random, so a sample takes eight bytes.
const STORED_STEPS: u64 = 500;
const FILLED_AT_ONCE: usize = 4;
const LIVE_LANES: u32 = 10;
const LIVE_SERIES: u32 = 100;
const LIVE_EVERY: Duration = Duration::from_millis(100);
/// Time for idle shards to write their checkpoints. A replica is copied from the log until then.
const SETTLE: Duration = Duration::from_secs(20);
/// Long enough for the new leaders to be elected and reported.
const REPLACE_AFTER: Duration = Duration::from_secs(15);
const REPAIR_MAX: Duration = Duration::from_secs(1800);
const PATIENCE: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(200);

/// What to measure.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Nodes, binary, where everything goes, and further flags.
    pub setup: Setup,
    /// How long writes are measured before the node dies.
    pub time: Duration,
    /// Bytes that each node stores, roughly.
    pub node_bytes: u64,
}

/// The live writes of one phase.
#[derive(Debug, Default)]
struct Writes {
    /// Microseconds from when each was due until its answer.
    took: Vec<u64>,
    failed: usize,
}

/// Kills the last node of a loaded cluster. Returns the report, and whether writes kept their bound during the repair.
///
/// # Errors
/// If the cluster has fewer than four nodes, does not come up, refuses the data, or does not finish the repair.
pub async fn repair(plan: &Plan) -> Result<(String, bool), RunError> {
    let nodes = plan.setup.nodes;
    if nodes < 4 {
        return Err(RunError::NotStarted("a repair needs a node to spare: use --nodes 4 or more".to_owned()));
    }
    let flags = [plan.setup.flags.clone(), vec![format!("--cluster.replace-after={}s", REPLACE_AFTER.as_secs())]].concat();
    let cluster = run::local(Setup { flags, ..plan.setup.clone() }).await?;
    let client = Client::new(&cluster.addresses()[..nodes - 1])?;
    let mut workspaces = Vec::new();
    for number in 0..nodes * REPLICAS_PER_NODE / 3 {
        workspaces.push(client.of_workspace(&client.create_workspace(number, &format!("repair-{number}")).await?));
    }
    until_led(&client).await?;
    for batch in workspaces.chunks(FILLED_AT_ONCE) {
        let filling: JoinSet<_> = batch.iter().map(|workspace| fill(workspace.clone(), plan.setup.seed, plan.node_bytes)).collect();
        filling.join_all().await.into_iter().collect::<Result<(), _>>()?;
    }
    sleep(SETTLE).await;
    let disk = DiskProbe::start(&plan.setup.out)?;

    let (writes, mut senders) = (Arc::<Mutex<Writes>>::default(), JoinSet::new());
    for (lane, workspace) in (0..LIVE_LANES).zip(workspaces) {
        senders.spawn(write(workspace, plan.setup.seed, lane, Arc::clone(&writes)));
    }
    let take = || (std::mem::take(&mut *writes.lock()), disk.take_slowest_ms());
    sleep(SETTLE / 4).await;
    take();
    sleep(plan.time).await;
    let ((before, disk_before), copied_before) = (take(), copied_bytes(&client).await?);
    cluster.kill(nodes - 1).await;
    // Elections and the time until the node counts as dead are not part of the repair.
    sleep(REPLACE_AFTER).await;
    take();
    let began = Instant::now();
    until_replaced(&client, nodes).await?;
    let (seconds, (during, disk_during)) = (began.elapsed().as_secs_f64(), take());
    let copied = mib(copied_bytes(&client).await?.saturating_sub(copied_before));
    senders.shutdown().await;
    let findings = Findings::default();
    cluster.reap(&findings).await;
    cluster.stop_all().await;

    let (last, passed) = verdict(&before, &during, seconds, findings.is_clean());
    let mut lines = vec![
        format!("{nodes} nodes: {copied:.0} MiB of snapshots in {seconds:.1} s, {:.1} MiB/s", copied / seconds),
        format!("before: {}; slowest sync outside the nodes {disk_before:.1} ms", before.text()),
        format!("during the repair: {}; slowest sync outside the nodes {disk_during:.1} ms", during.text()),
    ];
    lines.extend(findings.evidence().into_iter().chain([last]));
    Ok((lines.join("\n"), passed))
}

impl Writes {
    fn text(&self) -> String {
        let [p50, p99] = [50, 99].map(|percent| percentile(&self.took, percent));
        format!("writes p50 {p50:.2} ms, p99 {p99:.2} ms (of {}), {} failed", self.took.len(), self.failed)
    }
}

fn verdict(before: &Writes, during: &Writes, seconds: f64, is_clean: bool) -> (String, bool) {
    let growth = percentile(&during.took, 99) / percentile(&before.took, 99).max(f64::MIN_POSITIVE);
    let (failed, measured) = (before.failed + during.failed, during.took.len());
    let passed = is_clean && growth <= GROWTH_MAX && failed == 0 && measured >= WRITES_MIN;
    let word = if passed { "OK" } else { "FAILED" };
    (format!("{word} repair_s={seconds:.1} writes={growth:.2} failed={failed} measured={measured}"), passed)
}

/// Writes one workspace's part of the stored data, with timestamps of the last hour.
async fn fill(workspace: Client, seed: u64, node_bytes: u64) -> Result<(), RunError> {
    let steps = node_bytes / REPLICAS_PER_NODE as u64 / 8 / u64::from(STORED_SERIES);
    let t0_ms = SystemClock::default().now_ms() - 3_600_000;
    let workload = Workload { seed, t0_ms, step_ms: 1, lanes: vec![STORED_SERIES] };
    for first in (0..steps).step_by(STORED_STEPS as usize) {
        let (body, deadline) = (workload.request(0, first..steps.min(first + STORED_STEPS)), Instant::now() + PATIENCE);
        loop {
            let answer = workspace.write_within((first / STORED_STEPS) as usize % workspace.nodes(), body.clone(), PATIENCE).await;
            match answer.code {
                200..300 => break,
                503 if Instant::now() < deadline => sleep(POLL).await,
                code => return Err(RunError::NotStarted(format!("the stored data was refused: {code} {}", answer.text))),
            }
        }
    }
    Ok(())
}

/// Writes at a steady rate until it is dropped.
async fn write(workspace: Client, seed: u64, lane: u32, writes: Arc<Mutex<Writes>>) {
    let (t0_ms, step_ms) = (SystemClock::default().now_ms(), LIVE_EVERY.as_millis() as i64);
    let (workload, mut beat) = (Workload { seed, t0_ms, step_ms, lanes: vec![LIVE_SERIES] }, Beat::new(seed, lane.into(), LIVE_EVERY));
    for step in 0.. {
        let due = beat.next();
        tokio::time::sleep_until(due).await;
        let answer = workspace.write_within(lane as usize % workspace.nodes(), workload.request(0, step..step + 1), PATIENCE).await;
        let mut writes = writes.lock();
        writes.took.push(due.elapsed().as_micros() as u64);
        writes.failed += usize::from(!(200..300).contains(&answer.code));
    }
}

/// Waits until the node with this number holds no replica of a shard. The meta group has five, so it may have no node to move to.
async fn until_replaced(client: &Client, number: usize) -> Result<(), RunError> {
    let (name, deadline) = (format!("node-{number}"), Instant::now() + REPAIR_MAX);
    while Instant::now() < deadline {
        if let (Some(stores), Some(shards)) = (client.stores().await, client.shards().await)
            && let Some(dead) = stores.iter().find(|store| store.name == name)
            && shards.iter().all(|shard| shard.id == 0 || !shard.stores.contains(&dead.id))
        {
            return Ok(());
        }
        sleep(POLL).await;
    }
    Err(RunError::Harness(format!("the replicas of {name} were not replaced within {} s", REPAIR_MAX.as_secs())))
}

/// The bytes of snapshots that all nodes of `client` have received.
async fn copied_bytes(client: &Client) -> Result<u64, RunError> {
    let mut bytes = 0;
    for node in 0..client.nodes() {
        let text = client.metrics(node).await.map_err(RunError::Harness)?;
        let values = text.lines().filter_map(|line| line.strip_prefix("flotilla_raft_snapshot_bytes_total{direction=\"received\"} "));
        bytes += values.filter_map(|value| value.parse::<u64>().ok()).sum::<u64>();
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_failed_or_too_few_writes_fail() {
        let writes = |us, count, failed| Writes { took: vec![us; count], failed };
        let judged = |during: Writes| verdict(&writes(1000, 200, 0), &during, 7.0, true);
        assert_eq!(judged(writes(1500, 200, 0)), ("OK repair_s=7.0 writes=1.50 failed=0 measured=200".to_owned(), true));
        assert!([writes(1510, 200, 0), writes(1000, 200, 1), writes(1000, 199, 0)].into_iter().all(|during| !judged(during).1));
    }
}
