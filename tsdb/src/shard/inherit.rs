//! Finds the shards whose HA election this one should inherit around a resharding (`invariants.md` C10).
//!
//! Apply cannot ask another shard (C1). The leader asks, and proposes [`inherit_elections`](crate::entry::inherit_elections).

use super::Shard;
use crate::entry::RulesVersion;
use crate::rows::Rows;
use crate::state::shard_of;
use bytes::Bytes;
use model::{Generation, ShardId, Timestamp};

/// How long after the start of a generation shards consult each other. A replica that lags still writes to the previous generation.
const INHERIT_MS: i64 = 3 * 3_600_000;
/// How long after that start an election waits for a shard that does not answer.
const REQUIRED_MS: i64 = 5 * 60_000;
/// How much later than the question the write may be applied.
const QUEUE_MS: i64 = 3000;
/// The shards that are asked at most.
const SOURCES_MAX: usize = 4;

/// The shards to ask before an election.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ElectionSources {
    /// In the order of preference: first those that share series of the write with this shard.
    pub shards: Vec<ShardId>,
    /// Whether the write must be retried if one of them does not answer.
    pub is_required: bool,
}

impl Shard {
    /// Returns the shards to ask before `rows` of an HA `cluster`, placed by `generation`, are proposed. There are none while the
    /// elected replica is active here. Ignores malformed rows.
    #[must_use]
    pub fn election_sources(&self, now_ms: Timestamp, cluster: &str, generation: u64, rows: &[u8]) -> ElectionSources {
        let generations = self.generations();
        let is_recent = |next: &Generation| {
            next.from_ms > now_ms.saturating_sub(INHERIT_MS) && (next.from_ms <= now_ms || next.generation <= generation)
        };
        let recent: Vec<&[Generation]> = generations.windows(2).rev().filter(|pair| is_recent(&pair[1])).collect();
        let Some(newest) = recent.first() else { return ElectionSources::default() };
        if self.rules_version() < RulesVersion::V5 || !self.told.is_election_vacant(now_ms.saturating_add(QUEUE_MS), cluster) {
            return ElectionSources::default();
        }
        let around = || recent.iter().flat_map(|pair| pair.iter());
        let of_rows = Rows::new(rows).map_while(Result::ok).flat_map(|row| around().filter_map(move |one| shard_of(one, row.placement)));
        let mut shards = Vec::new();
        for shard in of_rows.chain(around().flat_map(|one| one.shards.iter().copied())) {
            if shard != self.id && shards.len() < SOURCES_MAX && !shards.contains(&shard) {
                shards.push(shard);
            }
        }
        ElectionSources { shards, is_required: newest[1].from_ms > now_ms.saturating_sub(REQUIRED_MS) }
    }

    /// Returns the election of an HA cluster, encoded for another shard.
    #[must_use]
    pub fn election(&self, cluster: &str) -> Option<Bytes> {
        self.told.export_election(cluster).map(Bytes::from)
    }
}
