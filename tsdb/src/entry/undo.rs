//! Deletes that can be undone, and the entry that decides them. Both are written from feature level 12 on.
//!
//! ```text
//! UndoableDelete: removal n | the body of a Delete
//! Settle:         undone n, removal n* | final n, removal n*
//! ```

use super::delete::put_delete;
use super::{Delete, DeleteError, Kind, begin};
use crate::error::Corruption;
use crate::wire::{Reader, put_varint};
use bytes::Bytes;

/// The pending deletes that the meta group has decided, by the IDs of their removals. Other IDs are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settlement {
    /// Their samples are visible again.
    pub undone: Vec<u64>,
    /// Compaction removes their samples.
    pub finalized: Vec<u64>,
}

impl Settlement {
    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, Corruption> {
        let mut ids = || (0..r.count(1)?).map(|_| r.varint()).collect::<Result<Vec<u64>, Corruption>>();
        Ok(Self { undone: ids()?, finalized: ids()? })
    }
}

/// Encodes a delete whose samples stay on disk until a [`settle`] entry names `removal`.
///
/// # Errors
/// As [`super::delete()`].
pub fn undoable_delete(removal: u64, delete: &Delete) -> Result<Bytes, DeleteError> {
    let mut out = begin(Kind::UndoableDelete);
    put_varint(&mut out, removal);
    put_delete(out, delete)
}

/// Encodes the entry that undoes pending deletes or makes them final.
#[must_use]
pub fn settle(Settlement { undone, finalized }: &Settlement) -> Bytes {
    let mut out = begin(Kind::Settle);
    for ids in [undone, finalized] {
        put_varint(&mut out, ids.len() as u64);
        ids.iter().for_each(|id| put_varint(&mut out, *id));
    }
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::Entry;
    use proptest::prelude::*;

    #[test]
    fn golden_bytes() {
        assert_eq!(settle(&Settlement { undone: vec![300], finalized: vec![1, 2] })[..], [2, 39, 1, 172, 2, 2, 1, 2]);
        let delete = Delete { known_revision: 1, first_ms: 2, last_ms: 3, matcher_sets: vec![vec![model::Matcher::equal("a", "b")]] };
        let bytes = undoable_delete(7, &delete).unwrap();
        assert_eq!(bytes[..], [&[2, 38, 7], &crate::entry::delete(&delete).unwrap()[2..]].concat());
        assert!(matches!(Entry::decode(&bytes), Ok(Entry::UndoableDelete { removal: 7, delete: read }) if read == delete));
    }

    proptest! {
        #[test]
        fn a_settlement_survives_its_encoding(undone: Vec<u64>, finalized: Vec<u64>) {
            let written = Settlement { undone, finalized };
            let bytes = settle(&written);
            prop_assert!(matches!(Entry::decode(&bytes), Ok(Entry::Settle(read)) if read == written));
        }
    }
}
