//! Whether this node and the replicas of a shard have disk space.

use crate::ClusterHandle;
use meta::disk::DiskReport;
use model::{ShardId, StoreId};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// So many free inodes count as much as the reserve. A flush or a compaction of all replicas creates far fewer files.
const RESERVE_INODES: u64 = 256;
/// From so many free inodes on, only the bytes count.
const AMPLE_INODES: u64 = 8 * RESERVE_INODES;

/// Returns the free space that the node can use. A lack of inodes lowers it, and so has all effects of a full disk.
#[must_use]
pub fn usable_bytes(free_bytes: u64, free_inodes: Option<u64>, reserve_bytes: u64) -> u64 {
    let scarce = free_inodes.filter(|inodes| *inodes < AMPLE_INODES && reserve_bytes > 0);
    scarce.map_or(free_bytes, |inodes| free_bytes.min(reserve_bytes.saturating_mul(inodes) / RESERVE_INODES))
}

/// How full a disk is, as `df` counts it. Both are 0 if the disk is not watched.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskUsage {
    /// The bytes that are used or available.
    pub size_bytes: u64,
    /// The bytes that are used.
    pub used_bytes: u64,
}

/// The free space of the data disk.
#[derive(Debug)]
pub struct DiskState {
    /// Set while the disk has less room than its reserve: what clients write is refused, leadership given away.
    is_full: AtomicBool,
    /// Free bytes of the disk, as measured last; none yet if [`u64::MAX`].
    free_bytes: AtomicU64,
    usage: Mutex<DiskUsage>,
    /// Set while the free bytes are lowered for a lack of inodes.
    lacks_inodes: AtomicBool,
    /// Set while half of the reserve is spent too: what leaders elsewhere append is refused as well. What was proposed before disks were
    /// full is taken until then, so that it commits and nobody has to wait for it to read.
    reserve_spent: Arc<AtomicBool>,
}

impl Default for DiskState {
    fn default() -> Self {
        Self::new(Arc::default())
    }
}

impl DiskState {
    /// Creates the state of a disk that has not been measured. Raft reads `reserve_spent` too.
    #[must_use]
    pub fn new(reserve_spent: Arc<AtomicBool>) -> Self {
        Self {
            is_full: AtomicBool::new(false),
            free_bytes: AtomicU64::new(u64::MAX),
            usage: Mutex::default(),
            lacks_inodes: AtomicBool::new(false),
            reserve_spent,
        }
    }

    /// Records a measurement. Returns whether it has changed [`Self::is_full`], which it never does without a reserve.
    pub fn record(&self, free_bytes: u64, reserve_bytes: u64) -> bool {
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        if reserve_bytes == 0 {
            return false;
        }
        self.reserve_spent.store(free_bytes < reserve_bytes / 2, Ordering::Relaxed);
        let is_full = free_bytes < reserve_bytes;
        is_full != self.is_full.swap(is_full, Ordering::Relaxed)
    }

    /// Records how full the disk is.
    pub fn set_usage(&self, usage: DiskUsage) {
        *self.usage.lock() = usage;
    }

    /// Returns how full the disk is.
    #[must_use]
    pub fn usage(&self) -> DiskUsage {
        *self.usage.lock()
    }

    /// Records whether the next measurement is lowered for a lack of inodes.
    pub fn set_lacks_inodes(&self, lacks_inodes: bool) {
        self.lacks_inodes.store(lacks_inodes, Ordering::Relaxed);
    }

    /// Whether [`Self::free_bytes`] is lowered for a lack of inodes. Deleting samples then does not help.
    #[must_use]
    pub fn lacks_inodes(&self) -> bool {
        self.lacks_inodes.load(Ordering::Relaxed)
    }

    /// Whether the disk has less free space than its reserve.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Whether the disk has less free space than half of its reserve.
    #[must_use]
    pub fn is_reserve_spent(&self) -> bool {
        self.reserve_spent.load(Ordering::Relaxed)
    }

    /// Returns the last measurement, or [`u64::MAX`] if there is none.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }
}

impl ClusterHandle {
    /// Whether nobody can take what clients write into a shard, because the disks of all its replicas are full: who waits for a leader that can
    /// would wait until there is room.
    #[must_use]
    pub fn is_out_of_room(&self, shard: ShardId) -> bool {
        let health = self.health();
        let cannot_lead = |store: StoreId| if store == health.store { !self.is_fit() } else { health.is_unfit(store) };
        let is_full = |store: StoreId| health.is_short_of_space(store) && cannot_lead(store);
        health.meta.shards.get(&shard.0).is_some_and(|record| record.voting_stores().all(is_full))
    }

    /// What was measured of the disk last; none where nothing is kept free, so that no store is ever short of room.
    #[must_use]
    pub fn disk(&self) -> Option<DiskReport> {
        let disk = DiskReport { free_bytes: self.disk_state().free_bytes(), reserve_bytes: self.config().storage.min_free_bytes };
        Some(disk).filter(|disk| disk.reserve_bytes > 0 && disk.free_bytes != u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn c12_a_disk_is_full_exactly_if_it_lacks_bytes_or_inodes() {
        for reserve_bytes in [1 << 20, 1 << 30] {
            for free_bytes in [0, reserve_bytes - 1, reserve_bytes, 1 << 40] {
                for inodes in 0..3000 {
                    let usable = usable_bytes(free_bytes, Some(inodes), reserve_bytes);
                    assert_eq!(usable < reserve_bytes, free_bytes < reserve_bytes || inodes < 256);
                    assert!(usable == free_bytes || (usable < free_bytes && inodes < 2048));
                }
                assert_eq!(usable_bytes(free_bytes, None, reserve_bytes), free_bytes);
                assert_eq!(usable_bytes(free_bytes, Some(0), 0), free_bytes, "no reserve, no limit");
            }
        }
    }
}
