//! Evicts series early from the shards of a workspace that is short of memory: those that moved to another shard, and idle ones.
//!
//! Each replica evicts a series at the first entry after its own next checkpoint, so entries are repeated for a while.

use crate::shard::LocalShard;
use crate::shard::desk::MOVING_MS;
use crate::shard::growth::IDLE_MS;
use bytes::Bytes;
use meta::state::WorkspaceRecord;
use model::Timestamp;
use relabel::RelabelRule;
use std::collections::BTreeMap;
use tsdb::entry;
use tsdb::rows::Rows;

/// Time after a change of rules until all routers apply them.
const PROPAGATION_MS: i64 = 10_000;
/// Time between two entries after a change of rules.
const INTERVAL_MS: i64 = 5_000;
/// Time after the change during which entries are proposed.
const DURATION_MS: i64 = 4 * 60_000;
/// Time for which a shard must have been full before its idle series are evicted.
const FULL_FOR_MS: i64 = 30_000;
/// Time between two entries for a full shard.
const FULL_INTERVAL_MS: i64 = 10_000;
/// Time for which those entries continue when the shard has room again.
const FULL_LINGER_MS: i64 = 60_000;
/// Time between the first entries for moved series.
const MOVED_INTERVAL_MS: i64 = 1_000;
/// Later, that time is one in this many of the age of the generation.
const MOVED_BACKOFF: i64 = 8;
/// Senders with less than one in this many of the written bytes do not delay an eviction by being late.
const LATE_FRACTION: usize = 16;
/// The delays of senders are counted in steps of this size.
const LAG_STEP_MS: i64 = 15_000;
/// A longer delay counts as this, which bounds the number of steps.
const LAG_MS_MAX: i64 = 86_400_000;

/// How late the samples of recent writes were. The series of a sender that lags are not idle.
#[derive(Debug, Default)]
struct Lag {
    /// The number of the current period of [`IDLE_MS`].
    period: i64,
    /// The written bytes by their delay, of the current period and the one before it.
    bytes: [BTreeMap<i64, usize>; 2],
}

impl Lag {
    fn turn(&mut self, now_ms: Timestamp) {
        let periods = (now_ms / IDLE_MS).abs_diff(std::mem::replace(&mut self.period, now_ms / IDLE_MS));
        for _ in 0..periods.min(2) {
            self.bytes[1] = std::mem::take(&mut self.bytes[0]);
        }
    }

    fn note(&mut self, sample_ms: Timestamp, bytes: usize, now_ms: Timestamp) {
        self.turn(now_ms);
        let lag_ms = now_ms.saturating_sub(sample_ms).clamp(0, LAG_MS_MAX);
        *self.bytes[0].entry(lag_ms / LAG_STEP_MS * LAG_STEP_MS).or_default() += bytes;
    }

    /// Returns the delay that all but a few of the writes stayed within.
    fn milliseconds(&mut self, now_ms: Timestamp) -> i64 {
        self.turn(now_ms);
        let of_period = |bytes: &BTreeMap<i64, usize>| {
            let (few, mut later) = (bytes.values().sum::<usize>() / LATE_FRACTION, 0);
            let found = bytes.iter().rev().find(|(_, bytes)| {
                later += **bytes;
                later > few
            });
            found.map_or(0, |(lag_ms, _)| *lag_ms)
        };
        of_period(&self.bytes[0]).max(of_period(&self.bytes[1]))
    }
}

/// The leader's state. A new leader misses an earlier change of rules, but not that the shard is full or that series have moved.
#[derive(Debug, Default)]
pub(super) struct EarlyEviction {
    /// The rules, while memory is tight.
    rules: Option<Vec<RelabelRule>>,
    /// The time of the last change, and that of the next entry.
    schedule: Option<(Timestamp, Timestamp)>,
    full_since_ms: Option<Timestamp>,
    /// The times of the next and of the last entry for a full shard.
    full_schedule: Option<(Timestamp, Timestamp)>,
    /// The time of the last entry for moved series.
    moved_ms: Timestamp,
    lag: Lag,
}

impl EarlyEviction {
    /// Notes the rows of a write. The first sample stands for all.
    pub(super) fn note_write(&mut self, rows: &[u8], now_ms: Timestamp) {
        if let Some(sample) = Rows::new(rows).next().and_then(|row| row.ok()?.samples().next()) {
            self.lag.note(sample.timestamp_ms, rows.len(), now_ms);
        }
    }

    /// Returns the entry that is due, if any.
    pub(super) fn due(&mut self, local: &LocalShard, workspace: &WorkspaceRecord, now_ms: Timestamp) -> Option<Bytes> {
        let is_tight = local.allowance.is_tight();
        if let [.., previous, newest] = &workspace.generations[..]
            && is_tight
            && previous.shards.contains(&local.id.0)
            && self.after_move(newest.from_ms, now_ms)
        {
            return Some(entry::evict_moved(now_ms, newest.rev));
        }
        let is_full = local.allowance.wants_eviction() && local.shard.series_in_head() > 0;
        let after_change = self.after_change(&workspace.service.ingest.write_relabel_configs, is_tight, now_ms);
        let before_ms = self.when_full(is_full, now_ms).or(after_change)?;
        Some(entry::evict_before(now_ms, before_ms - self.lag.milliseconds(now_ms)))
    }

    /// Whether an entry is due for the series that moved at `from_ms`.
    fn after_move(&mut self, from_ms: Timestamp, now_ms: Timestamp) -> bool {
        let age_ms = now_ms.saturating_sub(from_ms);
        let is_due = (0..MOVING_MS).contains(&age_ms) && (now_ms - self.moved_ms).abs() >= MOVED_INTERVAL_MS.max(age_ms / MOVED_BACKOFF);
        if is_due {
            self.moved_ms = now_ms;
        }
        is_due
    }

    /// Returns the time before which series are to be evicted, if an entry is due because the shard has no room for new series.
    fn when_full(&mut self, is_full: bool, now_ms: Timestamp) -> Option<Timestamp> {
        self.full_since_ms = is_full.then(|| self.full_since_ms.map_or(now_ms, |since_ms| since_ms.min(now_ms)));
        if self.full_since_ms.is_some_and(|since_ms| now_ms - since_ms >= FULL_FOR_MS) {
            let next_ms = self.full_schedule.map_or(now_ms, |(next_ms, _)| next_ms.min(now_ms + FULL_INTERVAL_MS));
            self.full_schedule = Some((next_ms, now_ms + FULL_LINGER_MS));
        }
        let (_, last_ms) = self.full_schedule.filter(|(next_ms, last_ms)| (*next_ms..=*last_ms).contains(&now_ms))?;
        self.full_schedule = Some((now_ms + FULL_INTERVAL_MS, last_ms));
        Some(now_ms - IDLE_MS)
    }

    /// Returns the time before which series are to be evicted, if an entry is due because the rules have changed.
    fn after_change(&mut self, rules: &[RelabelRule], is_tight: bool, now_ms: Timestamp) -> Option<Timestamp> {
        if self.rules.take_if(|known| known != rules).is_some() {
            self.schedule = Some((now_ms, now_ms));
        }
        self.rules = is_tight.then(|| self.rules.take().unwrap_or_else(|| rules.to_vec()));
        let (changed_ms, _) = self.schedule.filter(|(changed_ms, next_ms)| (*next_ms..changed_ms + DURATION_MS).contains(&now_ms))?;
        self.schedule = Some((changed_ms, now_ms + INTERVAL_MS));
        Some((now_ms - IDLE_MS).min(changed_ms + PROPAGATION_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_that_stays_full_evicts_idle_series_until_a_minute_after_it_has_room() {
        let mut eviction = EarlyEviction::default();
        let is_full = |second| (0..20).contains(&second) || (100..=140).contains(&second);
        let due: Vec<_> = (0..400).filter(|second| eviction.when_full(is_full(*second), second * 1000).is_some()).collect();
        assert_eq!(due, [130, 140, 150, 160, 170, 180, 190, 200]);
    }

    #[test]
    fn late_senders_delay_an_eviction_only_while_they_write_much() {
        let mut lag = Lag::default();
        let mut write = |second: i64, late_bytes| {
            lag.note(second * 1000, 100, second * 1000);
            lag.note((second - 600) * 1000, late_bytes, second * 1000);
            lag.milliseconds(second * 1000)
        };
        assert_eq!([write(0, 6), write(1, 20), write(200, 0), write(240, 0)], [0, 600_000, 600_000, 0]);
    }

    #[test]
    fn only_a_change_of_rules_under_pressure_evicts_and_only_series_that_ended_with_it() {
        let drop: Vec<RelabelRule> = serde_json::from_str(r#"[{"source_labels":["id"],"regex":".+","action":"drop"}]"#).unwrap();
        let mut eviction = EarlyEviction::default();
        assert_eq!(
            [eviction.after_change(&drop, false, 0), eviction.after_change(&[], false, 1), eviction.after_change(&[], true, 2)],
            [None; 3]
        );
        let due: Vec<_> = (1000..2000).filter_map(|second| eviction.after_change(&drop, second < 1010, second * 1000)).collect();
        assert_eq!((due.len(), due[0], due[47]), (48, 1_000_000 - IDLE_MS, 1_000_000 + PROPAGATION_MS));
    }
}
