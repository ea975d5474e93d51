//! Moves entry time back after the clocks were ahead (`invariants.md` C5). Samples that were written at the wrong time stay.

use super::Shard;
use crate::error::StoreError;
use crate::forward::Forwarding;
use crate::state::Replicated;
use crate::store::Day;
use crate::store::rewrite::RECORDS_AT_ONCE;
use model::Timestamp;
use roaring::RoaringBitmap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Shard {
    /// Sets entry time to `time_ms` if that is earlier, together with every time that something waits for. O(series of the shard).
    pub(super) fn step_back(&self, state: &mut Replicated, time_ms: Timestamp, log_index: u64) -> Result<(), StoreError> {
        if time_ms >= state.time_ms {
            return Ok(());
        }
        state.time_ms = time_ms;
        state.ahead_until_ms = state.bounds.map(|(_, newest)| newest);
        state.ring.step_back(time_ms);
        state.elections.step_back(time_ms);
        state.handovers.step_back(time_ms);
        state.tombstones.step_back(time_ms);
        state.cold.step_back(time_ms);
        Arc::make_mut(&mut state.families).step_back(time_ms);
        // Time may go back to before a generation, whose moved series then count here again.
        let cutoff_ms = state.meter.as_ref().filter(|_| state.map.has_changed).map_or(time_ms, |meter| meter.cutoff_ms);
        self.return_from(state, time_ms.min(cutoff_ms))?;
        self.reopen_dropped_days(state, log_index);
        state.change_forwarding(Forwarding::step_back);
        if let Some(meter) = &mut state.meter {
            meter.cutoff_ms = meter.cutoff_ms.min(time_ms);
            meter.evicted_before_ms = meter.evicted_before_ms.map(|before_ms| before_ms.min(time_ms));
        }
        self.count_active(state);
        self.told.all(state);

        self.journal.imports.lock().step_back(time_ms);
        self.removals.last_evict_ms.fetch_min(time_ms, Ordering::SeqCst);
        let mut since = self.checkpoints.since.lock();
        since.time_ms = since.time_ms.min(time_ms);
        since.changes += 1;
        Ok(())
    }

    /// Brings back the evicted series that may have samples from `time_ms` on. Fences and the count of active series look only at the
    /// head, and must find the same series on every replica.
    fn return_from(&self, state: &Replicated, time_ms: Timestamp) -> Result<(), StoreError> {
        let view = self.store().view();
        let days: BTreeSet<Day> = view.parts().iter().map(|part| part.day).collect();
        let mut stored =
            days.into_iter().filter(|day| day.last_ms() >= time_ms).fold(RoaringBitmap::new(), |all, day| all | view.series_of(day));
        // A replica that has carried out a delete has the time of the deleted samples only in the records of their series.
        let others: Vec<u32> = (view.listed_series() - &stored - &*state.forgotten).iter().collect();
        for sids in others.chunks(RECORDS_AT_ONCE) {
            stored
                .extend(sids.iter().zip(view.records(sids)?).filter(|(_, record)| record.newest_ms >= Some(time_ms)).map(|(sid, _)| *sid));
        }
        let evicted: RoaringBitmap = {
            let head = self.head.read();
            stored.iter().filter(|sid| head.slot_of_sid(*sid).is_none()).collect()
        };
        self.return_stored(state, &view, &evicted)
    }
}
