//! What the enclosing expressions mean for the planning of a subexpression.

use super::{Grid, TimeShift};
use model::Timestamp;

/// Whether selectors read the buckets of native histograms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Buckets {
    /// They do, unless a function further in needs only count and sum.
    Read,
    /// They do not, unless an operator further in requires buckets.
    Skipped,
    /// They do, whatever is further in.
    Required,
}

/// The context of a subexpression. The times are those of the whole query, even if only some of its steps are planned.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scope {
    pub(super) buckets: Buckets,
    pub(super) start_ms: Timestamp,
    /// Need not be the time of a step.
    pub(super) end_ms: Timestamp,
    pub(super) step_ms: i64,
}

impl Scope {
    pub(super) fn skips_buckets(self) -> bool {
        self.buckets == Buckets::Skipped
    }

    /// Whether the subexpression is evaluated over a range of time.
    pub(super) fn spans_time(self) -> bool {
        self.start_ms < self.end_ms
    }

    /// The scope of a subexpression that is the same at every step.
    pub(super) fn once(self) -> Self {
        Self { end_ms: self.start_ms.min(self.end_ms), ..self }
    }

    /// The scope of the arguments of a function.
    pub(super) fn of_call(self, name: &str) -> Self {
        let buckets = match name {
            "histogram_count" | "histogram_sum" | "histogram_avg" if self.buckets == Buckets::Read => Buckets::Skipped,
            "histogram_quantile" | "histogram_quantiles" | "histogram_fraction" => Buckets::Required,
            _ => self.buckets,
        };
        Self { buckets, ..self }
    }

    /// The scope inside a subquery. Its results need their buckets for the detection of counter resets.
    pub(super) fn of_subquery(self, shift: TimeShift, range_ms: i64, step_ms: i64) -> Self {
        let start_ms = first_multiple_after(shift.apply(self.start_ms).saturating_sub(range_ms), step_ms);
        let outer = Grid::between(self.start_ms, self.end_ms, self.step_ms);
        let end_ms = if outer.steps == 0 { Timestamp::MIN } else { shift.apply(outer.last_ms()) };
        Self { buckets: Buckets::Required, start_ms, end_ms, step_ms }
    }
}

/// The first step of a subquery whose window begins after `after_ms`. Steps are multiples of `step_ms`, whatever the query's start.
pub(super) fn first_multiple_after(after_ms: Timestamp, step_ms: i64) -> Timestamp {
    // Division truncates towards zero, as Go's does.
    let multiple = step_ms * (after_ms / step_ms);
    if multiple <= after_ms { multiple.saturating_add(step_ms) } else { multiple }
}
