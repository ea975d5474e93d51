//! Sends the parts of a large request in turns. So the samples of a series reach their shard in the order of the request, and a leader
//! gets only a bounded part of a request at once.

use crate::route::{PartOutcome, RouteError};
use crate::split::ShardWrite;
use model::ShardId;
use std::collections::{BTreeMap, BTreeSet};

/// The rows of one turn, unless it has only one part.
const TURN_BYTES_MAX: usize = 8 << 20;

/// Whether all parts can be sent together.
pub(super) fn is_one_turn(parts: &[ShardWrite]) -> bool {
    !parts.iter().any(|part| part.follows) && parts.iter().map(|part| part.rows.len()).sum::<usize>() <= TURN_BYTES_MAX
}

/// The progress of one request. A part that [follows](ShardWrite::follows) waits until all earlier parts of its shard have a final result.
#[derive(Debug)]
pub(super) struct Turns<'a> {
    parts: &'a [ShardWrite],
    outcomes: Vec<Option<PartOutcome>>,
    /// The positions of the parts of the current turn.
    sent: Vec<usize>,
}

impl<'a> Turns<'a> {
    pub(super) fn new(parts: &'a [ShardWrite]) -> Self {
        Self { parts, outcomes: vec![None; parts.len()], sent: Vec::new() }
    }

    /// Returns the parts to send together, or `None` if no more can be sent.
    pub(super) fn next_parts(&mut self) -> Option<Vec<ShardWrite>> {
        let mut waiting = BTreeSet::new();
        let mut bytes = 0;
        self.sent.clear();
        for (index, (part, outcome)) in self.parts.iter().zip(&self.outcomes).enumerate() {
            if outcome.is_none() && !(part.follows && waiting.contains(&part.shard)) {
                bytes += part.rows.len();
                if bytes > TURN_BYTES_MAX && !self.sent.is_empty() {
                    break;
                }
                self.sent.push(index);
            }
            if !matches!(outcome, Some(PartOutcome::Final(_))) {
                waiting.insert(part.shard);
            }
        }
        (!self.sent.is_empty()).then(|| self.sent.iter().map(|index| self.parts[*index].clone()).collect())
    }

    /// Takes the outcomes of the parts that [`Self::next_parts`] has returned.
    pub(super) fn record(&mut self, outcomes: Vec<PartOutcome>) {
        self.sent.iter().zip(outcomes).for_each(|(index, outcome)| self.outcomes[*index] = Some(outcome));
    }

    /// Returns the outcomes of all parts. One that was not sent is unfinished, as is an earlier one of its shard.
    pub(super) fn finish(self) -> Vec<PartOutcome> {
        let mut errors: BTreeMap<ShardId, RouteError> = BTreeMap::new();
        let conclude = |(part, outcome): (&ShardWrite, Option<PartOutcome>)| {
            if let Some(PartOutcome::Unfinished(error)) = &outcome {
                errors.insert(part.shard, error.clone());
            }
            let error = || errors.get(&part.shard).cloned().unwrap_or(RouteError::EarlierPart(part.shard));
            outcome.unwrap_or_else(|| PartOutcome::Unfinished(error()))
        };
        self.parts.iter().zip(self.outcomes).map(conclude).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tsdb::verdict::PartVerdict;

    #[test]
    fn c7_a_part_with_later_samples_of_a_series_is_sent_only_after_the_earlier_ones_are_final() {
        let part = |(number, (shard, follows)): (u32, (u64, bool))| {
            let rows = bytes::Bytes::new();
            ShardWrite { shard: ShardId(shard), generation: 1, follows, rows, row_count: number, sample_count: 0, twin: None }
        };
        let parts: Vec<ShardWrite> = (0..).zip([(7, false), (8, false), (7, true), (8, true), (7, false), (7, true)]).map(part).collect();
        let (done, failed) = (PartOutcome::Final(PartVerdict::default()), PartOutcome::Unfinished(RouteError::QueueFull(ShardId(8))));
        let (mut turns, mut sent) = (Turns::new(&parts), Vec::new());
        while let Some(next) = turns.next_parts() {
            sent.push(next.iter().map(|part| part.row_count).collect::<Vec<_>>());
            turns.record(next.iter().map(|part| if part.shard.0 == 7 { done.clone() } else { failed.clone() }).collect());
        }
        assert_eq!(sent, [vec![0, 1, 4], vec![2], vec![5]]);
        assert_eq!(turns.finish(), [&done, &failed, &done, &failed, &done, &done].map(Clone::clone));
    }

    #[test]
    fn c16_a_turn_has_a_bounded_size_unless_it_is_one_part() {
        let part = |mebibytes: usize| {
            let rows = vec![0; mebibytes << 20].into();
            ShardWrite { shard: ShardId(1), generation: 1, follows: false, rows, row_count: 0, sample_count: 0, twin: None }
        };
        let parts = [3, 3, 2, 1, 9, 2].map(part);
        assert!(is_one_turn(&parts[..3]) && !is_one_turn(&parts[..4]));
        let mut turns = Turns::new(&parts);
        let mut sent = Vec::new();
        while let Some(next) = turns.next_parts() {
            sent.push(next.iter().map(|part| part.rows.len() >> 20).collect::<Vec<_>>());
            turns.record(vec![PartOutcome::Final(PartVerdict::default()); next.len()]);
        }
        assert_eq!(sent, [vec![3, 3, 2], vec![1], vec![9], vec![2]]);
    }
}
