//! Chooses the number of shards of a workspace from its load (`invariants.md` C8).

use super::{Known, Loads, MEMORY};
use meta::placement::replication_target;
use meta::state::WorkspaceRecord;
use model::limits::SHARDS_PER_WORKSPACE_MAX;
use std::time::Duration;

/// The load, relative to the thresholds, below which a workspace shrinks.
const SHRINK_BELOW: f64 = 0.2;
/// The load above which a workspace gets all the shards that it needs in one step.
const SURGE_ABOVE: f64 = 2.0;
/// Such a step leaves room for growth, because the next one is two hours away.
const HEADROOM: f64 = 1.25;
/// Refused series count up to this many shards per store. Beyond that, more shards bring no more memory.
const SHARDS_PER_STORE: usize = 4;
/// How many times [`MEMORY`] a step waits for the number of series to stop rising.
const SETTLING_PERIODS_MAX: u32 = 15;

/// The load that one shard should have at most, and the bounds of a change.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Thresholds {
    /// Samples per second, on average over `over`; 0 is no threshold.
    pub samples: f64,
    /// Series; 0 is no threshold.
    pub series: f64,
    /// How long the load is observed before an ordinary change.
    pub over: Duration,
    /// Shards that a workspace keeps.
    pub shards_min: usize,
    /// Stores that can hold replicas.
    pub stores: usize,
    /// New shards for which they have room.
    pub added_max: usize,
}

/// Tracks whether the series of a shard are still rising quickly.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SeriesGrowth {
    /// The lowest count since `rose_at`.
    level: u64,
    rose_at: Duration,
    rising_since: Duration,
}

impl SeriesGrowth {
    pub(super) fn record(&mut self, at: Duration, series: u64) {
        if series.saturating_sub(self.level) > self.level / 16 {
            let rising_since = if at.saturating_sub(self.rose_at) > MEMORY { at } else { self.rising_since };
            *self = Self { level: series, rose_at: at, rising_since };
        }
        self.level = self.level.min(series);
    }

    fn is_settled(&self, now: Duration, period: Duration) -> bool {
        now.saturating_sub(self.rose_at) >= period || now.saturating_sub(self.rising_since) >= period * SETTLING_PERIODS_MAX
    }
}

/// Returns the active series, and those refused ones that more shards could admit.
fn series_demand(workspace: &WorkspaceRecord, shards: &[&Known], thresholds: Thresholds) -> f64 {
    let active: f64 = shards.iter().map(|known| known.active_series as f64).sum();
    if thresholds.stores <= replication_target(thresholds.stores) {
        return active;
    }
    let refused: f64 = shards.iter().map(|known| known.refused_series as f64).sum();
    let useful = (thresholds.stores * SHARDS_PER_STORE) as f64 * thresholds.series;
    let allowed = workspace.quotas.max_series.map_or(f64::INFINITY, |limit| limit as f64);
    (active + refused).min(useful).min(allowed).max(active)
}

impl Loads {
    /// Returns the number of shards that a workspace should have, if it has another.
    #[must_use]
    pub fn wanted_shards(&self, workspace: &WorkspaceRecord, thresholds: Thresholds, now: Duration) -> Option<u32> {
        let shards: Vec<&Known> = workspace.current_shards().iter().map(|shard| self.shards.get(shard)).collect::<Option<_>>()?;
        let mean = |known: &&Known| known.window.mean(now, known.last.0);
        let observed = shards.iter().map(|known| mean(known).0).min()?;
        // Without a threshold, the load would count as zero and even a busy workspace would lose shards.
        let has_threshold = thresholds.samples > 0.0 || thresholds.series > 0.0;
        let period = MEMORY.min(thresholds.over);
        if workspace.pending.is_some() || !has_threshold || observed < period {
            return None;
        }
        let n = shards.len() as f64;
        let share = |sum: f64, limit: f64| if limit > 0.0 { sum / (limit * n) } else { 0.0 };
        let series = share(series_demand(workspace, &shards, thresholds), thresholds.series);
        if shards.iter().filter(|known| known.growth.is_settled(now, period)).count() * 2 < shards.len() {
            return None;
        }
        // A backlog multiplies the samples for a while, so they count only over a full window.
        let has_window = observed >= thresholds.over;
        let samples = if has_window { share(shards.iter().map(|known| mean(known).1).sum(), thresholds.samples) } else { 0.0 };
        let load = samples.max(series);
        let recent = share(shards.iter().map(|known| known.rate).sum(), thresholds.samples);
        let is_small = workspace.generations.len() == 1 && shards.len() < thresholds.shards_min;
        let wanted = if load > SURGE_ABOVE {
            // Half of the room stays for other workspaces. A step that does not fit would be refused as a whole.
            (n * load * HEADROOM).ceil().min(n + (thresholds.added_max / 2).max(1) as f64)
        } else if is_small && recent.max(series) > 1.0 {
            thresholds.shards_min as f64
        } else if has_window && load > 1.0 {
            (n * load.max(1.5)).ceil()
        } else if has_window && load < SHRINK_BELOW {
            (n / 2.0).ceil().max(thresholds.shards_min as f64).min(n)
        } else {
            n
        };
        Some((wanted as u32).min(SHARDS_PER_WORKSPACE_MAX)).filter(|wanted| *wanted as usize != shards.len())
    }
}
