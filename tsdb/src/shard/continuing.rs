//! Finds the series that are active in the workspace, but not in this shard. See [`Continuing`](crate::entry::Continuing).

use super::Shard;
use crate::error::StoreError;
use crate::head::{Head, Line};
use crate::rows::Rows;
use crate::state::shard_of;
use model::hash::Identifier;
use model::{ShardId, Timestamp};
use roaring::RoaringBitmap;
use std::collections::{BTreeMap, BTreeSet};

/// The ordinals and identity hashes of rows, by a shard that may know their series.
pub type RowsByShard = BTreeMap<ShardId, Vec<(u32, u128)>>;

fn latest_ms(head: &Head, fp128: u128) -> Option<Timestamp> {
    head.slot_of_fp(fp128).and_then(|slot| head.line(slot)).and_then(Line::latest_ms)
}

impl Shard {
    /// Returns the rows of a part of `generation` whose series are not active here, but may have a sample since `since_ms`: in their shard
    /// of an earlier generation, or in this one before an early eviction. Ignores malformed rows.
    #[must_use]
    pub fn possibly_continuing(&self, generation: u64, rows: &[u8], since_ms: Timestamp) -> RowsByShard {
        let generations = self.generations();
        let mut found = RowsByShard::new();
        if self.told.evicted_before_ms() <= since_ms && generations.last().is_none_or(|newest| newest.from_ms <= since_ms) {
            return found;
        }
        // A series may have no sample in a short generation, so all that ended since then count.
        let until = generations.iter().position(|known| known.generation == generation).unwrap_or(0);
        let earlier: Vec<_> = generations.windows(2).take(until).filter(|pair| pair[1].from_ms > since_ms).map(|pair| &pair[0]).collect();
        // The entry with these rows may be the one that advances the cutoff.
        let cutoff_ms = self.told.cutoff_ms().max(since_ms).max(earlier.last().map_or(Timestamp::MIN, |previous| previous.from_ms));
        let head = self.head.read();
        for row in Rows::new(rows).map_while(Result::ok).filter(|row| latest_ms(&head, row.fp128).is_none_or(|t| t < cutoff_ms)) {
            if row.labels.is_empty() && head.slot_of_fp(row.fp128).is_none() {
                // The part will be sent again, with labels.
                return RowsByShard::new();
            }
            let others = earlier.iter().filter_map(|generation| shard_of(generation, row.placement));
            for shard in others.chain([self.id]).collect::<BTreeSet<_>>() {
                found.entry(shard).or_default().push((row.ordinal, row.fp128));
            }
        }
        found
    }

    /// Returns those of the identity hashes whose series have a sample at `since_ms` or later, in the head or not. Blocks on the disk.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn written_since(&self, hashes: &[u128], since_ms: Timestamp) -> Result<Vec<u128>, StoreError> {
        let (mut written, mut absent) = (Vec::new(), Vec::new());
        self.with_head(|head| {
            for fp128 in hashes {
                match latest_ms(head, *fp128) {
                    Some(t) if t >= since_ms => written.push(*fp128),
                    Some(_) => {}
                    None => absent.push(*fp128),
                }
            }
        });
        // Opened after the look at the head, so it lists every series that had left by then.
        let view = self.store().view();
        let sids: Vec<u32> = view.find_all(&absent)?.iter().collect();
        if sids.is_empty() {
            return Ok(written);
        }
        let records = view.records(&sids)?;
        let mut by_metric = BTreeMap::<u32, RoaringBitmap>::new();
        for (sid, record) in sids.iter().zip(&records) {
            by_metric.entry(record.metric).or_default().insert(*sid);
        }
        let newest = view.newest_of(&by_metric, |_, _| 0)?;
        let mut identifier = Identifier::new(self.replicated.lock().map.placement_key);
        for (sid, record) in sids.iter().zip(&records) {
            if newest.get(sid).map(|(t, _)| *t).max(record.newest_ms) >= Some(since_ms) {
                written.push(identifier.identify(&record.labels).fp128);
            }
        }
        Ok(written)
    }

    /// The number of continuing series that have become active here under the newest generation. Waits for an entry that is being applied.
    #[must_use]
    pub fn arrived_series(&self) -> u64 {
        self.replicated.lock().arrived_series()
    }

    /// Whether the active series are still counted by a generation before the newest one.
    #[must_use]
    pub fn counts_by_older_generation(&self) -> bool {
        self.told.is_count_outdated(Timestamp::MAX)
    }
}
