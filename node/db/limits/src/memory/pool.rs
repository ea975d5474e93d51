//! The room that a node's memory for series has for each workspace.
//!
//! A workspace may add series while it uses less than ten times the memory that is still free. A lone workspace can therefore take most of
//! the pool, several large ones stop at the same size, and some memory always remains for the smaller ones.
//!
//! Existing series are never refused. Their samples can fill the pool, and a node can be restarted with less memory than they take. Three
//! bounded allowances keep that from stopping those who did not cause it:
//!
//! | Allowance | For | Bound |
//! |---|---|---|
//! | Reserve | Workspaces below an eighth of the largest | The memory that labels leave free |
//! | Relief | Workspaces up to half of the largest, in a pool that is exceeded | An eighth of the pool, together |
//! | Overdraft | The metrics and jobs of a full workspace that have not grown | A sixteenth of the workspace's labels |
//!
//! Relief and overdraft count only the labels that a workspace has added since it last had regular room.

use std::collections::BTreeMap;
use storage::shard::allowance::{Measurement, OVERDRAFT_FRACTION, Room};
use tsdb::shard::SeriesMemory;
use tsdb::verdict::MemoryCause;

/// A workspace may use this many times the free memory.
const THRESHOLD_FACTOR: u64 = 10;
/// Room of less than one in this many of the bytes in use counts as none, so that a workspace reaches its limit in a few steps.
const ROOM_MIN_FRACTION: u64 = 32;
/// A workspace has a reserve until it uses one in this many of the bytes of the largest one.
const RESERVE_FRACTION: u64 = 8;
/// The relief of all workspaces is one in this many of the pool's bytes.
const RELIEF_FRACTION: u64 = 8;
/// Overdrafts leave one in this many of the pool's bytes free of labels, for small workspaces.
const UNTOUCHED_FRACTION: u64 = 32;

/// What the replicas of a workspace take on this node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) memory: SeriesMemory,
    /// The label bytes that it has added since it last had regular room.
    pub(super) overdrawn_bytes: u64,
}

/// The memory for series on one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pool {
    pub(super) bytes: u64,
    used: SeriesMemory,
    /// The bytes of the largest workspace.
    largest_bytes: u64,
    /// The relief that is used up.
    relieved_bytes: u64,
}

impl Pool {
    pub(super) fn new(bytes: u64, workspaces: &[Usage]) -> Self {
        let memories = workspaces.iter().map(|usage| usage.memory);
        let largest_bytes = memories.clone().map(|memory| memory.bytes()).max().unwrap_or(0);
        let smaller = workspaces.iter().filter(|usage| usage.memory.bytes() < largest_bytes);
        let used = total(memories);
        let of_smaller: u64 = smaller.map(|usage| usage.overdrawn_bytes).sum();
        // The largest workspace may have had relief before it became the largest. Its overdraft never exceeds the pool.
        let of_all: u64 = workspaces.iter().map(|usage| usage.overdrawn_bytes).sum();
        let beyond_pool = of_all.min(used.label_bytes.saturating_sub(bytes));
        Self { bytes, used, largest_bytes, relieved_bytes: of_smaller.max(beyond_pool) }
    }

    /// Returns the room of a workspace.
    pub(super) fn measure(&self, usage: Usage) -> Measurement {
        let relief = self.relief(usage);
        let room = Room {
            bytes: self.regular_room(usage).max(relief),
            overdraft_bytes: self.overdraft(usage),
            cause: self.cause(usage),
            store: 0,
        };
        let is_reserved = self.reserve(usage).max(relief) > 0 && self.free() < self.bytes / RESERVE_FRACTION;
        Measurement { used: usage.memory, room, is_reserved }
    }

    /// Whether the workspace can add series without relief or overdraft.
    pub(super) fn has_regular_room(&self, usage: Usage) -> bool {
        self.regular_room(usage) > self.relief(usage)
    }

    fn free(&self) -> u64 {
        self.bytes.saturating_sub(self.used.bytes())
    }

    fn free_of_labels(&self) -> u64 {
        self.bytes.saturating_sub(self.used.label_bytes)
    }

    fn is_outweighed(&self, usage: Usage) -> bool {
        usage.memory.bytes() <= self.largest_bytes / 2
    }

    fn regular_room(&self, usage: Usage) -> u64 {
        unless_negligible(room_in(self.free(), usage).max(self.reserve(usage)), usage)
    }

    fn reserve(&self, usage: Usage) -> u64 {
        room_in(self.free_of_labels(), usage).min((self.largest_bytes / RESERVE_FRACTION).saturating_sub(usage.memory.bytes()))
    }

    /// A workspace may use as much of the relief as it leaves to the others.
    fn relief(&self, usage: Usage) -> u64 {
        if !self.is_outweighed(usage) || self.used.bytes().saturating_sub(self.relieved_bytes) < self.bytes {
            return 0;
        }
        let left = (self.bytes / RELIEF_FRACTION).saturating_sub(self.relieved_bytes);
        unless_negligible(left.saturating_sub(usage.overdrawn_bytes) / 2, usage)
    }

    fn overdraft(&self, usage: Usage) -> u64 {
        let granted = usage.memory.label_bytes.saturating_sub(usage.overdrawn_bytes) / OVERDRAFT_FRACTION;
        granted.saturating_sub(usage.overdrawn_bytes).min(self.free_of_labels().saturating_sub(self.bytes / UNTOUCHED_FRACTION))
    }

    fn cause(&self, usage: Usage) -> MemoryCause {
        if self.is_outweighed(usage) {
            MemoryCause::LargerWorkspace
        } else if self.free_of_labels() == 0 {
            MemoryCause::Overrun
        } else {
            MemoryCause::FairShare
        }
    }
}

/// Returns what a workspace can add until it uses [`THRESHOLD_FACTOR`] times what is left of `free_bytes`.
fn room_in(free_bytes: u64, usage: Usage) -> u64 {
    free_bytes.saturating_mul(THRESHOLD_FACTOR).saturating_sub(usage.memory.bytes()) / (THRESHOLD_FACTOR + 1)
}

fn unless_negligible(room_bytes: u64, usage: Usage) -> u64 {
    if room_bytes >= usage.memory.bytes() / ROOM_MIN_FRACTION { room_bytes } else { 0 }
}

pub(super) fn total(parts: impl Iterator<Item = SeriesMemory>) -> SeriesMemory {
    parts.fold(SeriesMemory::default(), |sum, part| SeriesMemory {
        label_bytes: sum.label_bytes + part.label_bytes,
        sample_bytes: sum.sample_bytes + part.sample_bytes,
    })
}

#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    label_bytes: u64,
    replicas: Option<usize>,
}

/// The labels that each workspace had when it last had regular room, or when its replicas on this node last changed.
#[derive(Debug, Default)]
pub(super) struct Marks(BTreeMap<String, Mark>);

impl Marks {
    /// Returns the usage of a workspace with so many `replicas`, or with `None` while one of them catches up. The series that a replica
    /// brings to the node are not overdrawn.
    pub(super) fn usage(&mut self, id: &str, memory: SeriesMemory, replicas: Option<usize>) -> Usage {
        let mark = self.0.entry(id.to_owned()).or_default();
        if replicas.is_none() || mark.replicas != replicas {
            *mark = Mark { label_bytes: memory.label_bytes, replicas };
        }
        Usage { memory, overdrawn_bytes: memory.label_bytes.saturating_sub(mark.label_bytes) }
    }

    /// Records that a workspace has regular room.
    pub(super) fn set(&mut self, id: &str, memory: SeriesMemory) {
        if let Some(mark) = self.0.get_mut(id) {
            mark.label_bytes = memory.label_bytes;
        }
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.0.retain(|id, _| is_kept(id));
    }
}
