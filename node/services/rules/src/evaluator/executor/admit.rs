//! Keeps the evaluation of an alerting rule within the memory for alerts.

use super::{RuleResult, Run};
use crate::evaluator::driver::GENERATOR_URL_BYTES_MAX;
use crate::evaluator::queries::Failure;
use crate::evaluator::room::RuleRoom;
use alerting::rules::{AlertLoad, Change, RuleState, Sample};
use alerting::template::table_link;
use std::sync::Arc;

/// The largest alert. Even if every byte is escaped, it fits into a log entry.
const ALERT_BYTES_MAX: usize = 512 << 10;

/// Estimates the temporary memory of an evaluation, which is about that of the alerts that it has or could add.
pub(super) fn work_bytes(alerts: &RuleState, samples: &[Sample]) -> usize {
    let no_annotations = alerting::LabelSet::default();
    let of_sample = samples.first().map_or(0, |sample| AlertLoad::of(&sample.labels, &no_annotations).memory_bytes);
    alerts.load().memory_bytes.max(samples.len() * of_sample)
}

impl Run<'_> {
    /// Returns the load up to which the alerts of a rule may grow in this slot.
    pub(super) fn load_max_of(&self, index: usize, alerts: &RuleState) -> AlertLoad {
        if let Some(room) = self.room(index, alerts) {
            return room.load_max();
        }
        let pool = self.node.alert_pool();
        let memory_bytes = match self.task.growth_bytes_max {
            Some(bytes) => alerts.load().memory_bytes + bytes.min(pool.small_work_bytes()),
            None => pool.bytes() / 2,
        };
        AlertLoad { alerts: usize::MAX, stored_bytes: alerts.load().stored_bytes + self.room_bytes, memory_bytes }
    }

    /// Checks the size of each changed alert, and reserves their growth if this node leads.
    pub(super) async fn admit(
        &mut self,
        index: usize,
        alerts: &RuleState,
        changes: Vec<Change>,
        result: &mut RuleResult,
    ) -> Result<(), Failure> {
        let largest = changes.iter().map(|change| alerts.load_around(change)[1].stored_bytes).max().unwrap_or(0);
        if largest > ALERT_BYTES_MAX {
            return Err(Failure::rule(format_args!("an alert has {largest} bytes, which exceeds the limit of {ALERT_BYTES_MAX}")));
        }
        let growth = alerts.growth(&changes);
        self.room_bytes = self.room_bytes.saturating_sub(growth.stored_bytes);
        if growth != AlertLoad::default()
            && let Some(room) = self.room(index, alerts)
        {
            let reservation = room.reserve(growth).await;
            let taken = || Failure::unavailable("other alerts have taken the memory for those of the group during its evaluation");
            result.reservation = Some(Arc::new(reservation.ok_or_else(taken)?));
        }
        result.changes = changes;
        Ok(())
    }

    fn room(&self, index: usize, alerts: &RuleState) -> Option<RuleRoom<'_>> {
        let leader = self.task.leader.as_deref()?;
        let link_bytes =
            Some(table_link(&self.group.compiled[index].expr.to_string()).len()).filter(|bytes| *bytes <= GENERATOR_URL_BYTES_MAX);
        Some(RuleRoom { node: self.node, leader, held: alerts.load(), link_bytes: self.task.external_url.len() + link_bytes.unwrap_or(0) })
    }
}
