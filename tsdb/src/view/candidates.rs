//! Finds the series that a read must look at. For recent time, it leaves out those that have ended before the range.

use super::{ReadError, ReadView, TimeRange};
use model::Matcher;
use roaring::RoaringBitmap;

/// Series that may have samples in a range.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    pub(super) in_head: RoaringBitmap,
    /// Those whose samples may lie in parts. They may be in the head too.
    pub(super) stored: RoaringBitmap,
}

/// Matching series that have not ended before a range.
struct Unended {
    in_head: RoaringBitmap,
    /// The evicted series that have not ended, whether they match or not. `None` if that is not known for a range this old.
    evicted: Option<RoaringBitmap>,
}

impl ReadView {
    /// Returns the series of any of `sets` whose samples must be read. The stored index is searched only if an evicted series may be one.
    pub(super) fn candidates(&self, sets: &[impl AsRef<[Matcher]>], range: TimeRange) -> Result<Candidates, ReadError> {
        let mut found = Candidates::default();
        for matchers in sets.iter().map(AsRef::as_ref) {
            let unended = self.unended(matchers, range)?;
            found.stored |= match &unended.evicted {
                Some(evicted) if evicted.is_empty() => &unended.in_head & self.store.listed_series(),
                _ => self.indexed(matchers, range, &unended)?,
            };
            found.in_head |= unended.in_head;
        }
        Ok(found)
    }

    /// Returns the series that are listed for a range, before deletes: those with a chunk or the newest sample in it, and those that the
    /// index of one of its days has.
    pub(super) fn listed(&self, matchers: &[Matcher], range: TimeRange) -> Result<Candidates, ReadError> {
        let unended = self.unended(matchers, range)?;
        let stored = self.indexed(matchers, range, &unended)?;
        let head = self.head()?;
        let meets =
            |sid: &u32| head.slot_of_sid(*sid).and_then(|slot| head.line(slot)).is_some_and(|line| line.meets(range.after_ms, range.to_ms));
        Ok(Candidates { in_head: unended.in_head.iter().filter(meets).collect(), stored })
    }

    fn unended(&self, matchers: &[Matcher], range: TimeRange) -> Result<Unended, ReadError> {
        let mut in_head = self.matching_in_head(matchers);
        // Under one lock, so that a series that has left since it was matched is among the evicted ones.
        let head = self.head()?;
        let evicted = head.evicted.after(range.after_ms);
        if evicted.is_some() {
            head.remove_ended(&mut in_head, range.after_ms);
        }
        Ok(Unended { in_head, evicted })
    }

    fn indexed(&self, matchers: &[Matcher], range: TimeRange, unended: &Unended) -> Result<RoaringBitmap, ReadError> {
        let indexed = self.store.select(matchers, range.first_ms(), range.to_ms)?;
        Ok(match &unended.evicted {
            Some(evicted) => indexed & (&unended.in_head | evicted),
            None => indexed,
        })
    }
}
