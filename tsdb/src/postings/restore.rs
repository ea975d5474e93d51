//! Builds the postings of restored series in batches, because appending to a bitmap is much faster than inserting.

use super::{Index, Pairs, Posting};

/// IDs that wait for one pair at most.
const BATCH: usize = 1024;

/// By pair, the IDs that its bitmap does not have yet.
#[derive(Debug, Default)]
pub(crate) struct PendingPostings(Vec<Vec<u32>>);

impl PendingPostings {
    /// Adds a series under pairs that [`Index::restore_pair`] made known. The index is complete only after [`PendingPostings::finish`].
    pub(crate) fn add(&mut self, index: &mut Index, sid: u32, pairs: Pairs<'_>) {
        self.0.resize_with(index.postings.len(), Vec::new);
        for pair in pairs.iter() {
            let Some((posting, sids)) = index.postings.get_mut(pair as usize).zip(self.0.get_mut(pair as usize)) else { continue };
            if matches!(posting, Posting::Bitmap(_)) {
                sids.push(sid);
            } else {
                posting.insert(sid);
            }
            if sids.len() == BATCH {
                flush(posting, sids);
            }
        }
        index.all.insert(sid);
    }

    pub(crate) fn finish(self, index: &mut Index) {
        index.postings.iter_mut().zip(self.0).for_each(|(posting, mut sids)| flush(posting, &mut sids));
    }
}

fn flush(posting: &mut Posting, sids: &mut Vec<u32>) {
    // IDs are out of order where slots were reused.
    if let Posting::Bitmap(bitmap) = posting
        && bitmap.append(sids.iter().copied()).is_err()
    {
        bitmap.extend(sids.iter().copied());
    }
    sids.clear();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn postings_are_complete_in_any_order_of_ids() {
        for step in [1, 7, 4999] {
            let (mut index, mut pending) = (Index::default(), PendingPostings::default());
            index.restore_pair(0, "x", "common");
            index.restore_pair(1, "x", "rare");
            for sid in (0..5000u32).map(|n| n * step % 5000) {
                pending.add(&mut index, sid, Pairs(&[u8::from(sid < 2)]));
            }
            pending.finish(&mut index);
            assert_eq!((index.series_of("x", "common"), index.series_of("x", "rare")), (4998, 2));
        }
    }
}
