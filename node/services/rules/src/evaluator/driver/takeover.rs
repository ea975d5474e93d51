//! What a driver does differently on a node that has taken the place of a Prometheus.

use super::Driver;
use crate::ImportedHistory;
use crate::evaluator::external::Sent;
use crate::evaluator::outage::Outage;
use crate::evaluator::restore::Restoration;
use crate::evaluator::scheduler::Assignment;
use crate::evaluator::state::Edit;
use crate::evaluator::status::Progress;
use base::config::{AlertRestore, Replacement};
use db_client::CallError;
use model::Timestamp;
use std::sync::Arc;

const IMPORTING: &str = "the write-ahead log of Prometheus is being imported";
/// As in Prometheus, the second slot restores alerts too, because the first may precede the scrapes and the rules that they need.
const RESTORING_SLOTS: u64 = 2;
/// The import writes, so the downtime ends before it. The monitor notices that at most so much later.
const NOTICED_MS_MAX: i64 = 2000;

impl Driver {
    /// Returns what `flotilla prometheus` asks for, if the group is in the workspace of its `prometheus.yml`.
    fn replacement(&self) -> Option<&Replacement> {
        let config = self.node.local.config();
        config.replacement.as_ref().filter(|_| config.scrape.workspace == self.leader.workspace())
    }

    /// Returns when this node took over from a Prometheus. In a larger cluster, the other nodes have gone on evaluating.
    fn takeover_ms(&self) -> Option<Timestamp> {
        let time_ms = *self.node.takeover_ms.get()?;
        self.replacement().filter(|_| self.node.metadata.view().get().stores.len() == 1).map(|_| time_ms)
    }

    /// Removes the time before a takeover, in which Prometheus has scraped.
    pub(super) fn drop_superseded_outages(&self, outages: &mut Vec<Outage>) {
        if let Some(takeover_ms) = self.takeover_ms() {
            outages.retain(|outage| !outage.has_ended_by(takeover_ms + NOTICED_MS_MAX));
        }
    }

    /// Begins the group anew if Prometheus has evaluated it since its last slot. The next slots restore the alerts of Prometheus.
    pub(super) async fn drop_superseded_state(&mut self, revision: u64, assignment: &Assignment) -> Result<(), CallError> {
        let Some(takeover_ms) = self.takeover_ms().filter(|_| !self.has_taken_over) else { return Ok(()) };
        let stored = self.read(|state| (state.cursor.slot_ms < takeover_ms).then(|| (state.sequence, state.rules.clone()))).flatten();
        if let Some((sequence, rules)) = stored {
            self.cursors = Arc::default();
            self.sent = Sent::default();
            let edits = rules.into_keys().map(|rule| Edit::RemoveRule { rule }).chain(self.cursor_edits(&self.cursors)).collect();
            self.commit(revision, sequence + 1, assignment.schedule.at(self.leader.now()?), edits).await?;
        }
        self.has_taken_over = true;
        Ok(())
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
