//! The start times that functions see: those of deltas always, and those of cumulative samples only with `use-start-timestamps`.

use super::window::Samples;
use model::Timestamp;
use model::sample::delta_start;

/// Goes through the samples of a series in order.
pub(super) struct Starts {
    of_cumulative: bool,
    /// The time of the sample before. It begins above 0, because a start of 0 is unknown.
    previous_ms: Timestamp,
    follows_delta: bool,
}

impl Starts {
    pub(super) fn new(of_cumulative: bool) -> Self {
        Self { of_cumulative, previous_ms: 1, follows_delta: false }
    }

    /// Returns the start of the next sample. A delta begins no earlier than the sample before it, so it counts in full even if its sender
    /// gives no start, or intervals that overlap. If that sample is outside a window, so is either start, and the result is the same.
    pub(super) fn next(&mut self, stored_ms: Timestamp, timestamp_ms: Timestamp) -> Timestamp {
        let previous_ms = std::mem::replace(&mut self.previous_ms, timestamp_ms);
        let delta_start_ms = delta_start(stored_ms, timestamp_ms);
        let follows_delta = std::mem::replace(&mut self.follows_delta, delta_start_ms.is_some());
        match delta_start_ms {
            Some(start_ms) => start_ms.max(previous_ms),
            None if self.of_cumulative => stored_ms,
            // A total that began earlier includes deltas that were counted, which gives a warning.
            None if follows_delta && (1..previous_ms).contains(&stored_ms) => stored_ms,
            // Otherwise a sender that changes to cumulative samples counts from zero.
            None if follows_delta => previous_ms,
            None => 0,
        }
    }
}

/// Returns the starts of the floats, in `buffer` if there are deltas among them.
pub(super) fn of_floats<'a>(samples: Samples<'a>, of_cumulative: bool, buffer: &'a mut Vec<Timestamp>) -> &'a [Timestamp] {
    if samples.starts.iter().all(|start_ms| *start_ms >= 0) {
        return if of_cumulative { samples.starts } else { &[] };
    }
    let mut starts = Starts::new(of_cumulative);
    buffer.clear();
    buffer.extend(samples.starts.iter().zip(samples.times).map(|(stored_ms, time_ms)| starts.next(*stored_ms, *time_ms)));
    buffer
}
