//! Corrects the times that a wrong clock left in the state.

use super::State;
use crate::alertmanager::alert::NEVER;
use model::Timestamp;

impl State {
    /// Follows a step of the time from `from_ms` back to `now_ms`. What was changed after `now_ms` moves back by the size of the step,
    /// and keeps its duration. Takes time linear in the state.
    pub fn step_back(&mut self, from_ms: Timestamp, now_ms: Timestamp) {
        let shift = |time_ms: &mut Timestamp| {
            if *time_ms > now_ms && *time_ms != NEVER {
                *time_ms = time_ms.saturating_sub(from_ms.saturating_sub(now_ms));
            }
        };
        for stored in self.alerts.make_mut().values_mut() {
            let stored = stored.make_mut();
            if stored.updated_ms > now_ms {
                let alert = &mut stored.alert;
                [&mut alert.starts_at_ms, &mut alert.ends_at_ms, &mut stored.received_ms, &mut stored.updated_ms]
                    .into_iter()
                    .for_each(shift);
            }
            // An alert that timed out because of the jump stays resolved until it is posted again.
            if !stored.is_open {
                stored.alert.ends_at_ms = stored.alert.ends_at_ms.min(now_ms);
            }
            stored.alert.starts_at_ms = stored.alert.starts_at_ms.min(stored.alert.ends_at_ms);
        }
        for silence in self.silences.make_mut().values_mut().filter(|silence| silence.updated_at_ms > now_ms) {
            let silence = silence.make_mut();
            [&mut silence.starts_at_ms, &mut silence.ends_at_ms, &mut silence.updated_at_ms].into_iter().for_each(shift);
            silence.starts_at_ms = silence.starts_at_ms.min(silence.ends_at_ms);
        }
        self.silences_revision += 1;
        self.tombstones.make_mut().values_mut().for_each(shift);
        for record in self.groups.make_mut().values_mut() {
            let record = record.make_mut();
            shift(&mut record.first_flush_ms);
            for log in record.logs.values_mut() {
                if let Some(delivered) = &mut log.delivered {
                    [&mut delivered.time_ms, &mut delivered.notification.mark.time_ms].into_iter().for_each(shift);
                }
                log.intent.iter_mut().for_each(|intent| shift(&mut intent.notification.mark.time_ms));
            }
        }
        self.history.change_times(shift);
    }
}
