//! Keeps this node apart from binaries that are too old for it (`invariants.md` C12).
//!
//! This binary writes everything up to [`FLOOR`] without asking, and raises a cluster to that level by a command that version 0.5.0 cannot
//! read. A node therefore [does not start](check_start) beside an older binary while its cluster is below the floor, and a running node
//! treats one as unreachable.

mod start;

pub(crate) use start::running_level;
pub use start::{OldNodes, StartError, check_start};

use crate::ClusterHandle;
use crate::identity::{read_json, replace_json};
use crate::view::MetaView;
use meta::{FLOOR, LEVEL, MetaState};
use model::StoreId;
use proto::raft::Hello;
use std::path::Path;

/// Holds a feature level that the cluster has reached, which a start needs before it opens the databases.
const FILE: &str = "level.json";
const PREFIX: &str = "flotilla-level/";
/// The one version at the floor that does not state its level.
const UNSTATED_VERSION: &str = "0.5.0";

/// A peer has a binary that this node does not work with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("its binary is too old for this cluster; start it with the binary of the other nodes")]
pub struct OldBinary;

/// Returns the word by which this binary states its level in the description of its process.
pub(crate) fn announcement() -> String {
    format!("{PREFIX}{LEVEL}")
}

/// Whether this data directory has seen its cluster at the floor.
#[must_use]
pub fn was_reached(data: &Path) -> bool {
    read_json::<u32>(data, FILE).is_ok_and(|level| level >= Some(FLOOR))
}

/// Records the level of the cluster. Without the file, the next start asks the other nodes again. Blocks.
pub(crate) fn record(data: &Path, level: u32) {
    if let Err(error) = replace_json(data, FILE, &level) {
        tracing::warn!(%error, "cannot record the feature level of the cluster");
    }
}

/// Decides which binaries a running node talks to.
#[derive(Debug)]
pub(crate) struct BinaryScreen {
    pub(crate) meta: MetaView,
    /// The result of [`was_reached`] at the start. It stands in for the meta state until that is current.
    pub(crate) was_reached: bool,
}

impl BinaryScreen {
    /// Checks a peer that claims to be `store` and describes itself as `process`.
    pub(crate) fn check(&self, store: StoreId, process: &str) -> Result<(), OldBinary> {
        let stated = process.split(' ').find_map(|word| word.strip_prefix(PREFIX)?.parse::<u32>().ok());
        let is_current = stated.map_or_else(|| self.admits_unstated(store), |level| level >= FLOOR);
        if is_current { Ok(()) } else { Err(OldBinary) }
    }

    /// Checks the other side of a Raft connection, whose hello also has its version.
    pub(crate) fn check_hello(&self, hello: &Hello) -> Result<(), OldBinary> {
        if hello.feature_level < FLOOR && hello.binary_version != UNSTATED_VERSION {
            return Err(OldBinary);
        }
        self.check(StoreId(hello.store_id), &hello.process)
    }

    /// A binary that states no level has the one that its store has registered. The meta group checks a store that it does not list yet.
    fn admits_unstated(&self, store: StoreId) -> bool {
        let meta = self.meta.get();
        if meta.is_at_floor() { meta.stores.get(&store.0).is_none_or(|record| record.report.level >= FLOOR) } else { self.was_reached }
    }
}

/// Returns the status warnings for the nodes that were absent when the cluster was raised to the floor.
pub fn warnings<'a>(node: &'a ClusterHandle, meta: &'a MetaState) -> impl Iterator<Item = String> + 'a {
    let health = node.health();
    let absent = meta.stores.values().filter(move |store| store.report.level < FLOOR && !health.is_reachable(StoreId(store.store_id)));
    absent.map(|store| {
        format!("node {} is not upgraded, and its old binary is refused: start it with the new binary, or remove it", store.report.name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::testing::founded;
    use std::sync::Arc;

    const PEER: StoreId = StoreId(2);

    fn screen(cluster_level: u32, registered_level: u32, was_reached: bool) -> BinaryScreen {
        let mut state = MetaState { level: cluster_level, ..founded(&["", ""]) };
        state.stores.values_mut().for_each(|store| store.report.level = registered_level);
        let meta = MetaView::default();
        meta.publish(Arc::new(state));
        BinaryScreen { meta, was_reached }
    }

    fn released(version: &str) -> Hello {
        let process = "flotilla-process/1 prod b:1".to_owned();
        Hello { store_id: PEER.0, binary_version: version.to_owned(), feature_level: 1, process, ..Hello::default() }
    }

    #[test]
    fn c12_raft_connects_to_this_binary_always_and_to_the_last_release_only_at_the_floor() {
        let own = Hello { feature_level: LEVEL, process: format!("flotilla-process/1 prod b:1 {}", announcement()), ..released("0.5.0") };
        for cluster_level in 0..=FLOOR {
            for (registered_level, was_reached) in (7..=FLOOR).flat_map(|level| [(level, false), (level, true)]) {
                let screen = screen(cluster_level, registered_level, was_reached);
                let case = format!("cluster {cluster_level}, store {registered_level}, recorded {was_reached}");
                assert_eq!(screen.check_hello(&own), Ok(()), "{case}");
                for version in ["0.1.0", "0.2.0", "0.3.0", "0.4.0"] {
                    assert_eq!(screen.check_hello(&released(version)), Err(OldBinary), "{version}, {case}");
                }
                let is_admitted = if cluster_level == FLOOR { registered_level == FLOOR } else { was_reached };
                assert_eq!(screen.check_hello(&released("0.5.0")).is_ok(), is_admitted, "{case}");
            }
        }
    }

    #[test]
    fn c12_requests_of_a_node_that_was_absent_are_refused_until_it_has_this_binary() {
        let upgraded = screen(FLOOR, FLOOR - 1, true);
        assert_eq!(upgraded.check(PEER, "tonic/0.14"), Err(OldBinary));
        assert_eq!(upgraded.check(PEER, &format!("{} tonic/0.14", announcement())), Ok(()));
        assert_eq!(upgraded.check(StoreId(0), "tonic/0.14"), Ok(()), "a node of the last release that joins");
    }

    #[test]
    fn only_a_readable_record_of_the_floor_counts() {
        let data = tempfile::tempdir().unwrap();
        assert!(!was_reached(data.path()));
        for (level, is_reached) in [(FLOOR - 1, false), (FLOOR, true)] {
            record(data.path(), level);
            assert_eq!(was_reached(data.path()), is_reached);
        }
        std::fs::write(data.path().join(FILE), "").unwrap();
        assert!(!was_reached(data.path()));
    }
}
