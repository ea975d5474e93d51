//! The IDs that the shards on other nodes have given to the series that this node routes.
//!
//! An entry is only a guess, which the shard verifies (see [`tsdb::rows::packed`]), so 64 bits of the identity hash are enough as a key.
//! All replicas of a shard have the same IDs, so an election changes nothing.

use crate::known::KnownSeries;
use hashbrown::HashTable;
use model::ShardId;
use parking_lot::RwLock;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::rows::Rows;
use tsdb::rows::packed::{self, Packed};

/// An entry, its spare capacity, and its share of the hash table.
const BYTES_PER_SERIES: usize = size_of::<Entry>() + 14;
/// The table is cleared at this age, which removes the series and shards that have ended.
const LIFETIME: Duration = Duration::from_secs(2 * 3600);

#[derive(Clone, Copy, Debug)]
struct Entry {
    /// As bytes, so that the entry has no padding.
    key: [u8; 8],
    /// The ID plus one, or 0 if it is not known.
    id: u32,
}

#[derive(Debug, Default)]
struct Table {
    /// In the order learned, which senders usually repeat.
    entries: Vec<Entry>,
    by_key: HashTable<u32>,
    since: Option<Instant>,
    /// Entries without an ID.
    forgotten: usize,
}

/// A bounded cache of series IDs. It borrows its memory from [`KnownSeries`].
#[derive(Debug, Default)]
pub(crate) struct SeriesIds(RwLock<Table>);

fn key(shard: ShardId, fp128: u128) -> [u8; 8] {
    (fp128 as u64 ^ shard.0.wrapping_mul(0x9e37_79b9_7f4a_7c15)).to_le_bytes()
}

impl Table {
    /// Whether the table has no room for `count` more IDs, and has no forgotten ones to replace.
    fn declines(&self, count: usize, known: &KnownSeries) -> bool {
        let is_current = self.since.is_some_and(|since| since.elapsed() < LIFETIME);
        is_current && self.forgotten == 0 && !known.lend((self.entries.len() + count) * BYTES_PER_SERIES)
    }

    fn find(&self, key: [u8; 8]) -> Option<usize> {
        self.by_key.find(u64::from_le_bytes(key), |at| self.entries[*at as usize].key == key).map(|at| *at as usize)
    }

    fn push(&mut self, entry: Entry) {
        let Self { entries, by_key, .. } = self;
        let Ok(at) = u32::try_from(entries.len()) else { return };
        if entries.len() == entries.capacity() {
            entries.reserve_exact(entries.len() / 8 + 64);
        }
        entries.push(entry);
        by_key.insert_unique(u64::from_le_bytes(entry.key), at, |at| u64::from_le_bytes(entries[*at as usize].key));
    }
}

impl SeriesIds {
    /// Packs rows for `shard`, with the IDs that are known.
    pub(super) fn pack(&self, shard: ShardId, rows: &[u8]) -> Option<Packed> {
        let (table, mut next) = (self.0.read(), 0);
        packed::pack(rows, |fp128| {
            let key = key(shard, fp128);
            let at = if table.entries.get(next).is_some_and(|entry| entry.key == key) { next } else { table.find(key)? };
            next = at + 1;
            table.entries[at].id.checked_sub(1)
        })
    }

    /// Stores the `ids` that `shard` has returned for the series `unnamed`. Each is the ID plus one, or 0.
    pub(super) fn learn(&self, shard: ShardId, unnamed: &[u128], ids: &[u32], known: &KnownSeries) {
        if ids.is_empty() || self.0.read().declines(ids.len(), known) {
            return;
        }
        let mut table = self.0.write();
        if table.since.is_none_or(|since| since.elapsed() >= LIFETIME) {
            *table = Table { since: Some(Instant::now()), ..Table::default() };
            known.lend(0);
        }
        let has_room = known.lend((table.entries.len() + ids.len()) * BYTES_PER_SERIES);
        for (fp128, &id) in unnamed.iter().zip(ids).filter(|(_, id)| **id > 0) {
            let key = key(shard, *fp128);
            match table.find(key) {
                Some(at) => table.forgotten -= usize::from(std::mem::replace(&mut table.entries[at].id, id) == 0),
                None if has_room => table.push(Entry { key, id }),
                None => {}
            }
        }
    }

    /// Forgets the IDs of `rows`, because `shard` could not use one of them.
    pub(super) fn forget(&self, shard: ShardId, rows: &[u8]) {
        let mut table = self.0.write();
        for row in Rows::new(rows).map_while(Result::ok) {
            if let Some(at) = table.find(key(shard, row.fp128)) {
                table.forgotten += usize::from(std::mem::take(&mut table.entries[at].id) > 0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;
    use tsdb::rows::RowsBuilder;

    const SHARD: ShardId = ShardId(1);

    fn rows(series: impl IntoIterator<Item = u32>) -> bytes::Bytes {
        let mut builder = RowsBuilder::default();
        series.into_iter().for_each(|n| builder.series(n, n.into(), 0, &[]));
        builder.finish()
    }

    fn learn(ids: &SeriesIds, series: Range<u32>, known: &KnownSeries) {
        ids.learn(SHARD, &series.clone().map(u128::from).collect::<Vec<_>>(), &series.collect::<Vec<_>>(), known);
    }

    #[test]
    fn ids_are_known_per_shard_until_they_are_forgotten() {
        let (ids, known) = (SeriesIds::default(), KnownSeries::new(1 << 20));
        let unnamed = |shard| ids.pack(shard, &rows([3, 1, 2, 0, 4])).unwrap().unnamed;
        // The shard has no series 0.
        learn(&ids, 0..4, &known);
        assert_eq!((unnamed(SHARD), unnamed(ShardId(2)).len()), (vec![0, 4], 5));
        ids.forget(SHARD, &rows([2, 4]));
        assert_eq!(unnamed(SHARD), [2, 0, 4]);
        learn(&ids, 2..5, &known);
        assert_eq!((unnamed(SHARD), ids.0.read().entries.len()), (vec![0], 4));
    }

    #[tokio::test(start_paused = true)]
    async fn c16_a_full_table_takes_new_series_only_after_it_was_cleared() {
        let (ids, known) = (SeriesIds::default(), KnownSeries::new(20 * BYTES_PER_SERIES));
        learn(&ids, 1..11, &known);
        learn(&ids, 11..12, &known);
        assert_eq!(ids.pack(SHARD, &rows([1, 11])).unwrap().unnamed, [11]);
        tokio::time::advance(LIFETIME).await;
        learn(&ids, 11..12, &known);
        assert_eq!(ids.pack(SHARD, &rows([1, 11])).unwrap().unnamed, [1]);
    }
}
