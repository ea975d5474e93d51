//! How much room the disks of stores have, as far as placement asks: whether a store can take a replica, and whether it has to give one away.

use serde::{Deserialize, Serialize};

/// Reserves below which a store is short of room.
const SHORT_BELOW: u64 = 2;
/// Reserves from which on it is short no more, and which a store has left after it took a replica.
pub const ENOUGH_FROM: u64 = 3;

/// What a node measured of its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskReport {
    /// Bytes that are free.
    pub free_bytes: u64,
    /// Free bytes below which the node refuses writes: `--storage.min-free`.
    pub reserve_bytes: u64,
}

/// What the balancing of replicas remembers about a disk that has been much fuller than the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskPressure {
    /// Replicas leave it.
    Crowded,
    /// Enough have left. The balancing of load does not fill it up again.
    Relieved,
}

/// A [`DiskReport`] with what follows from it and from the reports before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskRecord {
    /// Bytes that are free.
    pub free_bytes: u64,
    /// Free bytes below which the node refuses writes.
    pub reserve_bytes: u64,
    /// Since when it has too little room, or since when it has had none of its replicas taken away for that; none if it has enough.
    pub short_since_ms: Option<i64>,
}

impl DiskRecord {
    /// What is known once a report came. A store that was short of room needs more than one that was not to count as well supplied, so that
    /// what is written and compacted in between changes nothing.
    #[must_use]
    pub fn after(before: Option<&Self>, DiskReport { free_bytes, reserve_bytes }: DiskReport, now_ms: i64) -> Self {
        let since = before.and_then(|before| before.short_since_ms);
        let reserves = if since.is_some() { ENOUGH_FROM } else { SHORT_BELOW };
        let is_short = free_bytes < reserve_bytes.saturating_mul(reserves);
        Self { free_bytes, reserve_bytes, short_since_ms: is_short.then(|| since.unwrap_or(now_ms)) }
    }

    /// Whether the store has too little room to take any replica.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.short_since_ms.is_some()
    }

    /// Whether the store can take a replica of so many bytes and has enough room left.
    #[must_use]
    pub fn has_room_for(&self, bytes: u64) -> bool {
        !self.is_short() && (bytes == 0 || self.free_bytes.saturating_sub(bytes) >= self.reserve_bytes.saturating_mul(ENOUGH_FROM))
    }

    /// Whether the meta group should hear of `report`: it changes what the store can take, or what is free by more than a tenth and a quarter of
    /// the reserve.
    #[must_use]
    pub fn is_outdated_by(before: Option<&Self>, report: DiskReport) -> bool {
        let Some(before) = before else { return true };
        let after = Self::after(Some(before), report, 0);
        let difference = report.free_bytes.abs_diff(before.free_bytes);
        after.is_short() != before.is_short()
            || report.reserve_bytes != before.reserve_bytes
            || difference > (before.free_bytes.min(report.free_bytes) / 10).max(report.reserve_bytes / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_was_short_of_room_needs_more_to_count_as_supplied() {
        let tell = |before: Option<&DiskRecord>, free_bytes, now_ms| {
            DiskRecord::after(before, DiskReport { free_bytes, reserve_bytes: 100 }, now_ms)
        };
        let first = tell(None, 200, 1);
        assert!(!first.is_short() && first.has_room_for(0) && !first.has_room_for(1));
        let short = tell(Some(&first), 199, 2);
        let still = tell(Some(&short), 299, 3);
        assert_eq!((short.short_since_ms, still.short_since_ms), (Some(2), Some(2)));
        assert!(!still.has_room_for(0));
        let well = tell(Some(&still), 1000, 4);
        assert!(!well.is_short() && well.has_room_for(700) && !well.has_room_for(701));
        assert!(!DiskRecord::after(None, DiskReport { free_bytes: 0, reserve_bytes: 0 }, 1).is_short(), "no reserve, no limit");
    }

    #[test]
    fn the_meta_group_hears_of_a_disk_when_it_matters() {
        let known = DiskRecord { free_bytes: 1000, reserve_bytes: 100, short_since_ms: None };
        let matters = |free_bytes| DiskRecord::is_outdated_by(Some(&known), DiskReport { free_bytes, reserve_bytes: 100 });
        assert_eq!([1000, 1050, 920, 800, 1200].map(matters), [false, false, false, true, true]);
        let nearly = DiskRecord { free_bytes: 201, ..known };
        assert!(DiskRecord::is_outdated_by(Some(&nearly), DiskReport { free_bytes: 199, reserve_bytes: 100 }));
        let full = DiskRecord { free_bytes: 0, reserve_bytes: 100, short_since_ms: Some(1) };
        let little = DiskReport { free_bytes: 20, reserve_bytes: 100 };
        assert!(!DiskRecord::is_outdated_by(Some(&full), little), "a full disk is not filled with reports about it");
        assert!(DiskRecord::is_outdated_by(None, DiskReport { free_bytes: 1, reserve_bytes: 0 }));
    }
}
