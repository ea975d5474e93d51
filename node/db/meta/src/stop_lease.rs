//! The lease that lets one node at a time conclude that it may stop.
//!
//! It covers the time from that conclusion until the node reports that it is stopping.

use crate::{MetaResponse, MetaState};
use serde::{Deserialize, Serialize};

/// How long a lease lasts.
pub const LEASE_MS: u64 = 30_000;

/// The permission for one node to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StopLease {
    /// The store of the node.
    pub store: u64,
    /// Identifies its process. The next process releases the lease.
    pub process: u64,
    /// The cluster time at which it was taken.
    pub taken_ms: i64,
}

impl MetaState {
    /// Returns the store that holds the lease at `now_ms`. A lease from the far future has been taken before the clocks were corrected.
    #[must_use]
    pub fn stop_lease_holder(&self, now_ms: i64) -> Option<u64> {
        self.stop_lease.filter(|lease| now_ms.abs_diff(lease.taken_ms) < LEASE_MS).map(|lease| lease.store)
    }

    pub(crate) fn take_stop_lease(&mut self, lease: StopLease) -> MetaResponse {
        let holder = self.stop_lease_holder(lease.taken_ms).filter(|holder| *holder != lease.store);
        if let Some(holder) = holder.and_then(|holder| self.stores.get(&holder)) {
            return MetaResponse::Conflict {
                id: holder.store_id.to_string(),
                reason: format!("node {} is about to stop", holder.report.name),
            };
        }
        self.revision += u64::from(self.stop_lease.replace(lease) != Some(lease));
        MetaResponse::Done
    }

    pub(crate) fn release_stop_lease(&mut self, lease: StopLease) -> MetaResponse {
        self.revision += u64::from(self.stop_lease.take_if(|current| *current == lease).is_some());
        MetaResponse::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::command::{decode, encode};
    use crate::testing::founded;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn a_lease_is_granted_unless_another_node_has_a_recent_one(steps in prop::collection::vec((1..=3u64, 0..20_000i64, any::<bool>()), 1..40)) {
            let mut state = founded(&["", "", ""]);
            let mut granted: BTreeMap<u64, StopLease> = BTreeMap::new();
            let mut now_ms = 0;
            for (store, pause_ms, has_restarted) in steps {
                now_ms += pause_ms;
                if has_restarted && let Some(lease) = granted.remove(&store) {
                    state.apply(MetaCommand::ReleaseStopLease { lease });
                    continue;
                }
                let is_free = granted.values().all(|other| other.store == store || now_ms - other.taken_ms >= 30_000);
                let lease = StopLease { store, process: u64::MAX, taken_ms: now_ms };
                prop_assert_eq!(state.apply(MetaCommand::TakeStopLease { lease }) == MetaResponse::Done, is_free);
                granted.extend(is_free.then_some((store, lease)));
                prop_assert_eq!(&decode::<MetaState>(&encode(&state)).unwrap(), &state);
            }
        }
    }

    #[test]
    fn a_state_without_a_lease_is_unchanged_and_the_command_has_golden_bytes() {
        assert!(!String::from_utf8_lossy(&encode(&founded(&[""]))).contains("stop_lease"));
        let command = MetaCommand::TakeStopLease { lease: StopLease { store: 1, process: 2, taken_ms: 3 } };
        assert_eq!(encode(&command)[1..], *br#"{"kind":"take_stop_lease","lease":{"store":1,"process":2,"taken_ms":3}}"#);
    }
}
