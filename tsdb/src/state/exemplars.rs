//! The newest exemplars of a shard, as Prometheus's circular buffer holds them: bounded, the oldest written goes first.

use crate::error::Corruption;
use crate::record::Exemplar;
use crate::rows::walk_labels;
use crate::wire::{Reader, put_bytes, put_varint, put_zigzag};
use model::Timestamp;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// Runes of all label names and values of an exemplar, as in Prometheus (`ExemplarMaxLabelSetLength`).
pub(crate) const LABEL_RUNES_MAX: usize = 128;

/// How many of a series' newest exemplars a resent one is compared with. A native histogram has about ten in a scrape.
const RESENT_DEPTH_MAX: usize = 128;

/// The memory of an exemplar with a trace ID and a span ID.
const EXEMPLAR_BYTES: u64 = 220;

/// A stored exemplar.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StoredExemplar {
    pub(crate) sid: u32,
    pub(crate) timestamp_ms: Timestamp,
    pub(crate) bits: u64,
    /// Encoded label region.
    pub(crate) labels: Arc<[u8]>,
}

impl StoredExemplar {
    pub(crate) fn borrowed(&self) -> Exemplar<'_> {
        Exemplar { timestamp_ms: self.timestamp_ms, value: f64::from_bits(self.bits), labels: &self.labels }
    }
}

/// Is equal for two exemplars only if one repeats the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ExemplarKey {
    sid: u32,
    timestamp_ms: Timestamp,
    bits: u64,
    labels_hash: u64,
}

impl ExemplarKey {
    fn new(sid: u32, exemplar: &Exemplar<'_>) -> Self {
        Self { sid, timestamp_ms: exemplar.timestamp_ms, bits: exemplar.value.to_bits(), labels_hash: xxh3_64(exemplar.labels) }
    }
}

/// What became of an exemplar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stored {
    /// It is there now.
    Added,
    /// It is the newest of its series already.
    Unchanged,
    /// It comes before the newest of its series.
    OutOfOrder,
    /// Its labels are too long.
    TooLong,
}

/// Exemplars in the order they were written.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exemplars {
    ring: VecDeque<StoredExemplar>,
    /// For each exemplar in `ring`, the number of the one before it in its series, which may have been evicted since.
    previous: VecDeque<Option<u64>>,
    /// Number of the first in `ring`.
    first: u64,
    /// Number of the newest exemplar of each series that has one.
    newest: BTreeMap<u32, u64>,
    /// The number of each exemplar.
    numbers: BTreeMap<ExemplarKey, u64>,
}

impl Exemplars {
    /// Makes an exemplar the newest of its series, whatever its timestamp. At most `max` are kept.
    pub(crate) fn append(&mut self, sid: u32, &Exemplar { timestamp_ms, value, labels }: &Exemplar<'_>, max: usize) {
        if max > 0 {
            self.push(StoredExemplar { sid, timestamp_ms, bits: value.to_bits(), labels: labels.into() });
            self.shrink(max);
        }
    }

    /// Estimates their memory.
    pub(crate) fn bytes(&self) -> u64 {
        self.ring.len() as u64 * EXEMPLAR_BYTES
    }

    /// The timestamp of the exemplar that series `sid` got last.
    pub(crate) fn newest_ms(&self, sid: u32) -> Option<Timestamp> {
        self.ring.get((self.newest.get(&sid)? - self.first) as usize).map(|newest| newest.timestamp_ms)
    }

    /// Whether adding the exemplar would change anything.
    pub(crate) fn judge(&self, sid: u32, exemplar: &Exemplar<'_>) -> Stored {
        let Exemplar { timestamp_ms, value, labels } = *exemplar;
        if label_runes(labels) > LABEL_RUNES_MAX {
            return Stored::TooLong;
        }
        let newest = self.newest.get(&sid).and_then(|number| self.ring.get((number - self.first) as usize));
        let Some(newest) = newest else { return Stored::Added };
        let stored = f64::from_bits(newest.bits);
        if (newest.timestamp_ms, newest.bits, &*newest.labels) == (timestamp_ms, value.to_bits(), labels) {
            return Stored::Unchanged;
        }
        // Several at one time are sent in the order of value, then labels, so what does not go up is a duplicate or late.
        let is_late = timestamp_ms < newest.timestamp_ms
            || (timestamp_ms == newest.timestamp_ms && (value < stored || (value == stored && *labels < *newest.labels)));
        if is_late { Stored::OutOfOrder } else { Stored::Added }
    }

    pub(crate) fn contains(&self, sid: u32, exemplar: &Exemplar<'_>) -> bool {
        self.numbers.contains_key(&ExemplarKey::new(sid, exemplar))
    }

    /// Whether the exemplar is among the newest [`RESENT_DEPTH_MAX`] of its series. Versions 2 to 6 of the write rules look no further.
    pub(crate) fn holds(&self, sid: u32, exemplar: &Exemplar<'_>) -> bool {
        let index = |number: u64| number.checked_sub(self.first).map(|index| index as usize);
        let newest = self.newest.get(&sid).copied().and_then(index);
        std::iter::successors(newest, |at| self.previous.get(*at).copied().flatten().and_then(index))
            .take(RESENT_DEPTH_MAX)
            .map_while(|at| self.ring.get(at).filter(|stored| stored.timestamp_ms >= exemplar.timestamp_ms))
            .any(|stored| {
                (stored.timestamp_ms, stored.bits, &*stored.labels) == (exemplar.timestamp_ms, exemplar.value.to_bits(), exemplar.labels)
            })
    }

    fn push(&mut self, exemplar: StoredExemplar) {
        let number = self.first + self.ring.len() as u64;
        self.previous.push_back(self.newest.insert(exemplar.sid, number));
        self.numbers.insert(ExemplarKey::new(exemplar.sid, &exemplar.borrowed()), number);
        self.ring.push_back(exemplar);
    }

    /// Lets go of the oldest beyond `max`.
    pub(crate) fn shrink(&mut self, max: usize) {
        while self.ring.len() > max {
            let Some(oldest) = self.ring.pop_front() else { return };
            self.previous.pop_front();
            if self.newest.get(&oldest.sid) == Some(&self.first) {
                self.newest.remove(&oldest.sid);
            }
            let key = ExemplarKey::new(oldest.sid, &oldest.borrowed());
            if self.numbers.get(&key) == Some(&self.first) {
                self.numbers.remove(&key);
            }
            self.first += 1;
        }
    }

    /// A copy without some exemplars.
    pub(crate) fn without(&self, is_removed: impl Fn(&StoredExemplar) -> bool) -> Self {
        let mut kept = Self::default();
        self.ring.iter().filter(|exemplar| !is_removed(exemplar)).for_each(|exemplar| kept.push(exemplar.clone()));
        kept
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &StoredExemplar> {
        self.ring.iter()
    }

    /// Returns some exemplars by series, in the order of time, value and labels. Every receiver takes them in that order.
    pub(crate) fn by_series(&self, is_wanted: impl Fn(&StoredExemplar) -> bool) -> BTreeMap<u32, Vec<Exemplar<'_>>> {
        let mut found = BTreeMap::<u32, Vec<_>>::new();
        self.ring.iter().filter(|one| is_wanted(one)).for_each(|one| found.entry(one.sid).or_default().push(one.borrowed()));
        for list in found.values_mut() {
            list.sort_by(|a, b| a.timestamp_ms.cmp(&b.timestamp_ms).then(a.value.total_cmp(&b.value)).then(a.labels.cmp(b.labels)));
        }
        found
    }

    /// Each exemplar as a record of its own, in order.
    pub(crate) fn write(&self, mut record: impl FnMut(&[u8])) {
        let Self { ring, previous: _, first: _, newest: _, numbers: _ } = self;
        let mut out = Vec::new();
        for StoredExemplar { sid, timestamp_ms, bits, labels } in ring {
            out.clear();
            put_varint(&mut out, u64::from(*sid));
            put_zigzag(&mut out, *timestamp_ms);
            out.extend_from_slice(&bits.to_le_bytes());
            put_bytes(&mut out, labels);
            record(&out);
        }
    }

    /// Reads one record that [`Exemplars::write`] gave, after those before it.
    pub(crate) fn read(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        let (sid, timestamp_ms, bits) = (r.varint_u32()?, r.zigzag()?, r.u64_le()?);
        self.push(StoredExemplar { sid, timestamp_ms, bits, labels: r.bytes()?.into() });
        Ok(())
    }
}

/// Runes of names and values; more than any bound for what cannot be read.
pub(crate) fn label_runes(labels: &[u8]) -> usize {
    let mut runes = 0;
    let counted = walk_labels(labels, |name, value| runes += rune_count(name) + rune_count(value));
    if counted.is_err() { usize::MAX } else { runes }
}

/// Begins of characters; the bytes are UTF-8.
fn rune_count(text: &[u8]) -> usize {
    text.iter().filter(|byte| **byte & 0xc0 != 0x80).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::push_label;

    impl Exemplars {
        fn add(&mut self, sid: u32, exemplar: &Exemplar<'_>, max: usize) -> Stored {
            let outcome = self.judge(sid, exemplar);
            if outcome == Stored::Added {
                self.append(sid, exemplar, max);
            }
            outcome
        }
    }

    fn labels(value: &str) -> Vec<u8> {
        let mut out = Vec::new();
        push_label(&mut out, b"trace_id", value.as_bytes());
        out
    }

    fn exemplar(timestamp_ms: i64, value: f64, labels: &[u8]) -> Exemplar<'_> {
        Exemplar { timestamp_ms, value, labels }
    }

    #[test]
    fn the_newest_again_changes_nothing_and_what_comes_late_is_refused() {
        let (a, b) = (labels("a"), labels("b"));
        let mut exemplars = Exemplars::default();
        for (sid, given, expected) in [
            (1, exemplar(10, 1.0, &a), Stored::Added),
            (1, exemplar(10, 1.0, &a), Stored::Unchanged),
            (1, exemplar(10, 0.5, &a), Stored::OutOfOrder),
            (1, exemplar(9, 9.0, &a), Stored::OutOfOrder),
            (1, exemplar(10, 1.0, &b), Stored::Added),
            (1, exemplar(10, 1.0, &a), Stored::OutOfOrder),
            (1, exemplar(10, 2.0, &a), Stored::Added),
            (2, exemplar(9, 9.0, &a), Stored::Added),
            (1, exemplar(11, 0.0, &labels(&"ä".repeat(120))), Stored::Added),
            (1, exemplar(12, 0.0, &labels(&"ä".repeat(121))), Stored::TooLong),
            (1, exemplar(12, 0.0, &[5]), Stored::TooLong),
        ] {
            assert_eq!(exemplars.add(sid, &given, 100), expected, "{given:?}");
        }
    }

    #[test]
    fn the_oldest_go_first_and_everything_comes_back() {
        let a = labels("a");
        let mut exemplars = Exemplars::default();
        for n in 0..10 {
            assert_eq!(exemplars.add(n % 3, &exemplar(i64::from(n), 0.0, &a), 4), Stored::Added);
        }
        assert_eq!(exemplars.iter().map(|e| e.timestamp_ms).collect::<Vec<_>>(), [6, 7, 8, 9]);
        let mut bytes = Vec::new();
        exemplars.write(|record| bytes.extend_from_slice(record));
        let (mut again, mut reader) = (Exemplars::default(), Reader::new(&bytes));
        while !reader.rest().is_empty() {
            again.read(&mut reader).unwrap();
        }
        assert!(again.iter().eq(exemplars.iter()));
        for sid in 0..3 {
            for t in 0..12 {
                assert_eq!(again.judge(sid, &exemplar(t, 0.0, &a)), exemplars.judge(sid, &exemplar(t, 0.0, &a)));
            }
        }
        exemplars.shrink(1);
        assert_eq!(exemplars.judge(1, &exemplar(0, 0.0, &a)), Stored::Added, "nothing of this series is left");
        assert_eq!(exemplars.add(7, &exemplar(1, 0.0, &a), 0), Stored::Added);
        assert_eq!(exemplars.iter().count(), 1, "without room nothing is kept");
    }
}
