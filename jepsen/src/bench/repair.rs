//! Measures how long the cluster takes to replace the replicas of a dead node or to fill new nodes, and how much that slows writes.
//!
//! A repair must leave room for writes: each node limits what it sends, and no write fails or waits for a copy. Both bounds follow from
//! the transfer rate. The growth of the latency has a bound only if the copies of other nodes do not take a node's core.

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
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The 99th percentile of writes may grow by this factor, if each node has a core.
const GROWTH_MAX: f64 = 1.5;
/// Snapshots that a node may send at a time, each at the transfer rate.
const SENDS_MAX: f64 = 2.0;
/// A node's count may include this much of the time before the measurement, because it counts a block after the wait for it.
const HEAD_START: Duration = Duration::from_secs(1);
const RATE_FLAG: &str = "--cluster.transfer-rate=";
/// It is low because the nodes share one disk.
const RATE_DEFAULT: &str = "2MiB";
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
/// A cluster is balanced once no replica has moved for so long.
const STILL: Duration = Duration::from_secs(5);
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
    /// Whether the cluster is doubled, instead of losing a node.
    pub grows: bool,
}

/// The snapshots of a repair.
#[derive(Debug, Clone, Copy)]
struct Copies {
    /// The duration of the repair.
    seconds: f64,
    /// The most that one node has sent.
    busiest_mib: f64,
    replica_mib: f64,
    /// The transfer rate.
    mib_per_second: f64,
    /// Whether the machine has a core for each node.
    have_own_cores: bool,
}

/// The live writes of one phase.
#[derive(Debug, Default)]
struct Writes {
    /// Microseconds from when each was due until its answer.
    took: Vec<u64>,
    failed: usize,
}

/// Kills the last node of a loaded cluster, or doubles the cluster. Returns the report, and whether the repair kept its bounds.
///
/// # Errors
/// If the transfer rate is unreadable, or the cluster has fewer than four nodes, does not come up, refuses the data, or does not finish
/// the repair.
pub async fn repair(plan: &Plan) -> Result<(String, bool), RunError> {
    let nodes = plan.setup.nodes;
    if nodes < 4 {
        return Err(RunError::NotStarted("a repair needs a node to spare: use --nodes 4 or more".to_owned()));
    }
    let mut flags = plan.setup.flags.clone();
    flags.push(format!("--cluster.replace-after={}s", REPLACE_AFTER.as_secs()));
    let given_rate = plan.setup.flags.iter().find_map(|flag| flag.strip_prefix(RATE_FLAG));
    if given_rate.is_none() {
        flags.push(format!("{RATE_FLAG}{RATE_DEFAULT}"));
    }
    let mib_per_second = parse_mib(given_rate.unwrap_or(RATE_DEFAULT))
        .ok_or_else(|| RunError::NotStarted(format!("give the rate in KiB, MiB or GiB, as in {RATE_FLAG}{RATE_DEFAULT}")))?;
    let cluster = run::local_with_spares(Setup { flags, ..plan.setup.clone() }, if plan.grows { nodes } else { 0 }).await?;
    let client = Client::new(&cluster.addresses()[..nodes - usize::from(!plan.grows)])?;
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
    let (before, disk_before) = take();
    if plan.grows {
        for node in nodes..2 * nodes {
            cluster.start(node).await?;
        }
    } else {
        cluster.kill(nodes - 1).await;
        // Elections and the time until the node counts as dead are not part of the repair.
        sleep(REPLACE_AFTER).await;
    }
    take();
    let began = Instant::now();
    let sent_before = sent_bytes(&client).await?;
    let ended = if plan.grows { until_balanced(&client, 2 * nodes).await? } else { until_replaced(&client, nodes).await? };
    let (during, disk_during) = take();
    let sent_after = sent_bytes(&client).await?;
    let seconds = (ended - began).as_secs_f64();
    senders.shutdown().await;
    let findings = Findings::default();
    cluster.reap(&findings).await;
    cluster.stop_all().await;

    let sent: Vec<u64> = sent_after.into_iter().zip(sent_before).map(|(end, start)| end.saturating_sub(start)).collect();
    let copied = mib(sent.iter().sum());
    let copies = Copies {
        seconds,
        busiest_mib: mib(sent.iter().copied().max().unwrap_or(0)),
        replica_mib: mib(plan.node_bytes / REPLICAS_PER_NODE as u64),
        mib_per_second,
        have_own_cores: std::thread::available_parallelism().is_ok_and(|cores| cores.get() >= nodes),
    };
    let (last, passed) = verdict(&before, &during, copies, findings.is_clean());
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

fn parse_mib(size: &str) -> Option<f64> {
    let units = [("KiB", 1.0 / 1024.0), ("MiB", 1.0), ("GiB", 1024.0)];
    units.into_iter().find_map(|(unit, mib)| Some(size.strip_suffix(unit)?.parse::<f64>().ok()? * mib))
}

/// `sent` and `waited` are fractions of their bounds.
fn verdict(before: &Writes, during: &Writes, copies: Copies, is_clean: bool) -> (String, bool) {
    let seconds = copies.seconds;
    let sent = copies.busiest_mib / (SENDS_MAX * copies.mib_per_second * (seconds + HEAD_START.as_secs_f64()));
    let before_ms = percentile(&before.took, 99);
    let during_ms = percentile(&during.took, 99);
    let copy_ms = 1000.0 * copies.replica_mib / copies.mib_per_second;
    // If a copy held up the writes of its shard, they would wait for half of it on average.
    let waited = (during_ms - before_ms).max(0.0) / (copy_ms / 2.0);
    let growth = during_ms / before_ms.max(f64::MIN_POSITIVE);
    let failed = before.failed + during.failed;
    let measured = during.took.len();
    let is_measured = measured >= WRITES_MIN && copies.busiest_mib > 0.0;
    let is_slowed = copies.have_own_cores && growth > GROWTH_MAX;
    let passed = is_clean && is_measured && !is_slowed && failed == 0 && sent <= 1.0 && waited <= 1.0;
    let word = if passed { "OK" } else { "FAILED" };
    (
        format!("{word} repair_s={seconds:.1} writes={growth:.2} failed={failed} measured={measured} sent={sent:.2} waited={waited:.2}"),
        passed,
    )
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
async fn until_replaced(client: &Client, number: usize) -> Result<Instant, RunError> {
    let (name, deadline) = (format!("node-{number}"), Instant::now() + REPAIR_MAX);
    while Instant::now() < deadline {
        if let (Some(stores), Some(shards)) = (client.stores().await, client.shards().await)
            && let Some(dead) = stores.iter().find(|store| store.name == name)
            && shards.iter().all(|shard| shard.id == 0 || !shard.stores.contains(&dead.id))
        {
            return Ok(Instant::now());
        }
        sleep(POLL).await;
    }
    Err(RunError::Harness(format!("the replicas of {name} were not replaced within {} s", REPAIR_MAX.as_secs())))
}

/// Waits until so many nodes hold replicas of shards, and none moves any more. Returns when the last move ended.
async fn until_balanced(client: &Client, nodes: usize) -> Result<Instant, RunError> {
    let (mut moved, deadline) = (Instant::now(), Instant::now() + REPAIR_MAX);
    while moved.elapsed() < STILL {
        if Instant::now() > deadline {
            return Err(RunError::Harness(format!("replicas still move after {} s", REPAIR_MAX.as_secs())));
        }
        let shards = client.shards().await.unwrap_or_default();
        let holders: BTreeSet<&u64> = shards.iter().filter(|shard| shard.id != 0).flat_map(|shard| &shard.voters).collect();
        if holders.len() < nodes || shards.iter().any(|shard| shard.is_changing) {
            moved = Instant::now();
        }
        sleep(POLL).await;
    }
    Ok(moved)
}

/// The bytes of snapshots that each node of `client` has sent.
async fn sent_bytes(client: &Client) -> Result<Vec<u64>, RunError> {
    let mut bytes = Vec::new();
    for node in 0..client.nodes() {
        let text = client.metrics(node).await.map_err(RunError::Harness)?;
        let values = text.lines().filter_map(|line| line.strip_prefix("flotilla_raft_snapshot_bytes_total{direction=\"sent\"} "));
        bytes.push(values.filter_map(|value| value.parse::<u64>().ok()).sum::<u64>());
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A copy takes two seconds, and a node may send 32 MiB.
    const COPIES: Copies = Copies { seconds: 7.0, busiest_mib: 16.0, replica_mib: 4.0, mib_per_second: 2.0, have_own_cores: false };

    fn writes(us: u64, count: usize, failed: usize) -> Writes {
        Writes { took: vec![us; count], failed }
    }

    #[test]
    fn blocked_failed_or_too_few_writes_fail() {
        let judged = |during: Writes| verdict(&writes(10_000, 200, 0), &during, COPIES, true);
        let expected = "OK repair_s=7.0 writes=2.00 failed=0 measured=200 sent=0.50 waited=0.01";
        assert_eq!(judged(writes(20_000, 200, 0)), (expected.to_owned(), true));
        // One lane waits for the end of one copy.
        let mut blocked = writes(10_000, 680, 0);
        blocked.took.extend((1..=20_u64).map(|step| step * 100_000));
        assert!([blocked, writes(10_000, 200, 1), writes(10_000, 199, 0)].into_iter().all(|during| !judged(during).1));
    }

    #[test]
    fn slowed_writes_fail_if_each_node_has_a_core() {
        let passes = |us| verdict(&writes(1000, 200, 0), &writes(us, 200, 0), Copies { have_own_cores: true, ..COPIES }, true).1;
        assert!(passes(1500) && !passes(1510));
    }

    #[test]
    fn a_rate_needs_a_binary_unit() {
        assert_eq!(["512KiB", RATE_DEFAULT, "1GiB", "2"].map(parse_mib), [Some(0.5), Some(2.0), Some(1024.0), None]);
    }

    #[test]
    fn a_repair_without_snapshots_or_above_the_transfer_rate_fails() {
        let steady = writes(10_000, 200, 0);
        for sent in 0..64_u32 {
            let copies = Copies { busiest_mib: f64::from(sent), ..COPIES };
            assert_eq!(verdict(&steady, &steady, copies, true).1, (1..=32).contains(&sent), "{sent} MiB");
        }
    }
}
