//! Sets the clocks of all nodes a year ahead and back (I30).
//!
//! A cluster at the wrong time rightly refuses samples of the present, so this runs after the other workloads and not beside them.

use crate::check::Breach;
use crate::check::workload::write_request;
use crate::cluster::clock::{self, YEAR_MS};
use crate::cluster::{Cluster, ClusterError};
use crate::util::history::Outcome;
use crate::workloads::load::Shared;
use crate::workloads::{audit, backups};
use std::time::Duration;
use tokio::time::Instant;

/// How long a cluster may take to accept samples of its new time.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(500);
/// Enough to reach every shard.
const SERIES: u32 = 50;

/// Runs the cluster a year ahead for `time`, sets the clocks right, and reads everything back. Returns the number of points.
///
/// With an odd seed, the nodes are down while their clocks are corrected.
///
/// # Errors
/// A clock cannot be set, or a node cannot be started.
pub async fn jump(cluster: &Cluster, shared: &Shared, time: Duration) -> Result<u64, ClusterError> {
    set_all(cluster, YEAR_MS)?;
    if accepts_writes(shared, YEAR_MS, "with all clocks a year ahead").await {
        backups::touch(shared).await;
        let end = Instant::now() + time;
        while Instant::now() < end {
            shared.client.write(0, &probe(shared, YEAR_MS)).await;
            tokio::time::sleep(POLL).await;
        }
    }
    cluster.reap(&shared.findings).await;
    let nodes: Vec<usize> = (0..cluster.specs().len()).collect();
    if shared.workload.seed % 2 == 1 {
        cluster.kill_together(&nodes).await;
    }
    set_all(cluster, 0)?;
    for node in nodes {
        cluster.start(node).await?;
    }
    let stage = "after all clocks came back";
    accepts_writes(shared, 0, stage).await;
    let lost = || shared.findings.count(Breach::Missing) + shared.findings.count(Breach::Import);
    let (before, points) = (lost(), audit::read_all(shared, stage).await);
    let missing = lost() - before;
    if missing > 0 {
        shared.findings.note(Breach::Clock, u64::MAX, 0, || format!("{missing} samples are missing {stage}"));
    }
    Ok(points)
}

fn set_all(cluster: &Cluster, shift_ms: i64) -> Result<(), ClusterError> {
    let set = |path: &std::path::Path| clock::set(path, shift_ms).map_err(|source| ClusterError::File { path: path.into(), source });
    cluster.specs().iter().try_for_each(|spec| set(&spec.clock))
}

/// Samples of the time that the shifted clocks show.
fn probe(shared: &Shared, shift_ms: i64) -> Vec<u8> {
    let labels = |series: u32| vec![("__name__", "jepsen_clock".to_string()), ("series", series.to_string())];
    let timestamp_ms = shared.now_ms() + shift_ms;
    write_request((0..SERIES).map(|series| (labels(series), vec![(timestamp_ms, 1f64.to_bits())])))
}

/// Waits until every node has accepted samples of the shifted time. A timeout is a finding.
async fn accepts_writes(shared: &Shared, shift_ms: i64, stage: &str) -> bool {
    let deadline = Instant::now() + TIMEOUT;
    for node in 0..shared.client.nodes() {
        loop {
            let answer = shared.client.write(node, &probe(shared, shift_ms)).await;
            if answer.outcome == Outcome::Ok {
                break;
            }
            if Instant::now() >= deadline {
                shared.findings.note(Breach::Clock, node as u64, shift_ms, || {
                    format!("node-{} accepted no write within {TIMEOUT:?} {stage}: {} {}", node + 1, answer.code, answer.text)
                });
                return false;
            }
            tokio::time::sleep(POLL).await;
        }
    }
    true
}
