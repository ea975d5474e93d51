//! Nodes that reach their peers, but not the servers outside the cluster that other nodes reach.
//!
//! The services find this fault and move their own work. The node's replicas are sound, so it stays ready and keeps them.

use crate::ClusterHandle;
use model::StoreId;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a report of a fault counts unless it is repeated.
const REPORT_LIFETIME: Duration = Duration::from_secs(12);

/// What a node cannot connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EgressFault {
    /// Scrape targets.
    Targets,
    /// Receivers of notifications, and external Alertmanagers.
    Receivers,
}

impl EgressFault {
    /// The value of the label `cause`.
    pub const CAUSE: &str = "egress";

    /// Describes it for operators, as the second half of a sentence about its node.
    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::Targets => "it cannot connect to scrape targets that other nodes reach",
            Self::Receivers => "it cannot connect to receivers of alerts that other nodes reach",
        }
    }
}

impl ClusterHandle {
    /// Records that this node has a fault now.
    pub fn report_egress_fault(&self, fault: EgressFault) {
        if !self.has_egress_fault(fault) {
            tracing::warn!(store = %self.store_id(), cause = EgressFault::CAUSE, "a node is impaired: {}", fault.description());
        }
        self.conditions().egress_faults.write().insert(fault, self.clock().monotonic() + REPORT_LIFETIME);
    }

    /// Whether this node has reported a fault recently.
    #[must_use]
    pub fn has_egress_fault(&self, fault: EgressFault) -> bool {
        self.conditions().egress_faults.read().get(&fault).is_some_and(|until| self.clock().monotonic() < *until)
    }

    /// Returns one fault for each reachable node that has any.
    #[must_use]
    pub fn egress_faults(&self) -> BTreeMap<StoreId, EgressFault> {
        let own = [EgressFault::Targets, EgressFault::Receivers].into_iter().find(|fault| self.has_egress_fault(*fault));
        let mut faults = BTreeMap::from_iter(own.map(|fault| (self.store_id(), fault)));
        for (store, conditions) in self.conditions().all().into_iter().filter(|(store, _)| !self.is_silent(store.0)) {
            if conditions.lacks_route_to_targets {
                faults.insert(store, EgressFault::Targets);
            } else if conditions.lacks_route_to_receivers {
                faults.insert(store, EgressFault::Receivers);
            }
        }
        faults
    }
}
