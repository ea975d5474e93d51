//! Takes leadership away from impaired nodes that do not hand it over.
//!
//! An impaired leader may be unable to act, or to send its log to a successor, while its heartbeats still arrive. Its followers therefore
//! refuse it, and elect another leader.

use crate::PlacementHandle;
use model::StoreId;
use std::collections::BTreeSet;

/// The stores that were impaired in the last two rounds.
#[derive(Debug, Default)]
pub(crate) struct Exclusion {
    impaired: BTreeSet<StoreId>,
    excluded: BTreeSet<StoreId>,
}

impl Exclusion {
    /// Excludes the stores that were impaired in the previous round too, so that they get one round for a transfer.
    pub(crate) fn round(&mut self, node: &PlacementHandle) {
        let impaired: BTreeSet<StoreId> = node.cluster().health().impaired().into_keys().collect();
        let excluded = &impaired & &self.impaired;
        if !excluded.is_empty() || !self.excluded.is_empty() {
            let meta = node.cluster().meta().get();
            let overview = node.cluster().availability(&meta);
            for group in node.cluster().groups().list() {
                // A slow leader is better than none.
                let is_replaceable = overview.has_quorum_of(&meta, &group.status(), |store| !excluded.contains(&store));
                let voters = group.status().voters.into_iter().filter(|(_, store)| is_replaceable && excluded.contains(store));
                group.exclude_leaders(voters.map(|(replica, _)| replica).collect());
            }
        }
        (self.impaired, self.excluded) = (impaired, excluded);
    }
}
