//! The identity and label pairs of each slot, in copy-on-write pages.

use super::NO_SERIES;
use super::cow::PAGE;
use crate::postings::Pairs;
use std::sync::Arc;

/// What does not change while a series lies in its slot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Series<'a> {
    pub(crate) sid: u32,
    /// Groups the series of one metric name on disk; the same for all its life.
    pub(crate) metric: u32,
    pub(crate) fp128: u128,
    pub(crate) placement: u64,
    pub(crate) pairs: Pairs<'a>,
}

impl Series<'_> {
    /// The content of a free slot.
    pub(super) const VACANT: Self = Self { sid: NO_SERIES, metric: 0, fp128: 0, placement: 0, pairs: Pairs(&[]) };
}

#[derive(Clone, Copy, Debug)]
struct Identity {
    fp128: u128,
    placement: u64,
    sid: u32,
    metric: u32,
}

/// The pairs of all series of a page share one allocation.
#[derive(Clone, Debug)]
struct Page {
    identities: [Identity; PAGE],
    /// The pairs of slot `i` are `pairs[starts[i]..starts[i + 1]]`.
    starts: [u32; PAGE + 1],
    pairs: Vec<u8>,
}

impl Default for Page {
    fn default() -> Self {
        Self {
            identities: [Identity { fp128: 0, placement: 0, sid: NO_SERIES, metric: 0 }; PAGE],
            starts: [0; PAGE + 1],
            pairs: Vec::new(),
        }
    }
}

/// Bytes of a slot without its pairs, including the allocator's rounding.
pub(super) const SERIES_BYTES: usize = size_of::<Page>().next_multiple_of(512) / PAGE;

/// Series by slot. A clone costs one reference count per page.
#[derive(Clone, Debug, Default)]
pub(crate) struct SeriesTable {
    pages: Vec<Option<Arc<Page>>>,
}

impl SeriesTable {
    /// The series in a slot, unless it is free.
    #[inline]
    pub(crate) fn get(&self, slot: u32) -> Option<Series<'_>> {
        let (page, at) = (self.page(slot)?, slot as usize % PAGE);
        let Identity { fp128, placement, sid, metric } = page.identities[at];
        let pairs = page.pairs.get(page.starts[at] as usize..page.starts[at + 1] as usize).unwrap_or_default();
        (sid != NO_SERIES).then_some(Series { sid, metric, fp128, placement, pairs: Pairs(pairs) })
    }

    #[inline]
    pub(super) fn hash(&self, slot: u32) -> Option<u128> {
        self.get(slot).map(|series| series.fp128)
    }

    /// Each slot in use with its identity hash.
    pub(super) fn hashes(&self) -> impl Iterator<Item = (u32, u128)> {
        let pages = self.pages.iter().enumerate().filter_map(|(number, page)| Some(((number * PAGE) as u32, page.as_deref()?)));
        let slots = pages.flat_map(|(first, page)| (first..).zip(&page.identities));
        slots.filter(|(_, identity)| identity.sid != NO_SERIES).map(|(slot, identity)| (slot, identity.fp128))
    }

    #[inline]
    fn page(&self, slot: u32) -> Option<&Page> {
        self.pages.get(slot as usize / PAGE)?.as_deref()
    }

    pub(super) fn set(&mut self, slot: u32, Series { sid, metric, fp128, placement, pairs: Pairs(pairs) }: Series<'_>) {
        let (number, at) = (slot as usize / PAGE, slot as usize % PAGE);
        if self.pages.len() <= number {
            self.pages.resize(number + 1, None);
        }
        let page = Arc::make_mut(self.pages[number].get_or_insert_default());
        page.identities[at] = Identity { fp128, placement, sid, metric };
        let old = page.starts[at] as usize..page.starts[at + 1] as usize;
        let growth = (pairs.len() as u32).wrapping_sub(old.len() as u32);
        if old.start == page.pairs.len() {
            page.pairs.extend_from_slice(pairs);
        } else {
            page.pairs.splice(old, pairs.iter().copied());
        }
        page.starts[at + 1..].iter_mut().for_each(|start| *start = start.wrapping_add(growth));
        // Slots are filled in ascending order, so the page is now complete.
        if at == PAGE - 1 && page.pairs.len() < page.pairs.capacity() {
            page.pairs = page.pairs.clone();
        }
    }

    /// Frees the page of a slot. All its slots must be free.
    pub(super) fn free_page(&mut self, slot: u32) {
        if let Some(page) = self.pages.get_mut(slot as usize / PAGE) {
            *page = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn slots_keep_their_pairs_when_their_neighbours_change(steps in vec((0u32..140, prop::option::of(vec(any::<u8>(), 0..9))), 0..400)) {
            let (mut table, mut model) = (SeriesTable::default(), BTreeMap::new());
            for (slot, pairs) in steps {
                table.set(slot, pairs.as_ref().map_or(Series::VACANT, |pairs| Series { sid: slot, pairs: Pairs(pairs), ..Series::VACANT }));
                model.insert(slot, pairs);
            }
            for slot in 0..200 {
                prop_assert_eq!(table.get(slot).map(|series| series.pairs.0.to_vec()), model.get(&slot).cloned().flatten());
            }
        }
    }
}
