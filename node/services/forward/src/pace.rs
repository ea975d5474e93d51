//! Keeps the shards of a workspace together while they catch up.
//!
//! Prometheus refuses samples that are an hour behind its other series, or older than the newest of their own series. So no shard gets far
//! ahead of the slowest, and none enters a generation until the shards that held its series before have sent the earlier samples.

use crate::ForwardHandle;
use crate::sender::ROUND_MS_MAX;
use crate::status::reports;
use db_client::shards::LedShard;
use model::Timestamp;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::forward::Progress;

const AHEAD_MS_MAX: i64 = 2 * ROUND_MS_MAX;
/// A shard that has not reported for this long is no longer waited for.
const SILENCE_MAX: Duration = Duration::from_secs(300);
/// Two shards can wait for each other after two reshards, so this wait has a limit, in addition to two intervals.
const PREDECESSOR_WAIT_MAX: Duration = Duration::from_secs(10);
const PREDECESSOR_POLL: Duration = Duration::from_millis(200);
const PAUSES: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Pace {
    /// The other shards have sent their samples before this time.
    slowest_ms: Timestamp,
    silent_since: BTreeMap<u64, Instant>,
    pause: Duration,
}

impl Pace {
    /// Returns where a round that would cover `wanted` ends. If it cannot begin yet, pauses and returns `None`.
    ///
    /// The other shards are asked only if their last reports restrict the round.
    pub(crate) async fn end_of_round(
        &mut self,
        node: &ForwardHandle,
        local: &dyn LedShard,
        id: u64,
        wanted: RangeInclusive<Timestamp>,
    ) -> Option<Timestamp> {
        let starts: Vec<Timestamp> = local.generations().iter().map(|generation| generation.from_ms).collect();
        if allowed_end(self.slowest_ms, &starts, &wanted) != Some(*wanted.end()) {
            self.refresh(node, local, id).await;
        }
        let end_ms = allowed_end(self.slowest_ms, &starts, &wanted);
        self.pause = if end_ms.is_some() { Duration::ZERO } else { (2 * self.pause).clamp(*PAUSES.start(), *PAUSES.end()) };
        tokio::time::sleep(self.pause).await;
        end_ms
    }

    async fn refresh(&mut self, node: &ForwardHandle, local: &dyn LedShard, id: u64) {
        let Some(workspace) = node.metadata.view().workspace(local.workspace()) else { return };
        let (now_ms, mut others) = (node.metadata.time().latest(), workspace.record.all_shards());
        others.remove(&local.id().0);
        let mut all = if others.is_empty() { Vec::new() } else { reports(node, &workspace.record).await };
        all.retain(|report| report.destination == id && others.remove(&report.shard));
        self.silent_since =
            others.into_iter().map(|one| (one, self.silent_since.get(&one).copied().unwrap_or_else(Instant::now))).collect();
        if self.silent_since.values().all(|since| since.elapsed() >= SILENCE_MAX) {
            self.slowest_ms = all.iter().filter_map(|report| report.next_ms).fold(now_ms, Timestamp::min);
        }
    }
}

/// Delays an open round near the start of a generation, until the shards that held its series before have sent their late samples.
///
/// A delayed sender can write to both generations at once, after all cursors have passed the start.
pub(crate) async fn wait_for_predecessors(node: &ForwardHandle, local: &dyn LedShard, progress: &Progress, interval: Duration) {
    let Some((workspace, first_ms)) = node.metadata.view().workspace(local.workspace()).zip(progress.oldest_due_ms()) else { return };
    let (generations, mut starts) = (local.generations(), BTreeMap::new());
    for (old, new) in generations.iter().zip(generations.iter().skip(1)) {
        if new.shards.contains(&local.id()) && (first_ms - ROUND_MS_MAX..=progress.cursor_ms).contains(&new.from_ms) {
            // Series move only to added shards, and from removed ones.
            let givers = old.shards.iter().filter(|shard| !old.shards.contains(&local.id()) || !new.shards.contains(shard));
            starts.extend(givers.map(|shard| (shard.0, new.from_ms)));
        }
    }
    let (deadline, mut awaited) = (Instant::now() + PREDECESSOR_WAIT_MAX + 2 * interval, BTreeMap::new());
    while !starts.is_empty() && Instant::now() < deadline {
        for report in reports(node, &workspace.record).await.iter().filter(|report| report.destination == progress.round.destination) {
            let (needed, incomplete) = report.rounds;
            let has_earlier = report.oldest_unsent_ms.zip(starts.get(&report.shard)).is_some_and(|(t, start)| t < *start);
            if !has_earlier || incomplete > *awaited.entry(report.shard).or_insert(needed) {
                starts.remove(&report.shard);
            }
        }
        if !starts.is_empty() {
            tokio::time::sleep(PREDECESSOR_POLL).await;
        }
    }
}

/// `starts` are the first timestamps of the generations.
fn allowed_end(slowest_ms: Timestamp, starts: &[Timestamp], wanted: &RangeInclusive<Timestamp>) -> Option<Timestamp> {
    let end_ms = starts.iter().filter(|start| **start > slowest_ms).map(|start| start - 1).fold(*wanted.end(), Timestamp::min);
    (*wanted.start()..slowest_ms + AHEAD_MS_MAX).contains(&end_ms).then_some(end_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_waits_for_the_slowest_one_and_at_a_generation() {
        let round = 2_000_000..=2_599_999;
        assert_eq!(allowed_end(1_400_000, &[i64::MIN], &round), Some(2_599_999));
        assert_eq!(allowed_end(1_399_999, &[i64::MIN], &round), None);
        assert_eq!(allowed_end(2_099_999, &[i64::MIN, 2_100_000], &round), Some(2_099_999));
        assert_eq!(allowed_end(2_100_000, &[i64::MIN, 2_100_000], &round), Some(2_599_999));
        assert_eq!(allowed_end(1_999_999, &[i64::MIN, 2_000_000], &round), None);
    }
}
