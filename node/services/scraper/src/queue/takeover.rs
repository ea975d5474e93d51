//! Ends the series that a target has lost while it changed hands. Its previous owner has not seen them vanish, and the new one has never
//! seen them, so they are found in storage.
//!
//! Rules and senders can write series with the labels of a target too. A series counts as scraped only if its samples lie on the slots.

use super::{RETRY_PAUSE_MAX, Write, WriteStatus, current_workspace};
use crate::ScraperHandle;
use base::memory::Class;
use base::task::isolated;
use db_client::query::{QueryFailure, QueryFailureKind, QueryScope};
use db_client::sample_times::{SampleTime, fold};
use db_client::write::{RuleSample, WriteFailureKind};
use model::labels::METRIC_NAME;
use model::time::millis;
use model::{Labels, Matcher, Timestamp};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

/// The most markers in one write.
const WRITE_SAMPLES_MAX: usize = 2000;

/// The first slot in which this node has scraped a target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstSlot {
    pub(crate) slot_ms: Timestamp,
    pub(crate) interval_ms: i64,
}

/// Lets the takeovers of each workspace read one at a time.
#[derive(Debug, Default)]
pub(super) struct Turns(Mutex<BTreeMap<String, Weak<Turn>>>);

#[derive(Debug, Default)]
struct Turn {
    lock: tokio::sync::Mutex<()>,
    /// Whether the last attempt has failed.
    is_blocked: AtomicBool,
}

impl Turns {
    /// Whether the takeovers of a workspace wait for a shard.
    pub(super) fn is_blocked(&self, workspace: &str) -> bool {
        self.0.lock().get(workspace).and_then(Weak::upgrade).is_some_and(|turn| turn.is_blocked.load(Ordering::Relaxed))
    }

    fn of(&self, workspace: &str) -> Arc<Turn> {
        let mut turns = self.0.lock();
        turns.get(workspace).and_then(Weak::upgrade).unwrap_or_else(|| {
            let turn = Arc::default();
            turns.retain(|_, turn| turn.strong_count() > 0);
            turns.insert(workspace.to_owned(), Arc::downgrade(&turn));
            turn
        })
    }
}

struct Takeover {
    node: Arc<ScraperHandle>,
    workspace: String,
    created_ms: i64,
    /// The series that has a sample in each slot.
    report: Labels,
    first: FirstSlot,
    /// A slot from the first on that is stored.
    written_ms: Timestamp,
}

/// Starts the search, once the first `write` of a target has a final result. It is repeated for as long as this node has the target.
pub(super) fn start(node: &Arc<ScraperHandle>, workspace: &str, write: &Write) {
    let (Some(report), Some(first)) = (write.batch.report_series(), write.status.first.get().copied()) else {
        return write.status.has_taken_over.store(true, Ordering::Relaxed);
    };
    let (turn, status) = (node.queue.takeovers.of(workspace), Arc::<WriteStatus>::downgrade(&write.status));
    let takeover = Takeover {
        node: Arc::clone(node),
        workspace: workspace.to_owned(),
        created_ms: write.created_ms,
        report: Labels::from_pairs(report.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))),
        first,
        written_ms: write.slot_ms,
    };
    node.local.tasks().spawn("stale markers of a target", async move {
        let _turn = turn.lock.lock().await;
        loop {
            let has_failed = isolated("stale markers of a target", Box::pin(takeover.attempt())).await == Some(false);
            turn.is_blocked.store(has_failed, Ordering::Relaxed);
            if !has_failed || status.strong_count() == 0 {
                break;
            }
            tokio::time::sleep(RETRY_PAUSE_MAX).await;
        }
        status.upgrade().inspect(|status| status.has_taken_over.store(true, Ordering::Relaxed));
    });
}

impl Takeover {
    /// Returns whether the result is final.
    async fn attempt(&self) -> bool {
        let Some(workspace) = current_workspace(&self.node, &self.workspace, self.created_ms) else { return true };
        let scope = QueryScope { workspace, sources: Vec::new(), barriers: None };
        let markers = match self.find_ended(&scope).await {
            Ok(markers) => markers,
            Err(error) => {
                tracing::debug!(workspace = self.workspace, %error, "cannot look for the series that a target has lost");
                return error.kind == QueryFailureKind::Permanent;
            }
        };
        let held = self.node.local.memory().charge(Class::ScrapedSeries);
        held.set(markers.iter().map(|marker| (size_of::<RuleSample>() + marker.labels.heap_bytes()) as u64).sum());
        for part in markers.chunks(WRITE_SAMPLES_MAX) {
            let failure = self.node.sample_writer.write(&scope.workspace, part.into()).await.err().map(|error| error.kind);
            if matches!(failure, Some(WriteFailureKind::RateLimited(_) | WriteFailureKind::Unavailable(_))) {
                return false;
            }
        }
        true
    }

    async fn find_ended(&self, scope: &QueryScope) -> Result<Vec<RuleSample>, QueryFailure> {
        let (querier, FirstSlot { slot_ms, interval_ms }) = (&*self.node.querier, self.first);
        let reach_ms = millis(self.node.local.config().query.lookback_delta).saturating_add(interval_ms);
        let range = slot_ms.saturating_sub(reach_ms)..=self.written_ms.min(slot_ms.saturating_add(reach_ms));
        let mut matchers: Vec<Matcher> = self.report.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
        let (own, empty) = (self.report.clone(), StoredTarget { first: self.first, slots_ms: Vec::new(), namesakes: Vec::new() });
        let add = move |target: &mut StoredTarget, labels: &Labels, samples: &[SampleTime]| match *labels == own {
            true => target.slots_ms = samples.iter().map(|sample| sample.time_ms).collect(),
            false => target.namesakes.push(labels.clone()),
        };
        let target = fold(querier, scope, matchers.clone(), range.clone(), empty, add).await?;
        matchers.retain(|matcher| matcher.name != METRIC_NAME);
        if matchers.is_empty() || target.slots_ms.first().is_none_or(|oldest_ms| *oldest_ms >= slot_ms) {
            return Ok(Vec::new());
        }
        let add = move |markers: &mut Vec<RuleSample>, labels: &Labels, samples: &[SampleTime]| {
            markers.extend(target.marker_ms(labels, samples).map(|time_ms| RuleSample::stale_marker(labels.clone(), time_ms)));
        };
        fold(querier, scope, matchers, range, Vec::new(), add).await
    }
}

/// What the stored report series say about a target.
#[derive(Clone, Debug)]
struct StoredTarget {
    first: FirstSlot,
    /// The slots in which any node has scraped it, in order.
    slots_ms: Vec<Timestamp>,
    /// The report series of other targets that have all its labels.
    namesakes: Vec<Labels>,
}

impl StoredTarget {
    /// Returns the time of the marker that a series lacks. That is just before a slot, so that it takes the place of no sample.
    fn marker_ms(&self, labels: &Labels, samples: &[SampleTime]) -> Option<Timestamp> {
        let [.., previous, newest] = samples else { return None };
        let next_slot_ms = |time_ms: Timestamp| self.slots_ms.get(self.slots_ms.partition_point(|slot_ms| *slot_ms <= time_ms)).copied();
        let is_on_slot = |sample: &SampleTime| (self.first.slot_ms - sample.time_ms) % self.first.interval_ms == 0;
        let is_steady = previous.is_stale || is_on_slot(previous) && next_slot_ms(previous.time_ms) >= Some(newest.time_ms);
        let has_labels_of = |other: &Labels| other.iter().all(|(name, value)| name == METRIC_NAME || labels.get(name) == Some(value));
        let has_ended = !newest.is_stale && is_on_slot(newest) && is_steady && !self.namesakes.iter().any(has_labels_of);
        next_slot_ms(newest.time_ms).filter(|_| has_ended).map(|slot_ms| slot_ms - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_series_that_followed_the_slots_of_its_own_target_gets_a_marker() {
        let namesakes = vec![Labels::from_pairs([(METRIC_NAME, "up"), ("job", "a"), ("module", "other")])];
        let target = StoredTarget { first: FirstSlot { slot_ms: 70, interval_ms: 10 }, slots_ms: vec![10, 20, 30, 50, 70, 80], namesakes };
        // A negative time is a marker.
        let marker_ms = |module, times: &[i64]| {
            let samples: Vec<_> = times.iter().map(|time_ms| SampleTime { time_ms: time_ms.abs(), is_stale: *time_ms < 0 }).collect();
            target.marker_ms(&Labels::from_pairs([(METRIC_NAME, "m"), ("job", "a"), ("module", module)]), &samples)
        };
        let ended = [(&[10, 20][..], 29), (&[20, 30], 49), (&[30, 50], 69), (&[50, 60], 69), (&[10, -19, 50], 69)];
        for (times, expected_ms) in ended {
            assert_eq!([marker_ms("own", times), marker_ms("other", times)], [Some(expected_ms), None], "{times:?}");
        }
        for times in [&[70, 80][..], &[30, -50], &[50], &[10, 30], &[21, 31], &[25, 30]] {
            assert_eq!(marker_ms("own", times), None, "{times:?}");
        }
    }
}
