//! Watches the chunk database and the file descriptors of this node.

use super::report::Report;
use super::thresholds::{CHUNK_READ_MAX, CHUNK_WRITE_MAX};
use std::time::Duration;

/// Identifies the oldest calls to the chunk database that are in progress. A number repeats only while one call lasts.
#[derive(Clone, Copy, Debug, Default)]
pub struct OldestCalls {
    /// The oldest read.
    pub read: Option<u64>,
    /// The oldest write.
    pub write: Option<u64>,
}

/// The observations of earlier rounds.
#[derive(Debug, Default)]
pub(crate) struct ResourceWatch {
    read: OldestCall,
    write: OldestCall,
    /// One bit for each of the last eight rounds, set if no descriptor was free.
    exhausted_rounds: u8,
    lacks_descriptors: bool,
}

impl ResourceWatch {
    /// Adds the calls that hang to `report`.
    pub(crate) fn note_calls(&mut self, oldest: OldestCalls, now: Duration, report: &mut Report) {
        report.read = self.read.delay(oldest.read, now, CHUNK_READ_MAX);
        report.sync = report.sync.max(self.write.delay(oldest.write, now, CHUNK_WRITE_MAX));
    }

    /// Returns whether descriptors are lacking. At the limit one is free now and then, so a lack ends only after eight good rounds.
    pub(crate) fn note_descriptors(&mut self, is_exhausted: bool) -> bool {
        self.exhausted_rounds = (self.exhausted_rounds << 1) | u8::from(is_exhausted);
        if !self.lacks_descriptors && self.exhausted_rounds.count_ones() > 1 {
            self.lacks_descriptors = true;
            tracing::error!("out of file descriptors: the node cannot open files or connections; raise the limit of open files");
        } else if self.lacks_descriptors && self.exhausted_rounds == 0 {
            self.lacks_descriptors = false;
            tracing::info!("file descriptors are available again");
        }
        self.lacks_descriptors
    }
}

/// The number of a call, and when it was first seen.
#[derive(Debug, Default)]
struct OldestCall(Option<(u64, Duration)>);

impl OldestCall {
    /// Returns the age of the call `oldest` if it has reached `limit`, and otherwise zero.
    fn delay(&mut self, oldest: Option<u64>, now: Duration, limit: Duration) -> Duration {
        self.0 = oldest.map(|oldest| self.0.filter(|(seen, _)| *seen == oldest).unwrap_or((oldest, now)));
        self.0.map(|(_, since)| now.saturating_sub(since)).filter(|age| *age >= limit).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_call_that_lasts_counts_as_hung() {
        let mut watch = ResourceWatch::default();
        let rounds = [(1, 0, [0, 0]), (2, 15, [0, 0]), (2, 17, [0, 0]), (2, 30, [15, 0]), (2, 40, [25, 25]), (0, 41, [0, 0])];
        for (number, now, delays) in rounds {
            let oldest = (number > 0).then_some(number);
            let mut report = Report::default();
            watch.note_calls(OldestCalls { read: oldest, write: oldest }, Duration::from_secs(now), &mut report);
            assert_eq!([report.read.as_secs(), report.sync.as_secs()], delays, "{now}");
        }
    }

    #[test]
    fn a_lack_of_descriptors_needs_two_rounds_and_does_not_flap() {
        let mut watch = ResourceWatch::default();
        let round = |seen| if watch.note_descriptors(seen == 'x') { 'x' } else { '.' };
        assert_eq!("x........x.x.....x.........".chars().map(round).collect::<String>(), "...........xxxxxxxxxxxxxx..");
    }
}
