//! Ends a rule group that is no longer defined.

use super::{BACKOFF, Driver, SLEEP_MAX};
use crate::evaluator::commit::propose;
use crate::evaluator::stale::read_live_series;
use crate::evaluator::state::{Command, Cursor};
use crate::evaluator::status::Progress;
use crate::evaluator::writer::Writer;
use db_client::CallError;
use model::Timestamp;
use model::time::{duration, millis};
use std::sync::Arc;
use tokio::time::Instant;

impl Driver {
    /// Unregisters this driver if the group has neither a definition nor state.
    pub(super) fn leave(&self) -> bool {
        if self.read(|_| ()).is_some() {
            return false;
        }
        // The scheduler sends orders under this lock, so none can be lost.
        let mut groups = self.leader.evaluator().groups.lock();
        let is_removed = self.orders.borrow().assignment.is_none();
        if is_removed {
            groups.remove(&self.id);
        }
        is_removed
    }

    /// Takes one step: waits, or ends the series and removes the state once its alerts have moved or are resolved.
    pub(super) async fn retire(&mut self) -> Result<(), CallError> {
        let Some(last) = self.read(|state| state.cursor) else { return Ok(()) };
        self.continuity = None;
        self.cursors = Arc::default();
        self.report_waiting(|_| Progress::default());
        // The last evaluation may have added alerts after the group was removed.
        self.leader.evaluator().orphaned.notify_one();
        // As in Prometheus, a group with another name gets time to continue the series. It starts within two intervals of the last slot.
        let grace_ms = last.interval_ms.saturating_mul(5) / 2;
        let end_ms = last.slot_ms.saturating_add(grace_ms.min(millis(self.node.local.config().query.lookback_delta)));
        let now_ms = self.leader.now()?;
        if now_ms < end_ms {
            let _ = tokio::time::timeout(duration(end_ms - now_ms).min(SLEEP_MAX), self.orders.changed()).await;
            return Ok(());
        }
        self.leader.confirm().await?;
        if self.leader.copy().is_none() {
            self.end_series(last, now_ms).await?;
        }
        self.committed_version = None;
        while self.read(|state| !state.rules.is_empty()) == Some(true) {
            if tokio::time::timeout(BACKOFF.max(), self.orders.changed()).await.is_ok() {
                return Ok(());
            }
        }
        propose(&self.leader, Command::Remove { group: self.id.clone() }).await
    }

    /// Writes stale markers at the first slot that the group did not evaluate.
    async fn end_series(&self, last: Cursor, now_ms: Timestamp) -> Result<(), CallError> {
        let Some(workspace) = self.node.metadata.view().workspace(self.leader.workspace()) else { return Ok(()) };
        let outputs = self.read(|state| state.outputs.clone()).unwrap_or_default();
        let until_ms = now_ms.min(last.slot_ms.saturating_add(last.interval_ms.saturating_mul(3))).saturating_sub(last.query_offset_ms);
        let live = read_live_series(&self.node, &workspace.record, &outputs, last, None, until_ms).await.map_err(CallError::unavailable)?;
        let time_ms = last.sample_ms().saturating_add(last.interval_ms).min(until_ms);
        let mut writer = Writer::new(&self.node, &workspace, time_ms, Instant::now() + SLEEP_MAX, false);
        writer.push(0, Vec::new(), live.into_iter().collect()).await.map_err(CallError::unavailable)?;
        writer.flush().await.map_err(CallError::unavailable)
    }
}
