//! Deletes that are not yet carried out on disk (`invariants.md` C14).
//!
//! A delete hides what entries before it wrote, and nothing that comes later: apply cuts the chunks of the series it meets, so a
//! chunk lies wholly before or wholly after it, and the chunk's log index tells which.

mod deleted;
mod undoable;

pub(crate) use deleted::Deleted;
pub(crate) use undoable::Undoable;

use super::DayVersion;
use crate::entry::{Settlement, put_matchers, read_matchers};
use crate::error::Corruption;
use crate::store::Day;
use crate::wire::{Reader, put_varint};
use deleted::DeletedSpan;
use model::{Labels, Matcher, Timestamp};
use std::cell::LazyCell;
use std::sync::Arc;
use undoable::Outcome;

/// One delete of the series that satisfy all matchers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tombstone {
    pub(crate) matchers: Vec<Matcher>,
    /// First timestamp deleted.
    pub(crate) first_ms: Timestamp,
    /// Last timestamp deleted; not later than the last that was there.
    pub(crate) last_ms: Timestamp,
    /// The delete's place in the log.
    pub(crate) log_index: u64,
    /// Entry time of the delete.
    pub(crate) time_ms: Timestamp,
    /// `None` if it was final at once.
    pub(crate) undoable: Option<Undoable>,
}

impl Tombstone {
    pub(crate) fn meets(&self, first_ms: Timestamp, last_ms: Timestamp) -> bool {
        self.first_ms <= last_ms && first_ms <= self.last_ms
    }

    pub(crate) fn meets_day(&self, day: Day) -> bool {
        self.meets(day.first_ms(), day.last_ms())
    }

    /// The version of a copy that still has what this delete hides.
    pub(crate) fn version_before(&self) -> DayVersion {
        DayVersion { index: self.log_index.saturating_sub(1), time_ms: self.time_ms }
    }

    fn covers(&self, labels: &Labels) -> bool {
        self.matchers.iter().all(|matcher| matcher.matches_labels(labels))
    }

    fn outcome(&self) -> Outcome {
        self.undoable.as_ref().map_or(Outcome::Final(self.log_index), |undoable| undoable.outcome)
    }

    /// The ID of its removal, while it can be undone.
    pub(crate) fn pending_removal(&self) -> Option<u64> {
        self.undoable.as_ref().filter(|_| self.is_pending()).map(|undoable| undoable.removal)
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.outcome() == Outcome::Pending
    }

    pub(crate) fn is_final(&self) -> bool {
        matches!(self.outcome(), Outcome::Final(_))
    }

    pub(crate) fn is_undone(&self) -> bool {
        matches!(self.outcome(), Outcome::Undone(_))
    }

    /// The log index that a checkpoint must have before compaction acts on it. It is `u64::MAX` while it is pending.
    pub(crate) fn settled_index(&self) -> u64 {
        match self.outcome() {
            Outcome::Pending => u64::MAX,
            Outcome::Final(log_index) | Outcome::Undone(log_index) => log_index,
        }
    }

    fn spans(&self) -> impl Iterator<Item = DeletedSpan> {
        let whole = DeletedSpan { first_ms: self.first_ms, last_ms: self.last_ms, log_index: self.log_index, is_undone: self.is_undone() };
        let thawed = self.undoable.iter().flat_map(|undoable| &undoable.thawed).map(move |(day, log_index)| DeletedSpan {
            first_ms: whole.first_ms.max(day.first_ms()),
            last_ms: whole.last_ms.min(day.last_ms()),
            log_index: *log_index,
            ..whole
        });
        [whole].into_iter().chain(thawed)
    }

    /// Appends what [`Tombstone::read`] reads. That leaves out `undoable`.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let Self { matchers, first_ms, last_ms, log_index, time_ms, undoable: _ } = self;
        for ms in [first_ms, last_ms, time_ms] {
            out.extend_from_slice(&ms.to_le_bytes());
        }
        put_varint(out, *log_index);
        put_matchers(out, matchers);
    }

    /// Takes what [`Tombstone::write`] wrote.
    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, Corruption> {
        let mut ms = || r.array().map(i64::from_le_bytes);
        let (first_ms, last_ms, time_ms) = (ms()?, ms()?, ms()?);
        Ok(Self { first_ms, last_ms, time_ms, log_index: r.varint()?, matchers: read_matchers(r)?, undoable: None })
    }
}

/// The deletes in force, in the order of the log; cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tombstones(Arc<Vec<Tombstone>>);

impl Tombstones {
    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Tombstone> {
        self.0.iter()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn push(&mut self, tombstone: Tombstone) {
        Arc::make_mut(&mut self.0).push(tombstone);
    }

    pub(crate) fn retain(&mut self, keep: impl FnMut(&Tombstone) -> bool) {
        Arc::make_mut(&mut self.0).retain(keep);
    }

    /// Lets deletes from after `now_ms` age from then on.
    pub(crate) fn step_back(&mut self, now_ms: Timestamp) {
        Arc::make_mut(&mut self.0).iter_mut().for_each(|tombstone| tombstone.time_ms = tombstone.time_ms.min(now_ms));
    }

    /// Decides the pending deletes that `settlement` names, and returns those that it undoes.
    pub(crate) fn settle(&mut self, settlement: &Settlement, log_index: u64) -> Vec<Tombstone> {
        let mut undone = Vec::new();
        for tombstone in Arc::make_mut(&mut self.0).iter_mut().filter(|tombstone| tombstone.is_pending()) {
            let Some(undoable) = &mut tombstone.undoable else { continue };
            if settlement.undone.contains(&undoable.removal) {
                undoable.outcome = Outcome::Undone(log_index);
                undone.push(tombstone.clone());
            } else if settlement.finalized.contains(&undoable.removal) {
                undoable.outcome = Outcome::Final(log_index);
            }
        }
        undone
    }

    /// Hides the samples that entry `log_index` has thawed from an object with `object_index`, where undoable deletes have hidden them there.
    pub(crate) fn note_thawed(&mut self, day: Day, object_index: u64, log_index: u64) {
        let hides = |tombstone: &Tombstone| {
            tombstone.undoable.is_some()
                && !tombstone.is_undone()
                && tombstone.log_index > object_index
                && tombstone.meets(day.first_ms(), day.last_ms())
        };
        if !self.iter().any(hides) {
            return;
        }
        let hiding = Arc::make_mut(&mut self.0).iter_mut().filter(|tombstone| hides(tombstone));
        for undoable in hiding.filter_map(|tombstone| tombstone.undoable.as_mut()) {
            undoable.thawed.insert(day, log_index + 1);
            if let Outcome::Final(settled_index) = &mut undoable.outcome {
                *settled_index = log_index + 1;
            }
        }
    }

    /// Returns those that satisfy `is_wanted`.
    pub(crate) fn only(&self, is_wanted: impl Fn(&Tombstone) -> bool) -> Self {
        if self.iter().all(&is_wanted) {
            return self.clone();
        }
        Self(Arc::new(self.iter().filter(|tombstone| is_wanted(tombstone)).cloned().collect()))
    }

    /// Those that may concern something from `first_ms` to `last_ms`, both included.
    pub(crate) fn meeting(&self, first_ms: Timestamp, last_ms: Timestamp) -> Self {
        self.only(|tombstone| tombstone.meets(first_ms, last_ms))
    }

    /// Those that are not undone.
    pub(crate) fn hiding(&self) -> impl Iterator<Item = &Tombstone> {
        self.iter().filter(|tombstone| !tombstone.is_undone())
    }

    /// Those that were final or undone at entry `log_index`.
    pub(crate) fn settled_by(&self, log_index: u64) -> Self {
        self.only(|tombstone| tombstone.settled_index() <= log_index)
    }

    /// Whether a delete lies between two entries.
    pub(crate) fn separate(&self, a: u64, b: u64) -> bool {
        self.iter().flat_map(Tombstone::spans).any(|span| (a <= span.log_index) != (b <= span.log_index))
    }

    /// As [`Tombstones::of`] for a single time: only deletes that meet it are matched, and `labels` are made only if there is one.
    pub(crate) fn at(&self, t: Timestamp, labels: impl FnOnce() -> Labels) -> Deleted {
        let labels = LazyCell::new(labels);
        Deleted(self.iter().filter(|tombstone| tombstone.meets(t, t) && tombstone.covers(&labels)).flat_map(Tombstone::spans).collect())
    }

    /// What is deleted of the series with these labels.
    pub(crate) fn of(&self, labels: &Labels) -> Deleted {
        Deleted(self.iter().filter(|tombstone| tombstone.covers(labels)).flat_map(Tombstone::spans).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::MatchOp;

    fn tombstone(first_ms: i64, last_ms: i64, log_index: u64) -> Tombstone {
        let matchers = vec![Matcher::equal("__name__", "up"), Matcher::new("job", MatchOp::NotRegex, "a|b.*").unwrap()];
        Tombstone { matchers, first_ms, last_ms, log_index, time_ms: 7, undoable: None }
    }

    #[test]
    fn c14_tombstone_survives_its_encoding_and_cut_bytes_are_refused() {
        let written = tombstone(-5, i64::MAX, 300);
        let mut bytes = Vec::new();
        written.write(&mut bytes);
        let mut reader = Reader::new(&bytes);
        assert_eq!(Tombstone::read(&mut reader).unwrap(), written);
        assert!(reader.rest().is_empty());
        for cut in 0..bytes.len() {
            assert!(Tombstone::read(&mut Reader::new(&bytes[..cut])).is_err(), "cut at {cut}");
        }
    }

    #[test]
    fn c14_delete_hides_what_was_written_before_it_and_only_inside_its_interval() {
        let mut tombstones = Tombstones::default();
        tombstones.push(tombstone(10, 20, 5));
        tombstones.push(tombstone(15, 30, 9));
        assert!(tombstones.of(&Labels::from_pairs([("__name__", "up"), ("job", "b1")])).is_empty());
        let deleted = tombstones.of(&Labels::from_pairs([("__name__", "up"), ("job", "c")]));
        assert_eq!([9, 10, 15, 21, 31].map(|t| deleted.before(t)), [0, 5, 9, 9, 0]);
        let cut = |log_index| {
            let (mut ts, mut values) = (vec![1, 9, 10, 15, 21, 31], vec![0.0, 1.0, 2.0, 3.0, 4.0, 5.0]);
            let latest = deleted.cut(log_index, 1, &mut ts, &mut values);
            assert_eq!(values.len(), ts.len());
            (ts, latest)
        };
        assert_eq!(cut(4), (vec![1, 9, 31], Some(21)));
        assert_eq!(cut(5), (vec![1, 9, 10, 31], Some(21)));
        assert_eq!(cut(9), (vec![1, 9, 10, 15, 21, 31], None));
        assert_eq!(
            [(4, 1, 9), (4, 1, 10), (5, 9, 14), (8, 30, 40), (9, 0, 99)].map(|(i, first, last)| deleted.spares(i, first, last)),
            [true, false, true, false, true]
        );
        assert_eq!(tombstones.meeting(21, 40).len(), 1);
        assert_eq!(tombstones.settled_by(5).len(), 1);
    }
}
