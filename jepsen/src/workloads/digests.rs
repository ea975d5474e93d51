//! Do all replicas hold the same (I12)? Each node tells a hash over its replica of a shard and the last log entry that it covers.

use crate::check::Breach;
use crate::client::{Client, sum_metric};
use crate::cluster::Cluster;
use crate::workloads::load::Shared;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const ANSWER_MAX: Duration = Duration::from_secs(30);
const PATIENCE: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// What one node tells of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
struct Digest {
    node: u64,
    applied: u64,
    digest: String,
}

#[derive(Deserialize)]
struct Envelope {
    data: Digest,
}

/// What the digests of one shard come to.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Same,
    /// Replicas differ after the same entry.
    Different,
    /// One has not applied what another has, or tells nothing yet: they are asked again.
    Behind,
}

/// Compares what is told of a shard that has so many replicas.
fn judge(told: &[Digest], replicas: usize) -> Verdict {
    let mut by_entry: BTreeMap<u64, &str> = BTreeMap::new();
    if told.iter().any(|one| *by_entry.entry(one.applied).or_insert(&one.digest) != one.digest) {
        return Verdict::Different;
    }
    // Entries that hold no samples change no digest.
    let is_same = told.len() >= replicas && told.windows(2).all(|pair| pair[0].digest == pair[1].digest);
    if is_same { Verdict::Same } else { Verdict::Behind }
}

/// Compares all replicas of all shards while nothing is written; how many digests were compared, 0 if the nodes tell none.
pub async fn compare(cluster: &Cluster, shared: &Shared, stage: &str) -> u64 {
    let mut compared = 0;
    for shard in shared.client.shards().await.unwrap_or_default() {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let told = ask(&shared.client, shard.id).await;
            let replicas = replicas_of(&shared.client, shard.id).await;
            let verdict = told.as_deref().map(|told| judge(told, replicas));
            match (&told, verdict) {
                (Ok(told), Ok(Verdict::Same)) => {
                    compared += told.len() as u64;
                    break;
                }
                (Ok(told), Ok(Verdict::Different)) => {
                    compared += told.len() as u64;
                    shared
                        .findings
                        .note(Breach::Diverged, shard.id, 0, || format!("{stage}: replicas of shard {} differ: {told:?}", shard.id));
                    break;
                }
                _ if Instant::now() >= deadline => {
                    shared.findings.note(Breach::Diverged, shard.id, 1, || {
                        format!("{stage}: after {PATIENCE:?} not all replicas of shard {} say the same: {told:?}", shard.id)
                    });
                    break;
                }
                _ => {
                    restart_if_asked(cluster, shared).await;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }
    compared
}

/// Does what an operator is told to, if the node whose files were damaged has found one that goes only with a restart, or has ended over it.
/// Returns whether the node has asked for a restart.
pub async fn restart_if_asked(cluster: &Cluster, shared: &Shared) -> bool {
    let Some(node) = cluster.damaged() else { return false };
    if let Err(error) = cluster.revive(&shared.findings).await {
        shared.findings.note(Breach::NotRecovered, node as u64, 2, || format!("node-{}: {error}", node + 1));
    }
    let has_asked = shared.client.metrics(node).await.is_ok_and(|text| sum_metric(&text, "flotilla_chunkdb_awaits_restart") > 0.0);
    if has_asked {
        cluster.kill(node).await;
        if let Err(error) = cluster.start(node).await {
            shared.findings.note(Breach::NotRecovered, node as u64, 2, || format!("node-{}: {error}", node + 1));
        }
    }
    has_asked
}

/// How many replicas a shard has to tell of: none if it is gone by now, and more than there can be if nobody says.
async fn replicas_of(client: &Client, shard: u64) -> usize {
    let (Some(shards), Some(stores)) = (client.shards().await, client.stores().await) else { return usize::MAX };
    // Where a disk was wiped, the node has a new store, and the one before never answers again. It keeps its place in the meta group as long
    // as there is no other for it.
    let is_gone = |id: u64| stores.iter().any(|old| old.id == id && stores.iter().any(|new| new.name == old.name && new.id > id));
    shards.iter().find(|one| one.id == shard).map_or(0, |one| one.voters.iter().filter(|store| !is_gone(**store)).count())
}

/// What the nodes tell that have a replica of a shard.
async fn ask(client: &Client, shard: u64) -> Result<Vec<Digest>, String> {
    let mut told = Vec::new();
    for node in 0..client.nodes() {
        match client.text(node, &format!("/cluster/shards/{shard}/digest"), ANSWER_MAX).await? {
            (200, text) => told.push(serde_json::from_str::<Envelope>(&text).map_err(|error| error.to_string())?.data),
            (404, _) => {}
            (code, text) => return Err(format!("node-{}: {code} {text}", node + 1)),
        }
    }
    Ok(told)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i12_replicas_that_differ_after_the_same_entry_are_found_and_late_ones_are_waited_for() {
        let told = |all: &[(u64, &str)]| -> Vec<Digest> {
            (1..).zip(all).map(|(node, (applied, digest))| Digest { node, applied: *applied, digest: (*digest).to_string() }).collect()
        };
        assert_eq!(judge(&told(&[(7, "a"), (7, "a"), (9, "a")]), 3), Verdict::Same);
        assert_eq!(judge(&told(&[(7, "a"), (9, "b"), (9, "b")]), 3), Verdict::Behind);
        assert_eq!(judge(&told(&[(7, "a"), (9, "b"), (9, "c")]), 3), Verdict::Different);
        assert_eq!(judge(&told(&[(7, "a"), (7, "a")]), 3), Verdict::Behind, "one tells nothing");
        assert_eq!((judge(&[], 3), judge(&[], 0)), (Verdict::Behind, Verdict::Same));
    }
}
