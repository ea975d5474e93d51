//! The time from which all nodes record which metrics are queried.
//!
//! The records are in the control groups. The time is here so that a workspace which nobody queries needs no control group.

use crate::state::WorkspaceRecord;
use crate::{LEVEL_QUERY_USAGE, MetaResponse, MetaState};
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What interrupted the recording of queries. Empty before the cluster's level is 9.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Observation {
    /// The last interruption in the whole cluster, or `None` before the first report of a store.
    pub since_ms: Option<Timestamp>,
    /// The stores that do not record queries.
    pub untracked: BTreeSet<u64>,
    /// When workspaces were restored, by ID.
    restored_ms: BTreeMap<String, Timestamp>,
}

impl Observation {
    /// Whether nothing was reported yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.since_ms.is_none()
    }

    /// Whether the state already says that a store does, or does not, record queries.
    #[must_use]
    pub fn knows(&self, store_id: u64, is_tracking: bool) -> bool {
        !self.is_empty() && self.untracked.contains(&store_id) != is_tracking
    }

    /// Returns the time from which all queries of a workspace were recorded, or `None` if some are not recorded now.
    #[must_use]
    pub fn since_ms_of(&self, workspace: &WorkspaceRecord) -> Option<Timestamp> {
        let own_ms = workspace.created_ms.max(self.restored_ms.get(&workspace.id).copied().unwrap_or(Timestamp::MIN));
        self.since_ms.filter(|_| self.untracked.is_empty()).map(|since_ms| since_ms.max(own_ms))
    }

    /// Begins the observation of all workspaces again, if it has begun.
    pub(crate) fn restart(&mut self, now_ms: Timestamp) {
        self.since_ms = self.since_ms.map(|_| now_ms);
        self.restored_ms.clear();
    }
}

impl MetaState {
    pub(crate) fn report_tracking(&mut self, store_id: u64, is_tracking: bool, now_ms: Timestamp) -> MetaResponse {
        let observation = &mut self.observation;
        if self.level >= LEVEL_QUERY_USAGE && !observation.knows(store_id, is_tracking) {
            observation.since_ms = observation.since_ms.max(Some(now_ms));
            if is_tracking {
                observation.untracked.remove(&store_id);
            } else {
                observation.untracked.insert(store_id);
            }
            self.revision += 1;
        }
        MetaResponse::Revision { revision: self.revision }
    }

    /// Begins the observation of a restored workspace again. A backup does not have the records of queries.
    pub(crate) fn observe_restored(&mut self, id: &str, now_ms: Timestamp) {
        if !self.observation.is_empty() {
            self.observation.restored_ms.retain(|id, _| self.workspaces.contains_key(id));
            self.observation.restored_ms.insert(id.to_owned(), now_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::clock::{ClockState, EARLIEST_MS, JUMP_MS};
    use crate::command::encode;
    use crate::testing::{founded, workspace};

    const T0: i64 = EARLIEST_MS + 1000 * JUMP_MS;

    fn report(state: &mut MetaState, store_id: u64, is_tracking: bool, now_ms: i64) -> Option<i64> {
        state.apply(MetaCommand::ReportTracking { store_id, is_tracking, now_ms });
        since_ms(state)
    }

    fn since_ms(state: &MetaState) -> Option<i64> {
        state.observation.since_ms_of(&state.workspaces["w"])
    }

    fn cluster(level: u32) -> MetaState {
        let mut state = founded(&["", "", ""]);
        workspace(&mut state, "w", 1);
        state.level = level;
        state
    }

    #[test]
    fn an_older_binary_can_read_the_state_until_the_level_is_reached() {
        let mut state = cluster(LEVEL_QUERY_USAGE - 1);
        assert_eq!(report(&mut state, 1, true, T0), None);
        state.observe_restored("w", T0);
        assert!(!String::from_utf8_lossy(&encode(&state)).contains("observation"));
        let golden = br#"{"kind":"report_tracking","store_id":1,"is_tracking":true,"now_ms":7}"#;
        assert_eq!(encode(&MetaCommand::ReportTracking { store_id: 1, is_tracking: true, now_ms: 7 })[1..], *golden);
    }

    #[test]
    fn a_store_that_does_not_track_and_a_restore_interrupt_the_observation() {
        let mut state = cluster(LEVEL_QUERY_USAGE);
        assert_eq!(report(&mut state, 1, true, T0), Some(T0));
        assert_eq!(report(&mut state, 2, true, T0 + 1), Some(T0));
        assert_eq!(report(&mut state, 2, false, T0 + 2), None);
        assert_eq!(report(&mut state, 1, true, T0 + 3), None);
        assert_eq!(report(&mut state, 2, true, T0 + 4), Some(T0 + 4));
        state.observe_restored("w", T0 + 5);
        assert_eq!(since_ms(&state), Some(T0 + 5));
    }

    #[test]
    fn removing_an_unreachable_store_restarts_the_observation() {
        let mut state = cluster(1);
        for disk in ["disk-4", "disk-5"] {
            crate::testing::make_known(&mut state, disk, None);
        }
        state.level = LEVEL_QUERY_USAGE;
        report(&mut state, 1, true, T0);
        let [reachable, unreachable] = [3, 4].map(|position| *state.stores.keys().nth(position).unwrap());
        state.silent.insert(unreachable);
        state.apply(MetaCommand::RemoveStore { store_id: reachable });
        assert_eq!(since_ms(&state), Some(T0));
        state.apply(MetaCommand::RemoveStore { store_id: unreachable });
        assert_eq!((since_ms(&state), report(&mut state, unreachable, true, T0 + 9)), (None, Some(T0 + 9)));
    }

    #[test]
    fn a_jump_of_the_clocks_restarts_the_observation() {
        let mut state = cluster(LEVEL_QUERY_USAGE);
        report(&mut state, 1, true, T0);
        let mut read = |now_ms, elapsed_ms| {
            let to = state.clock.map_or(ClockState::new(now_ms), |clock| clock.advance(now_ms, elapsed_ms));
            state.apply(MetaCommand::SetClock { from: state.clock, to });
            since_ms(&state).unwrap()
        };
        assert_eq!([read(T0, 0), read(T0 + JUMP_MS, JUMP_MS)], [T0, T0]);
        for now_ms in [T0 + 1000 * JUMP_MS, T0 + 2 * JUMP_MS, T0 - JUMP_MS] {
            assert_eq!(read(now_ms, 0), now_ms);
        }
    }
}
