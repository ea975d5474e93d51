//! Compares the notifications and the recorded values of a cluster with the reference.

use super::NOTIFIED_WITHIN_MS;
use super::reference::{Reference, Timeline};
use alerting::receivers::Content;
use api::ApiHandle;
use model::Clock;
use parking_lot::Mutex;
use promql::RawSeries;
use serde_json::Value;
use sim::clock::SimClock;
use std::ops::Range;
use std::sync::Arc;

/// How late a slot or its notification may be without an outage.
const DELAY_MS_MAX: i64 = 25_000;

/// The webhook. It ignores a notification that repeats the state of its alert.
#[derive(Clone, Default)]
pub(super) struct Notifications(Arc<Mutex<Timeline>>);

impl Notifications {
    pub(super) fn receive_from(&self, node: &ApiHandle) {
        let timeline = Arc::clone(&self.0);
        node.rules().notifier().intercept(move |_, message| {
            let Content::Http(http) = &message.content else { panic!("not a webhook") };
            let body: Value = serde_json::from_str(http.requests[0].body.expose()).unwrap();
            let mut timeline = timeline.lock();
            let times = timeline.entry(super::sources::labels(&body["commonLabels"]).to_string()).or_default();
            if times.len().is_multiple_of(2) == (body["status"] == "firing") {
                times.push(SimClock::default().now_ms());
            }
            Box::pin(async { Ok(Default::default()) })
        });
    }

    pub(super) fn take(&self) -> Timeline {
        std::mem::take(&mut self.0.lock())
    }
}

pub(super) struct Run {
    pub(super) reference: Reference,
    pub(super) recorded: Vec<RawSeries>,
    pub(super) notifications: Timeline,
    pub(super) outages: Vec<Range<i64>>,
    pub(super) end_ms: i64,
}

impl Run {
    pub(super) fn check(&self) {
        let faults = [self.false_notifications(), self.late_notifications(), self.wrong_values()].concat();
        assert!(faults.is_empty(), "{} faults with the outages {:?}:\n{}", faults.len(), self.outages, faults.join("\n"));
        for metric in ["prometheus:rate", "vmagent:samples", "scraped:rate", "total:rate"] {
            self.assert_complete(metric, self.end_ms - 60_000);
        }
    }

    /// Checks that a metric lacks no slot from `from_ms` on.
    pub(super) fn assert_complete(&self, metric: &str, from_ms: i64) {
        let series = self.recorded.iter().find(|series| series.labels.metric_name() == metric).expect(metric);
        let due =
            self.reference.series[&series.labels].timestamps.iter().filter(|time| (from_ms..self.end_ms - DELAY_MS_MAX).contains(time));
        let missing: Vec<_> = due.filter(|time_ms| !series.timestamps.contains(time_ms)).collect();
        assert!(missing.is_empty(), "{metric} lacks {missing:?} with the outages {:?}", self.outages);
    }

    /// Each notification needs its own one of the reference, which is not later.
    fn false_notifications(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for (alert, times) in &self.notifications {
            let expected = self.reference.notifications.get(alert).cloned().unwrap_or_default();
            if times.len() > expected.len() || times.iter().zip(&expected).any(|(time_ms, expected_ms)| time_ms < expected_ms) {
                faults.push(format!("{alert} is notified at {times:?}, and by the reference at {expected:?}"));
            }
        }
        faults
    }

    /// If an alert keeps its state until the deadline, the receiver must have that state then.
    fn late_notifications(&self) -> Vec<String> {
        let postpone =
            |due_ms: i64, outage: &Range<i64>| if outage.start < due_ms { due_ms.max(outage.end + NOTIFIED_WITHIN_MS) } else { due_ms };
        let mut faults = Vec::new();
        for (alert, expected) in &self.reference.notifications {
            let times = self.notifications.get(alert).cloned().unwrap_or_default();
            for (index, time_ms) in expected.iter().enumerate() {
                let due_ms = self.outages.iter().fold(time_ms + DELAY_MS_MAX, postpone);
                let lasts = due_ms < expected.get(index + 1).copied().unwrap_or(self.end_ms);
                if lasts && times.partition_point(|time_ms| *time_ms <= due_ms) % 2 == index % 2 {
                    faults.push(format!("the change of {alert} at {time_ms} is not notified by {due_ms}: {times:?}"));
                }
            }
        }
        faults
    }

    fn wrong_values(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for series in &self.recorded {
            let reference = self.reference.series.get(&series.labels);
            for (time_ms, value) in series.timestamps.iter().zip(&series.values) {
                let expected = reference.and_then(|series| Some(series.values[series.timestamps.binary_search(time_ms).ok()?]));
                if expected != Some(*value) {
                    faults.push(format!("{} is {value} at {time_ms}, and {expected:?} in the reference", series.labels));
                }
            }
        }
        faults
    }
}
