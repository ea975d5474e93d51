//! The log line of a slow request.

use super::{FinishedStage, OpenSpan, StageSite};
use crate::metrics;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Each kind of request logs a burst of so many lines, and then one per interval.
pub(super) const BURST_LINES: u32 = 10;
pub(super) const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// For each kind of request, the time at which it has its whole burst again.
#[derive(Debug, Default)]
pub(super) struct SlowLog(Mutex<BTreeMap<&'static str, Instant>>);

impl SlowLog {
    pub(super) fn admits(&self, kind: &'static str, now: Instant) -> bool {
        let mut kinds = self.0.lock();
        let refilled = kinds.entry(kind).or_insert(now);
        let next = now.max(*refilled) + LINE_INTERVAL;
        let is_admitted = next <= now + LINE_INTERVAL * BURST_LINES;
        if is_admitted {
            *refilled = next;
        }
        is_admitted
    }

    pub(super) fn write(&self, span: &OpenSpan, trace_id: Option<u128>, duration: Duration) {
        metrics::count_slow_request(span.name);
        if !self.admits(span.name, span.began + duration) {
            return;
        }
        tracing::info!(
            kind = span.name,
            workspace = span.workspace(),
            seconds = duration.as_millis() as f64 / 1000.0,
            outcome = span.failure.unwrap_or("ok"),
            stages = summary(&span.stages),
            omitted_stages = (span.omitted_stages > 0).then_some(span.omitted_stages),
            detail = span.detail(),
            trace_id = trace_id.map(|id| format!("{id:032x}")),
            "slow request"
        );
    }
}

/// Describes the longest stage of each name, with the number and the sum of those that share the name.
pub(super) fn summary(stages: &[FinishedStage]) -> String {
    let mut names = Vec::new();
    let mut texts = Vec::new();
    for first in stages {
        if names.contains(&first.name) {
            continue;
        }
        names.push(first.name);
        let namesakes = || stages.iter().filter(|stage| stage.name == first.name);
        let longest = namesakes().max_by_key(|stage| stage.duration).unwrap_or(first);
        let mut text = format!("{} {}", first.name, milliseconds(longest.duration));
        if let Some(StageSite { node, shard }) = longest.site {
            text += &format!(" node {} shard {}", node.0, shard.0);
        }
        if let count @ 2.. = namesakes().count() {
            text += &format!(" (longest of {count}, sum {})", milliseconds(namesakes().map(|stage| stage.duration).sum()));
        }
        texts.push(text);
    }
    texts.join("; ")
}

fn milliseconds(duration: Duration) -> String {
    format!("{:.1}ms", duration.as_secs_f64() * 1000.0)
}
