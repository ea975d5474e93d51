//! The problems that nodes report in their ping replies.

use crate::ClusterHandle;
use crate::time::NoTime;
use model::{StoreId, WorkspaceId};
use parking_lot::RwLock;
use proto::node::{Conditions, Health};
use std::collections::BTreeMap;

/// What other nodes reported last, and what higher layers have found on this one.
#[derive(Debug, Default)]
pub struct PeerConditions {
    reported: RwLock<BTreeMap<StoreId, Conditions>>,
    findings: RwLock<Health>,
}

impl ClusterHandle {
    /// Returns this node's last findings, with the current state of its disk and clock.
    #[must_use]
    pub fn health(&self) -> Health {
        let time = self.time().now();
        Health {
            is_disk_full: self.disk_state().is_full(),
            is_reserve_spent: self.disk_state().is_reserve_spent(),
            lacks_time: time.is_err(),
            is_clock_off: matches!(time, Err(NoTime::ClockOff { .. } | NoTime::Split { .. })),
            ..self.conditions().findings.read().clone()
        }
    }
}

impl PeerConditions {
    /// Replaces the findings that this node reports.
    pub fn set_findings(&self, findings: Health) {
        *self.findings.write() = findings;
    }

    /// Records a ping reply. Nodes of older versions report nothing.
    pub fn record(&self, store: StoreId, conditions: Option<Conditions>) {
        let mut known = self.reported.write();
        match conditions {
            Some(conditions) => known.insert(store, conditions),
            None => known.remove(&store),
        };
    }

    /// Returns the last report of every node that has something to report.
    #[must_use]
    pub fn all(&self) -> BTreeMap<StoreId, Conditions> {
        self.reported.read().clone()
    }

    /// Whether a node reported that it cannot get the key of a workspace.
    #[must_use]
    pub fn lacks_key(&self, store: StoreId, workspace: &WorkspaceId) -> bool {
        self.reported.read().get(&store).is_some_and(|conditions| conditions.missing_keys.iter().any(|id| id == workspace.as_str()))
    }
}
