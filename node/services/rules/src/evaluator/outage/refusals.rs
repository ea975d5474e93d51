//! Tells the leader of a workspace that this node refuses its writes because of overload, so that its rules wait for the senders.

use super::SILENCE_MS_MAX;
use crate::RulesHandle;
use crate::group::report_refusals;
use model::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Refusals that go on are reported again after this time, so that the leader does not take those of another node for new ones.
const REPORT_INTERVAL_MS: i64 = 10_000;

/// Refusals that are at most [`SILENCE_MS_MAX`] apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RefusalSpan {
    pub(super) first_ms: Timestamp,
    pub(super) last_ms: Timestamp,
}

#[derive(Debug)]
struct ReportedSpan {
    span: RefusalSpan,
    reported_ms: Timestamp,
}

/// The current refusals of this node, by workspace.
#[derive(Debug, Default)]
pub(crate) struct RefusedWrites(Mutex<BTreeMap<String, ReportedSpan>>);

impl RefusedWrites {
    /// Notes a refusal. Returns the span if it is time to report it.
    fn note(&self, workspace: &str, now_ms: Timestamp) -> Option<RefusalSpan> {
        let mut spans = self.0.lock();
        let is_current = |known: &ReportedSpan| (now_ms - known.span.last_ms).abs() <= SILENCE_MS_MAX;
        let Some(known) = spans.get_mut(workspace).filter(|known| is_current(known)) else {
            spans.retain(|_, known| is_current(known));
            let span = RefusalSpan { first_ms: now_ms, last_ms: now_ms };
            spans.insert(workspace.to_owned(), ReportedSpan { span, reported_ms: now_ms });
            return Some(span);
        };
        known.span.last_ms = now_ms;
        (now_ms - known.reported_ms >= REPORT_INTERVAL_MS).then(|| {
            known.reported_ms = now_ms;
            known.span
        })
    }
}

impl RulesHandle {
    /// Notes that a write got 503 because this node or a shard is overloaded. Never waits.
    pub fn note_refused_write(self: &Arc<Self>, workspace: &str) {
        let Ok(now_ms) = self.metadata.time().estimate() else { return };
        let Some(span) = self.refused_writes.note(workspace, now_ms) else { return };
        let meta = self.metadata.view().get();
        let readers = meta.workspaces.values().filter(|one| one.id == workspace || one.service.readable_sources().contains(&workspace));
        for reader in readers {
            let reader = reader.id.clone();
            let sender = Arc::clone(self);
            self.local.tasks().spawn("report of refused writes", async move {
                // A workspace without rules has no leader. After another failure, the next report makes up for this one.
                let _ = report_refusals(&sender, &reader, span).await;
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_form_one_span_until_they_pause_and_are_reported_at_intervals() {
        let refused = RefusedWrites::default();
        let reports: Vec<_> = (0..300).filter_map(|second| refused.note("a", second * 1000)).collect();
        assert_eq!(reports.len(), 30);
        assert!(reports.iter().all(|span| span.first_ms == 0));
        assert_eq!(refused.note("b", 400_000), Some(RefusalSpan { first_ms: 400_000, last_ms: 400_000 }));
        assert_eq!(refused.0.lock().len(), 1);
        assert_eq!(refused.note("a", 400_000).map(|span| span.first_ms), Some(400_000));
    }
}
