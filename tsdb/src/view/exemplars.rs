//! Exemplars of selected series.

use super::{ReadError, ReadView, TimeRange};
use crate::record::Exemplar;
use crate::state::StoredExemplar;
use model::{Labels, Matcher};

impl ReadView {
    /// Visits the series that any of `matcher_sets` selects and that have exemplars in the range, with these in the order of time.
    ///
    /// It reads the shard as it is now. O(exemplars of the shard). Those of days that retention dropped are passed over: only their number bounds
    /// what the shard keeps.
    ///
    /// # Errors
    /// Labels of a series that left the head cannot be read.
    pub fn exemplars(
        &self,
        matcher_sets: &[Vec<Matcher>],
        range: TimeRange,
        mut visit: impl FnMut(&Labels, &[Exemplar<'_>]),
    ) -> Result<(), ReadError> {
        let range = self.kept(range);
        let exemplars = std::sync::Arc::clone(&self.shard.replicated.lock().exemplars);
        let unselected = self.shard.unselected_in_head(matcher_sets);
        let is_wanted =
            |e: &StoredExemplar| e.timestamp_ms > range.after_ms && e.timestamp_ms <= range.to_ms && !unselected.contains(e.sid);
        for (sid, found) in exemplars.by_series(is_wanted) {
            let labels = match self.labels(sid) {
                // All samples of the series are gone by retention.
                Err(ReadError::NoRecord { .. }) => continue,
                other => other?,
            };
            if matcher_sets.iter().any(|set| set.iter().all(|matcher| matcher.matches_labels(&labels))) {
                visit(&labels, &found);
            }
        }
        Ok(())
    }
}
