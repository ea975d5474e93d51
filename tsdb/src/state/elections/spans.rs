//! Which HA replica has written which sample times. Empty before version 7 of the write rules.
//!
//! If a label names each replica, their series differ and lie in different shards, so only these times tell what a replica repeats.
//! Shards merge them.
//!
//! ```text
//! spans: spans n | (replica u64 | first_ms zigzag | last_ms - first_ms zigzag)*
//! ```

use super::Elections;
use crate::error::Corruption;
use crate::wire::{Reader, put_bytes, put_varint, put_zigzag};
use model::Timestamp;
use std::ops::RangeInclusive;

/// Beyond this number, the second span takes in the time of the first.
const SPANS_MAX: usize = 16;

/// A time in which one replica skipped nothing, and was elected or has filled a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    /// The hash of its name.
    pub(super) replica: u64,
    pub(super) first_ms: Timestamp,
    pub(super) last_ms: Timestamp,
}

/// The spans of one cluster, in time order and without overlaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Spans(pub(super) Vec<Span>);

impl Spans {
    /// Whether `replica` may store a sample at `t`. Any replica fills the gaps, and only the elected one goes beyond the last span.
    pub(crate) fn is_open(&self, replica: u64, is_elected: bool, t: Timestamp) -> bool {
        self.0.iter().find(|span| t <= span.last_ms).map_or(is_elected, |span| t < span.first_ms || span.replica == replica)
    }

    /// Whether any of `times_ms` is before the last span, and in none.
    pub(crate) fn has_gap(&self, times_ms: RangeInclusive<Timestamp>) -> bool {
        let mut from_ms = *times_ms.start();
        self.0.iter().any(|span| {
            let is_gap = from_ms < span.first_ms && from_ms <= *times_ms.end();
            from_ms = from_ms.max(span.last_ms.saturating_add(1));
            is_gap
        })
    }

    /// Whether `t` is between the last span and `now_ms`, and those are more than `skipped_ms` apart.
    pub(crate) fn is_after_silence(&self, t: Timestamp, skipped_ms: i64, now_ms: Timestamp) -> bool {
        t < now_ms && self.0.last().is_none_or(|span| span.last_ms < t && now_ms.saturating_sub(span.last_ms) > skipped_ms)
    }

    /// Adds the time of `spans` that no other one has. Spans of one replica are joined unless more than `skipped_ms` lies between them.
    pub(super) fn add(&mut self, spans: &[Span], skipped_ms: i64) {
        spans.iter().for_each(|span| self.insert(*span));
        self.join(skipped_ms);
    }

    fn insert(&mut self, mut span: Span) {
        let mut at = self.0.partition_point(|known| known.last_ms < span.first_ms);
        loop {
            let Some(known) = self.0.get(at).copied().filter(|known| known.first_ms <= span.last_ms) else {
                self.0.insert(at, span);
                break;
            };
            if span.first_ms < known.first_ms {
                self.0.insert(at, Span { last_ms: known.first_ms - 1, ..span });
                at += 1;
            }
            if span.last_ms <= known.last_ms {
                break;
            }
            (span.first_ms, at) = (known.last_ms + 1, at + 1);
        }
    }

    fn join(&mut self, skipped_ms: i64) {
        self.0.dedup_by(|next, span| {
            let is_joined = next.replica == span.replica && next.first_ms.saturating_sub(span.last_ms) <= skipped_ms;
            if is_joined {
                span.last_ms = next.last_ms;
            }
            is_joined
        });
        while self.0.len() > SPANS_MAX {
            self.0[1].first_ms = self.0[0].first_ms;
            self.0.remove(0);
        }
    }

    pub(super) fn step_back(&mut self, now_ms: Timestamp) {
        self.0.retain(|span| span.first_ms <= now_ms);
        self.0.iter_mut().for_each(|span| span.last_ms = span.last_ms.min(now_ms));
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        put_varint(out, self.0.len() as u64);
        for Span { replica, first_ms, last_ms } in &self.0 {
            out.extend_from_slice(&replica.to_le_bytes());
            put_zigzag(out, *first_ms);
            put_zigzag(out, last_ms.wrapping_sub(*first_ms));
        }
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, Corruption> {
        let mut spans: Vec<Span> = Vec::new();
        for _ in 0..r.count(10)? {
            let (replica, first_ms) = (r.u64_le()?, r.zigzag()?);
            let last_ms = first_ms.wrapping_add(r.zigzag()?);
            if last_ms < first_ms || spans.len() == SPANS_MAX || spans.last().is_some_and(|span| first_ms <= span.last_ms) {
                return Err(Corruption::new("span of an HA replica"));
            }
            spans.push(Span { replica, first_ms, last_ms });
        }
        Ok(Self(spans))
    }
}

impl Elections {
    /// Writes one record, `cluster | spans`, for each cluster that has any.
    pub(crate) fn write_spans(&self, mut record: impl FnMut(&[u8])) {
        for (cluster, followed) in self.clusters.iter().filter(|(_, followed)| !followed.spans.0.is_empty()) {
            let mut out = Vec::new();
            put_bytes(&mut out, cluster.as_bytes());
            followed.spans.write(&mut out);
            record(&out);
        }
    }

    /// Reads one record of [`Elections::write_spans`], after all records of [`Elections::write`].
    pub(crate) fn read_spans(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        let followed = self.clusters.get_mut(r.text()?).ok_or(Corruption::new("spans without an election"))?;
        followed.spans = Spans::read(r)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn encoded(spans: &Spans) -> Vec<u8> {
        let mut out = Vec::new();
        spans.write(&mut out);
        out
    }

    #[test]
    fn the_format_is_frozen() {
        assert_eq!(encoded(&Spans(vec![Span { replica: 7, first_ms: 3, last_ms: 5 }])), [1, 7, 0, 0, 0, 0, 0, 0, 0, 6, 4]);
    }

    #[test]
    fn c16_the_oldest_spans_are_joined_and_their_time_stays_closed() {
        let mut spans = Spans::default();
        (0..40).for_each(|n| spans.add(&[Span { replica: 1, first_ms: 10 * n, last_ms: 10 * n }], 5));
        assert_eq!((spans.0.len(), [-1, 0, 5, 385].map(|t| spans.is_open(2, false, t))), (SPANS_MAX, [true, false, false, true]));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn c10_each_time_belongs_to_the_first_replica_that_has_written_it(added in vec((0..3u64, 0..60i64, 0..20i64), 0..8)) {
            let mut spans = Spans::default();
            for &(replica, first_ms, length_ms) in &added {
                spans.add(&[Span { replica, first_ms, last_ms: first_ms + length_ms }], 1);
            }
            let newest_ms = added.iter().map(|one| one.1 + one.2).max();
            for t in 0..90 {
                let owner = added.iter().find(|one| (one.1..=one.1 + one.2).contains(&t)).map(|one| one.0);
                prop_assert_eq!(spans.has_gap(t..=t), owner.is_none() && Some(t) < newest_ms);
                prop_assert_eq!(spans.has_gap(t..=t + 5), (t..=t + 5).any(|t| spans.has_gap(t..=t)));
                prop_assert_eq!(spans.is_open(0, true, t), owner.is_none_or(|owner| owner == 0));
                prop_assert_eq!(spans.is_open(0, false, t), owner.is_none_or(|owner| owner == 0) && Some(t) <= newest_ms);
            }
            prop_assert_eq!(Spans::read(&mut Reader::new(&encoded(&spans))).unwrap(), spans);
        }
    }
}
