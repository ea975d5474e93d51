//! The record of rows whose series are active in the workspace, but not in this shard: resharding moves them, or they were evicted early.
//!
//! Apply cannot ask another shard (`invariants.md` C1). The leader asks, and the log holds the answer.
//!
//! ```text
//! continuing: 0x21 | moving n | rows n, ordinal*
//! ```

use crate::error::Corruption;
use crate::wire::{Reader, put_varint};
use std::collections::BTreeSet;

/// Precedes the origin of the part, which never starts with this byte.
const MARKER: u8 = 0x21;

/// What the leader knows about series that are not new to the workspace. Must be empty before feature level 9.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Continuing {
    /// The rows of the part with such series. No series limit applies to them (`invariants.md` C9).
    pub ordinals: BTreeSet<u32>,
    /// All series that the newest generation moves to this shard. New series leave room for those that have not arrived.
    pub moving_series: u64,
}

impl Continuing {
    /// Appends the record, unless it is empty.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        if *self == Self::default() {
            return;
        }
        out.push(MARKER);
        put_varint(out, self.moving_series);
        put_varint(out, self.ordinals.len() as u64);
        self.ordinals.iter().for_each(|ordinal| put_varint(out, u64::from(*ordinal)));
    }

    /// Reads the record if one follows.
    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, Corruption> {
        if r.rest().first() != Some(&MARKER) {
            return Ok(Self::default());
        }
        r.u8()?;
        let (moving_series, n) = (r.varint()?, r.count(1)?);
        Ok(Self { ordinals: (0..n).map(|_| r.varint_u32()).collect::<Result<_, _>>()?, moving_series })
    }
}
