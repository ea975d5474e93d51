//! Finds the shards whose HA election this one should inherit: around a resharding, and if a label names each replica (`invariants.md` C10).
//!
//! Apply cannot ask another shard (C1). The leader asks, and proposes [`inherit_elections`](crate::entry::inherit_elections).

use super::Shard;
use crate::entry::{RulesVersion, Twin};
use crate::rows::{Rows, labels_of};
use crate::state::{InheritedElection, shard_of};
use bytes::Bytes;
use model::replicas::repeats_name;
use model::{Generation, ShardId, Timestamp};

/// How long after the start of a generation shards consult each other. A replica that lags still writes to the previous generation.
const INHERIT_MS: i64 = 3 * 3_600_000;
/// How long after that start an election waits for a shard that does not answer.
const REQUIRED_MS: i64 = 5 * 60_000;
/// How much later than the question the write may be applied.
const QUEUE_MS: i64 = 3000;
/// The shards that are asked at most because of a resharding, and because a label names the replica.
const SOURCES_MAX: usize = 4;
const PEERS_MAX: usize = 16;
/// How far the backlog of a standby may be ahead of that of the elected replica. Their scrapes are up to an interval apart.
const AHEAD_MS_MAX: i64 = 60_000;

/// The shards to ask before an election.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ElectionSources {
    /// In the order of preference: first those that share series of the write with this shard.
    pub shards: Vec<ShardId>,
    /// Whether the write must be retried if one of them does not answer.
    pub is_required: bool,
}

/// Whether `replica` is a standby in any of the [`Shard::election`]s, and no elected replica has come near `newest_ms` yet.
#[must_use]
pub fn is_ahead_of_elected(elections: &[Bytes], replica: &str, newest_ms: Timestamp) -> bool {
    let of_others = elections.iter().filter_map(|bytes| InheritedElection::decode(bytes).ok()).filter(|one| one.replica() != replica);
    of_others.map(|election| election.newest_ms()).max().is_some_and(|reached_ms| reached_ms < Some(newest_ms.saturating_sub(AHEAD_MS_MAX)))
}

impl Shard {
    /// Returns the shards to ask before `rows` of an HA replica, placed by `generation`, are proposed. There are none while the
    /// elected replica is active here. Ignores malformed rows.
    #[must_use]
    pub fn election_sources(&self, now_ms: Timestamp, twin: Twin<'_>, generation: u64, rows: &[u8]) -> ElectionSources {
        if self.rules_version() < RulesVersion::V5 || !self.told.is_election_vacant(now_ms.saturating_add(QUEUE_MS), twin.cluster) {
            return ElectionSources::default();
        }
        let generations = self.generations();
        let current = generations.iter().rfind(|generation| generation.from_ms <= now_ms).map_or(&[][..], |current| &current.shards);
        let mut shards: Vec<ShardId> = current.iter().take(self.peers_to_ask(twin, rows)).copied().filter(|id| *id != self.id).collect();
        let sources_max = shards.len() + SOURCES_MAX;
        let is_recent = |next: &Generation| {
            next.from_ms > now_ms.saturating_sub(INHERIT_MS) && (next.from_ms <= now_ms || next.generation <= generation)
        };
        let recent: Vec<&[Generation]> = generations.windows(2).rev().filter(|pair| is_recent(&pair[1])).collect();
        let Some(newest) = recent.first() else { return ElectionSources { shards, is_required: false } };
        let around = || recent.iter().flat_map(|pair| pair.iter());
        let of_rows = Rows::new(rows).map_while(Result::ok).flat_map(|row| around().filter_map(move |one| shard_of(one, row.placement)));
        for shard in of_rows.chain(around().flat_map(|one| one.shards.iter().copied())) {
            if shard != self.id && shards.len() < sources_max && !shards.contains(&shard) {
                shards.push(shard);
            }
        }
        ElectionSources { shards, is_required: newest[1].from_ms > now_ms.saturating_sub(REQUIRED_MS) }
    }

    /// If a label names each replica, their series lie in different shards, and this one may never hear the elected replica. A part without
    /// rows announces such a backlog, which the first shard has heard just before.
    fn peers_to_ask(&self, twin: Twin<'_>, rows: &[u8]) -> usize {
        let is_named = || Rows::new(rows).flatten().flat_map(|row| labels_of(row.labels)).any(|labels| repeats_name(&labels, twin.replica));
        if self.rules_version() < RulesVersion::V7 {
            0
        } else if rows.is_empty() {
            1
        } else if self.told.elected_replica(twin.cluster).as_deref() != Some(twin.replica) && is_named() {
            PEERS_MAX
        } else {
            0
        }
    }

    /// Returns the election of an HA cluster, encoded for another shard.
    #[must_use]
    pub fn election(&self, cluster: &str) -> Option<Bytes> {
        self.told.export_election(cluster).map(Bytes::from)
    }
}
