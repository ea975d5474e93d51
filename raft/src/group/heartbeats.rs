//! When a leader sends heartbeats. openraft's own timer would wake each group at its own times.

use super::{Group, GroupStatus};
use crate::config::FAST_GROUP_MAX;
use crate::ticks::last_tick;
use model::ShardId;
use std::time::Duration;
use tokio::time::Instant;

/// The groups with slow timers can be many, so they are spread over this many times in their interval.
const SLOW_PHASES: u32 = 16;

impl Group {
    /// Sends a heartbeat if one is `due`. Returns when the next one is, or `None` while this replica sends none.
    pub(super) async fn heartbeat(&self, status: &GroupStatus, due: Option<Instant>) -> Option<Instant> {
        let inner = &self.inner;
        let is_alone = status.voters.keys().eq([&status.replica]) && status.learners.is_empty();
        if !status.is_leader || is_alone || self.is_asleep() {
            return None;
        }
        match due {
            Some(due) if due > Instant::now() => return Some(due),
            // The watcher learns of a stopped group from its status.
            Some(_) => inner.raft.trigger().heartbeat().await.ok()?,
            None => {}
        }
        Some(next_heartbeat(inner.epoch, inner.shard, inner.config.heartbeat, Instant::now()))
    }
}

/// Returns the first time after `now` at which `shard` sends a heartbeat. Groups share these times, and so their wake-ups and messages.
fn next_heartbeat(epoch: Instant, shard: ShardId, interval: Duration, now: Instant) -> Instant {
    let phase = if shard <= FAST_GROUP_MAX { 0 } else { (shard.0 % u64::from(SLOW_PHASES)) as u32 };
    let lead = interval / SLOW_PHASES * phase;
    last_tick(epoch, interval, now + lead) + interval - lead
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_groups_share_their_heartbeat_times_and_slow_groups_are_spread() {
        let (epoch, ms) = (Instant::now(), Duration::from_millis);
        let next = |shard, now_ms| (next_heartbeat(epoch, ShardId(shard), ms(160), epoch + ms(now_ms)) - epoch).as_millis();
        assert_eq!([next(0, 0), next(1, 159), next(64, 160), next(7, 1000)], [160, 160, 320, 1120]);
        assert_eq!([next(65, 0), next(65, 150), next(66, 0), next(80, 0)], [150, 310, 140, 160]);
    }
}
