//! The HA replica of each cluster whose samples an import stored last.
//!
//! Stored samples do not show whether a single sample after their end is of the same replica or of another. So single samples follow an
//! election, as live writes do. It runs in the time of the samples, because imports proceed at any speed.
//!
//! ```text
//! record: cluster u64 | replica u64 | last_ms i64 | log index u64
//! ```

use crate::error::Corruption;
use crate::import::HaReplica;
use crate::wire::Reader;
use model::Timestamp;
use model::replicas::COVERED_MS_MAX;
use std::collections::BTreeMap;

/// Clusters of a shard, or twice those with a live election if that is more. One more replaces the one that was imported longest ago.
const CLUSTERS_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Elected {
    replica: u64,
    last_ms: Timestamp,
    log_index: u64,
}

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImportElections(BTreeMap<u64, Elected>);

impl ImportElections {
    /// Whether another replica of the cluster is elected at `timestamp_ms`.
    pub(crate) fn is_standby(&self, name: HaReplica, timestamp_ms: Timestamp) -> bool {
        let other = name.cluster.and_then(|cluster| self.0.get(&cluster)).filter(|elected| elected.replica != name.replica);
        other.is_some_and(|elected| elected.last_ms.abs_diff(timestamp_ms) <= COVERED_MS_MAX)
    }

    /// Records that the entry `log_index` stored samples of a replica up to `last_ms`. The shard has so many `live` elections.
    pub(crate) fn elect(&mut self, name: HaReplica, last_ms: Timestamp, log_index: u64, live: usize) {
        let Some(cluster) = name.cluster else { return };
        if self.0.len() >= CLUSTERS_MAX.max(2 * live)
            && !self.0.contains_key(&cluster)
            && let Some(oldest) = self.0.iter().min_by_key(|(_, elected)| elected.log_index).map(|(cluster, _)| *cluster)
        {
            self.0.remove(&oldest);
        }
        self.0.insert(cluster, Elected { replica: name.replica, last_ms, log_index });
    }

    pub(super) fn write(&self, mut record: impl FnMut(&[u8])) {
        for (cluster, Elected { replica, last_ms, log_index }) in &self.0 {
            record(&[cluster.to_le_bytes(), replica.to_le_bytes(), last_ms.to_le_bytes(), log_index.to_le_bytes()].concat());
        }
    }

    pub(super) fn read(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        let cluster = r.u64_le()?;
        self.0.insert(cluster, Elected { replica: r.u64_le()?, last_ms: i64::from_le_bytes(r.array()?), log_index: r.u64_le()? });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_has_golden_bytes() {
        let (mut elections, mut read, mut bytes) = (ImportElections::default(), ImportElections::default(), Vec::new());
        elections.elect(HaReplica { cluster: Some(1), replica: 2 }, 3, 4, 0);
        elections.write(|record| bytes.extend_from_slice(record));
        assert_eq!(bytes, [1, 2, 3, 4].map(|n: u8| [n, 0, 0, 0, 0, 0, 0, 0]).concat());
        read.read(&mut Reader::new(&bytes)).unwrap();
        assert_eq!(read, elections);
    }

    #[test]
    fn the_cluster_that_was_imported_longest_ago_is_forgotten() {
        let mut elections = ImportElections::default();
        for (log_index, cluster) in (0..).zip((0..CLUSTERS_MAX as u64).chain([0, 5000])) {
            elections.elect(HaReplica { cluster: Some(cluster), replica: 1 }, 0, log_index, 500);
        }
        let is_known = [0, 1, 2, 5000].map(|cluster| elections.is_standby(HaReplica { cluster: Some(cluster), replica: 2 }, 0));
        assert_eq!((is_known, elections.0.len()), ([true, false, true, true], CLUSTERS_MAX));
    }
}
