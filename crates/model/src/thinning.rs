//! What functions over windows ask of samples that are in the same windows, all of them.
//!
//! An edge of a window parts the samples up to it from those after it. Of a run of samples that no edge parts, many functions need to know
//! little more than how many there are, and the first and the last. Storage notes that when it writes the run, so that it need not decode
//! it: [`Thinning`] tells it what is asked, and where the edges are.

use crate::Timestamp;

/// What is asked of the values of a run, beside the first and the last of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gist {
    /// Where a value is below the one before it.
    pub falls: bool,
    /// Where a value differs from the one before it.
    pub changes: bool,
    /// The least value. Of equal ones the first: zeros differ in their sign.
    pub min: bool,
    /// Likewise the greatest.
    pub max: bool,
}

/// Windows `(end - range, end]` at a row of ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowRow {
    /// Where the first one ends, in milliseconds.
    pub first_end_ms: Timestamp,
    /// By how much each ends later than the one before it, in milliseconds; 0 if all are the same.
    pub step_ms: i64,
    /// Number of windows.
    pub steps: usize,
    /// Their length in milliseconds.
    pub range_ms: i64,
}

impl WindowRow {
    /// Whether one of the windows holds some of the samples from `first_ms` to `last_ms`, but not all.
    fn parts(&self, first_ms: Timestamp, last_ms: Timestamp) -> bool {
        let first_start_ms = self.first_end_ms.saturating_sub(self.range_ms);
        self.has_edge(first_start_ms, first_ms, last_ms) || self.has_edge(self.first_end_ms, first_ms, last_ms)
    }

    /// Whether one of the edges at `from_ms` and every step after it lies at or after `first_ms` and before `last_ms`.
    fn has_edge(&self, from_ms: Timestamp, first_ms: Timestamp, last_ms: Timestamp) -> bool {
        if from_ms >= first_ms {
            return from_ms < last_ms && self.steps > 0;
        }
        if self.step_ms <= 0 {
            return false;
        }
        let step_ms = self.step_ms.cast_unsigned();
        let steps = first_ms.saturating_sub(from_ms).cast_unsigned().div_ceil(step_ms);
        steps < self.steps as u64 && from_ms.saturating_add_unsigned(steps.saturating_mul(step_ms)) < last_ms
    }
}

/// Questions that the gist of runs answers as well as their samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Thinning {
    /// What is asked of a run.
    pub gist: Gist,
    /// Which windows it is asked for.
    pub windows: Vec<WindowRow>,
}

impl Thinning {
    /// Whether each window holds all samples from `first_ms` to `last_ms`, both included, or none of them.
    #[must_use]
    pub fn keeps_together(&self, first_ms: Timestamp, last_ms: Timestamp) -> bool {
        !self.windows.iter().any(|row| row.parts(first_ms, last_ms))
    }

    /// Asks something more.
    pub fn join(&mut self, other: Self) {
        let Gist { falls, changes, min, max } = other.gist;
        self.gist.falls |= falls;
        self.gist.changes |= changes;
        self.gist.min |= min;
        self.gist.max |= max;
        self.windows.extend(other.windows);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn samples_are_together_unless_a_window_holds_some_of_them(
            rows in prop::collection::vec((-200i64..200, 0i64..60, 0usize..8, 1i64..200), 1..3),
            (first_ms, length_ms) in (-300i64..500, 0i64..40),
        ) {
            let mut thinning = Thinning::default();
            let mut is_parted = false;
            for (first_end_ms, step_ms, steps, range_ms) in rows {
                let windows = vec![WindowRow { first_end_ms, step_ms, steps, range_ms }];
                thinning.join(Thinning { windows, ..Thinning::default() });
                is_parted |= (0..steps as i64).map(|step| first_end_ms + step * step_ms).any(|end_ms| {
                    let inside = (first_ms..=first_ms + length_ms).filter(|t| *t > end_ms - range_ms && *t <= end_ms).count() as i64;
                    inside != 0 && inside != length_ms + 1
                });
            }
            prop_assert_eq!(thinning.keeps_together(first_ms, first_ms + length_ms), !is_parted);
        }
    }

    #[test]
    fn what_any_question_asks_is_asked() {
        let mut thinning = Thinning { gist: Gist { falls: true, ..Gist::default() }, windows: Vec::new() };
        thinning.join(Thinning { gist: Gist { max: true, ..Gist::default() }, windows: Vec::new() });
        assert_eq!(thinning.gist, Gist { falls: true, changes: false, min: false, max: true });
    }
}
