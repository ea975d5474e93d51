//! Finds the samples of a page that short windows at long steps contain, such as those of `rate(m[5m])` at a step of one hour.

use model::sample::is_stale;
use model::{Timestamp, WindowRow};

/// Picking samples pays if at most one in this many is kept. They then take about as much memory as the encoded page.
const SHARE: u8 = 8;

/// A sample of a page that is kept: one in a window, or the first of a gap between windows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pick {
    pub(super) time_ms: Timestamp,
    position: u32,
    /// The number of samples after it that are left out.
    pub(super) missing: u32,
}

impl Pick {
    /// Returns its value, given all values of the page.
    pub(super) fn value(&self, values: &[f64]) -> f64 {
        let value = values[self.position as usize];
        // Readers drop stale markers, and would then count the gap as part of the window before it.
        if self.missing > 0 && is_stale(value) { 0.0 } else { value }
    }
}

/// Whether each row of windows covers only a small part of the time.
pub(super) fn are_sparse(windows: &[WindowRow]) -> bool {
    windows.iter().all(|row| row.step_ms > row.range_ms.saturating_mul(SHARE.into()))
}

/// Appends the samples to keep of a page with these times. Appends none if they are too many.
pub(super) fn pick(windows: &[WindowRow], times: &[Timestamp], picks: &mut Vec<Pick>) {
    let (first, mut position) = (picks.len(), 0);
    let new = |position: usize, missing: usize| Pick { time_ms: times[position], position: position as u32, missing: missing as u32 };
    while let Some(&time_ms) = times.get(position) {
        let (start_ms, end_ms) = windows.iter().filter_map(|row| next_window(row, time_ms)).min().unwrap_or((i64::MAX, i64::MAX));
        let is_gap = time_ms <= start_ms;
        let count = times[position..].partition_point(|t| *t <= if is_gap { start_ms } else { end_ms });
        if is_gap {
            picks.push(new(position, count - 1));
        } else {
            picks.extend((position..position + count).map(|position| new(position, 0)));
        }
        if picks.len() - first > times.len() / usize::from(SHARE) {
            return picks.truncate(first);
        }
        position += count;
    }
}

/// Returns the start and the end of the first window that ends at or after `time_ms`.
fn next_window(row: &WindowRow, time_ms: Timestamp) -> Option<(Timestamp, Timestamp)> {
    let step_ms = row.step_ms.max(1).cast_unsigned();
    let step = time_ms.max(row.first_end_ms).abs_diff(row.first_end_ms).div_ceil(step_ms);
    let end_ms = row.first_end_ms.saturating_add_unsigned(step.saturating_mul(step_ms));
    (step < row.steps as u64).then_some((end_ms.saturating_sub(row.range_ms), end_ms))
}
