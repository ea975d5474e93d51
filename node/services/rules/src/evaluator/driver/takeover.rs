//! What a driver does differently on a node that has taken the place of a Prometheus.

use super::Driver;
use crate::ImportedHistory;
use crate::evaluator::restore::Restoration;
use crate::evaluator::status::Progress;
use base::config::{AlertRestore, Replacement};
use model::Timestamp;

const IMPORTING: &str = "the write-ahead log of Prometheus is being imported";
/// As in Prometheus, the second slot restores alerts too, because the first may precede the scrapes and the rules that they need.
const RESTORING_SLOTS: u64 = 2;

impl Driver {
    /// Returns what `flotilla prometheus` asks for, if the group is in the workspace of its `prometheus.yml`.
    fn replacement(&self) -> Option<&Replacement> {
        let config = self.node.local.config();
        config.replacement.as_ref().filter(|_| config.scrape.workspace == self.leader.workspace())
    }

    /// Returns how the next slot restores alerts, if it does.
    pub(super) fn restoration(&self) -> Option<Restoration> {
        let AlertRestore { outage_tolerance_ms, grace_period_ms } = self.replacement()?.alert_restore;
        (self.complete_slots < RESTORING_SLOTS).then_some(Restoration { outage_tolerance_ms, grace_period_ms })
    }

    /// Returns the time before which samples of Prometheus are still being imported, if they are.
    pub(super) fn imported_since_ms(&self) -> Option<Timestamp> {
        let ImportedHistory::Since(time_ms) = *self.node.imported_history.borrow() else { return None };
        self.replacement().map(|_| time_ms)
    }

    /// Waits until the recent samples of Prometheus are stored. Without them, rules would record wrong values and page falsely.
    pub(super) async fn await_import(&self) {
        let mut history = self.node.imported_history.subscribe();
        if self.replacement().is_none() || *history.borrow() != ImportedHistory::Nothing {
            return;
        }
        self.report_waiting(|progress| Progress { wait_reason: Some(IMPORTING.to_owned()), ..progress.clone() });
        // The sender lives as long as the handle that this driver holds.
        let _ = history.wait_for(|history| *history != ImportedHistory::Nothing).await;
        self.report_waiting(|progress| Progress { wait_reason: None, ..progress.clone() });
    }
}
