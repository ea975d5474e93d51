//! The start times that functions see: those of deltas always, and those of cumulative samples only with `use-start-timestamps`.

use super::window::Samples;
use model::Timestamp;
use model::sample::delta_start;

/// The start of a total in a series that has deltas. Unlike an unknown one, it lets the next delta begin anew.
const LONG_AGO: Timestamp = Timestamp::MIN;
/// The start of a total that follows a delta, or of a delta that follows a total, if it may include that one. Only what is counted after
/// this sample is an increase.
pub(super) const BASELINE: Timestamp = LONG_AGO + 1;

/// Goes through the samples of a series in order.
pub(super) struct Starts {
    of_cumulative: bool,
    /// The time of the sample before. It begins above 0, because a start of 0 is unknown.
    previous_ms: Timestamp,
    /// Whether that sample is a delta.
    was_delta: Option<bool>,
    /// What stands for a start that is unknown or ignored.
    unknown_ms: Timestamp,
}

impl Starts {
    /// `samples` are the stored start and the time of each.
    pub(super) fn new(of_cumulative: bool, mut samples: impl Iterator<Item = (Timestamp, Timestamp)>) -> Self {
        let has_deltas = samples.any(|(stored_ms, timestamp_ms)| delta_start(stored_ms, timestamp_ms).is_some());
        Self { of_cumulative, previous_ms: 1, was_delta: None, unknown_ms: if has_deltas { LONG_AGO } else { 0 } }
    }

    /// Returns the start of the next sample. A delta begins no earlier than the sample before it, so it counts in full even if its sender
    /// gives no start, or intervals that overlap. If that sample is outside a window, so is either start, and the result is the same.
    pub(super) fn next(&mut self, stored_ms: Timestamp, timestamp_ms: Timestamp) -> Timestamp {
        let previous_ms = std::mem::replace(&mut self.previous_ms, timestamp_ms);
        let delta_start_ms = delta_start(stored_ms, timestamp_ms);
        let was_delta = self.was_delta.replace(delta_start_ms.is_some());
        let follows_delta = was_delta == Some(true);
        match delta_start_ms {
            Some(start_ms) if was_delta == Some(false) && start_ms < previous_ms => BASELINE,
            Some(start_ms) => start_ms.max(previous_ms),
            None if follows_delta && !(previous_ms..timestamp_ms).contains(&stored_ms) => BASELINE,
            None if self.of_cumulative && stored_ms != 0 => stored_ms,
            // A sender that has restarted with cumulative samples counts from zero.
            None if follows_delta => previous_ms,
            None => self.unknown_ms,
        }
    }
}

/// Returns the starts of the floats, in `buffer` if there are deltas among them.
pub(super) fn of_floats<'a>(samples: Samples<'a>, of_cumulative: bool, buffer: &'a mut Vec<Timestamp>) -> &'a [Timestamp] {
    if samples.starts.iter().all(|start_ms| *start_ms >= 0) {
        return if of_cumulative { samples.starts } else { &[] };
    }
    let stored = samples.starts.iter().copied().zip(samples.times.iter().copied());
    let mut starts = Starts::new(of_cumulative, stored.clone());
    buffer.clear();
    buffer.extend(stored.map(|(stored_ms, time_ms)| starts.next(stored_ms, time_ms)));
    buffer
}
