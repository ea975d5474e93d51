//! Nodes that reach their peers, but not the servers outside the cluster that other nodes reach.
//!
//! The services find this fault and move their own work. The node's replicas are sound, so it stays ready and keeps them.

use crate::ClusterHandle;
use crate::health::thresholds::EGRESS_FAULT_LIFETIME;
use model::StoreId;
use std::collections::BTreeMap;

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
        self.observe(|seen, now| seen.egress_faults.insert(fault, now + EGRESS_FAULT_LIFETIME));
    }

    /// Whether this node has reported a fault recently.
    #[must_use]
    pub fn has_egress_fault(&self, fault: EgressFault) -> bool {
        self.observations().read().egress_faults.get(&fault).is_some_and(|until| self.clock().monotonic() < *until)
    }

    /// Returns one fault for each reachable node that has any.
    #[must_use]
    pub fn egress_faults(&self) -> BTreeMap<StoreId, EgressFault> {
        let own = [EgressFault::Targets, EgressFault::Receivers].into_iter().find(|fault| self.has_egress_fault(*fault));
        let mut faults = BTreeMap::from_iter(own.map(|fault| (self.store_id(), fault)));
        for (store, conditions) in self.health().all_conditions().into_iter().filter(|(store, _)| self.health().is_reachable(*store)) {
            if conditions.lacks_route_to_targets {
                faults.insert(store, EgressFault::Targets);
            } else if conditions.lacks_route_to_receivers {
                faults.insert(store, EgressFault::Receivers);
            }
        }
        faults
    }
}
